//! Follows the rounds of Paxos on strict keys, and works out by itself which ballots are chosen.
//!
//! Most mistakes in Paxos reach a client only after several coincidences. These checks fail at the first wrong step. This file
//! checks proposals and disks, and `messages.rs` checks replies. A proposer's promise to itself is on no disk and in no message,
//! so the witness assumes that it was given.

mod indexes;
mod messages;
mod rounds;
mod transactions;

use std::collections::BTreeMap;

use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::strict::Ballot;
use starling_storage::inspect::HeldRecord;

use super::{DiskMirror, Invariant, Witness};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::message_decoder::CallId;
use crate::names;
use messages::StrictCall;
use rounds::{Proposal, Rounds};
use transactions::Acknowledgement;

const REOPENED: Excuse =
    Excuse("strict key no longer checked: reopened without its last chosen state", Ceiling { percent: 20, times: 8 });
const ROLLED_BACK: Excuse = Excuse(
    "strict key no longer checked: its whole cluster was rolled back or replaced",
    Ceiling { percent: 20, times: 10 },
);
const OLD_COPY: Excuse = Excuse(
    "strict key no longer checked: an undetected old copy has forgotten a ballot of it",
    Ceiling { percent: 20, times: 50 },
);

#[derive(Default)]
pub struct StrictKeys {
    rounds: BTreeMap<ObjectKey, Rounds>,
    calls: BTreeMap<CallId, StrictCall>,
    /// Empty in a run without transactions.
    acknowledged: BTreeMap<ObjectKey, Vec<Acknowledgement>>,
    /// The highest ballot of each key that a node has promised, proposed or stored, and has lost with its disk.
    forgotten: BTreeMap<HostId, BTreeMap<ObjectKey, Ballot>>,
    /// The keys that may have lost a chosen state, and since when.
    pub excused: BTreeMap<ObjectKey, SimTime>,
    /// How many backups have begun during the load, and were checked.
    pub checked_backups: u64,
}

impl StrictKeys {
    pub(super) fn disk_lost(&mut self, host: HostId) {
        for (key, rounds) in &mut self.rounds {
            let highest = self.forgotten.entry(host).or_default().entry(key.clone()).or_default();
            *highest = rounds.last_known_to(host.0).max(*highest);
            rounds.floors.remove(&host.0);
        }
    }

    /// Runs after [`StrictKeys::disk_lost`]. The node has not forgotten the ballots that its old copy holds.
    pub(super) fn disk_rolled_back(&mut self, host: HostId, copy: &DiskMirror, is_witnessed: bool) {
        self.forgotten.entry(host).or_default().retain(|key, highest| !is_witnessed && ballot_on(copy, key) < *highest);
    }

    /// In a run with such a rollback, the only strict keys are those of the index catalog.
    pub(super) fn cluster_rolled_back(&mut self) {
        let keys: Vec<ObjectKey> = self.rounds.keys().cloned().collect();
        for key in keys {
            self.excuse(key, ROLLED_BACK);
        }
    }

    fn excuse_forgotten_keys(&mut self, host: HostId) {
        for key in self.forgotten.remove(&host).unwrap_or_default().into_keys() {
            self.excuse(key, OLD_COPY);
        }
    }

    fn excuse(&mut self, key: ObjectKey, excuse: Excuse) {
        if excuse.count_if(!self.excused.contains_key(&key)) {
            self.excused.insert(key, time::now());
        }
    }
}

fn ballot_on(disk: &DiskMirror, key: &ObjectKey) -> Ballot {
    disk.record(key).map(|record| Ballot::of(&record.object)).unwrap_or_default()
}

impl Witness {
    /// Leaves out the items of purged tables.
    pub fn strict_keys(&self) -> Vec<ObjectKey> {
        self.strict.rounds.keys().filter(|key| !self.is_purged(key)).cloned().collect()
    }

    /// A key stays linearizable if all its primaries have got its last chosen state back.
    pub fn strict_key_reopened(&mut self, key: &ObjectKey) {
        let held = self.primaries(key).into_iter().map(|primary| ballot_on(&self.disks[primary], key)).min();
        let rounds = &*self.rounds(key);
        let is_lost =
            |ballot: &Ballot| rounds.may_be_chosen(*ballot) && rounds.misses(held.unwrap_or_default(), *ballot);
        if rounds.proposals.keys().any(is_lost) {
            self.strict.excuse(key.clone(), REOPENED);
        }
    }

    /// Whether several lost disks had this ballot, and no primary has it any more. The partition is then closed, and the
    /// change logs that had the write are gone too.
    ///
    /// Tombstone GC also leaves the primaries without a record. So if the backup shows a value, a primary must still
    /// have an older state. Otherwise this check would excuse a backup that has missed a delete.
    fn is_lost_with_disks(&self, key: &ObjectKey, ballot: Ballot, shows_value: bool) -> bool {
        let held = self.primaries(key).into_iter().map(|primary| ballot_on(&self.disks[primary], key)).max();
        let held = held.unwrap_or_default();
        let is_gone = held < ballot && (!shows_value || held != Ballot::default());
        let forgotten = self.strict.forgotten.values().filter_map(|ballots| ballots.get(key));
        is_gone && forgotten.filter(|lost| **lost >= ballot).count() > 1
    }

    /// Repeats the node's last promised or removed ballot of each key as a prepare, unless a record forbids that ballot.
    /// Messages of a run are hardly ever delayed beyond a restart or tombstone GC, but an acceptor must not rely on that.
    pub fn check_late_prepares(&mut self, host: HostId, refuses: impl Fn(&ObjectKey, Ballot) -> bool) {
        let floors: Vec<_> =
            self.strict.rounds.iter().map(|(key, rounds)| (key.clone(), rounds.floor(host.0))).collect();
        let name = self.names.host(host);
        for (key, floor) in floors {
            if floor > ballot_on(self.disk(host), &key) {
                self.require(Invariant::PromisesKept, &key, refuses(&key, floor), || {
                    format!("{name} promises {}, which it has promised or removed before", names::ballot(floor))
                });
            }
        }
    }

    /// Checks an object on a disk or in a message.
    pub(super) fn check_strict_object(&mut self, key: &ObjectKey, object: &Object) {
        let ballot = Ballot::of(object);
        if ballot == Ballot::default() {
            return;
        }
        if !self.rounds(key).proposals.contains_key(&ballot) {
            let primaries = self.ring_log.rings_since(ballot.epoch()).next().map(|ring| ring.primaries(key));
            let layouts = primaries.iter().flat_map(|all| all.written()).map(|layout| self.indexes(layout)).collect();
            let proposal = Proposal { object: object.clone(), layouts, ..Proposal::default() };
            self.rounds(key).proposals.insert(ballot, proposal);
        }
        let is_same = self.proposal(key, ballot).object == *object;
        self.require(Invariant::OneStatePerBallot, key, is_same, || {
            format!("{} has two states", names::ballot(ballot))
        });
    }

    pub(super) fn strict_record_synced(&mut self, host: HostId, before: Option<&HeldRecord>, after: &HeldRecord) {
        let key = &after.place.key;
        self.check_strict_object(key, &after.object);
        self.note_intent(&after.object);
        self.proposal(key, Ballot::of(&after.object)).holders.insert(host.0);
        let Some(ballot) = after.options.vote.map(|vote| vote.ballot) else { return };
        // A proposal that only its proposer has had, and only within one batch, is unknown and cannot be chosen.
        if self.rounds(key).proposals.get(&ballot).is_none_or(|proposal| proposal.acceptors.contains(&host.0)) {
            return;
        }
        let (floor, name) = (self.rounds(key).floor(host.0), self.names.host(host));
        self.require(Invariant::PromisesKept, key, ballot >= floor, || {
            format!("{name} accepts {} after it has promised {}", names::ballot(ballot), names::ballot(floor))
        });
        let held = before.map(|before| Ballot::of(&before.object)).unwrap_or_default();
        for (_, skipped) in self.rounds(key).proposals.range_mut(held.min(ballot)..ballot) {
            if skipped.origin.is_some_and(|(proposer, _)| proposer == host.0) {
                skipped.hidden_acceptor = Some(host.0);
            }
        }
        self.accepted(host, key, ballot);
    }

    pub(super) fn strict_tombstone_removed(&mut self, host: HostId, key: &ObjectKey, tombstone: &Object) {
        let (ballot, rounds) = (Ballot::of(tombstone), self.rounds(key));
        rounds.collected = rounds.collected.max(ballot);
        rounds.raise_floor(host.0, ballot);
        self.check_chosen(host, "removes", key, ballot);
        self.check_finished(host, key, tombstone);
    }

    /// `chosen` was chosen before the read that has returned `ballot` was sent.
    pub(super) fn check_sees_chosen(&mut self, key: &ObjectKey, ballot: Ballot, chosen: Ballot) {
        let is_fresh = !self.rounds(key).misses(ballot, chosen);
        self.require(Invariant::ChosenStatesKept, key, is_fresh, || {
            format!("a read returns {} after {} was chosen", names::ballot(ballot), names::ballot(chosen))
        });
    }

    /// Checks the first phase of a round, when its second phase begins.
    fn proposed(&mut self, proposer: HostId, key: &ObjectKey, ballot: Ballot) {
        if self.proposal(key, ballot).origin.is_some() {
            return;
        }
        let rounds = self.rounds(key);
        let promises = rounds.promises.remove(&(proposer.0, ballot)).unwrap_or_default();
        let own = rounds.last_below(ballot, |earlier| earlier.holders.contains(&proposer.0));
        let chosen = rounds.last_below(ballot, Proposal::is_chosen);
        let proposal = self.proposal(key, ballot);
        proposal.origin = Some((proposer.0, promises.values().copied().fold(own, Ballot::max)));
        let is_promised = proposal.is_majority(|node| node == proposer.0 || promises.contains_key(&node));
        self.require(Invariant::ChosenStatesKept, key, is_promised, || {
            format!("{} is proposed without the promises of a majority in each layout", names::ballot(ballot))
        });
        self.check_later_proposals(key, chosen);
    }

    fn accepted(&mut self, acceptor: HostId, key: &ObjectKey, ballot: Ballot) {
        let proposal = self.proposal(key, ballot);
        if proposal.acceptors.insert(acceptor.0) && proposal.is_chosen() {
            self.check_later_proposals(key, ballot);
        }
    }

    fn check_later_proposals(&mut self, key: &ObjectKey, chosen: Ballot) {
        let ignoring = self.rounds(key).proposal_ignoring(chosen);
        self.require(Invariant::ChosenStatesKept, key, ignoring.is_none(), || {
            let (chosen, later) = (names::ballot(chosen), names::ballot(ignoring.unwrap_or_default()));
            format!("{chosen} is chosen, but the proposer of {later} has not seen it")
        });
    }

    fn check_chosen(&mut self, host: HostId, verb: &str, key: &ObjectKey, ballot: Ballot) {
        let is_chosen = ballot == Ballot::default() || self.rounds(key).may_be_chosen(ballot);
        let name = self.names.host(host);
        self.require(Invariant::OnlyChosenStatesUsed, key, is_chosen, || {
            format!("{name} {verb} {}, which no majority has accepted", names::ballot(ballot))
        });
    }

    fn require(&mut self, invariant: Invariant, key: &ObjectKey, holds: bool, problem: impl FnOnce() -> String) {
        if !self.strict.excused.contains_key(key) {
            self.count_check(invariant);
            if !holds {
                self.report_violation(invariant, format!("{}: {}", names::key(key), problem()));
            }
        }
    }

    fn rounds(&mut self, key: &ObjectKey) -> &mut Rounds {
        self.strict.rounds.entry(key.clone()).or_default()
    }

    fn proposal(&mut self, key: &ObjectKey, ballot: Ballot) -> &mut Proposal {
        self.rounds(key).proposals.get_mut(&ballot).expect("its object was checked")
    }
}
