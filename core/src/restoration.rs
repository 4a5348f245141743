//! Restoring a whole cluster from copies of its data directories (R3).
//!
//! The usual cold backup stops one node after another, copies its directory, and starts it again. Each copy therefore
//! remembers a later start of the nodes that were copied before it. When the copies are started together, they reject
//! each other as old copies. That is correct, because the originals may still be running. But then no majority is left,
//! and nobody can read the data.
//!
//! If an operator confirms the restoration, the copies form a new cluster with a new cluster id and new directory ids
//! ([`log_of_copies`]). The new cluster has the members, partitions and primaries of the copied cluster. The copies
//! were made at different times, so each one counts in reads only after it was compared with the other primaries of a
//! partition, like a member with a new disk ([`crate::rebuild`]).

use std::collections::{BTreeMap, BTreeSet};

use crate::change::{Change, ChangeError};
use crate::fault::{self, Fault};
use crate::ids::{ClusterId, DirectoryId, NodeId};
use crate::layout::Member;
use crate::name::NodeName;
use crate::ring::{LogDecree, LogEntry, Ring};

/// Whether a member can use its directory, as it reports itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    Serving,
    /// The member serves, but still fetches its data from the other members.
    Rebuilding,
    /// The member must not serve, for example because its directory is an old copy.
    Excluded,
    /// The member does not answer, or does not serve for another reason.
    Unavailable,
}

/// Why the members are not restored as a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotRestorable {
    #[error("no member is named `{0}`")]
    NoMember(NodeName),
    #[error(
        "{serving} of {members} members serve, which is a majority: old copies among the others get their data from them, \
         and the cluster keeps its id"
    )]
    MajorityServes { serving: usize, members: usize },
    #[error(
        "all copies have to be up, and {} cannot be reached: start them, or name those that have no copy (--without)",
        list(.0)
    )]
    Unavailable(Vec<NodeName>),
    #[error("{} can be reached, and cannot be left out", list(.0))]
    Available(Vec<NodeName>),
    #[error("no member says that its directory is an old copy: `starling doctor` shows what is wrong")]
    NoOldCopy,
}

fn list(names: &[NodeName]) -> String {
    names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

/// Decides whether the members are copies that can only continue as a new cluster. `without` are members that have no
/// copy. Returns the members that continue.
///
/// # Errors
/// [`NotRestorable`]
pub fn check_copies(
    ring: &Ring,
    states: &BTreeMap<NodeId, CopyState>,
    without: &BTreeSet<NodeName>,
) -> Result<BTreeSet<NodeId>, NotRestorable> {
    let members = ring.read().members();
    if let Some(unknown) = without.iter().find(|name| ring.read().member_named(name).is_none()) {
        return Err(NotRestorable::NoMember(unknown.clone()));
    }
    let state = |node: NodeId| states.get(&node).copied().unwrap_or(CopyState::Unavailable);
    let count = |wanted| members.iter().filter(|member| state(member.node) == wanted).count();
    let serving = count(CopyState::Serving) + count(CopyState::Rebuilding);
    // An old copy keeps its data while another member lacks data too, so such a cluster does not heal itself.
    let is_waiting = count(CopyState::Excluded) > 0 && count(CopyState::Excluded) + count(CopyState::Rebuilding) > 1;
    if serving * 2 > members.len() && !is_waiting {
        return Err(NotRestorable::MajorityServes { serving, members: members.len() });
    }
    let (left_out, copied): (Vec<_>, Vec<_>) = members.iter().partition(|member| without.contains(&member.name));
    let is_available = |node| state(node) != CopyState::Unavailable;
    let names = |of: &[&Member], available: bool| -> Vec<NodeName> {
        let found = of.iter().filter(|member| is_available(member.node) == available);
        found.map(|member| member.name.clone()).collect()
    };
    let (missing, present) = (names(&copied, false), names(&left_out, true));
    if !missing.is_empty() {
        return Err(NotRestorable::Unavailable(missing));
    }
    if !present.is_empty() {
        return Err(NotRestorable::Available(present));
    }
    if count(CopyState::Excluded) == 0 {
        return Err(NotRestorable::NoOldCopy);
    }
    Ok(copied.iter().map(|member| member.node).collect())
}

/// The layout log of the new cluster. It begins with the layout that the copied cluster uses for reads, and registers
/// the new directory of each copy. Members without a copy are removed as dead. Otherwise the copies would wait for the
/// data and the votes of these members.
///
/// # Errors
/// [`ChangeError`] if a node is no member, or a directory is not new.
pub fn log_of_copies(
    ring: &Ring,
    cluster: ClusterId,
    directories: &BTreeMap<NodeId, DirectoryId>,
) -> Result<Vec<LogEntry>, ChangeError> {
    let first = ring.read().refounded(cluster, |node| ring.directory_of(node));
    let mut log = vec![Ring::first_entry(first.clone())];
    let mut restored = Ring::first(first)?;
    let registrations = padding(ring, directories).chain(directories.clone());
    let registrations = registrations.map(|(node, directory)| LogDecree::Register { node, directory });
    let unlinked = Some(ring.mesh().without_links()).filter(|mesh| !mesh.former.is_empty());
    for decree in registrations.chain(unlinked.map(LogDecree::Regions)) {
        let entry = restored.entry(decree);
        restored = restored.after(&entry)?;
        log.push(entry);
    }
    let missing = restored.members().into_values().filter(|member| !directories.contains_key(&member.node));
    let removals: Vec<Change> = missing.map(|member| Change::Remove(member.name.clone())).collect();
    if !removals.is_empty() {
        log.push(restored.entry(restored.decree_of(&removals, &BTreeMap::new())?));
    }
    Ok(log)
}

/// Registrations of directories that never exist. They make the new log longer than the copied log, because new ballots of
/// strict keys have to be above the stored ballots (R23). Older releases can read such a log, unlike a new kind of entry.
fn padding(ring: &Ring, directories: &BTreeMap<NodeId, DirectoryId>) -> impl Iterator<Item = (NodeId, DirectoryId)> {
    let copied_epochs = if fault::is_on(Fault::RestartEpochs) { 0 } else { ring.epoch().0 };
    let missing = directories.len() as u64..copied_epochs;
    missing.zip(directories.iter().cycle()).map(|(epoch, (node, real))| (*node, DirectoryId(real.0 ^ epoch << 32)))
}
