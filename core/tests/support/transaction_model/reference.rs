//! The sequential specification: a single server that executes one request at a time.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::object::Value;
use starling_core::strict::{Change, Operation, Precondition, Version};
use starling_core::transaction::{Action, ActionFailure, AttemptId, FailureReason};

use crate::support::ensure;

/// The numbers in the keys `a`, `b` and `c`.
pub type Values = [Option<i64>; 3];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Op {
    /// The sum must not be negative.
    Add(i64),
    Put(i64),
    Delete,
    CheckAbsent,
    CheckPresent,
    Get,
}

#[derive(Clone, Hash)]
pub(super) struct Reference {
    pub values: Values,
    /// The attempt that has committed each transaction. None if a client was told that the transaction has failed.
    verdicts: BTreeMap<u64, Option<AttemptId>>,
    /// The clients that were told that their coordinator has committed nothing.
    given_up: BTreeSet<u64>,
    /// Each client with an open request, and all values since that request began.
    seen: BTreeSet<(usize, Values)>,
    initial: Values,
    /// The requests that have taken effect, in their order. None unless a backup needs them.
    log: Option<Vec<Vec<(usize, Op)>>>,
}

impl Op {
    pub fn action(self) -> Action {
        let check = |one_of, none_of| Action { precondition: Precondition { one_of, none_of }, change: None };
        let change = match self {
            Op::Add(by) => Change::Apply { operation: Operation::Add { by, min: Some(0), max: None }, until: None },
            Op::Put(number) => Change::Set(Value::live(number.to_string().into())),
            Op::Delete => Change::Set(Value::Tombstone),
            Op::CheckAbsent => return check(Some(vec![Version::ABSENT]), Vec::new()),
            Op::CheckPresent => return check(None, vec![Version::ABSENT]),
            Op::Get => return Action::default(),
        };
        Action { change: Some(change), ..Action::default() }
    }

    pub fn apply(self, value: Option<i64>) -> Result<Option<i64>, FailureReason> {
        match (self, value) {
            (Op::Add(by), _) if value.unwrap_or(0) + by < 0 => Err(FailureReason::OutOfBounds),
            (Op::Add(by), _) => Ok(Some(value.unwrap_or(0) + by)),
            (Op::Put(number), _) => Ok(Some(number)),
            (Op::Delete, _) => Ok(None),
            (Op::CheckAbsent, Some(_)) | (Op::CheckPresent, None) => Err(FailureReason::ConditionNotMet),
            (Op::CheckAbsent | Op::CheckPresent | Op::Get, _) => Ok(value),
        }
    }
}

impl Reference {
    pub fn new(values: Values, keeps_log: bool) -> Reference {
        let log = keeps_log.then(Vec::new);
        Reference {
            values,
            verdicts: BTreeMap::new(),
            given_up: BTreeSet::new(),
            seen: BTreeSet::new(),
            initial: values,
            log,
        }
    }

    pub fn applied(&self) -> usize {
        self.log.as_ref().map_or(0, Vec::len)
    }

    /// Whether the `first` requests and some of the later ones, in their order, meet their conditions and give these values.
    pub fn has_subset_with(&self, first: usize, values: Values) -> bool {
        let log = self.log.as_ref().unwrap();
        let replay = |later: u32| {
            let chosen =
                log.iter().enumerate().filter(|(index, _)| *index < first || later & (1 << (index - first)) != 0);
            chosen.flat_map(|(_, operations)| operations).try_fold(self.initial, |mut values, (key, op)| {
                values[*key] = op.apply(values[*key]).ok()?;
                Some(values)
            })
        };
        (0..1 << (log.len() - first)).any(|later| replay(later) == Some(values))
    }

    pub fn has_commits(&self) -> bool {
        self.verdicts.values().any(Option::is_some)
    }

    /// Notes that the client's request is open.
    pub fn watch(&mut self, client: usize) {
        self.seen.insert((client, self.values));
    }

    pub fn unwatch(&mut self, client: usize) {
        self.seen.retain(|(watched, _)| *watched != client);
    }

    pub fn commit(&mut self, transaction: u64, attempt: AttemptId, operations: &[(usize, Op)]) -> Result<(), String> {
        ensure!(!self.given_up.contains(&attempt.nonce), "a commit after `nothing done`");
        match self.verdicts.insert(transaction, Some(attempt)) {
            None => self.apply(operations),
            Some(None) => Err("a commit after a reported failure".to_owned()),
            Some(Some(first)) => {
                ensure!(first == attempt, "a transaction commits twice");
                Ok(())
            }
        }
    }

    pub fn apply(&mut self, operations: &[(usize, Op)]) -> Result<(), String> {
        for &(key, op) in operations {
            self.values[key] =
                op.apply(self.values[key]).map_err(|_| format!("{op:?} commits with a false condition"))?;
        }
        self.log.iter_mut().for_each(|log| log.push(operations.to_vec()));
        let watched: Vec<usize> = self.seen.iter().map(|(client, _)| *client).collect();
        watched.into_iter().for_each(|client| self.watch(client));
        Ok(())
    }

    pub fn expire(&mut self, key: usize) {
        self.apply(&[(key, Op::Delete)]).unwrap();
    }

    pub fn check_committed(&self, client: usize, transaction: u64, repeated: bool) -> Result<(), String> {
        let by_another = self.committer_of(transaction).map(|committer| committer != client as u64);
        ensure!(by_another == Some(repeated), "a wrong report of a commit");
        Ok(())
    }

    pub fn check_nothing_done(&mut self, client: usize, transaction: u64) -> Result<(), String> {
        self.given_up.insert(client as u64);
        ensure!(self.committer_of(transaction) != Some(client as u64), "`nothing done` after a commit");
        Ok(())
    }

    /// `clients` have all sent this transaction, so any of them may have met the failure.
    pub fn check_failed(
        &mut self,
        clients: &[usize],
        transaction: u64,
        failure: ActionFailure,
        (key, op): (usize, Op),
    ) -> Result<(), String> {
        let fails = |values: &Values| op.apply(values[key]) == Err(failure.reason);
        match self.verdicts.insert(transaction, None) {
            None => {
                ensure!(clients.iter().any(|client| self.has_seen(*client, fails)), "{op:?} fails wrongly");
                Ok(())
            }
            Some(None) => Ok(()),
            Some(Some(_)) => Err("a reported failure after a commit".to_owned()),
        }
    }

    pub fn check_read(&self, client: usize, operations: &[(usize, Op)], read: &[Option<i64>]) -> Result<(), String> {
        let fits = |values: &Values| operations.iter().map(|(key, _)| &values[*key]).eq(read);
        ensure!(self.has_seen(client, fits), "a read returns {read:?}, which fits no instant");
        Ok(())
    }

    fn committer_of(&self, transaction: u64) -> Option<u64> {
        self.verdicts.get(&transaction).copied().flatten().map(|attempt| attempt.nonce)
    }

    fn has_seen(&self, client: usize, fits: impl Fn(&Values) -> bool) -> bool {
        self.seen.iter().any(|(watched, values)| *watched == client && fits(values))
    }
}
