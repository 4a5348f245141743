//! What a backup holds besides keys: the rules, settings and indexes of buckets and tables, and the users and roles.
//!
//! The JSON of these types is part of the backup format. So they hold only names, text and numbers, and no other types of the
//! cluster. They have no `Debug`, because they contain password hashes.
//!
//! ```json
//! {"buckets": {"carts": {"replicas": 2, "siblings": "keep", "settings": {"ttl": "60000"}}},
//!  "access": {"roles": {"shop": ["read:carts"]}, "users": {"alice": {"roles": ["shop"], "password_hash": "$argon2id$…"}}}}
//! ```

mod access;
mod bucket;
mod indexes;
mod spread;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use starling_client::ControlClient;
use starling_client::proto::control::call;
use starling_core::layout::Layout;
use starling_core::name::BucketName;

pub use self::access::RestoredUsers;
pub(crate) use self::access::{Removals, SavedAccess};
pub(crate) use self::bucket::{Destination, Resets, SavedBucket};
pub(crate) use self::indexes::{SavedIndexes, read_indexes};
pub(crate) use self::table::{SavedTable, TableIndex, describe_table, elements};
use crate::{BackupError, CALL_TIMEOUT};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Definitions {
    /// Every bucket that the point has read, even if it has no rules or settings of its own.
    buckets: BTreeMap<BucketName, SavedBucket>,
    access: Option<SavedAccess>,
}

impl Definitions {
    pub(crate) async fn read(
        control: &ControlClient,
        buckets: &BTreeSet<BucketName>,
        indexes: &BTreeMap<BucketName, SavedIndexes>,
        tables: &BTreeMap<BucketName, SavedTable>,
        with_users: bool,
    ) -> Result<Definitions, BackupError> {
        let (layout, settings) = (layout_of(control).await?, control.settings(CALL_TIMEOUT).await?);
        let access = if with_users { SavedAccess::read(control).await? } else { None };
        let saved = |name: &BucketName| {
            let mut bucket = SavedBucket::of(layout.rules(name), settings.registers(name));
            bucket.refuses_values = bucket.overwrites() && settings.forbids_overwriting(name);
            bucket.indexes = indexes.get(name).cloned().unwrap_or_default();
            bucket.table = tables.get(name).cloned();
            (name.clone(), bucket)
        };
        Ok(Definitions { buckets: buckets.iter().map(saved).collect(), access })
    }

    pub(crate) fn retain_buckets(&mut self, keeps: impl Fn(&BucketName) -> bool) {
        self.buckets.retain(|name, _| keeps(name));
    }

    pub fn has_bucket(&self, bucket: &BucketName) -> bool {
        self.buckets.contains_key(bucket)
    }

    /// None if the backup has no users: the cluster was open, only single buckets were backed up, or the user who took the
    /// backup lacked the permission `admin`.
    pub fn user_count(&self) -> Option<usize> {
        self.access.as_ref().map(SavedAccess::user_count)
    }

    pub(crate) fn bucket(&self, bucket: &BucketName) -> Option<&SavedBucket> {
        self.buckets.get(bucket)
    }

    pub(crate) fn access(&self) -> Option<&SavedAccess> {
        self.access.as_ref()
    }
}

pub(crate) async fn layout_of(control: &ControlClient) -> Result<Layout, BackupError> {
    let layout = control.ask(call::layout(), CALL_TIMEOUT).await?;
    let address = control.address();
    layout.ok_or_else(|| {
        BackupError::Invalid(format!("the node at {address} belongs to no cluster: name a member with `--node`"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Backups contain this JSON. If this test fails, fix the code and not the test.
    #[test]
    fn the_json_of_indexes_is_read_and_written_unchanged() {
        let json = concat!(
            r#"{"buckets":{"ordered\u0000logs":{"replicas":null,"siblings":"keep","settings":{},"#,
            r#""indexes":{"by-host":["$group","host.name"],"riak":[]}}},"access":null}"#
        );
        let definitions: Definitions = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&definitions).unwrap(), json);
        assert_eq!(definitions.buckets.values().next().unwrap().indexes["by-host"], ["$group", "host.name"]);
    }

    #[test]
    fn the_json_of_a_table_is_read_and_written_unchanged() {
        let json = concat!(
            r#"{"buckets":{"tables\u0000orders":{"replicas":null,"siblings":"keep","settings":{},"table":{"id":"7","#,
            r#""key":[{"name":"id","value_type":"S","key_type":"HASH"}],"indexes":{"by-sum":{"is_local":false,"#,
            r#""key":[{"name":"sum","value_type":"N","key_type":"HASH"}],"projection":{"ProjectionType":"ALL"},"#,
            r#""capacity":{}}},"ttl":"until","tags":{"team":"shop"},"is_protected":true,"#,
            r#""capacity":{"BillingMode":"PAY_PER_REQUEST"}}}},"access":null}"#
        );
        let safeguarded = json.replace(r#"REQUEST"}"#, r#"REQUEST"},"encryption":{"Enabled":true},"recovery_days":7"#);
        for json in [json, &safeguarded] {
            assert_eq!(serde_json::to_string(&serde_json::from_str::<Definitions>(json).unwrap()).unwrap(), json);
        }
    }

    #[test]
    fn the_json_of_format_1_is_read_and_written_unchanged() {
        let json = concat!(
            r#"{"buckets":{"carts":{"replicas":2,"siblings":"last-write-wins","settings":{"ttl":"60000"}},"#,
            r#""names":{"replicas":null,"siblings":"keep","settings":{}}},"#,
            r#""access":{"roles":{"shop":["read:carts"]},"users":{"alice":{"roles":["shop"],"password_hash":"$x"}}}}"#
        );
        let definitions: Definitions = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&definitions).unwrap(), json);
        assert_eq!(definitions.user_count(), Some(1));
        assert!(
            definitions.has_bucket(&"names".parse().unwrap()) && !definitions.has_bucket(&"other".parse().unwrap())
        );
    }
}
