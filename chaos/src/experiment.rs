//! The options of an experiment.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::name::BucketType;
use starling_core::quorum::{Level, Quorum, ReplicaCount};
use starling_core::region::MAX_REGIONS;
use starling_proto::zone_delays::ZoneDelays;

use crate::fault::Fault;
use crate::plan::FaultSchedule;

/// Maximum number of requests in an experiment. Each takes about a kilobyte of memory during the check.
pub const MAX_REQUESTS: u64 = 2_000_000;
/// The shortest experiment. It leaves time for one fault and a few seconds without faults.
const MIN_DURATION: Duration = Duration::from_secs(5);

/// The options of an experiment. The same options give the same faults, but not the same requests, whose number depends
/// on the speed of the machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Experiment {
    pub seed: u64,
    pub target: Target,
    /// Members at the start.
    pub nodes: usize,
    /// The number of linked clusters, each with `nodes` members. The faults then hit whole regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<usize>,
    /// A lasting delay between the three zones. Kills, pauses and partitions then hit whole zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip: Option<ZoneDelays>,
    pub duration_ms: u64,
    pub faults: BTreeSet<Fault>,
    pub workload: Workload,
    /// `one`, `quorum`, `all`, a number, or `default`. The same holds for `pr`, `w` and `pw`.
    pub r: String,
    pub pr: String,
    pub w: String,
    pub pw: String,
    /// Uses a last-write-wins bucket instead of one that keeps siblings.
    pub last_write_wins: bool,
    /// Whether network partitions also affect clients. If so, each client is placed with one node; otherwise clients
    /// reach both sides.
    #[serde(default)]
    pub split_clients: bool,
    /// The target throughput of all clients together, in ops/s.
    pub rate: u32,
    /// The user's command with its arguments, or empty. The faults end with it, and the duration is its time limit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub program: Vec<String>,
}

/// The nodes under test.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// Started for the experiment and removed after it.
    #[default]
    Own,
    /// A cluster of `starling local` in this directory.
    Local(PathBuf),
    /// Containers with these names on this machine.
    Containers(Vec<String>),
}

impl Target {
    /// The faults that are injected by default. On existing nodes, disks are wiped only on request, because they may hold other
    /// data. A program knows only the addresses that it has got at its start, so its ring changes only on request too.
    pub fn default_faults(&self, has_program: bool) -> BTreeSet<Fault> {
        let changes_all = *self == Target::Own && !has_program;
        let is_default =
            |fault: &Fault| changes_all || !matches!(fault, Fault::Wipe | Fault::Join | Fault::Leave | Fault::Replace);
        Fault::ALL.into_iter().filter(is_default).collect()
    }

    /// Whether this target allows the fault. An experiment never changes the ring of an existing cluster, and never
    /// wipes the volume of a container.
    fn allows(&self, fault: Fault) -> bool {
        match (self, fault) {
            (Target::Own, _) => true,
            (_, Fault::Join | Fault::Leave | Fault::Replace) | (Target::Containers(_), Fault::Wipe) => false,
            (Target::Local(_) | Target::Containers(_), _) => true,
        }
    }
}

/// Why an experiment cannot run.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidExperiment {
    #[error("{0} nodes are too few: a key has 3 replicas")]
    TooFewNodes(usize),
    #[error("an experiment takes at least {MIN_DURATION:?}")]
    TooShort,
    #[error("{0} requests do not fit in memory, at most {MAX_REQUESTS} do: choose a lower rate or a shorter duration")]
    TooManyRequests(u64),
    #[error("the rate must be at least 1")]
    NoRate,
    #[error("none of these faults is possible with so few nodes or so little time: choose more of either")]
    NoFaults,
    #[error("{0}")]
    Level(String),
    #[error(
        "--last-write-wins needs nodes that are started for the experiment: in an existing cluster, the bucket's settings decide"
    )]
    LastWriteWinsNeedsOwnNodes,
    #[error("{0} merge concurrent updates: leave out --last-write-wins, or choose another workload")]
    LastWriteWinsNeedsPlainValues(Workload),
    #[error(
        "strict keys always use a majority of their primaries: leave out --r, --w, --pr, --pw, --sloppy and --last-write-wins"
    )]
    StrictTakesNoOptions,
    #[error("`{0}` is for nodes that are started for the experiment: the ring of an existing cluster is not changed")]
    NeedsOwnNodes(Fault),
    #[error("containers keep their volumes: `wipe` needs nodes started for the experiment or by `starling local`")]
    CannotWipeContainers,
    #[error("{0} is named twice")]
    NamedTwice(String),
    #[error("{0}")]
    NodesNotFound(String),
    #[error(
        "{0} was not started with --chaos, so it accepts no faults of its network, disk and clock: use \
         `--faults kill,pause,repair`, or restart it with --chaos (`starling local down`, `starling local up -- --chaos`; for \
         containers set STARLING_CHAOS=true)"
    )]
    ChaosModeDisabled(String),
    #[error(
        "{0} is not a member of the same cluster as the others, and an experiment needs all nodes of one cluster. Start new ones: \
         `starling local down`, `starling local --dir DIR up -- --chaos`, `starling chaos run --local DIR`"
    )]
    NotAMember(String),
    #[error(
        "the node at {0} does not answer, and all nodes must run at the start (`starling local up -- --chaos` starts those that \
         are down): {1}"
    )]
    NodeSilent(String, String),
    #[error("found {found} nodes, but the experiment needs {expected}")]
    OtherNodeCount { found: usize, expected: usize },
    #[error("{0} is also a member: an experiment needs all nodes of the cluster")]
    MemberMissing(String),
    #[error("--regions takes 2 to {MAX_REGIONS} regions, which the experiment starts itself")]
    Regions,
    #[error("`{0}` does not apply to a whole region: with --regions, choose from kill, partition and wipe")]
    NotForRegions(Fault),
    #[error(
        "quorums and clients stay within their region: with --regions, leave out --pr, --pw, --split-clients and --workload tables, strict or bank"
    )]
    NotAcrossRegions,
    #[error("the workload `{0}` checks neither regions nor last-write-wins: leave out --regions and --last-write-wins")]
    NotForRanges(Workload),
    #[error("the workload `tables` does not know the HTTP ports of containers: use --local, or leave out --containers")]
    TablesInContainers,
    #[error("a command needs one cluster on this machine: leave out --regions and --containers")]
    ProgramNeedsLocalNodes,
    #[error("--round-trip needs one cluster whose members stay the same: leave out --regions, join, leave and replace")]
    NotWithRoundTrip,
    #[error("cannot run `{0}`: {1}")]
    CannotRun(String, String),
}

impl Experiment {
    /// # Errors
    /// [`InvalidExperiment`]: the first reason found.
    pub fn check(&self) -> Result<(), InvalidExperiment> {
        if self.workload.has_ranges() && (self.regions.is_some() || self.last_write_wins) {
            return Err(InvalidExperiment::NotForRanges(self.workload));
        }
        if self.workload == Workload::Tables && matches!(self.target, Target::Containers(_)) {
            return Err(InvalidExperiment::TablesInContainers);
        }
        if !self.program.is_empty() && (self.regions.is_some() || matches!(self.target, Target::Containers(_))) {
            return Err(InvalidExperiment::ProgramNeedsLocalNodes);
        }
        self.check_regions()?;
        let moves_members = [Fault::Join, Fault::Leave, Fault::Replace].iter().any(|fault| self.faults.contains(fault));
        if self.round_trip.is_some() && (moves_members || self.regions.is_some() || self.target != Target::Own) {
            return Err(InvalidExperiment::NotWithRoundTrip);
        }
        if let Some(fault) = self.faults.iter().find(|fault| !self.target.allows(**fault)) {
            return Err(if *fault == Fault::Wipe {
                InvalidExperiment::CannotWipeContainers
            } else {
                InvalidExperiment::NeedsOwnNodes(*fault)
            });
        }
        if let Target::Containers(names) = &self.target
            && let Some(twice) = names.iter().enumerate().find(|(at, name)| names[..*at].contains(name))
        {
            return Err(InvalidExperiment::NamedTwice(twice.1.clone()));
        }
        if self.last_write_wins && self.workload.is_strict() {
            return Err(InvalidExperiment::StrictTakesNoOptions);
        }
        if self.last_write_wins && self.target != Target::Own {
            return Err(InvalidExperiment::LastWriteWinsNeedsOwnNodes);
        }
        if self.last_write_wins && !self.workload.bucket_type().properties().has_siblings() {
            return Err(InvalidExperiment::LastWriteWinsNeedsPlainValues(self.workload));
        }
        let requests = u64::from(self.rate).saturating_mul(self.duration_ms) / 1000;
        match () {
            () if self.nodes < 3 => Err(InvalidExperiment::TooFewNodes(self.nodes)),
            () if self.duration() < MIN_DURATION => Err(InvalidExperiment::TooShort),
            () if self.rate == 0 => Err(InvalidExperiment::NoRate),
            () if requests > MAX_REQUESTS => Err(InvalidExperiment::TooManyRequests(requests)),
            () if self.plan().steps.is_empty() => Err(InvalidExperiment::NoFaults),
            () if self.target == Target::Own => self.levels()?.check(ReplicaCount::DEFAULT),
            // The levels are checked against the replica count later, after connecting to the cluster.
            () => self.levels().map(drop),
        }
    }

    fn check_regions(&self) -> Result<(), InvalidExperiment> {
        let Some(regions) = self.regions else { return Ok(()) };
        if !(2..=MAX_REGIONS).contains(&regions) || self.target != Target::Own {
            return Err(InvalidExperiment::Regions);
        }
        if let Some(fault) = self.faults.iter().find(|fault| !Fault::OF_REGIONS.contains(fault)) {
            return Err(InvalidExperiment::NotForRegions(*fault));
        }
        let levels = self.levels()?;
        let counts_primaries = (levels.pr, levels.pw) != (Level::Default, Level::Default) && !levels.is_sloppy();
        if counts_primaries || self.workload.is_strict() || self.split_clients {
            return Err(InvalidExperiment::NotAcrossRegions);
        }
        Ok(())
    }

    pub fn duration(&self) -> Duration {
        Duration::from_millis(self.duration_ms)
    }

    /// The command that repeats the experiment.
    pub fn command(&self) -> String {
        let faults: Vec<&str> = self.faults.iter().map(|fault| fault.name()).collect();
        let nodes = match &self.target {
            Target::Own => format!("--nodes {}", self.nodes),
            Target::Local(dir) => {
                let dir = dir.to_string_lossy();
                format!("--local {}", shlex::try_quote(&dir).unwrap_or_else(|_| dir.clone()))
            }
            Target::Containers(names) => format!("--containers {}", names.join(",")),
        };
        let regions = self.regions.map(|regions| format!(" --regions {regions}")).unwrap_or_default();
        let round_trip = self.round_trip.map(|delays| format!(" --round-trip {delays}")).unwrap_or_default();
        let last_write_wins = if self.last_write_wins { " --last-write-wins" } else { "" };
        let split_clients = if self.split_clients { " --split-clients" } else { "" };
        let program = if self.program.is_empty() { String::new() } else { format!(" -- {}", self.program_line()) };
        format!(
            "starling chaos run --seed {} {nodes}{regions}{round_trip} --duration {} --faults {} --workload {} --r {} --w {}{}{last_write_wins}{split_clients} --rate {}{program}",
            self.seed,
            if self.duration_ms.is_multiple_of(1000) {
                format!("{}s", self.duration_ms / 1000)
            } else {
                format!("{}ms", self.duration_ms)
            },
            faults.join(","),
            self.workload,
            self.r,
            self.w,
            self.flags_of_primaries(),
            self.rate
        )
    }

    fn flags_of_primaries(&self) -> String {
        if self.levels().is_ok_and(Levels::is_sloppy) {
            return " --sloppy".to_owned();
        }
        let flags = [("--pr", &self.pr), ("--pw", &self.pw)].map(|(flag, level)| match level.as_str() {
            "default" => String::new(),
            level => format!(" {flag} {level}"),
        });
        flags.concat()
    }

    /// The user's command, quoted for a shell.
    pub fn program_line(&self) -> String {
        shlex::try_join(self.program.iter().map(String::as_str)).unwrap_or_else(|_| self.program.join(" "))
    }

    pub fn plan(&self) -> FaultSchedule {
        let plan = match self.regions {
            None if !self.program.is_empty() => {
                FaultSchedule::of_program(self.seed, self.nodes, self.duration(), &self.faults)
            }
            None => FaultSchedule::new(self.seed, self.nodes, self.duration(), &self.faults),
            Some(regions) => FaultSchedule::of_regions(self.seed, regions, self.nodes, self.duration(), &self.faults),
        };
        if self.round_trip.is_some() { plan.for_whole_zones() } else { plan }
    }

    /// # Errors
    /// [`InvalidExperiment::Level`] or [`InvalidExperiment::StrictTakesNoOptions`].
    pub fn levels(&self) -> Result<Levels, InvalidExperiment> {
        let level = |text: &str| text.parse().map_err(|error| InvalidExperiment::Level(format!("{error}")));
        let levels @ [r, pr, w, pw] = [level(&self.r)?, level(&self.pr)?, level(&self.w)?, level(&self.pw)?];
        if !self.workload.is_strict() {
            return Ok(Levels { r, pr, w, pw });
        }
        let majority = Levels { r: Level::Quorum, pr: Level::Quorum, w: Level::Quorum, pw: Level::Quorum };
        let is_majority = levels.iter().all(|level| matches!(level, Level::Default | Level::Quorum));
        is_majority.then_some(majority).ok_or(InvalidExperiment::StrictTakesNoOptions)
    }
}

/// The quorum levels of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Levels {
    pub r: Level,
    pub pr: Level,
    pub w: Level,
    pub pw: Level,
}

impl Levels {
    /// Whether fallbacks can take the place of all primaries, in reads and in writes.
    pub fn is_sloppy(self) -> bool {
        self.pr == Level::SLOPPY && self.pw == Level::SLOPPY
    }

    /// # Errors
    /// [`InvalidExperiment::Level`] if the levels are impossible with this number of replicas.
    pub fn check(self, copies: ReplicaCount) -> Result<(), InvalidExperiment> {
        let quorums = [Quorum::of_read(self.r, self.pr, copies), Quorum::of_write(self.w, self.pw, copies)];
        quorums
            .into_iter()
            .try_for_each(|quorum| quorum.map(drop).map_err(|error| InvalidExperiment::Level(error.to_string())))
    }
}

/// What the clients do. [`Workload::about`] describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    Set,
    Register,
    Counter,
    Delete,
    Mixed,
    Counters,
    Sets,
    Maps,
    Strict,
    Ordered,
    OrderedStrict,
    Bank,
    Tables,
}

impl Workload {
    pub const ALL: [Workload; 13] = [
        Workload::Set,
        Workload::Register,
        Workload::Counter,
        Workload::Delete,
        Workload::Mixed,
        Workload::Counters,
        Workload::Sets,
        Workload::Maps,
        Workload::Strict,
        Workload::Ordered,
        Workload::OrderedStrict,
        Workload::Bank,
        Workload::Tables,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Workload::Set => "set",
            Workload::Register => "register",
            Workload::Counter => "counter",
            Workload::Delete => "delete",
            Workload::Mixed => "mixed",
            Workload::Counters => "counters",
            Workload::Sets => "sets",
            Workload::Maps => "maps",
            Workload::Strict => "strict",
            Workload::Ordered => "ordered",
            Workload::OrderedStrict => "ordered-strict",
            Workload::Bank => "bank",
            Workload::Tables => "tables",
        }
    }
}

impl Workload {
    /// A description for users.
    pub fn about(self) -> &'static str {
        match self {
            Workload::Set => "values are added as siblings, and merged by the next reader: carts",
            Workload::Register => "a value replaces the one that was read: profiles",
            Workload::Counter => "a value is written only if it has not changed since it was read: stocks",
            Workload::Delete => "values are deleted as often as written: sessions",
            Workload::Mixed => "each key has one of these workloads",
            Workload::Counters => "keys of the type `counters` are incremented and deleted: page views",
            Workload::Sets => "keys of the type `sets` gain and lose elements: tags",
            Workload::Maps => "keys of the type `maps` gain and lose fields of all kinds: carts",
            Workload::Strict => "compare-and-set, bounded adds and locks, all linearizable: user names",
            Workload::Ordered => "ranges and index queries, while keys change: leaderboards",
            Workload::OrderedStrict => "ranges and index queries on strict keys: orders",
            Workload::Bank => "transactions move money, and snapshots check the total: accounts",
            Workload::Tables => "DynamoDB's API over HTTP, with the retries of an SDK: items",
        }
    }

    pub fn bucket_type(self) -> BucketType {
        match self {
            Workload::Set | Workload::Register | Workload::Counter | Workload::Delete | Workload::Mixed => {
                BucketType::Default
            }
            Workload::Counters => BucketType::Counters,
            Workload::Sets => BucketType::Sets,
            Workload::Maps => BucketType::Maps,
            Workload::Strict | Workload::Bank => BucketType::Strict,
            Workload::Ordered => BucketType::Ordered,
            Workload::OrderedStrict => BucketType::OrderedStrict,
            Workload::Tables => BucketType::Tables,
        }
    }

    /// Whether the clients read ranges and query indexes.
    pub fn has_ranges(self) -> bool {
        matches!(self, Workload::Ordered | Workload::OrderedStrict)
    }

    pub(crate) fn is_strict(self) -> bool {
        self.bucket_type().properties().uses_paxos()
    }

    /// The workload of one key.
    pub(crate) fn of_key(self, number: u32) -> Workload {
        match self {
            Workload::Mixed => {
                [Workload::Set, Workload::Register, Workload::Counter, Workload::Delete][number as usize % 4]
            }
            one => one,
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown workload `{0}`: choose from {all}", all = Workload::ALL.map(Workload::name).join(", "))]
pub struct UnknownWorkload(String);

impl FromStr for Workload {
    type Err = UnknownWorkload;

    fn from_str(name: &str) -> Result<Workload, UnknownWorkload> {
        Workload::ALL
            .into_iter()
            .find(|workload| workload.name() == name)
            .ok_or_else(|| UnknownWorkload(name.to_owned()))
    }
}
