//! The properties of bucket types. `table.rs` has one row of [`TypeProperties`] for each type.
//!
//! Shared code never compares types. It asks for the property that it needs, so a new type behaves as its row says.
//! The properties are not part of the client's API: their enums gain variants, and our own code matches them in full.

mod names;
mod table;

pub use self::names::UnknownBucketType;
pub use self::table::BucketType;
use crate::condition::Condition;
use crate::datatype::DataType;
use crate::settings::Setting;

#[derive(Debug)]
pub struct TypeProperties {
    /// The name in URLs, flags, messages and stored keys. It never changes.
    pub name: &'static str,
    /// What one key holds, as messages name it: "plain value" or "counter".
    pub noun: &'static str,
    /// The CLI command for this type alone, if there is one. Every type also works with `--type`.
    pub command: Option<&'static str>,
    pub values: Values,
    pub replication: Replication,
    pub placement: KeyPlacement,
    pub rules: RulesSource,
    /// Links replicate the keys to other regions, and so clients may fail over.
    pub is_linked: bool,
    /// Backups save the keys, and imports may write them.
    pub is_backed_up: bool,
    /// The feature bit, as a mask, that all members must announce before the type is used. 0 if every release has the
    /// type.
    pub feature: u64,
    /// The oldest store format that can hold buckets of this type. A new type needs a new format, so that older
    /// releases refuse the store. `storage/src/compat.rs` lists the formats.
    pub store_format: u8,
}

/// What a key holds, and how concurrent writes merge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Values {
    /// Opaque values. The bucket's sibling mode decides what becomes of concurrent writes.
    Siblings,
    /// One value, which is stored as entries and changed by updates that merge.
    Merged(DataType),
    /// One opaque value with a version. Writes are ordered, so nothing merges.
    Register,
    /// A register that holds a lease, and is changed by the operations of locks.
    Lock,
    /// A register that holds an item of a table. Each write is checked against the table's definition.
    Item,
}

/// How a write reaches the replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replication {
    /// The request or the bucket chooses a quorum, and fallbacks stand in for primaries.
    SloppyQuorum,
    /// A majority of the primaries chooses each state. See [`crate::strict`].
    Paxos,
}

/// What decides the partition of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyPlacement {
    /// The key's [`Token`](crate::token::Token).
    WholeKey,
    /// The bytes before the key's first `/`. See [`crate::range`].
    Group,
}

/// Where the replica count and the sibling mode of a bucket come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RulesSource {
    /// The bucket has its own entry in the layout. Only the default type can use this variant, because released clients
    /// decode the layout, and some cannot decode the names of typed buckets.
    Own,
    /// The bucket follows the rules of the default type's bucket with the same name.
    PlainBucket,
    /// The bucket has as many replicas as the cluster, and no sibling mode.
    Cluster,
}

impl TypeProperties {
    pub fn uses_paxos(&self) -> bool {
        match self.replication {
            Replication::Paxos => true,
            Replication::SloppyQuorum => false,
        }
    }

    pub fn has_ranges(&self) -> bool {
        match self.placement {
            KeyPlacement::Group => true,
            KeyPlacement::WholeKey => false,
        }
    }

    /// Whether buckets can have [secondary indexes](crate::index) that clients define.
    pub fn has_indexes(&self) -> bool {
        self.has_opaque_values()
    }

    /// Whether request ids carry a timestamp. It shows whether the key may have dropped the receipt of a write (R26).
    pub fn dates_requests(&self) -> bool {
        self.uses_paxos()
    }

    /// Whether a reader can get several conflicting values.
    pub fn has_siblings(&self) -> bool {
        match self.values {
            Values::Siblings => true,
            Values::Merged(_) | Values::Register | Values::Lock | Values::Item => false,
        }
    }

    pub fn data_type(&self) -> Option<DataType> {
        match self.values {
            Values::Merged(data_type) => Some(data_type),
            Values::Siblings | Values::Register | Values::Lock | Values::Item => None,
        }
    }

    /// Whether the stored siblings are the entries of one value. A key can have thousands of entries.
    pub fn has_entries(&self) -> bool {
        self.data_type().is_some()
    }

    /// Whether values can contain counters. Merging two independently written copies of a counter adds their totals.
    pub fn has_counters(&self) -> bool {
        match self.data_type() {
            Some(DataType::Counter | DataType::Map) => true,
            Some(DataType::Set) | None => false,
        }
    }

    /// Whether each state of a key has a [`Version`](crate::strict::Version), which exact conditions can name.
    pub fn has_versions(&self) -> bool {
        match self.values {
            Values::Register | Values::Lock | Values::Item => true,
            Values::Siblings | Values::Merged(_) => false,
        }
    }

    /// Whether a write with a context fails if the key has changed since the read. A register has no room for a sibling,
    /// so the write would otherwise replace a value that its writer has not seen.
    pub fn context_is_condition(&self) -> bool {
        self.has_versions()
    }

    /// The condition that applies to a write without an explicit condition.
    pub fn implied_condition(&self, has_context: bool) -> Option<Condition> {
        (has_context && self.context_is_condition()).then_some(Condition::Unchanged)
    }

    /// Whether applications put arbitrary bytes. The values of other types have a format that nodes check.
    pub fn has_opaque_values(&self) -> bool {
        match self.values {
            Values::Siblings | Values::Register => true,
            Values::Merged(_) | Values::Lock | Values::Item => false,
        }
    }

    pub fn holds_locks(&self) -> bool {
        self.values == Values::Lock
    }

    pub fn holds_items(&self) -> bool {
        self.values == Values::Item
    }

    /// Why a setting has no effect on this type. None if the setting applies. An ignored setting is still accepted and
    /// stored, for compatibility with earlier releases.
    pub fn why_ignored(&self, setting: Setting) -> Option<&'static str> {
        match setting {
            Setting::Ttl if self.holds_items() => Some("an item expires by its table's TTL attribute"),
            Setting::Ttl => self.holds_locks().then_some("a lock ends with its lease"),
            Setting::MaxObjectSize => self.holds_items().then_some("an item has at most 400 KB"),
            Setting::MaxSiblings => (!self.has_siblings()).then_some("keys of this type have no siblings"),
            Setting::R
            | Setting::W
            | Setting::Pr
            | Setting::Pw
            | Setting::Dw
            | Setting::Rw
            | Setting::NodeConfirms
            | Setting::NotfoundOk
            | Setting::BasicQuorum => self.uses_paxos().then_some("keys of this type always need a majority"),
        }
    }

    /// Why a bucket of this type cannot be given a replica count or a sibling mode. None if it can.
    pub fn why_no_rules(&self) -> Option<&'static str> {
        match self.rules {
            RulesSource::Own => None,
            RulesSource::PlainBucket => Some("it follows the rules of the plain bucket with the same name"),
            RulesSource::Cluster => Some("its keys have no siblings, and it has as many replicas as the cluster keeps"),
        }
    }
}

impl BucketType {
    /// The feature bits of all types.
    #[doc(hidden)]
    pub const FEATURES: u64 = {
        let (mut features, mut rest) = (0, BucketType::ALL);
        while let [first, others @ ..] = rest {
            features |= first.properties().feature;
            rest = others;
        }
        features
    };
}
