//! Decides what a restore does to the definition of a table.

use serde_json::{Value, json};
use starling_core::name::BucketName;

use crate::BackupError;
use crate::definitions::{Resets, SavedTable};
use crate::restore::indexes::label;

/// DynamoDB's limit for one table.
const MAX_GLOBAL_INDEXES: usize = 20;

pub(super) struct Comparison<'a> {
    /// The table's name in the cluster.
    pub name: &'a BucketName,
    pub saved: &'a SavedTable,
    pub live: Option<SavedTable>,
    pub resets: Resets,
    pub revives_expired: bool,
}

/// An operation of DynamoDB's API with its parameters.
pub(super) enum Change {
    /// The parameters lack the table's name.
    Table(&'static str, Value),
    /// Like [`Change::Table`], but a refusal is ignored. The items matter more than the options for encryption and recovery.
    Safeguard(&'static str, Value),
    /// The parameters lack the table's ARN.
    Tags(&'static str, Value),
}

impl Comparison<'_> {
    /// Fails if the table cannot hold the saved items.
    pub fn check(&self) -> Result<(), BackupError> {
        let reason = match &self.live {
            Some(live) if live.key != self.saved.key => "it exists with another key schema: delete it",
            Some(_) if self.revives_expired && self.ttl().is_some() => {
                "its TTL would delete the items that `--revive-expired` restores: turn its TTL off"
            }
            Some(_) | None => return Ok(()),
        };
        Err(BackupError::TableRefused { table: self.name.clone(), reason })
    }

    /// A new table always gets its local indexes, because they cannot be added later.
    pub fn missing_indexes(&self, with_indexes: bool) -> Result<Vec<&str>, BackupError> {
        let Some(live) = &self.live else {
            let created = self.saved.indexes.iter().filter(|(_, index)| with_indexes || index.is_local);
            return Ok(created.map(|(name, _)| name.as_str()).collect());
        };
        let (mut missing, global) = (Vec::new(), live.indexes.values().filter(|index| !index.is_local).count());
        for (name, index) in self.saved.indexes.iter().filter(|_| with_indexes) {
            let has_other_type = live
                .attributes()
                .any(|own| index.key.iter().any(|of| of.name == own.name && of.value_type != own.value_type));
            let reason = match live.indexes.get(name) {
                Some(own) if own.is_equivalent(index) => continue,
                _ if index.is_local => "only a new table can get a local index: name a new table with `--into`",
                Some(_) => "it exists with another key or projection: delete it with UpdateTable",
                None if has_other_type => "another index has its key attribute with another type: delete that index",
                None if global + missing.len() >= MAX_GLOBAL_INDEXES => {
                    "the table would have too many global indexes: delete some with UpdateTable"
                }
                None => {
                    missing.push(name.as_str());
                    continue;
                }
            };
            return Err(BackupError::IndexRefused { index: label(self.name, name), reason });
        }
        Ok(missing)
    }

    /// The calls that come before the items, and notes for the user.
    pub fn changes(&self) -> (Vec<Change>, Vec<String>) {
        let (mut changes, mut notes) = match &self.live {
            Some(live) => self.setting_changes(live),
            None => (
                vec![Change::Table("CreateTable", self.saved.creation())],
                vec!["missing before the restore".to_owned()],
            ),
        };
        let safeguards = self.missing_safeguards();
        if !safeguards.is_empty() && self.resets == Resets::Nothing {
            notes.push("it lacks the encryption or the point-in-time recovery that the backup has".to_owned());
        } else if !safeguards.is_empty() {
            changes.extend(safeguards);
            notes.push(
                "its encryption and point-in-time recovery are restored only if the nodes have `encrypted_and_backed_up`"
                    .to_owned(),
            );
        }
        if self.live_ttl() != self.ttl() {
            let update = |attribute: &str, is_on: bool| {
                let specification = json!({ "AttributeName": attribute, "Enabled": is_on });
                Change::Table("UpdateTimeToLive", json!({ "TimeToLiveSpecification": specification }))
            };
            changes.extend(self.live_ttl().map(|attribute| update(attribute, false)));
            changes.extend(self.ttl().map(|attribute| update(attribute, true)));
        }
        if let Some(attribute) = self.saved.ttl.as_deref().filter(|saved| Some(*saved) != self.ttl()) {
            notes.push(format!("its TTL on {attribute:?} is not restored; UpdateTimeToLive turns it on"));
        }
        if let Some(attribute) = self.ttl() {
            notes.push(format!(
                "TTL deletes the restored items whose {attribute:?} has passed; `--revive-expired` with `--into` keeps them"
            ));
        }
        (changes, notes)
    }

    /// The capacity of an existing table stays as it is. It has no effect, and the table's indexes depend on its billing mode.
    fn setting_changes(&self, live: &SavedTable) -> (Vec<Change>, Vec<String>) {
        let (saved, mut changes) = (self.saved, Vec::new());
        let mut kept = Vec::from_iter((live.capacity != saved.capacity).then_some("capacity"));
        if self.resets == Resets::Everything {
            if live.is_protected != saved.is_protected {
                changes.push(Change::Table("UpdateTable", json!({ "DeletionProtectionEnabled": saved.is_protected })));
            }
            let added = Vec::from_iter(live.tags.keys().filter(|key| !saved.tags.contains_key(*key)));
            if !added.is_empty() {
                changes.push(Change::Tags("UntagResource", json!({ "TagKeys": added })));
            }
            if saved.tags.iter().any(|(key, value)| live.tags.get(key) != Some(value)) {
                changes.push(Change::Tags("TagResource", json!({ "Tags": saved.tag_list() })));
            }
        } else {
            kept.extend((live.is_protected != saved.is_protected).then_some("deletion protection"));
            kept.extend((live.tags != saved.tags).then_some("tags"));
        }
        (changes, kept.into_iter().map(|what| format!("it keeps its own {what}; the backup differs")).collect())
    }

    /// A restore never turns encryption or recovery off.
    fn missing_safeguards(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        if let Some(encryption) = &self.saved.encryption
            && self.live.as_ref().is_none_or(|live| live.encryption.is_none())
        {
            changes.push(Change::Safeguard("UpdateTable", json!({ "SSESpecification": encryption })));
        }
        if let Some(days) = self.saved.recovery_days
            && self.live.as_ref().is_none_or(|live| live.recovery_days.is_none())
        {
            let specification = json!({ "PointInTimeRecoveryEnabled": true, "RecoveryPeriodInDays": days });
            let request = json!({ "PointInTimeRecoverySpecification": specification });
            changes.push(Change::Safeguard("UpdateContinuousBackups", request));
        }
        changes
    }

    /// The TTL attribute after the restore. An empty table gets the saved TTL, because an interrupted run may have created
    /// that table.
    fn ttl(&self) -> Option<&str> {
        let saved = self.saved.ttl.as_deref().filter(|_| !self.revives_expired);
        match self.resets {
            Resets::Nothing => self.live_ttl(),
            Resets::Unset => self.live_ttl().or(saved),
            Resets::Everything => saved,
        }
    }

    fn live_ttl(&self) -> Option<&str> {
        self.live.as_ref()?.ttl.as_deref()
    }
}
