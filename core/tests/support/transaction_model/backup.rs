//! A backup that makes one whole point. Each key has a single acceptor, which stands for a majority of its primaries.
//!
//! The feed is as lazy as its rules allow: the backup has to read a key only if the key has changed before the ends of
//! the logs. It may read any key at any other time too.

use starling_core::cut::{Admission, Befores, Cut, CutId};
use starling_core::fault::{Fault, is_on};
use starling_core::ring::Epoch;
use starling_core::strict::{Ballot, Register};
use starling_core::transaction::{AttemptId, Obstacle};

use super::World;
use super::keys::{KEYS, NAMES, START, number_in};
use super::reference::Values;
use crate::support::ensure;

#[derive(Clone, Hash)]
pub struct Backup {
    /// The state of the cut's key.
    last: Cut,
    epoch: Epoch,
    stage: Stage,
    saved: Values,
    /// For each key, the last ballot that the feed has passed.
    passed: [Ballot; KEYS],
    befores: Befores<usize, Option<i64>>,
    /// How many requests had taken effect when the cut was opened.
    before_opening: usize,
}

#[derive(Clone, Hash)]
enum Stage {
    Following,
    /// For each acceptor that has stored the cut: the attempt whose intent it held then.
    Barrier(Cut, [Option<Option<AttemptId>>; KEYS]),
    /// The ballots at the ends of the logs.
    Draining(Cut, [Ballot; KEYS]),
    Ended,
}

#[derive(Debug, Clone, Copy)]
pub enum BackupEvent {
    /// Another worker opens a cut, and runs its barrier.
    OpenElsewhere,
    Scan,
    Ask,
    Learn {
        key: usize,
    },
    CollectEnds,
    Read {
        key: usize,
    },
    Confirm,
    /// The cut's time is over, and all marks are swept.
    Close,
    /// New acceptors have the keys, but know of no cut.
    Move,
}

impl Backup {
    pub fn new(world: &World) -> Backup {
        let mut befores = Befores::default();
        befores.skip(CutId::default());
        let passed = [0, 1, 2].map(|key| world.keys.ballot(key));
        Backup {
            last: Cut::default(),
            epoch: Epoch(1),
            stage: Stage::Following,
            saved: world.keys.values(),
            passed,
            befores,
            before_opening: 0,
        }
    }
}

impl World<'_> {
    pub(super) fn backup_events(&self) -> Vec<BackupEvent> {
        let Some(backup) = self.backup.as_ref().filter(|backup| !matches!(backup.stage, Stage::Ended)) else {
            return Vec::new();
        };
        let mut events =
            Vec::from_iter((backup.last.is_open && self.budget.closings > 0).then_some(BackupEvent::Close));
        events.extend((backup.last.is_open && self.budget.moves > 0).then_some(BackupEvent::Move));
        let is_unread = |key: &usize| self.keys.ballot(*key) > backup.passed[*key];
        let unread = (0..KEYS).filter(is_unread).map(|key| BackupEvent::Read { key });
        match &backup.stage {
            Stage::Following => {
                events.push(BackupEvent::Ask);
                if self.budget.scans > 0 {
                    events.push(if backup.last.is_open { BackupEvent::Scan } else { BackupEvent::OpenElsewhere });
                    events.extend(unread.filter(|_| backup.last.is_open));
                }
            }
            Stage::Barrier(_, held) => {
                let is_decided =
                    |key: usize| held[key].is_some_and(|then| then.is_none() || then != self.intent_on(key));
                events.extend((0..KEYS).filter(|key| held[*key].is_none()).map(|key| BackupEvent::Learn { key }));
                events.extend((0..KEYS).all(is_decided).then_some(BackupEvent::CollectEnds));
            }
            Stage::Draining(_, ends) => {
                events.extend(unread);
                let is_drained = (0..KEYS).all(|key| backup.passed[key] >= ends[key]) || is_on(Fault::CutWithoutDrain);
                events.extend(is_drained.then_some(BackupEvent::Confirm));
            }
            Stage::Ended => {}
        }
        events
    }

    /// Returns false if the event has to wait.
    pub(super) fn continue_backup(&mut self, event: BackupEvent) -> Result<bool, String> {
        let mut backup = self.backup.take().unwrap();
        match (event, backup.stage.clone()) {
            (BackupEvent::OpenElsewhere, _) => {
                self.ask_for_cut(&mut backup, None);
                self.keys.open_cuts = [backup.last.open_id(); KEYS];
            }
            (BackupEvent::Scan, _) => {
                if (0..KEYS).any(|key| self.intent_on(key).is_some()) {
                    return Ok(false);
                }
                self.budget.scans -= 1;
                backup.saved = self.keys.values();
                backup.passed = [0, 1, 2].map(|key| self.keys.ballot(key));
                backup.befores.forget();
            }
            (BackupEvent::Ask, _) => {
                let joins_after = backup.befores.joins_after();
                backup.stage = self.ask_for_cut(&mut backup, joins_after).map_or(Stage::Ended, |cut| {
                    backup.befores.begin(cut.id);
                    Stage::Barrier(cut, [None; KEYS])
                });
            }
            (BackupEvent::Learn { key }, Stage::Barrier(cut, mut held)) => {
                self.keys.open_cuts[key] = backup.last.open_id();
                held[key] = Some(self.intent_on(key).filter(|_| !is_on(Fault::CutIgnoresIntents)));
                backup.stage = Stage::Barrier(cut, held);
            }
            (BackupEvent::CollectEnds, Stage::Barrier(cut, _)) => {
                backup.stage = Stage::Draining(cut, [0, 1, 2].map(|key| self.keys.ballot(key)));
            }
            (BackupEvent::Read { key }, _) => {
                let object = self.keys.read(&NAMES[key]).object;
                // The feed stops before an unresolved intent (R50).
                let passed = Ballot(self.keys.ballot(key).0 - u64::from(Register::pending_writer(&object).is_some()));
                if passed <= backup.passed[key] {
                    return Ok(false);
                }
                backup.passed[key] = passed;
                backup.saved[key] = self.keys.values()[key];
                if let Some(mark) = Register::mark_of(&object).unwrap() {
                    backup.befores.note(mark.cut, key, mark.before.as_ref().map(number_in));
                }
            }
            (BackupEvent::Confirm, Stage::Draining(cut, _)) => {
                if let Some(befores) = backup.befores.finish(cut.id).filter(|_| backup.last.confirms(cut, backup.epoch))
                {
                    befores.into_iter().for_each(|(key, before)| backup.saved[key] = before);
                    let is_whole = self.reference.has_subset_with(backup.before_opening, backup.saved);
                    ensure!(is_whole, "the whole point {:?} splits a transaction", backup.saved);
                    self.whole_points += 1;
                }
                backup.stage = Stage::Ended;
            }
            (BackupEvent::Close, _) => {
                self.budget.closings -= 1;
                backup.last = backup.last.closed();
                self.keys.close_cut(backup.last.id);
            }
            (BackupEvent::Move, _) => {
                self.budget.moves -= 1;
                backup.epoch = Epoch(backup.epoch.0 + 1);
                self.keys.open_cuts = [None; KEYS];
            }
            (BackupEvent::Learn { .. } | BackupEvent::CollectEnds | BackupEvent::Confirm, _) => unreachable!(),
        }
        self.backup = Some(backup).filter(|backup| !matches!(backup.stage, Stage::Ended));
        Ok(true)
    }

    fn ask_for_cut(&self, backup: &mut Backup, joins_after: Option<CutId>) -> Option<Cut> {
        match backup.last.admit(joins_after, backup.epoch, START) {
            Admission::Open(cut) => {
                backup.last = cut;
                backup.before_opening = self.reference.applied();
                Some(cut)
            }
            Admission::Join => Some(backup.last),
            Admission::Wait => None,
        }
    }

    fn intent_on(&self, key: usize) -> Option<AttemptId> {
        let first = self.keys.states().nth(key)?.obstacles.first();
        first.filter(|obstacle| matches!(obstacle, Obstacle::Intent(_))).map(Obstacle::attempt)
    }
}
