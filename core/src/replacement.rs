//! Decides when a new data directory may replace a member's registered directory (R3, R15).
//!
//! The cluster knows a member by its name, and its data directory by an id. A member that has lost its disk comes back
//! with a new directory. But a new directory can also belong to an unrelated node that was started with a copy of the
//! member's configuration, or to the member itself while its disk is not mounted. The cluster cannot tell these cases
//! apart. If such a directory were registered at once, the member would be excluded with all its data when it returns
//! from a restart.
//!
//! So a new directory waits until the registered directory has been away for longer than maintenance takes, or until an
//! operator confirms the replacement ([`Claim`]). If the wrong directory was registered, an operator can register the
//! old directory again. The old directory returns under a new id with its data, except for partitions in which
//! tombstone GC continued without it ([`replaced_in`]).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::ids::{DirectoryId, NodeId};
use crate::layout::Member;
use crate::name::Zone;
use crate::ring::{Epoch, LogDecree, LogEntry, Ring};

/// Why a directory asks to be registered for a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// The member itself asks, because its registered directory must not serve any more.
    Successor,
    /// A node with a new directory was started under the member's name.
    Newcomer,
    /// A newcomer that an operator has confirmed: the registered directory is lost.
    Confirmed,
    /// An operator gives up the registered directory, even though that directory may be in use.
    TakenBack,
}

/// What a member knows of the directory that would be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder {
    /// A node may still be running on the directory.
    pub may_be_alive: bool,
    /// A lower bound on how long the directory has been away.
    pub away: Duration,
}

/// Why a directory is not registered for the member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotNow {
    /// The registered directory may be in use. Two nodes with one identity would lose each other's writes.
    Alive,
    /// The registered directory may come back. After this time it counts as lost.
    TooEarly { left: Duration },
}

impl Claim {
    /// # Errors
    /// [`NotNow`] if the claim is refused. `replace_after` is how long a registered directory has to be away before a
    /// newcomer replaces it.
    pub fn check(self, holder: Holder, replace_after: Duration) -> Result<(), NotNow> {
        match self {
            Claim::TakenBack => Ok(()),
            _ if holder.may_be_alive => Err(NotNow::Alive),
            Claim::Newcomer if holder.away < replace_after => {
                Err(NotNow::TooEarly { left: replace_after - holder.away })
            }
            Claim::Successor | Claim::Newcomer | Claim::Confirmed => Ok(()),
        }
    }
}

/// How a node's zone and address differ from those of the member with its name; none if they are the same.
pub fn difference(member: &Member, zone: &Zone, address: &str) -> Option<String> {
    let zone = (member.zone != *zone).then(|| format!("zone {zone} instead of {}", member.zone));
    let address = (member.address != address).then(|| format!("address {address} instead of {}", member.address));
    let differences: Vec<String> = zone.into_iter().chain(address).collect();
    (!differences.is_empty()).then(|| differences.join(" and "))
}

/// The other members that have kept their directory since before this epoch. Each of them knows of every later round of
/// tombstone GC.
pub fn witnesses_since(log: &[LogEntry], epoch: Epoch, node: NodeId) -> BTreeSet<NodeId> {
    let before: Vec<LogEntry> = log.iter().filter(|entry| entry.epoch < epoch).cloned().collect();
    let (Ok(before), Ok(now)) = (Ring::of_log(&before), Ring::of_log(log)) else { return BTreeSet::new() };
    let others = now.members().into_keys().filter(|other| *other != node && !now.is_dead(*other));
    others.filter(|other| before.directory_of(*other) == now.directory_of(*other)).collect()
}

/// The epoch in which a member's `directory` was replaced; none if it was replaced by its own `successor`. From that
/// epoch on, tombstone GC continued without `directory`, so `directory` may hold values whose tombstones are gone.
pub fn replaced_in(log: &[LogEntry], node: NodeId, directory: DirectoryId, successor: DirectoryId) -> Option<Epoch> {
    let registered = log.iter().filter_map(|entry| match &entry.decree {
        LogDecree::Register { node: of, directory } if *of == node => Some((entry.epoch, *directory)),
        _ => None,
    });
    let registered: Vec<(Epoch, DirectoryId)> = registered.collect();
    let own = registered.iter().position(|(_, registered)| *registered == directory);
    let (epoch, next) = registered.get(own.map_or(0, |own| own + 1))?;
    (*next != successor).then_some(*epoch)
}
