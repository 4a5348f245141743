//! The rules and settings of one bucket.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use starling_admin::network::connect;
use starling_client::proto::control::{OVERWRITE_TIMEOUT, SettingsChange, call};
use starling_client::{ControlClient, ErrorKind, ring_change};
use starling_core::layout::BucketRules;
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use starling_core::quorum::ReplicaCount;
use starling_core::settings::{AnySetting, Changes, Registers, Setting};

use super::{CALL_TIMEOUT, SavedIndexes, SavedTable, layout_of, spread};
use crate::BackupError;

/// How long a restore waits for one change of the ring. The restore then fails, and the change continues.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How often the rules are proposed. A proposal fails if another change of the ring comes first.
const MAX_PROPOSALS: usize = 20;
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedBucket {
    /// None if the bucket had as many replicas as the cluster.
    replicas: Option<u8>,
    /// `keep` or `last-write-wins`.
    siblings: String,
    /// The bucket was last-write-wins only because its namesake, the plain or ordered bucket of the same name, had
    /// been made overwriting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refuses_values: bool,
    /// The settings that had a value, as the nodes store them.
    settings: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub indexes: SavedIndexes,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<SavedTable>,
}

/// The bucket that gets the saved rules and settings.
pub(crate) struct Destination<'a> {
    pub bucket: &'a BucketName,
    /// The bucket or its namesake, if only that one of the two is meant to be last-write-wins.
    pub overwrites_alone: Option<BucketName>,
    pub resets: Resets,
    pub is_linked: bool,
    pub is_dry_run: bool,
}

/// Which rules and settings of a bucket a restore may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resets {
    Nothing,
    /// Those that the bucket has neither set nor cleared.
    Unset,
    Everything,
}

impl SavedBucket {
    pub fn of(rules: BucketRules, registers: Option<&Registers>) -> SavedBucket {
        let saved = registers.into_iter().flatten().filter(|(name, _)| is_saved(name));
        SavedBucket {
            replicas: rules.replicas.map(u8::from),
            siblings: rules.mode.flag().to_owned(),
            refuses_values: false,
            settings: saved.filter_map(|(name, register)| Some((name.clone(), register.text.clone()?))).collect(),
            indexes: SavedIndexes::new(),
            table: None,
        }
    }

    pub fn overwrites(&self) -> bool {
        self.siblings == SiblingMode::LastWriteWins.flag()
    }

    /// Whether the bucket itself was meant to be last-write-wins.
    pub fn asks_to_overwrite(&self) -> bool {
        self.overwrites() && !self.refuses_values
    }

    pub fn has_limits_of(&self, registers: Option<&Registers>) -> bool {
        [Setting::MaxSiblings, Setting::MaxObjectSize].into_iter().all(|limit| {
            registers.and_then(|own| own.get(limit.name())?.text.as_ref()) == self.settings.get(limit.name())
        })
    }

    /// Whether this build can set all saved rules and settings. A newer release may have saved others.
    pub fn is_understood(&self) -> bool {
        self.mode().is_some() && self.settings.iter().all(|(name, text)| !is_saved(name) || is_valid(name, text))
    }

    /// Waits until the members use the restored rules and settings. Returns a note for each rule or setting that still
    /// differs from the backup.
    pub async fn restore(
        &self,
        control: &ControlClient,
        destination: Destination<'_>,
    ) -> Result<Vec<String>, BackupError> {
        let Destination { bucket: into, overwrites_alone, resets, is_linked, is_dry_run } = destination;
        let (layout, settings) = (layout_of(control).await?, control.settings(CALL_TIMEOUT).await?);
        let (own_rules, mut notes) = (layout.buckets().get(&*into.rules_owner()).copied(), Vec::new());
        let mut registers = settings.registers(into).cloned().unwrap_or_default();
        let mut rules = self.rules_for(own_rules, layout.replicas(), resets, &mut notes);
        let changes = self.changes_for(&registers, resets, &mut notes);
        if is_linked && rules.mode != layout.rules(into).mode {
            notes.push(format!(
                "the sibling mode `{}` is not restored, because all regions need the same mode",
                self.siblings
            ));
            rules.mode = layout.rules(into).mode;
        }
        if is_linked && !changes.is_empty() {
            notes.push("its settings are restored only in this region".to_owned());
        }
        let named = |note: String| format!("bucket {}: {note}", into.label());
        if is_dry_run || resets == Resets::Nothing {
            return Ok(notes.into_iter().map(named).collect());
        }
        let needs_new_rules = rules != own_rules.unwrap_or_default();
        if let Some(bucket) = overwrites_alone.filter(|_| rules.mode != layout.rules(into).mode) {
            protect_namesake(control, bucket).await?;
        }
        if needs_new_rules {
            change_rules(control, &into.rules_owner(), rules).await?;
        }
        if !changes.is_empty() {
            registers = control.change_settings(SettingsChange { bucket: into.clone(), changes }, CALL_TIMEOUT).await?;
        }
        registers.retain(|name, _| is_saved(name));
        // Wait even if nothing was changed here, because another worker may have made the change a moment ago.
        if needs_new_rules || own_rules.is_some() || !registers.is_empty() {
            notes.extend(spread::wait_for_members(control, into, &registers).await?);
        }
        Ok(notes.into_iter().map(named).collect())
    }

    fn mode(&self) -> Option<SiblingMode> {
        [SiblingMode::Keep, SiblingMode::LastWriteWins].into_iter().find(|mode| mode.flag() == self.siblings)
    }

    /// The rules that the bucket should have, in a cluster that keeps `most` replicas.
    fn rules_for(
        &self,
        own: Option<BucketRules>,
        most: ReplicaCount,
        resets: Resets,
        notes: &mut Vec<String>,
    ) -> BucketRules {
        let Some(mode) = self.mode() else {
            notes.push(format!(
                "its rules are not restored, because this build lacks the sibling mode {:?}",
                self.siblings
            ));
            return own.unwrap_or_default();
        };
        let possible =
            self.replicas.and_then(|count| ReplicaCount::try_from(count).ok()).filter(|count| *count <= most);
        let saved = BucketRules { replicas: possible, mode };
        let kept = match resets {
            Resets::Nothing => Some(own.unwrap_or_default()),
            Resets::Unset => own,
            Resets::Everything => None,
        };
        if let Some(own) = kept.filter(|own| *own != saved) {
            let replicas = self.replicas.map_or("default".to_owned(), |count| count.to_string());
            notes.push(format!(
                "it keeps its own rules; the backup has replicas={replicas} and siblings={}",
                self.siblings
            ));
            return own;
        }
        if let (Some(count), None) = (self.replicas, possible) {
            notes.push(format!("it had {count} replicas, but this cluster keeps only {most}"));
        }
        saved
    }

    /// The changes for a bucket that has the settings `own`.
    fn changes_for(&self, own: &Registers, resets: Resets, notes: &mut Vec<String>) -> Changes {
        let mut changes = Changes::new();
        for (name, text) in self.settings.iter().filter(|(name, _)| is_saved(name)) {
            match own.get(name) {
                Some(register) if register.text.as_ref() == Some(text) => {}
                _ if !is_valid(name, text) => {
                    notes.push(format!("{name:?} is not restored, because this build cannot set it to {text:?}"))
                }
                own if resets == Resets::Nothing || (resets == Resets::Unset && own.is_some()) => {
                    let unit = if name == Setting::Ttl.name() { "ms" } else { "" };
                    notes.push(format!("`{name}` is not restored; it is {text}{unit} in the backup"));
                }
                Some(_) | None => {
                    changes.insert(name.clone(), Some(text.clone()));
                }
            }
        }
        for (name, register) in own {
            let is_added = register.text.is_some() && !self.settings.contains_key(name);
            if is_added && is_saved(name) && name.parse::<AnySetting>().is_ok() {
                match resets {
                    Resets::Everything => drop(changes.insert(name.clone(), None)),
                    Resets::Nothing | Resets::Unset => {
                        notes.push(format!("it keeps its own `{name}`, which is not set in the backup"))
                    }
                }
            }
        }
        changes
    }
}

/// Backups and restores set the feed and the hidden settings, so these say nothing about what the operator wanted.
fn is_saved(setting: &str) -> bool {
    setting != AnySetting::FEED && !AnySetting::is_hidden(setting)
}

fn is_valid(setting: &str, text: &str) -> bool {
    setting.parse::<AnySetting>().is_ok_and(|setting| setting.check(text).is_ok())
}

/// Makes the bucket's namesake refuse values, or fails if the namesake has keys. Call this before the bucket becomes
/// last-write-wins. Does nothing on a node of release 5, which does not know the call.
async fn protect_namesake(control: &ControlClient, bucket: BucketName) -> Result<(), BackupError> {
    match control.try_ask(call::prepare_overwriting(bucket), OVERWRITE_TIMEOUT + CALL_TIMEOUT).await {
        Err(error) if error.kind() != ErrorKind::Unsupported => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Nothing is staged, so an operator's staged changes are neither committed nor lost. If several workers propose the same
/// rules, one proposal is chosen, and the other workers find the rules in place.
async fn change_rules(control: &ControlClient, bucket: &BucketName, rules: BucketRules) -> Result<(), BackupError> {
    let mut reason = "other changes of the ring came first".to_owned();
    for _ in 0..MAX_PROPOSALS {
        let newest = control.transition(CALL_TIMEOUT).await?.newest;
        ring_change::wait_settled(|| connect(control.address()), newest, Instant::now() + SETTLE_TIMEOUT, |_| {})
            .await?;
        if layout_of(control).await?.rules(bucket) == rules {
            return Ok(());
        }
        match control.try_ask(call::change_rules(bucket.clone(), rules), ring_change::COMMIT_TIMEOUT).await {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::Invalid => reason = error.to_string(),
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(BackupError::Invalid(format!(
        "cannot restore the replicas and the sibling mode of bucket {bucket}: {reason}; set them with `starling bucket set`, and \
         run the restore again"
    )))
}

#[cfg(test)]
mod tests {
    use starling_core::ids::DirectoryId;
    use starling_core::settings::{Register, Version};
    use starling_core::wall::WallTime;

    use super::*;

    fn registers(texts: &[(&str, Option<&str>)]) -> Registers {
        let version = Version { at: WallTime(1), by: DirectoryId(1) };
        let register = |text: Option<&str>| Register { version, text: text.map(str::to_owned) };
        texts.iter().map(|(name, text)| ((*name).to_owned(), register(*text))).collect()
    }

    fn changes(texts: &[(&str, Option<&str>)]) -> Changes {
        registers(texts).into_iter().map(|(name, register)| (name, register.text)).collect()
    }

    fn rules(replicas: Option<u8>, mode: SiblingMode) -> BucketRules {
        BucketRules { replicas: replicas.map(|count| ReplicaCount::try_from(count).unwrap()), mode }
    }

    #[test]
    fn the_feed_and_the_time_of_the_last_backup_are_not_saved() {
        let set = registers(&[("feed", Some("on")), ("last_backup", Some("7")), ("r", Some("one")), ("w", None)]);
        assert_eq!(Vec::from_iter(SavedBucket::of(BucketRules::default(), Some(&set)).settings.keys()), ["r"]);
    }

    #[test]
    fn a_setting_of_a_newer_release_is_not_understood() {
        let saved = |name| SavedBucket::of(BucketRules::default(), Some(&registers(&[(name, Some("one"))])));
        assert!(saved("r").is_understood() && !saved("later").is_understood());
    }

    #[test]
    fn only_a_replacing_restore_changes_what_the_bucket_has_set_or_cleared() {
        let set = registers(&[("r", Some("one")), ("w", Some("all")), ("ttl", Some("60000")), ("later", Some("x"))]);
        let saved = SavedBucket::of(BucketRules::default(), Some(&set));
        let own = registers(&[("w", Some("one")), ("ttl", None), ("max_siblings", Some("5")), ("feed", Some("on"))]);
        let mut notes = Vec::new();
        assert_eq!(saved.changes_for(&own, Resets::Unset, &mut notes), changes(&[("r", Some("one"))]));
        assert_eq!(notes.len(), 4, "{notes:?}");
        assert_eq!(saved.changes_for(&own, Resets::Nothing, &mut notes), Changes::new());
        assert_eq!(notes.len(), 4 + 5, "{notes:?}");
        let all = changes(&[("r", Some("one")), ("w", Some("all")), ("ttl", Some("60000")), ("max_siblings", None)]);
        assert_eq!(saved.changes_for(&own, Resets::Everything, &mut notes), all);
    }

    #[test]
    fn only_a_replacing_restore_changes_the_rules_of_a_bucket_that_has_its_own() {
        let (before, own) = (rules(Some(2), SiblingMode::LastWriteWins), rules(None, SiblingMode::Keep));
        let saved = SavedBucket::of(before, None);
        let restored = |own, resets| saved.rules_for(own, ReplicaCount::DEFAULT, resets, &mut Vec::new());
        assert_eq!(
            [
                restored(None, Resets::Unset),
                restored(Some(own), Resets::Unset),
                restored(Some(own), Resets::Everything)
            ],
            [before, own, before]
        );
    }

    #[test]
    fn a_smaller_cluster_gives_the_bucket_all_the_replicas_that_it_keeps() {
        let (saved, mut notes) = (SavedBucket::of(rules(Some(5), SiblingMode::LastWriteWins), None), Vec::new());
        assert_eq!(
            saved.rules_for(None, ReplicaCount::DEFAULT, Resets::Unset, &mut notes),
            rules(None, SiblingMode::LastWriteWins)
        );
        assert_eq!(notes, ["it had 5 replicas, but this cluster keeps only 3"]);
    }
}
