//! Works out which intents are committed, and checks the values that pages and backups show (R50).
//!
//! A commit changes no key but its home. So one state of a key can have two *views*: its own value before the commit,
//! and the value of its intent afterwards.

use std::collections::BTreeSet;

use bytes::Bytes;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};
use starling_core::strict::{Ballot, Register, Version};
use starling_core::transaction::{Obstacle, Transaction};

use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::witness::{Invariant, Witness};
use crate::{names, workload};

const LOST_HOME: Excuse = Excuse(
    "value not checked: the home of one of its key's intents may have lost a decision",
    Ceiling { percent: 20, times: 500 },
);
const LOST: Excuse = Excuse(
    "outdated value in a backup: a write of its key was lost with the disks that had it",
    Ceiling { percent: 20, times: 50 },
);
const FORGOTTEN: Excuse = Excuse(
    "outdated value in a backup: an old copy has forgotten a write of its key",
    Ceiling { percent: 20, times: 50 },
);

/// A node has told a client that a write of the key is done.
pub struct Acknowledgement {
    at: SimTime,
    request: RequestId,
    /// The first state with that write.
    ballot: Ballot,
}

impl Witness {
    pub fn named_homes(&self) -> Vec<ObjectKey> {
        self.strict.rounds.keys().filter(|key| Transaction::names_are_stored_in(key.bucket())).cloned().collect()
    }

    /// When one of these keys, or the home of a name, may first have lost a chosen state.
    pub fn first_loss(&self, keys: &[ObjectKey]) -> Option<SimTime> {
        let homes = self.named_homes();
        keys.iter().chain(&homes).filter_map(|key| self.strict.excused.get(key).copied()).min()
    }

    /// The keys that may have lost a state, or have had an intent whose home may have lost a state. Even a resolved intent
    /// counts, because a retry can get a second verdict. A loss spreads no further: a key with a wrong value still keeps
    /// its own verdicts.
    pub fn affected_by_losses(&self, keys: &[ObjectKey]) -> BTreeSet<ObjectKey> {
        let lost = &self.strict.excused;
        let has_lost_home = |key: &ObjectKey| {
            let proposals = self.strict.rounds.get(key).into_iter().flat_map(|rounds| rounds.proposals.values());
            let mut obstacles = proposals.flat_map(|proposal| obstacles_of(&proposal.object));
            obstacles.any(|obstacle| matches!(obstacle, Obstacle::Intent(owner) if lost.contains_key(&owner.home)))
        };
        keys.iter().filter(|&key| lost.contains_key(key) || has_lost_home(key)).cloned().collect()
    }

    /// Checks what a backup holds of a key. The value must be committed, and no older than any write that was
    /// acknowledged before the last request of the backup was `sent`.
    pub fn check_backup(&mut self, key: &ObjectKey, sent: SimTime, shown: Option<&Bytes>) {
        let oldest = self.acknowledged_before(key, sent).iter().map(|write| write.ballot).max();
        let latest = time::wall().after(self.expiry_error());
        let is_shown =
            |view: &Object| bytes_of(view) == shown || (shown.is_none() && Register::has_expired(view, latest));
        let states = self.chosen_since(key, oldest.unwrap_or_default());
        let holds = (oldest.is_none() && shown.is_none())
            || states.into_iter().any(|state| self.views(key, state, sent).iter().any(is_shown))
            || self.excuses_by_home(key)
            || LOST.count_if(oldest.is_some_and(|ballot| self.is_lost_with_disks(key, ballot, shown.is_some())))
            || FORGOTTEN.count_if(self.may_return(key) && self.was_rolled_back(key, time::now()));
        self.require(Invariant::CommittedValuesShown, key, holds, || {
            let oldest = names::ballot(oldest.unwrap_or_default());
            format!("a backup from {sent} s shows {shown:?}, which is no committed value since the write in {oldest}")
        });
    }

    /// Checks the value that a page shows for the state with this ballot.
    pub(super) fn check_committed(&mut self, host: HostId, key: &ObjectKey, ballot: Ballot, shown: &Bytes) {
        // A page without clocks has no ballots, and a page without values has empty ones.
        let Some(state) = self.state(key, ballot).filter(|_| !shown.is_empty()) else { return };
        let holds = self.views(key, state, SimTime::default()).iter().any(|view| bytes_of(view) == Some(shown))
            || self.excuses_by_home(key);
        let name = self.names.host(host);
        self.require(Invariant::CommittedValuesShown, key, holds, || {
            format!("{name} shows {shown:?}, which is no committed value of {}", names::ballot(ballot))
        });
    }

    /// Checks a state that tombstone GC has removed (R47).
    pub(super) fn check_finished(&mut self, host: HostId, key: &ObjectKey, removed: &Object) {
        if workload::has_transactions() {
            let (name, obstacles) = (self.names.host(host), obstacles_of(removed));
            self.require(Invariant::TransactionsFinished, key, obstacles.is_empty(), || {
                format!("{name} removes the key with {}", names::obstacle(&obstacles[0]))
            });
        }
    }

    pub(super) fn note_intent(&mut self, synced: &Object) {
        if let Some(Obstacle::Intent(owner)) = obstacles_of(synced).first()
            && let Some(coordinator) = self.node_indexes.get(&owner.coordinator)
        {
            self.timeline.intent_synced(HostId(*coordinator), time::now());
        }
    }

    /// No state has the write if the key was only checked, or if the same round has replaced the value again.
    pub(super) fn note_acknowledged(&mut self, key: ObjectKey, request: RequestId) {
        let has_write = |state: &&Object| {
            state.siblings().first().is_some_and(|own| own.request == request)
                || (Register::pending_write(state).is_some_and(|write| write.request == request)
                    && self.committed_write(&key, state).is_some())
        };
        let first = self.chosen_since(&key, Ballot::default()).into_iter().find(has_write).map(Ballot::of);
        if let Some(ballot) = first {
            self.strict.acknowledged.entry(key).or_default().push(Acknowledgement { at: time::now(), request, ballot });
        }
    }

    /// How a state can appear to a read that was sent at this time.
    pub(super) fn views(&self, key: &ObjectKey, state: &Object, sent: SimTime) -> Vec<Object> {
        let Some(write) = self.committed_write(key, state) else { return vec![state.clone()] };
        let was_acknowledged = self.acknowledged_before(key, sent).iter().any(|known| known.request == write.request);
        let after_commit = Register::with_value(state, Some(write));
        if was_acknowledged { vec![after_commit] } else { vec![state.clone(), after_commit] }
    }

    /// A home that has lost its chosen state can leave a transaction half done. Counts the excuse.
    pub(super) fn excuses_by_home(&self, key: &ObjectKey) -> bool {
        let lost = &self.strict.excused;
        if lost.is_empty() {
            return false;
        }
        let mut owners = self.chosen_since(key, Ballot::default()).into_iter().filter_map(Register::pending_writer);
        LOST_HOME.count_if(owners.any(|owner| lost.contains_key(&owner.home)))
    }

    /// The write of the state's intent, if a chosen state of its home has committed that intent.
    fn committed_write(&self, key: &ObjectKey, state: &Object) -> Option<Sibling> {
        let owner = Register::pending_writer(state)?;
        let mut at_home = self.chosen_since(&owner.home, Ballot::default()).into_iter().flat_map(obstacles_of);
        let commit = at_home.rfind(|it| matches!(it, Obstacle::Commit(commit) if commit.attempt == owner.attempt));
        let Some(Obstacle::Commit(commit)) = commit else { return None };
        let (_, ballot) = commit.intents.into_iter().find(|(listed, _)| listed == key)?;
        // A late prepare of the same attempt finds another value, or dates its write differently (R44).
        let contents = |state: &Object| (Register::value_of(state).map(Version::of), Register::pending_write(state));
        let is_listed = contents(self.state(key, ballot)?) == contents(state);
        Register::pending_write(state).filter(|_| is_listed)
    }

    fn acknowledged_before(&self, key: &ObjectKey, time: SimTime) -> &[Acknowledgement] {
        let all = self.strict.acknowledged.get(key).map(Vec::as_slice).unwrap_or_default();
        &all[..all.partition_point(|write| write.at < time)]
    }

    /// The states that may be chosen, in the order of their ballots.
    fn chosen_since(&self, key: &ObjectKey, first: Ballot) -> Vec<&Object> {
        let Some(rounds) = self.strict.rounds.get(key) else { return Vec::new() };
        let chosen = rounds.proposals.range(first..).filter(|(ballot, _)| rounds.may_be_chosen(**ballot));
        chosen.map(|(_, proposal)| &proposal.object).collect()
    }

    fn state(&self, key: &ObjectKey, ballot: Ballot) -> Option<&Object> {
        Some(&self.strict.rounds.get(key)?.proposals.get(&ballot)?.object)
    }
}

fn bytes_of(view: &Object) -> Option<&Bytes> {
    Register::value_of(view)?.value.bytes()
}

fn obstacles_of(state: &Object) -> Vec<Obstacle> {
    Register::obstacles_of(state).expect("nodes write valid records")
}
