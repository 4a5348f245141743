//! Items that only code written for earlier releases needs: former names, and frozen views of types that can now grow.
//!
//! An item is here only if it appears, directly or indirectly, in the API of a released client. Each item is
//! re-exported under the path that it had in the release. The views are exhaustive and must never change. A view leaves
//! out what it cannot express.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::access::{Accounts, BucketPattern, InvalidGrant, Permission, RoleAccount};
pub use crate::condition::RequestIdentity as Asked;
use crate::ids::{DirectoryId, NodeId, Run};
use crate::layout::{Layout, LayoutVersion};
use crate::name::BucketName;
use crate::object::Object;
pub use crate::object::{CausalContext as Seen, GcReason as Passing};
use crate::ring::{EntryChecksum, Epoch, LogDecree, LogEntry};
use crate::settings::{Changes, InvalidSetting, Setting, Settings};
pub use crate::transition::WaitReason as Lack;
pub use crate::wall::ClockSkew as Apart;
use crate::wall::WallTime;

pub mod reaping {
    pub use crate::tombstone_gc::Stage;
}

pub mod stamp {
    pub use crate::hlc::{Hlc, Hlc as Stamp};
}

#[doc(hidden)]
impl BucketName {
    pub fn is_typed(&self) -> bool {
        self.explicit_type().is_some()
    }

    pub fn is_mergeable(&self) -> bool {
        self.properties().has_entries()
    }

    pub fn is_strict(&self) -> bool {
        self.properties().uses_paxos()
    }
}

#[doc(hidden)]
impl Run {
    pub fn is_of_another_line(&self, known: &Run) -> bool {
        self.has_forked_from(known)
    }
}

#[doc(hidden)]
impl Object {
    pub fn passing(&self) -> Option<Passing> {
        self.gc_reason()
    }
}

/// A frozen view of a [`LogEntry`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub epoch: Epoch,
    pub parent: Option<EntryChecksum>,
    pub decree: Decree,
}

/// A frozen view of a [`LogDecree`], which documents the variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decree {
    Begin { layout: Layout, dead: BTreeSet<NodeId> },
    Switch(LayoutVersion),
    End(LayoutVersion),
    Register { node: NodeId, directory: DirectoryId },
    Emptied(NodeId),
    Force { layout: Layout, dead: BTreeSet<NodeId> },
}

impl Entry {
    pub fn checksum(&self) -> EntryChecksum {
        LogEntry::from(self.clone()).checksum()
    }
}

impl LogEntry {
    /// None if [`Decree`] lacks the entry's decree.
    pub fn view(self) -> Option<Entry> {
        let decree = match self.decree {
            LogDecree::Begin { layout, dead } => Decree::Begin { layout, dead },
            LogDecree::Switch(version) => Decree::Switch(version),
            LogDecree::End(version) => Decree::End(version),
            LogDecree::Register { node, directory } => Decree::Register { node, directory },
            LogDecree::Emptied(node) => Decree::Emptied(node),
            LogDecree::Regions(_) => return None,
            LogDecree::Force { layout, dead } => Decree::Force { layout, dead },
        };
        Some(Entry { epoch: self.epoch, parent: self.parent, decree })
    }
}

impl From<Entry> for LogEntry {
    fn from(Entry { epoch, parent, decree }: Entry) -> LogEntry {
        let decree = match decree {
            Decree::Begin { layout, dead } => LogDecree::Begin { layout, dead },
            Decree::Switch(version) => LogDecree::Switch(version),
            Decree::End(version) => LogDecree::End(version),
            Decree::Register { node, directory } => LogDecree::Register { node, directory },
            Decree::Emptied(node) => LogDecree::Emptied(node),
            Decree::Force { layout, dead } => LogDecree::Force { layout, dead },
        };
        LogEntry { epoch, parent, decree }
    }
}

/// A frozen view of a [`Permission`], which documents the variants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Grant {
    Read(BucketPattern),
    Write(BucketPattern),
    List(BucketPattern),
    Settings(BucketPattern),
    Metrics,
    Operate,
    Admin,
}

impl Grant {
    /// See [`Permission::includes`].
    pub fn includes(&self, other: &Grant) -> bool {
        Permission::from(self.clone()).includes(&other.clone().into())
    }
}

impl Permission {
    /// None if [`Grant`] lacks this permission.
    pub fn view(self) -> Option<Grant> {
        Some(match self {
            Permission::Read(buckets) => Grant::Read(buckets),
            Permission::Write(buckets) => Grant::Write(buckets),
            Permission::List(buckets) => Grant::List(buckets),
            Permission::Settings(buckets) => Grant::Settings(buckets),
            Permission::Metrics => Grant::Metrics,
            Permission::Operate => Grant::Operate,
            Permission::Admin => Grant::Admin,
            Permission::Replicate(_) | Permission::Unknown(_) => return None,
        })
    }
}

impl From<Grant> for Permission {
    fn from(grant: Grant) -> Permission {
        match grant {
            Grant::Read(buckets) => Permission::Read(buckets),
            Grant::Write(buckets) => Permission::Write(buckets),
            Grant::List(buckets) => Permission::List(buckets),
            Grant::Settings(buckets) => Permission::Settings(buckets),
            Grant::Metrics => Permission::Metrics,
            Grant::Operate => Permission::Operate,
            Grant::Admin => Permission::Admin,
        }
    }
}

impl FromStr for Grant {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Grant, InvalidGrant> {
        text.parse::<Permission>()?.view().ok_or_else(|| InvalidGrant(text.to_owned()))
    }
}

impl TryFrom<String> for Grant {
    type Error = InvalidGrant;

    fn try_from(text: String) -> Result<Grant, InvalidGrant> {
        text.parse()
    }
}

impl From<Grant> for String {
    fn from(grant: Grant) -> String {
        Permission::from(grant).into()
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Permission::from(self.clone()).fmt(f)
    }
}

impl Accounts<Permission> {
    /// The accounts without the permissions that [`Grant`] lacks.
    pub fn view(self) -> Accounts<Grant> {
        let view = |RoleAccount { name, grants, is_built_in }: RoleAccount<Permission>| RoleAccount {
            name,
            grants: grants.into_iter().filter_map(Permission::view).collect(),
            is_built_in,
        };
        Accounts { users: self.users, roles: self.roles.into_iter().map(view).collect(), tokens: self.tokens }
    }
}

impl Settings {
    /// Like [`Settings::apply`], but accepts only the names of [`Setting`].
    ///
    /// # Errors
    /// [`InvalidSetting`], with nothing changed.
    pub fn change(
        &mut self,
        bucket: &BucketName,
        changes: &Changes,
        now: WallTime,
        by: DirectoryId,
    ) -> Result<(), InvalidSetting> {
        for (name, text) in changes {
            let setting: Setting = name.parse()?;
            text.as_deref().map_or(Ok(()), |text| setting.check(text))?;
        }
        self.write_registers(bucket, changes, now, by)
    }
}
