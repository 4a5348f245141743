//! The bucket types. A new type needs a variant, a place in [`BucketType::ALL`], and a row.

use serde::{Deserialize, Serialize};

use super::{KeyPlacement, Replication, RulesSource, TypeProperties, Values};
use crate::datatype::DataType;

/// A namespace of buckets that hold one kind of value. The types are ordered by name, as their records are on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(into = "&str", try_from = "String")]
#[non_exhaustive]
pub enum BucketType {
    Counters,
    /// Values that Starling does not interpret.
    #[default]
    Default,
    Locks,
    Maps,
    /// Like the default type, and the keys of a group can be read as a range.
    Ordered,
    /// Like strict keys, and the keys of a group can be read as a range.
    OrderedStrict,
    Sets,
    /// Linearizable keys.
    Strict,
    /// The items of tables, as DynamoDB's API serves them.
    Tables,
}

impl BucketType {
    /// In the order in which lists show the types.
    pub const ALL: &[BucketType] = &[
        BucketType::Default,
        BucketType::Counters,
        BucketType::Sets,
        BucketType::Maps,
        BucketType::Strict,
        BucketType::Locks,
        BucketType::Ordered,
        BucketType::OrderedStrict,
        BucketType::Tables,
    ];

    /// The row of this type. It is not part of the client's API.
    #[doc(hidden)]
    #[inline]
    pub const fn properties(self) -> &'static TypeProperties {
        match self {
            BucketType::Default => &TypeProperties {
                name: "default",
                noun: "plain value",
                command: None,
                values: Values::Siblings,
                replication: Replication::SloppyQuorum,
                placement: KeyPlacement::WholeKey,
                rules: RulesSource::Own,
                is_linked: true,
                is_backed_up: true,
                feature: 0,
                store_format: 2,
            },
            BucketType::Counters => &TypeProperties {
                name: "counters",
                noun: "counter",
                command: Some("counters"),
                values: Values::Merged(DataType::Counter),
                replication: Replication::SloppyQuorum,
                placement: KeyPlacement::WholeKey,
                rules: RulesSource::Cluster,
                is_linked: true,
                is_backed_up: true,
                feature: 1 << 24,
                store_format: 3,
            },
            BucketType::Sets => &TypeProperties {
                name: "sets",
                noun: "set",
                command: Some("sets"),
                values: Values::Merged(DataType::Set),
                replication: Replication::SloppyQuorum,
                placement: KeyPlacement::WholeKey,
                rules: RulesSource::Cluster,
                is_linked: true,
                is_backed_up: true,
                feature: 1 << 24,
                store_format: 3,
            },
            BucketType::Maps => &TypeProperties {
                name: "maps",
                noun: "map",
                command: Some("maps"),
                values: Values::Merged(DataType::Map),
                replication: Replication::SloppyQuorum,
                placement: KeyPlacement::WholeKey,
                rules: RulesSource::Cluster,
                is_linked: true,
                is_backed_up: true,
                feature: 1 << 24,
                store_format: 3,
            },
            BucketType::Strict => &TypeProperties {
                name: "strict",
                noun: "strict value",
                command: Some("strict"),
                values: Values::Register,
                replication: Replication::Paxos,
                placement: KeyPlacement::WholeKey,
                rules: RulesSource::Cluster,
                is_linked: false,
                is_backed_up: true,
                feature: 1 << 25,
                store_format: 3,
            },
            BucketType::Locks => &TypeProperties {
                name: "locks",
                noun: "lock",
                command: Some("lock"),
                values: Values::Lock,
                replication: Replication::Paxos,
                placement: KeyPlacement::WholeKey,
                rules: RulesSource::Cluster,
                is_linked: false,
                // A restored lock would give an old holder its lock back.
                is_backed_up: false,
                feature: 1 << 25,
                store_format: 3,
            },
            BucketType::Ordered => &TypeProperties {
                name: "ordered",
                noun: "value",
                command: None,
                values: Values::Siblings,
                replication: Replication::SloppyQuorum,
                placement: KeyPlacement::Group,
                rules: RulesSource::PlainBucket,
                is_linked: true,
                is_backed_up: true,
                feature: 1 << 31,
                store_format: 4,
            },
            BucketType::OrderedStrict => &TypeProperties {
                name: "ordered-strict",
                noun: "strict value",
                command: None,
                values: Values::Register,
                replication: Replication::Paxos,
                placement: KeyPlacement::Group,
                rules: RulesSource::Cluster,
                is_linked: false,
                is_backed_up: true,
                feature: 1 << 31,
                store_format: 4,
            },
            BucketType::Tables => &TypeProperties {
                name: "tables",
                noun: "item",
                command: None,
                values: Values::Item,
                replication: Replication::Paxos,
                placement: KeyPlacement::Group,
                rules: RulesSource::Cluster,
                is_linked: false,
                is_backed_up: true,
                feature: 1 << 31,
                store_format: 4,
            },
        }
    }
}
