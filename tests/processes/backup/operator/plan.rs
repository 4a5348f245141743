//! The steps of a run. They depend only on the seed, never on times or answers.

use std::time::Duration;

use starling_client::BucketType;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::model::{KEYS, Key, TYPES};

const ROUNDS: usize = 8;

#[derive(Debug)]
pub enum Step {
    Change(Change),
    Create(Backup),
    /// Makes the changes beside `backup create --follow`.
    Follow(Vec<Change>),
    /// Kills a node, makes the change, takes a backup, and starts the node again.
    Outage {
        node: usize,
        change: Change,
    },
    Cut(Cut),
    /// Sets the clock of the CLI's machine this far ahead.
    Clock(Duration),
    Restore(Restore),
    /// Verifies and restores while one file is damaged, or while none is.
    Verify {
        damaged: Option<usize>,
    },
    /// Keeps the time since this many points before the last one.
    Prune {
        back: usize,
    },
}

/// A zone is cut off and acknowledges a write, and a backup reads the other members.
#[derive(Debug)]
pub struct Cut {
    pub zone: Vec<usize>,
    pub key: Key,
    pub follows: bool,
}

#[derive(Debug)]
pub enum Change {
    Write(Vec<Write>),
    /// A command that takes effect at once.
    Command(&'static str),
    /// A command that stages new rules.
    Rules(&'static str),
    /// New grants for the user who takes the backups.
    Role(&'static str),
    Join(usize),
    Leave(usize),
    LoseDisk(usize),
    /// Copies the directories of all nodes, after a clean stop or a crash.
    Snapshot {
        is_clean: bool,
    },
    Rollback,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backup {
    Incremental,
    Full,
    OnlyShop,
    TwoWorkers,
}

#[derive(Debug, Clone, Copy)]
pub struct Restore {
    /// `--at` names the point that is this many points before the last one.
    pub back: Option<usize>,
    pub selection: Selection,
    pub replaces: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    All,
    Shop,
    ShopIntoCopy,
    /// The keys that begin with `a`.
    Prefix,
}

pub struct Write {
    pub key: Key,
    pub kind: WriteKind,
    /// Unique in the run. Values are made from this number.
    pub number: u64,
}

#[derive(Debug, Clone, Copy)]
pub enum WriteKind {
    /// Adds a sibling, an element or an amount.
    Add,
    /// Replaces all values, or removes a part of the value.
    Replace,
    Delete,
}

pub const ALL_GRANTS: &str = "read:* list:* settings:*";

struct Planner {
    seed: u64,
    draws: u64,
    members: Vec<usize>,
    has_snapshot: bool,
    is_restricted: bool,
}

/// Each round has an event, and most rounds then have writes and a backup.
pub fn plan(seed: u64) -> Vec<Step> {
    let mut planner = Planner { seed, draws: 0, members: vec![1, 2, 3], has_snapshot: false, is_restricted: false };
    let mut steps = vec![Step::Change(planner.writes(40)), Step::Create(Backup::Incremental)];
    for _ in 0..ROUNDS {
        // A day and an hour exceed each TTL. On a slow clock, the new certificates would not be valid yet.
        steps.push(Step::Clock(Duration::from_secs(60 * 60 * [0, 1, 25][planner.variant(3)])));
        steps.push(planner.event());
        // `restore --replace` refuses a latest point that is not known to be complete.
        if matches!(steps.last(), Some(Step::Cut(_))) {
            steps.push(Step::Create(Backup::Incremental));
        }
        if planner.below(4) > 0 {
            steps.push(Step::Change(planner.some_writes()));
        }
        steps.extend(planner.backup());
        steps.extend(planner.use_of_backups());
        if std::mem::take(&mut planner.is_restricted) {
            steps.push(Step::Change(Change::Role(ALL_GRANTS)));
        }
    }
    steps
}

impl Planner {
    fn event(&mut self) -> Step {
        match self.below(8) {
            0 => self.outage(),
            1 | 2 => Step::Follow(vec![self.change(), self.some_writes()]),
            _ => Step::Change(self.change()),
        }
    }

    fn outage(&mut self) -> Step {
        let (node, change) = (self.member(), self.some_writes());
        if self.variant(3) == 0 {
            return Step::Outage { node, change };
        }
        // Of four nodes in three zones, the first and the last share a zone.
        let zone = if self.members.len() == 4 { vec![1, 4] } else { vec![node] };
        let key = Key { bucket: "cache", bucket_type: BucketType::Default, name: KEYS[self.variant(KEYS.len())] };
        Step::Cut(Cut { zone, key, follows: self.variant(5) > 1 })
    }

    fn change(&mut self) -> Change {
        match self.below(16) {
            0..=4 if self.has_snapshot => Change::Rollback,
            0..=4 => {
                self.has_snapshot = true;
                Change::Snapshot { is_clean: self.below(2) == 0 }
            }
            5..=7 => Change::Command(self.pick(&["bucket overwrite shop", "bucket overwrite cache"])),
            8 | 9 => Change::Rules(self.pick(&[
                "bucket set shop --siblings keep",
                "bucket set cache --siblings keep",
                "bucket set cache --replicas 2",
            ])),
            10 | 11 => Change::Command(self.pick(&[
                "bucket set shop --type default --ttl 1day",
                "bucket set shop --type counters --ttl 1day",
                "bucket set cache --feed off",
                "delete-all shop --type default -y",
                "delete-all shop --type maps -y",
            ])),
            12 | 13 => {
                self.is_restricted = true;
                Change::Role(self.pick(&["read:shop list:shop settings:*", "read:shop list:* settings:*"]))
            }
            _ => self.change_of_members(),
        }
    }

    fn change_of_members(&mut self) -> Change {
        let node = self.member();
        if self.members.len() == 4 {
            self.members.retain(|member| *member != node);
            // The copies are those of other members.
            self.has_snapshot = false;
            Change::Leave(node)
        } else if self.members.contains(&4) || self.below(3) == 0 {
            Change::LoseDisk(node)
        } else {
            self.members.push(4);
            self.has_snapshot = false;
            Change::Join(4)
        }
    }

    fn backup(&mut self) -> Option<Step> {
        Some(Step::Create(match self.below(12) {
            0 => return None,
            1 | 2 => Backup::Full,
            3 => Backup::OnlyShop,
            4 => Backup::TwoWorkers,
            _ => Backup::Incremental,
        }))
    }

    fn use_of_backups(&mut self) -> Option<Step> {
        match self.below(8) {
            0..=3 => Some(Step::Restore(Restore {
                back: self.below(5).checked_sub(1),
                selection: self.pick(&[Selection::All, Selection::Shop, Selection::ShopIntoCopy, Selection::Prefix]),
                replaces: self.below(2) == 0,
            })),
            4 => Some(Step::Verify { damaged: (self.below(2) == 0).then(|| self.below(1000)) }),
            5 => Some(Step::Prune { back: self.below(3) }),
            _ => None,
        }
    }

    fn some_writes(&mut self) -> Change {
        let count = self.pick(&[2, 8, 30]);
        self.writes(count)
    }

    fn writes(&mut self, count: usize) -> Change {
        Change::Write((0..count).map(|_| self.write()).collect())
    }

    fn write(&mut self) -> Write {
        let any_type = self.pick(&TYPES);
        let plain = BucketType::Default;
        let (bucket, bucket_type) =
            self.pick(&[("cache", plain), ("shop", plain), ("shop", any_type), ("shop", any_type)]);
        let kind = match self.below(6) {
            0 => WriteKind::Delete,
            1 => WriteKind::Replace,
            _ => WriteKind::Add,
        };
        Write { key: Key { bucket, bucket_type, name: self.pick(&KEYS) }, kind, number: self.draws }
    }

    /// One of the three oldest members. So the fourth node never leaves, and joins only once.
    fn member(&mut self) -> usize {
        let index = self.below(3);
        self.members[index]
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// A choice that does not shift the later draws, so that a seed keeps its other steps.
    fn variant(&self, limit: usize) -> usize {
        (xxh3_64_with_seed(&self.draws.to_le_bytes(), !self.seed) % limit as u64) as usize
    }

    fn below(&mut self, limit: usize) -> usize {
        self.draws += 1;
        (xxh3_64_with_seed(&self.draws.to_le_bytes(), self.seed) % limit as u64) as usize
    }
}

impl std::fmt::Debug for Write {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {} {}", self.kind, self.key, self.number)
    }
}
