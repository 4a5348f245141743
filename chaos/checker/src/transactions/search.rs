//! Searches for one order of all operations that explains all answers.
//!
//! A *candidate* is the beginning of an order. Its *position* is the earliest answer that it has not explained. A *move*
//! appends a write that was invoked before that answer. A read is appended as soon as the state explains it.
//!
//! The search of a single strict key keeps every candidate. That is impossible here: each unknown transfer would double the
//! candidates for ever. So this search is best-first, and stops at the first complete order. A candidate's score is its
//! position, minus a penalty for each unknown write that it has used. Scores decide only how soon an order is found. The
//! search reports that no order exists only after it has tried every move.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::rc::Rc;

use super::model::{State, Step};

/// The search goes back this many answers before it assumes that one more recent unknown write has taken effect.
const PENALTY: i64 = 32;
/// An unknown write rarely takes effect late. So its penalty grows after each of these numbers of later answers.
const AGES: [usize; 3] = [8, 32, 128];

/// Each variant has the furthest position that a candidate has reached.
pub enum Failure {
    Impossible(usize),
    Undecided(usize),
}

/// The operations that may take effect just before an answer.
#[derive(Clone, Default)]
struct InFlight {
    reads: Vec<usize>,
    /// Each write with its penalty, lowest first.
    moves: Vec<(i64, usize)>,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Progress {
    position: usize,
    state: State,
    /// The writes that have taken effect, and whose answers come after the position.
    writes: BTreeSet<usize>,
}

#[derive(Clone, Default)]
struct Candidate {
    progress: Rc<Progress>,
    /// The explained reads whose answers come after the position.
    reads: BTreeSet<usize>,
    /// The unknown writes that have taken effect.
    used: Rc<BTreeSet<usize>>,
    penalty: i64,
}

#[derive(Default)]
struct Search<'a> {
    steps: &'a [Step<'a>],
    in_flight: Vec<InFlight>,
    candidates: Vec<Candidate>,
    by_progress: BTreeMap<Rc<Progress>, Vec<usize>>,
    /// The score, the candidate, and the index of the candidate's next move.
    queue: BinaryHeap<(i64, usize, usize)>,
    furthest: usize,
    effort: usize,
}

/// The first `answers` steps are definite, in the order of their answers. The other steps are unknown writes.
pub fn find_order(state: State, steps: &[Step<'_>], answers: usize, max_effort: usize) -> Result<(), Failure> {
    let mut search = Search { steps, in_flight: in_flight(steps, answers), ..Search::default() };
    search.insert(Candidate { progress: Rc::new(Progress { state, ..Progress::default() }), ..Candidate::default() });
    while search.furthest < answers {
        let (_, from, choice) = search.queue.pop().ok_or(Failure::Impossible(search.furthest))?;
        search.effort += 1;
        if search.effort > max_effort {
            return Err(Failure::Undecided(search.furthest));
        }
        search.enqueue(from, choice + 1);
        if let Some(next) = search.after_move(&search.candidates[from], choice) {
            search.insert(next);
        }
    }
    Ok(())
}

fn in_flight(steps: &[Step<'_>], answers: usize) -> Vec<InFlight> {
    let answers_before = |time: u64| steps[..answers].partition_point(|step| step.operation.ended < time);
    let mut all = vec![InFlight::default(); answers];
    for (at, Step { operation, .. }) in steps.iter().enumerate() {
        let (invoked, ended) = (answers_before(operation.invoked), answers_before(operation.ended));
        for (position, in_flight) in all.iter_mut().enumerate().take(at + 1).skip(invoked) {
            if at >= answers {
                let age = AGES.partition_point(|age| ended + age <= position);
                in_flight.moves.push((PENALTY * (1 + age as i64), at));
            } else if operation.may_write() {
                in_flight.moves.push((0, at));
            } else {
                in_flight.reads.push(at);
            }
        }
    }
    all.iter_mut().for_each(|in_flight| in_flight.moves.sort_unstable());
    all
}

impl Search<'_> {
    fn after_move(&self, from: &Candidate, choice: usize) -> Option<Candidate> {
        let Progress { position, state, writes } = &*from.progress;
        let (penalty, write) = self.in_flight[*position].moves[choice];
        if writes.contains(&write) || from.used.contains(&write) || !self.steps[write].fits(state) {
            return None;
        }
        let mut next = Candidate { penalty: from.penalty + penalty, ..from.clone() };
        let progress = Rc::make_mut(&mut next.progress);
        self.steps[write].write(&mut progress.state);
        let applied = if write < self.in_flight.len() { &mut progress.writes } else { Rc::make_mut(&mut next.used) };
        applied.insert(write);
        Some(next)
    }

    /// Drops the candidate if another has the same progress, has explained its reads, and has used no other unknown write.
    fn insert(&mut self, mut candidate: Candidate) {
        self.advance(&mut candidate);
        if candidate.progress.position > self.furthest {
            // These unknown writes were needed. Keeping their penalty would send the search back to explained answers.
            (self.furthest, candidate.penalty) = (candidate.progress.position, 0);
        }
        let rivals = self.by_progress.entry(Rc::clone(&candidate.progress)).or_default();
        self.effort += rivals.len();
        let wins = |rival: &Candidate| candidate.reads.is_subset(&rival.reads) && rival.used.is_subset(&candidate.used);
        if !rivals.iter().any(|rival| wins(&self.candidates[*rival])) {
            let number = self.candidates.len();
            rivals.push(number);
            // Stored values count as effort, so that the limit bounds memory too.
            self.effort += candidate.progress.state.len() + candidate.used.len();
            self.candidates.push(candidate);
            self.enqueue(number, 0);
        }
    }

    /// Appends the reads that the state explains, and passes the answers of all appended operations.
    fn advance(&self, candidate: &mut Candidate) {
        let progress = Rc::make_mut(&mut candidate.progress);
        while let Some(InFlight { reads, .. }) = self.in_flight.get(progress.position) {
            candidate.reads.extend(reads.iter().copied().filter(|read| self.steps[*read].fits(&progress.state)));
            if !candidate.reads.remove(&progress.position) && !progress.writes.remove(&progress.position) {
                return;
            }
            progress.position += 1;
        }
    }

    fn enqueue(&mut self, number: usize, choice: usize) {
        let candidate = &self.candidates[number];
        let position = candidate.progress.position;
        if let Some((penalty, _)) = self.in_flight.get(position).and_then(|in_flight| in_flight.moves.get(choice)) {
            self.queue.push((position as i64 - candidate.penalty - penalty, number, choice));
        }
    }
}
