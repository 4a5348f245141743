//! The fault schedule of an experiment: which fault hits which node, and when. The seed determines it.
//!
//! Faults of one [`FaultKind`] follow each other, while faults of different kinds overlap. About two thirds of the
//! time, a fault of each kind is active. If an action takes longer than planned, such as a change of the ring, the next
//! step of its kind waits.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use crate::fault::{Fault, FaultKind};
use crate::test_cluster::ZONES;

/// The fault-free time at the start, which serves as a baseline. It is at most a tenth of the experiment.
const CALM_START: Duration = Duration::from_secs(5);
const MIN_FAULT: Duration = Duration::from_secs(2);
/// The longest fault. In a short experiment, the limit is a fifth of its duration.
const MAX_FAULT: Duration = Duration::from_secs(20);
/// Time between two faults of one kind.
const MIN_GAP: Duration = Duration::from_millis(500);
const MAX_GAP: Duration = Duration::from_secs(8);
/// A program may run for only a few seconds, so its faults begin at once and are short.
const PROGRAM_PACE: Pace = Pace { calm: Duration::from_millis(300), longest: Duration::from_secs(4) };
/// The ring never shrinks below this size. With four members, one can be down and each key still has three replicas.
const MIN_MEMBERS: usize = 4;
const MAX_JOINING_NODES: usize = 8;
/// The usual time for one fault of a region, and for the links to catch up after it.
const REGION_TURN: Duration = Duration::from_secs(15);
/// How long the last load runs before a region is destroyed, and after that.
pub(crate) const DESTRUCTION_MARGIN: Duration = Duration::from_secs(2);

/// Numbers start at 1 and are printed as `n1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeNumber(pub usize);

impl fmt::Display for NodeNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// Numbers start at 1 and are printed as `r1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RegionNumber(pub usize);

impl RegionNumber {
    /// `r1`, `r2`, and so on without end.
    pub(crate) fn all() -> impl Iterator<Item = RegionNumber> {
        (1..).map(RegionNumber)
    }
}

impl fmt::Display for RegionNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}", self.0)
    }
}

/// A fault with its parameters and the affected nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "kebab-case")]
pub enum Action {
    Kill {
        node: NodeNumber,
    },
    Pause {
        node: NodeNumber,
    },
    Wipe {
        node: NodeNumber,
    },
    Partition {
        side: BTreeSet<NodeNumber>,
    },
    Delay {
        node: NodeNumber,
        ms: u64,
    },
    Loss {
        node: NodeNumber,
        of_thousand: u16,
    },
    /// Open connections die without a reset. With `one_way`, only the answers are lost.
    Silence {
        node: NodeNumber,
        one_way: bool,
    },
    DiskFull {
        node: NodeNumber,
    },
    SlowDisk {
        node: NodeNumber,
        ms: u64,
    },
    Clock {
        node: NodeNumber,
        ms: i64,
    },
    Join {
        node: NodeNumber,
    },
    Leave {
        node: NodeNumber,
    },
    Replace {
        node: NodeNumber,
        by: NodeNumber,
    },
    Repair {
        node: NodeNumber,
    },
    KillZone {
        nodes: BTreeSet<NodeNumber>,
    },
    PauseZone {
        nodes: BTreeSet<NodeNumber>,
    },
    CutRegion {
        region: RegionNumber,
    },
    KillRegion {
        region: RegionNumber,
    },
    DestroyRegion {
        region: RegionNumber,
    },
}

impl Action {
    pub fn fault(&self) -> Fault {
        match self {
            Action::Kill { .. } | Action::KillZone { .. } | Action::KillRegion { .. } => Fault::Kill,
            Action::Pause { .. } | Action::PauseZone { .. } => Fault::Pause,
            Action::Wipe { .. } | Action::DestroyRegion { .. } => Fault::Wipe,
            Action::Partition { .. } | Action::CutRegion { .. } => Fault::Partition,
            Action::Delay { .. } => Fault::Delay,
            Action::Loss { .. } => Fault::Loss,
            Action::Silence { .. } => Fault::Silence,
            Action::DiskFull { .. } => Fault::DiskFull,
            Action::SlowDisk { .. } => Fault::SlowDisk,
            Action::Clock { .. } => Fault::Clock,
            Action::Join { .. } => Fault::Join,
            Action::Leave { .. } => Fault::Leave,
            Action::Replace { .. } => Fault::Replace,
            Action::Repair { .. } => Fault::Repair,
        }
    }

    /// The affected nodes. For a partition, those on one side. Empty for a fault of a whole region.
    pub fn nodes(&self) -> Vec<NodeNumber> {
        match self {
            Action::Partition { side: nodes } | Action::KillZone { nodes } | Action::PauseZone { nodes } => {
                nodes.iter().copied().collect()
            }
            Action::Kill { node }
            | Action::Pause { node }
            | Action::Wipe { node }
            | Action::Delay { node, .. }
            | Action::Loss { node, .. }
            | Action::Silence { node, .. }
            | Action::DiskFull { node }
            | Action::SlowDisk { node, .. }
            | Action::Clock { node, .. }
            | Action::Join { node }
            | Action::Leave { node }
            | Action::Replace { node, .. }
            | Action::Repair { node } => vec![*node],
            Action::CutRegion { .. } | Action::KillRegion { .. } | Action::DestroyRegion { .. } => Vec::new(),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Kill { node } => write!(f, "{node} is killed"),
            Action::Pause { node } => write!(f, "{node} is paused"),
            Action::Wipe { node } => write!(f, "{node} loses its disk"),
            Action::Partition { side } => write!(f, "{} cut off from the others", subject(side)),
            Action::KillZone { nodes } => write!(f, "a whole zone is lost: {} killed", subject(nodes)),
            Action::PauseZone { nodes } => write!(f, "a whole zone is frozen: {} paused", subject(nodes)),
            Action::Delay { node, ms } => write!(f, "{node} sends and receives messages {ms} ms late"),
            Action::Loss { node, of_thousand } => {
                write!(f, "{node} loses {}.{} % of its messages", of_thousand / 10, of_thousand % 10)
            }
            Action::Silence { node, one_way } => {
                let lost = if *one_way { "answers" } else { "messages" };
                write!(f, "{node} loses its open connections without a reset: no {lost} arrive on them")
            }
            Action::DiskFull { node } => write!(f, "{node} has a full disk"),
            Action::SlowDisk { node, ms } => write!(f, "{node} takes {ms} ms longer for each commit"),
            Action::Clock { node, ms } => {
                let by = Duration::from_millis(ms.unsigned_abs());
                let way = if *ms < 0 { "behind" } else { "ahead" };
                write!(f, "{node} has a clock that is {} s {way}", by.as_secs())
            }
            Action::Join { node } => write!(f, "{node} joins"),
            Action::Leave { node } => write!(f, "{node} leaves"),
            Action::Replace { node, by } => write!(f, "{node} is lost for good, {by} takes its place"),
            Action::Repair { node } => write!(f, "{node} compares all its data with its peers"),
            Action::CutRegion { region } => write!(f, "region {region} is cut off"),
            Action::KillRegion { region } => write!(f, "region {region} is killed"),
            Action::DestroyRegion { region } => write!(f, "region {region} is destroyed"),
        }
    }
}

/// `n1 is`, or `n1, n4 are`
fn subject(nodes: &BTreeSet<NodeNumber>) -> String {
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("{} {}", names.join(", "), if nodes.len() == 1 { "is" } else { "are" })
}

/// An action with its start and end, in milliseconds since the start of the experiment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub from_ms: u64,
    pub until_ms: u64,
    #[serde(flatten)]
    pub action: Action,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultSchedule {
    /// In order of their start.
    pub steps: Vec<Step>,
    /// Members at the start.
    pub nodes: usize,
    /// The number of nodes, including those that join later.
    pub all_nodes: usize,
}

/// The time during which a node is a member.
#[derive(Debug, Clone, Copy)]
struct Membership {
    node: NodeNumber,
    from: Duration,
    until: Duration,
}

impl FaultSchedule {
    /// Plans an experiment with `nodes` initial members and these faults.
    pub fn new(seed: u64, nodes: usize, duration: Duration, faults: &BTreeSet<Fault>) -> FaultSchedule {
        let pace = Pace { calm: CALM_START.min(duration / 10), longest: MAX_FAULT.min(duration / 5).max(MIN_FAULT) };
        FaultSchedule::at_pace(seed, nodes, duration, faults, pace)
    }

    /// Plans the faults beside a program, which may end at any time before `limit`.
    pub(crate) fn of_program(seed: u64, nodes: usize, limit: Duration, faults: &BTreeSet<Fault>) -> FaultSchedule {
        FaultSchedule::at_pace(seed, nodes, limit, faults, PROGRAM_PACE)
    }

    /// Widens each kill, pause and partition to the zone of its first node. Faults that overlap hit the same zone, because a
    /// cluster survives the loss of only one. The members must stay the same.
    pub(crate) fn for_whole_zones(mut self) -> FaultSchedule {
        let mut zone = 0;
        let mut lost_until = 0;
        for Step { from_ms, until_ms, action } in &mut self.steps {
            let first = action.nodes().first().copied();
            let Some(first) = first.filter(|_| Fault::OF_ZONES.contains(&action.fault())) else { continue };
            if *from_ms >= lost_until {
                zone = first.0 % ZONES;
            }
            lost_until = lost_until.max(*until_ms);
            let nodes = (1..=self.nodes).filter(|number| number % ZONES == zone).map(NodeNumber).collect();
            match action.fault() {
                Fault::Kill => *action = Action::KillZone { nodes },
                Fault::Pause => *action = Action::PauseZone { nodes },
                Fault::Partition => *action = Action::Partition { side: nodes },
                _ => {}
            }
        }
        self
    }

    fn at_pace(seed: u64, nodes: usize, duration: Duration, faults: &BTreeSet<Fault>, pace: Pace) -> FaultSchedule {
        let always = |number| Membership { node: NodeNumber(number), from: Duration::ZERO, until: Duration::MAX };
        let mut planner = Planner {
            seed,
            duration,
            pace,
            faults,
            members: (1..=nodes).map(always).collect(),
            joined: 0,
            steps: Vec::new(),
        };
        // Schedule ring changes first, because the other faults may only hit nodes that are members at the time.
        for kind in [FaultKind::Ring, FaultKind::Process, FaultKind::Network, FaultKind::Machine] {
            planner.plan(kind);
        }
        let Planner { mut steps, joined, .. } = planner;
        steps.sort_by_key(|step| step.from_ms);
        FaultSchedule { steps, nodes, all_nodes: nodes + joined }
    }

    /// Plans an experiment with regions of `nodes` members each. Cuts and kills take turns. [`Fault::Wipe`] destroys one
    /// region after `duration`.
    pub(crate) fn of_regions(
        seed: u64,
        regions: usize,
        nodes: usize,
        duration: Duration,
        faults: &BTreeSet<Fault>,
    ) -> FaultSchedule {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let repeated: Vec<Fault> =
            [Fault::Partition, Fault::Kill].into_iter().filter(|fault| faults.contains(fault)).collect();
        let turns = (millis(duration) / millis(REGION_TURN)).max(2);
        let (turn_ms, mut steps) = (millis(duration) / turns, Vec::new());
        for (turn, fault) in (0..turns).zip(repeated.into_iter().cycle()) {
            let region = RegionNumber(random.random_range(1..=regions));
            let from_ms = turn * turn_ms + random.random_range(turn_ms / 5..=turn_ms / 3);
            let until_ms = from_ms + random.random_range(turn_ms / 3..=turn_ms / 2);
            let action =
                if fault == Fault::Kill { Action::KillRegion { region } } else { Action::CutRegion { region } };
            steps.push(Step { from_ms, until_ms, action });
        }
        if faults.contains(&Fault::Wipe) {
            let action = Action::DestroyRegion { region: RegionNumber(random.random_range(1..=regions)) };
            let from = duration + DESTRUCTION_MARGIN;
            steps.push(Step { from_ms: millis(from), until_ms: millis(from + DESTRUCTION_MARGIN), action });
        }
        FaultSchedule { steps, nodes, all_nodes: nodes }
    }
}

#[derive(Clone, Copy)]
struct Pace {
    /// The first faults begin after one to two times this.
    calm: Duration,
    /// The longest fault, and the longest gap.
    longest: Duration,
}

struct Planner<'a> {
    seed: u64,
    duration: Duration,
    pace: Pace,
    faults: &'a BTreeSet<Fault>,
    members: Vec<Membership>,
    joined: usize,
    steps: Vec<Step>,
}

impl Planner<'_> {
    fn plan(&mut self, kind: FaultKind) {
        let faults: Vec<Fault> = self.faults.iter().copied().filter(|fault| fault.kind() == kind).collect();
        // Each kind has its own random numbers, so its steps do not depend on which other kinds were requested.
        let mut random = Xoshiro256PlusPlus::seed_from_u64(self.seed.wrapping_mul(4).wrapping_add(kind as u64));
        let Pace { calm, longest } = self.pace;
        let mut now = calm + between(&mut random, Duration::ZERO, calm);
        // Each fault is used once before any is repeated.
        let mut unused: Vec<Fault> = Vec::new();
        while !faults.is_empty() && now + MIN_FAULT <= self.duration {
            let until = (now + between(&mut random, MIN_FAULT, longest)).min(self.duration);
            if unused.is_empty() {
                unused.clone_from(&faults);
            }
            let fault = unused.remove(random.random_range(0..unused.len()));
            if let Some(action) = self.action(fault, now, until, &mut random) {
                self.steps.push(Step { from_ms: millis(now), until_ms: millis(until), action });
            }
            now = until + between(&mut random, MIN_GAP, MAX_GAP.min(longest));
        }
    }

    /// `None` if no node can have this fault now.
    fn action(
        &mut self,
        fault: Fault,
        from: Duration,
        until: Duration,
        random: &mut Xoshiro256PlusPlus,
    ) -> Option<Action> {
        let is_present = |member: &&Membership| member.from <= from && member.until >= until;
        let members: Vec<NodeNumber> = self.members.iter().filter(is_present).map(|member| member.node).collect();
        let node = *members.get(random.random_range(0..members.len().max(1)))?;
        let ms = random.random_range(0..1000);
        Some(match fault {
            Fault::Kill => Action::Kill { node },
            Fault::Pause => Action::Pause { node },
            Fault::Wipe => Action::Wipe { node },
            Fault::Partition => {
                let size = random.random_range(1..=(members.len() / 2).max(1));
                let first = random.random_range(0..members.len());
                Action::Partition { side: members.iter().cycle().skip(first).take(size).copied().collect() }
            }
            Fault::Delay => Action::Delay { node, ms: 5 + ms / 5 },
            Fault::Loss => Action::Loss { node, of_thousand: 10 + u16::try_from(ms / 5).unwrap_or(0) },
            Fault::Silence => Action::Silence { node, one_way: ms % 2 == 0 },
            Fault::DiskFull => Action::DiskFull { node },
            Fault::SlowDisk => Action::SlowDisk { node, ms: 5 + ms / 5 },
            Fault::Clock => {
                let off = random.random_range(1_000..=3_600_000);
                Action::Clock { node, ms: if ms % 2 == 0 { off } else { -off } }
            }
            Fault::Join => Action::Join { node: self.add_node(until)? },
            Fault::Leave if members.len() > MIN_MEMBERS => {
                self.remove_node(node, from);
                Action::Leave { node }
            }
            Fault::Leave => return None,
            Fault::Replace => {
                let by = self.add_node(until)?;
                self.remove_node(node, from);
                Action::Replace { node, by }
            }
            Fault::Repair => Action::Repair { node },
        })
    }

    fn add_node(&mut self, from: Duration) -> Option<NodeNumber> {
        if self.joined == MAX_JOINING_NODES {
            return None;
        }
        self.joined += 1;
        let first = self.members.iter().map(|member| member.node.0).max().unwrap_or(0);
        let node = NodeNumber(first + 1);
        self.members.push(Membership { node, from, until: Duration::MAX });
        Some(node)
    }

    fn remove_node(&mut self, node: NodeNumber, from: Duration) {
        self.members.iter_mut().filter(|member| member.node == node).for_each(|member| member.until = from);
    }
}

fn between(random: &mut Xoshiro256PlusPlus, least: Duration, most: Duration) -> Duration {
    Duration::from_millis(random.random_range(millis(least)..=millis(most.max(least))))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_MINUTES: Duration = Duration::from_secs(120);

    #[test]
    fn only_one_zone_is_lost_at_a_time() {
        for seed in 1..50 {
            let steps = FaultSchedule::new(seed, 5, TWO_MINUTES, &Fault::OF_ZONES.into()).for_whole_zones().steps;
            for (at, step) in steps.iter().enumerate() {
                let mut overlapping = steps[..at].iter().filter(|earlier| earlier.until_ms > step.from_ms);
                assert!(overlapping.all(|earlier| earlier.action.nodes() == step.action.nodes()), "seed {seed}");
            }
        }
    }

    fn all() -> BTreeSet<Fault> {
        Fault::ALL.into_iter().collect()
    }

    #[test]
    fn a_seed_always_gives_the_same_plan() {
        let plan = FaultSchedule::new(7, 5, Duration::from_secs(30), &all());
        let lines: Vec<String> =
            plan.steps.iter().map(|step| format!("{}-{} {}", step.from_ms, step.until_ms, step.action)).collect();
        assert_eq!(plan, FaultSchedule::new(7, 5, Duration::from_secs(30), &all()));
        assert_eq!(lines.join("\n"), include_str!("plan.golden").trim_end());
    }

    #[test]
    fn faults_of_one_kind_do_not_overlap_and_end_in_time() {
        for seed in 0..200 {
            let plan = FaultSchedule::new(seed, 5, TWO_MINUTES, &all());
            for kind in [FaultKind::Process, FaultKind::Network, FaultKind::Machine, FaultKind::Ring] {
                let of_kind = plan.steps.iter().filter(|step| step.action.fault().kind() == kind);
                let spans: Vec<(u64, u64)> = of_kind.map(|step| (step.from_ms, step.until_ms)).collect();
                assert!(
                    !spans.is_empty() && spans.windows(2).all(|pair| pair[0].1 < pair[1].0),
                    "seed {seed}: {spans:?}"
                );
                assert!(spans.iter().all(|(from, until)| from < until && *until <= 120_000), "seed {seed}: {spans:?}");
            }
        }
    }

    #[test]
    fn each_fault_of_a_kind_is_used_before_any_is_repeated() {
        let kinds = [FaultKind::Process, FaultKind::Network, FaultKind::Machine].map(|kind| {
            let of_kind: BTreeSet<Fault> = all().into_iter().filter(|fault| fault.kind() == kind).collect();
            (kind, of_kind)
        });
        for (seed, (kind, faults)) in (0..200).flat_map(|seed| kinds.iter().map(move |kind| (seed, kind))) {
            let steps = FaultSchedule::new(seed, 5, TWO_MINUTES, &all()).steps;
            let used: Vec<Fault> = steps.iter().map(|step| step.action.fault()).filter(|f| f.kind() == *kind).collect();
            for round in used.chunks_exact(faults.len()) {
                assert_eq!(&round.iter().copied().collect::<BTreeSet<Fault>>(), faults, "seed {seed}: {used:?}");
            }
        }
    }

    #[test]
    fn even_the_shortest_experiment_cuts_kills_and_then_destroys_a_region() {
        for seed in 0..50 {
            let steps = FaultSchedule::of_regions(seed, 2, 3, Duration::from_secs(5), &Fault::OF_REGIONS.into()).steps;
            assert!(steps.iter().map(|step| step.action.fault()).eq([Fault::Partition, Fault::Kill, Fault::Wipe]));
            assert!(steps.windows(2).all(|pair| pair[0].until_ms < pair[1].from_ms), "{steps:?}");
        }
    }

    #[test]
    fn only_members_are_affected() {
        for seed in 0..200 {
            let plan = FaultSchedule::new(seed, 5, TWO_MINUTES, &all());
            let mut gone: BTreeSet<NodeNumber> = BTreeSet::new();
            for step in &plan.steps {
                assert!(
                    step.action.nodes().iter().all(|node| node.0 <= plan.all_nodes && !gone.contains(node)),
                    "{step:?}"
                );
                if let Action::Leave { node } | Action::Replace { node, .. } = &step.action {
                    gone.insert(*node);
                }
            }
            assert!(plan.all_nodes - gone.len() >= MIN_MEMBERS);
        }
    }

    #[test]
    fn a_partition_cuts_off_at_most_half_of_the_nodes() {
        let only = BTreeSet::from([Fault::Partition]);
        for step in (0..100).flat_map(|seed| FaultSchedule::new(seed, 5, TWO_MINUTES, &only).steps) {
            assert!((1..=2).contains(&step.action.nodes().len()), "{step:?}");
        }
    }
}
