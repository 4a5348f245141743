//! The members of one region, and the messages that are on their way to these members.

use std::hash::{Hash, Hasher};

use starling_core::clock::{Clock, History};
use starling_core::get::ReplicaState;
use starling_core::ids::{Birth, DirectoryId};
use starling_core::region::{Holding, Ticket, may_ship};
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcFences, GcRole, RoundId};

use super::{Stage, Step};

pub const PARTITION: Partition = Partition(0);
/// Whenever all members know the latest fence, that fence gets this number again. This keeps the states finite.
const KNOWN_FENCE: GcFence = GcFence(1);

/// Each version supersedes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Version {
    Nothing,
    Value,
    Tombstone,
}

#[derive(Clone, Hash)]
pub struct Region {
    /// One answer for each pass of the survey.
    pub answers: Vec<Answer>,
    members: Vec<Member>,
    epoch: Epoch,
    /// The fence in new tickets.
    fence: GcFence,
    /// The highest fence with which each version was sent in this epoch.
    in_flight: [Option<GcFence>; 3],
    removal: Removal,
    has_collected: bool,
}

#[derive(Clone, Copy)]
pub struct Answer(pub Epoch, pub Holding);

#[derive(Clone, Copy, Hash)]
struct Member {
    is_primary: bool,
    copy: Version,
    fence: GcFence,
    /// What the member has reported in this pass.
    reported: Option<Version>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Removal {
    Never,
    Planned,
    /// The removed node still runs with this copy, and believes that it is a primary.
    Done(Version),
}

impl Version {
    pub const STORED: [Version; 2] = [Version::Value, Version::Tombstone];

    pub fn clock(self) -> Clock {
        Clock::from_iter([(History { directory: DirectoryId(1), birth: Birth(1) }, self as u64)])
    }

    fn compared_with(self, asked: Version) -> Holding {
        Holding::of_copy((self != Version::Nothing).then(|| self.clock()).as_ref(), &asked.clock())
    }
}

impl Region {
    pub fn of(primaries: &[Version]) -> Region {
        let primary = |copy: &Version| Member { is_primary: true, copy: *copy, fence: KNOWN_FENCE, reported: None };
        Region {
            answers: Vec::new(),
            members: primaries.iter().map(primary).collect(),
            epoch: Epoch(1),
            fence: KNOWN_FENCE,
            in_flight: [None; 3],
            removal: Removal::Never,
            has_collected: false,
        }
    }

    pub fn with_hinted_value(mut self) -> Region {
        self.members.push(Member { is_primary: false, copy: Version::Value, ..self.members[0] });
        self
    }

    pub fn with_removal(self) -> Region {
        Region { removal: Removal::Planned, ..self }
    }

    pub fn copies(&self) -> Vec<Version> {
        self.members.iter().map(|member| member.copy).collect()
    }

    pub fn holds(&self, version: Version) -> bool {
        self.members.iter().any(|member| member.copy == version)
    }

    pub fn has_resurrected(&self) -> bool {
        self.has_collected && self.holds(Version::Value)
    }

    pub fn ships(&self, version: Version, removed_is_current: bool) -> bool {
        self.members.iter().any(|member| member.copy == version && may_ship(member.is_primary, ReplicaState::Complete))
            || (removed_is_current && self.removal == Removal::Done(version))
    }

    pub fn put_in_flight(&mut self, version: Version) {
        self.in_flight[version as usize] = Some(self.fence);
    }

    pub(super) fn steps(&self, stage: Stage) -> Vec<Step> {
        let mut steps = Vec::new();
        for (member, state) in self.members.iter().enumerate() {
            if state.is_primary {
                let news = Version::STORED.into_iter().filter(|new| *new > state.copy && self.admits(state, *new));
                steps.extend(news.map(|version| Step::Receive { member, version }));
            } else if state.copy != Version::Nothing && self.primary_copies().all(|copy| copy >= state.copy) {
                steps.push(Step::DropHint { member });
            }
            if stage == Stage::Surveying(self.answers.len()) && state.reported.is_none() {
                steps.push(Step::Inspect { member });
            }
        }
        steps.extend((self.removal == Removal::Planned).then_some(Step::RemoveNode));
        steps.extend((stage == Stage::Cleared && self.agrees()).then_some(Step::Collect));
        steps
    }

    pub(super) fn take(&mut self, step: Step) {
        match step {
            Step::Delete => self.members[0].copy = Version::Tombstone,
            Step::Receive { member, version } => self.members[member].copy = version,
            Step::DropHint { member } => self.members[member].copy = Version::Nothing,
            Step::Inspect { member } => self.inspect(member),
            Step::RemoveNode => self.remove_node(),
            Step::Collect => self.collect(),
        }
    }

    pub fn raise_fence(&mut self) {
        self.fence = RoundId::next(self.epoch, PARTITION, self.fence, 0).over();
    }

    pub fn inspect_all(&mut self) {
        (0..self.members.len()).for_each(|member| self.inspect(member));
    }

    pub fn forget_survey(&mut self) {
        self.answers.clear();
        self.members.iter_mut().for_each(|member| member.reported = None);
    }

    /// Whether all members agree to a round (R11).
    pub fn agrees(&self) -> bool {
        self.members.iter().all(|it| it.copy == if it.is_primary { Version::Tombstone } else { Version::Nothing })
    }

    pub fn collect(&mut self) {
        self.members.iter_mut().for_each(|member| member.copy = Version::Nothing);
        self.has_collected = true;
        self.raise_fence();
        self.spread_fence();
    }

    pub fn answer_offer(&self, offered: Version) -> Holding {
        let copies: Vec<_> = self.primary_copies().map(|copy| copy.compared_with(offered)).collect();
        Holding::of_majority(&copies, copies.len())
    }

    /// Stores a version, and completes handoff and anti-entropy.
    pub fn converge_with(&mut self, version: Version) {
        let merged = self.copies().into_iter().fold(version, Version::max);
        for member in &mut self.members {
            member.copy = if member.is_primary { merged } else { Version::Nothing };
        }
    }

    fn admits(&self, member: &Member, version: Version) -> bool {
        let Some(shipped) = self.in_flight[version as usize] else { return false };
        let mut fences = GcFences::default();
        fences.learn(self.epoch, PARTITION, member.fence);
        fences.admit(self.epoch, PARTITION, Ticket::capped_fence(shipped, self.fence))
    }

    fn primary_copies(&self) -> impl Iterator<Item = Version> {
        self.members.iter().filter(|member| member.is_primary).map(|member| member.copy)
    }

    fn inspect(&mut self, member: usize) {
        let member = &mut self.members[member];
        (member.fence, member.reported) = (self.fence, Some(member.copy));
        if self.members.iter().all(|member| member.reported.is_some()) {
            let reports = self.members.iter_mut().map(|member| {
                let role = if member.is_primary { GcRole::Primary } else { GcRole::Other };
                (role, member.reported.take().unwrap().compared_with(Version::Tombstone))
            });
            self.answers.push(Answer(self.epoch, Holding::of_region(&reports.collect::<Vec<_>>())));
            self.spread_fence();
        }
    }

    /// The members refuse all messages of the old epoch, so an unfinished question is asked again.
    fn remove_node(&mut self) {
        self.removal = Removal::Done(self.members.pop().unwrap().copy);
        (self.epoch, self.in_flight) = (Epoch(self.epoch.0 + 1), [None; 3]);
        self.members.iter_mut().for_each(|member| member.reported = None);
        self.spread_fence();
    }

    /// Gives the latest fence to all members, and renumbers it to [`KNOWN_FENCE`].
    fn spread_fence(&mut self) {
        for shipped in self.in_flight.iter_mut().flatten() {
            *shipped = if *shipped == self.fence { KNOWN_FENCE } else { GcFence(0) };
        }
        self.fence = KNOWN_FENCE;
        self.members.iter_mut().for_each(|member| member.fence = KNOWN_FENCE);
    }
}

impl Hash for Answer {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.0, self.1 as u8).hash(hasher);
    }
}
