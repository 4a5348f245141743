//! Searches for an order of one key's operations that explains all answers.
//!
//! The search follows invocations and answers in real time, and keeps every *candidate*: a state that the key may be in,
//! with the operations in flight that have yet to take effect. At an answer, each candidate applies operations in every
//! order until the answered operation has taken effect. If no candidate is left, the history is not linearizable.
//!
//! Writes with unknown outcomes stay in flight for ever. Three rules keep them from doubling the candidates each time:
//!
//! - A read takes effect as soon as the state explains it.
//! - Equal unknown writes are counted, and not told apart.
//! - Of two otherwise equal candidates, the one that has fewer reads to explain and has used fewer unknown writes wins.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::model::{State, Step};

/// The most candidates that are made or compared for one answer. Beyond this, the key is undecided, which fails the verdict.
pub const MAX_EFFORT: usize = 2_000_000;

pub enum Failure {
    /// No order explains the answer. The key was in one of these states before.
    Impossible(BTreeSet<State>),
    Undecided,
}

/// Operations are identified by their positions in `steps`.
pub struct Search<'a> {
    steps: &'a [Step],
    candidates: Vec<Candidate>,
    /// The first of each group of equal unknown writes, with the size of the group.
    unknown: BTreeMap<usize, usize>,
}

/// All lists are sorted.
#[derive(Clone)]
struct Candidate {
    state: State,
    writes: Vec<usize>,
    reads: Vec<usize>,
    /// A key of [`Search::unknown`] for each unknown write that has taken effect.
    used: Vec<usize>,
}

/// A set of candidates of which none wins over another.
#[derive(Default)]
struct Frontier {
    groups: BTreeMap<(State, Vec<usize>), Vec<Candidate>>,
    effort: usize,
}

impl<'a> Search<'a> {
    /// Operations must be invoked in the order of `steps`.
    pub fn new(steps: &'a [Step]) -> Search<'a> {
        let start = Candidate { state: State::Absent, writes: Vec::new(), reads: Vec::new(), used: Vec::new() };
        Search { steps, candidates: vec![start], unknown: BTreeMap::new() }
    }

    pub fn invoke_read(&mut self, read: usize) {
        self.candidates.iter_mut().for_each(|candidate| candidate.reads.push(read));
    }

    pub fn invoke_write(&mut self, write: usize) {
        self.candidates.iter_mut().for_each(|candidate| candidate.writes.push(write));
    }

    pub fn invoke_unknown(&mut self, write: usize) {
        let equal = self.unknown.keys().copied().find(|other| self.steps[*other] == self.steps[write]);
        *self.unknown.entry(equal.unwrap_or(write)).or_default() += 1;
    }

    /// Keeps the candidates in which the operation has taken effect by `now`.
    pub fn answer(&mut self, operation: usize, now: u64) -> Result<(), Failure> {
        let (mut seen, mut queue) = (Frontier::default(), VecDeque::new());
        let is_waiting = |it: &Candidate| it.reads.contains(&operation) || it.writes.contains(&operation);
        let mut found = self.candidates.clone();
        loop {
            for mut candidate in found {
                candidate.reads.retain(|read| candidate.state.after(self.steps[*read], now).is_none());
                if seen.insert(&candidate)? && is_waiting(&candidate) {
                    queue.push_back(candidate);
                }
            }
            let Some(candidate) = queue.pop_front() else { break };
            found = self.successors(&candidate, now);
        }
        let left: Vec<Candidate> = seen.groups.into_values().flatten().filter(|it| !is_waiting(it)).collect();
        if left.is_empty() {
            return Err(Failure::Impossible(self.candidates.iter().map(|candidate| candidate.state).collect()));
        }
        self.candidates = left;
        self.retire_used_writes();
        Ok(())
    }

    /// The candidates after one more write, or after an expiry.
    fn successors(&self, from: &Candidate, now: u64) -> Vec<Candidate> {
        let apply = |write: usize| Some(Candidate { state: from.state.after(self.steps[write], now)?, ..from.clone() });
        let may_expire = from.state.may_expire_from().is_some_and(|earliest| earliest <= now);
        let expired = may_expire.then(|| Candidate { state: State::Absent, ..from.clone() });
        let definite = from.writes.iter().enumerate().filter_map(|(at, write)| {
            let mut next = apply(*write)?;
            next.writes.remove(at);
            Some(next)
        });
        let unknown = self.unknown.iter().filter_map(|(write, count)| {
            let mut next = apply(*write)?;
            if self.steps[*write].is_repeatable() {
                next.used.insert(next.used.partition_point(|used| used < write), *write);
            }
            (next.used.iter().filter(|used| *used == write).count() <= *count).then_some(next)
        });
        expired.into_iter().chain(definite).chain(unknown).collect()
    }

    /// Forgets the unknown writes that have taken effect in every candidate.
    fn retire_used_writes(&mut self) {
        for write in self.candidates[0].used.clone() {
            if self.candidates.iter().all(|candidate| candidate.used.contains(&write)) {
                for Candidate { used, .. } in &mut self.candidates {
                    used.remove(used.partition_point(|used| *used < write));
                }
                self.unknown.entry(write).and_modify(|count| *count -= 1);
                self.unknown.retain(|_, count| *count > 0);
            }
        }
    }
}

impl Frontier {
    /// Returns false if the set has a candidate that is at least as good.
    fn insert(&mut self, candidate: &Candidate) -> Result<bool, Failure> {
        let group = self.groups.entry((candidate.state, candidate.writes.clone())).or_default();
        self.effort += 1 + group.len();
        if self.effort > MAX_EFFORT {
            return Err(Failure::Undecided);
        }
        let wins = |one: &Candidate, other: &Candidate| {
            is_subsequence(&one.reads, &other.reads) && is_subsequence(&one.used, &other.used)
        };
        if group.iter().any(|other| wins(other, candidate)) {
            return Ok(false);
        }
        group.retain(|other| !wins(candidate, other));
        group.push(candidate.clone());
        Ok(true)
    }
}

fn is_subsequence(part: &[usize], whole: &[usize]) -> bool {
    let mut rest = whole.iter();
    part.iter().all(|wanted| rest.any(|next| next == wanted))
}
