//! The faults that an experiment can inject.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A kind of disturbance: a failure, or a ring change that runs while other faults are active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    Kill,
    Pause,
    Wipe,
    Partition,
    Delay,
    Loss,
    Silence,
    DiskFull,
    SlowDisk,
    Clock,
    Join,
    Leave,
    Replace,
    Repair,
}

impl Fault {
    pub const ALL: [Fault; 14] = [
        Fault::Kill,
        Fault::Pause,
        Fault::Wipe,
        Fault::Partition,
        Fault::Delay,
        Fault::Loss,
        Fault::Silence,
        Fault::DiskFull,
        Fault::SlowDisk,
        Fault::Clock,
        Fault::Join,
        Fault::Leave,
        Fault::Replace,
        Fault::Repair,
    ];

    /// The faults that can hit a whole region.
    pub const OF_REGIONS: [Fault; 3] = [Fault::Kill, Fault::Wipe, Fault::Partition];

    /// The faults that can hit a whole zone.
    pub const OF_ZONES: [Fault; 3] = [Fault::Kill, Fault::Pause, Fault::Partition];

    pub fn name(self) -> &'static str {
        match self {
            Fault::Kill => "kill",
            Fault::Pause => "pause",
            Fault::Wipe => "wipe",
            Fault::Partition => "partition",
            Fault::Delay => "delay",
            Fault::Loss => "loss",
            Fault::Silence => "silence",
            Fault::DiskFull => "disk-full",
            Fault::SlowDisk => "slow-disk",
            Fault::Clock => "clock",
            Fault::Join => "join",
            Fault::Leave => "leave",
            Fault::Replace => "replace",
            Fault::Repair => "repair",
        }
    }

    /// A description for users.
    pub fn about(self) -> &'static str {
        match self {
            Fault::Kill => "a node is killed (SIGKILL), and started again later",
            Fault::Pause => "a node is paused (SIGSTOP), and resumed later",
            Fault::Wipe => "a node is killed, loses its disk, and is started on an empty one",
            Fault::Partition => "the network is split: the nodes on one side cannot reach those on the other",
            Fault::Delay => "messages between a node and all others are delayed",
            Fault::Loss => "some messages between a node and all others are lost, and sent again",
            Fault::Silence => {
                "the open connections of a node die without a reset, in one direction or both; new ones work"
            }
            Fault::DiskFull => "the disk of a node is full",
            Fault::SlowDisk => "each commit of a node to its disk is slow",
            Fault::Clock => "a node's clock is wrong, by up to an hour",
            Fault::Join => "a node joins the ring, and takes its share of the data",
            Fault::Leave => "a member leaves the ring, and hands its data over",
            Fault::Replace => "a node is lost for good, and another takes its place",
            Fault::Repair => "a node compares all its data with its peers",
        }
    }

    /// Like [`Fault::about`], in an experiment with regions.
    pub fn about_regions(self) -> &'static str {
        match self {
            Fault::Kill => "all nodes of a region are killed (SIGKILL), and started again later",
            Fault::Wipe => "a region is destroyed for good, with all its disks",
            Fault::Partition => "a region cannot reach the other regions",
            other => other.about(),
        }
    }

    pub fn kind(self) -> FaultKind {
        match self {
            Fault::Kill | Fault::Pause | Fault::Wipe => FaultKind::Process,
            Fault::Partition | Fault::Delay | Fault::Loss | Fault::Silence => FaultKind::Network,
            Fault::DiskFull | Fault::SlowDisk | Fault::Clock => FaultKind::Machine,
            Fault::Join | Fault::Leave | Fault::Replace | Fault::Repair => FaultKind::Ring,
        }
    }
}

/// Only one fault of each kind is active at a time. Do not reorder: the position of a variant is mixed into the seed of
/// a fault schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    Process,
    Network,
    /// Disk and clock.
    Machine,
    Ring,
}

impl FaultKind {
    pub const ALL: [FaultKind; 4] = [FaultKind::Process, FaultKind::Network, FaultKind::Machine, FaultKind::Ring];
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown fault `{0}`: choose from {all}", all = Fault::ALL.map(Fault::name).join(", "))]
pub struct UnknownFault(String);

impl FromStr for Fault {
    type Err = UnknownFault;

    fn from_str(name: &str) -> Result<Fault, UnknownFault> {
        Fault::ALL.into_iter().find(|fault| fault.name() == name.trim()).ok_or_else(|| UnknownFault(name.to_owned()))
    }
}
