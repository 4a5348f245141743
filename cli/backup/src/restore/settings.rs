//! Restores the rules and settings of the buckets, and names what it leaves out.

use std::collections::BTreeSet;

use starling_client::ControlClient;
use starling_client::proto::access::LoginMethod;
use starling_client::proto::control::call;
use starling_core::access::{Need, Rights};
use starling_core::name::{BucketName, BucketType};
use starling_core::object::SiblingMode;
use starling_core::settings::Settings;

use super::{Restore, labels};
use crate::bucket_types::bucket_listing;
use crate::definitions::{Destination, Resets, SavedBucket, layout_of};
use crate::error::utc;
use crate::{BackupError, CALL_TIMEOUT, Definitions};

impl Restore {
    /// Settings also apply to the keys outside a prefix.
    pub fn replaces_settings(&self) -> bool {
        self.options.replaces && self.options.prefix.is_empty()
    }

    /// The newest definitions that have users.
    pub fn users(&self) -> Option<&Definitions> {
        self.definitions.iter().flatten().find(|definitions| definitions.user_count().is_some())
    }

    /// The buckets with saved rules or settings that this build cannot set.
    pub fn with_unknown_settings(&self) -> Vec<&BucketName> {
        let buckets = self.buckets().into_iter().map(|(bucket, _)| bucket);
        buckets.filter(|bucket| self.saved_bucket(bucket).is_some_and(|saved| !saved.is_understood())).collect()
    }

    /// Checks the plain or ordered buckets that share their sibling mode with a restored bucket. Changes nothing.
    ///
    /// # Errors
    /// A restored sibling mode would hide the siblings of a bucket that was not last-write-wins in the backup.
    pub async fn check_namesakes(&self) -> Result<(), BackupError> {
        if !self.replaces_settings() {
            return Ok(());
        }
        let layout = layout_of(&self.control().await?).await?;
        for (bucket, into) in self.buckets() {
            let changes_mode = layout.rules(&into).mode != SiblingMode::LastWriteWins && !self.is_linked(bucket);
            let Some(other) = self.overwrites_alone(bucket).filter(|_| changes_mode).and_then(|it| namesake_of(&it))
            else {
                continue;
            };
            // If the listing fails, the node still checks before it changes the mode.
            let page = self.client.bucket_named(other.clone()).keys().limit(1).send().await;
            if page.is_ok_and(|page| !page.keys.is_empty()) {
                return Err(BackupError::Invalid(format!(
                    "the bucket {name} of the type `{of_type}` has keys, and would become last-write-wins together \
                     with the restored bucket of the same name: restore into another bucket with --into, or first run \
                     `starling bucket overwrite {name} --both-types`",
                    name = other.as_str(),
                    of_type = other.bucket_type(),
                )));
            }
        }
        Ok(())
    }

    /// Waits until the cluster uses the result, and returns notes for the user. Call this before [`Restore::write`], because
    /// the settings decide which values a bucket accepts. Several workers may call this at once.
    ///
    /// # Errors
    /// The cluster has failed, or a change is necessary and the user lacks the permission: `settings` for settings, and
    /// `operate` for rules.
    pub async fn restore_settings(&self, is_dry_run: bool) -> Result<Vec<String>, BackupError> {
        let (control, mut notes) = (self.control().await?, Vec::new());
        let in_use = match self.buckets_in_use().await {
            // With `--replace`, the list is needed only for a note.
            Err(_) if self.replaces_settings() => BTreeSet::new(),
            listed => listed?,
        };
        for (bucket, into) in self.buckets() {
            let Some(saved) = self.saved_bucket(bucket) else { continue };
            let is_in_use = into.sharing_rules().iter().any(|bucket| in_use.contains(bucket));
            let resets = match (self.replaces_settings(), is_in_use) {
                (true, _) => Resets::Everything,
                // A restored TTL or sibling mode would change what the next writes of the application do.
                (false, true) => Resets::Nothing,
                (false, false) => Resets::Unset,
            };
            let overwrites_alone = self.overwrites_alone(bucket);
            let is_linked = self.is_linked(bucket);
            let destination = Destination { bucket: &into, overwrites_alone, resets, is_linked, is_dry_run };
            notes.extend(saved.restore(&control, destination).await?);
        }
        let restored: BTreeSet<BucketName> = self.buckets().into_iter().map(|(_, into)| into).collect();
        let settings = control.settings(CALL_TIMEOUT).await?;
        if !is_dry_run {
            self.accept_overwriting(&control, &settings).await?;
        }
        let without_feed = labels(restored.iter().filter(|bucket| !settings.has_feed(bucket)));
        if !without_feed.is_empty() && self.options.into.is_none() {
            notes.push(format!(
                "the feed stays off for {without_feed}; `starling bucket set BUCKET --feed on` turns it on"
            ));
        }
        let elsewhere = BTreeSet::from_iter(self.plan.elsewhere.iter().map(|table| self.options.destination_of(table)));
        let others = in_use.difference(&restored).filter(|bucket| !elsewhere.contains(*bucket));
        let others = Vec::from_iter(others.filter(|bucket| self.was_asked_to_replace(bucket)));
        if !others.is_empty() {
            notes.push(format!("not in the restore point, and left unchanged: {}", labels(others)));
        }
        Ok(notes)
    }

    /// The buckets that have keys. If unreachable members may hold further buckets, all restored buckets count too.
    pub(super) async fn buckets_in_use(&self) -> Result<BTreeSet<BucketName>, BackupError> {
        let (mut in_use, unlisted) = bucket_listing(&self.client).await?;
        if unlisted.is_some() {
            in_use.extend(self.buckets().into_iter().map(|(_, into)| into));
        }
        Ok(in_use)
    }

    /// A backup of single buckets has no users, so the users can be older than the keys.
    pub(super) fn note_on_older_users(&self) -> Option<String> {
        let with_users =
            self.definitions.iter().position(|of| of.as_ref().and_then(Definitions::user_count).is_some())?;
        let saved = self.plan.sources[with_users].point.closed;
        (self.options.with_users && saved < self.closed())
            .then(|| format!("the users and roles come from the older point of {}", utc(saved)))
    }

    /// A saved key can exceed the saved limits, after a merge or because the limits were lowered. But limits that differ from
    /// the backup are a later decision of the operator, and stay in force. `bucket` has its name in the backup.
    pub(super) async fn may_exceed_limits(&self, bucket: &BucketName) -> Result<bool, BackupError> {
        let (control, into) = (self.control().await?, self.options.destination_of(bucket));
        let settings = control.settings(CALL_TIMEOUT).await?;
        if !self.saved_bucket(bucket).is_some_and(|saved| saved.has_limits_of(settings.registers(&into))) {
            return Ok(false);
        }
        may_change_settings(&control, into).await
    }

    /// Fails if no identity fits.
    pub(super) async fn read_definitions(&self) -> Result<Vec<Option<Definitions>>, BackupError> {
        let mut all = Vec::new();
        for source in &self.plan.sources {
            let mut definitions = None;
            if let Some(file) = &source.point.definitions {
                let parsed = serde_json::from_slice(&self.reader(source).contents(file.clone()).await?);
                definitions = Some(parsed.map_err(|_| BackupError::damaged(&file.name, "it is not valid JSON"))?);
            }
            all.push(definitions);
        }
        Ok(all)
    }

    /// The rules and settings in the newest point that gives the bucket its keys.
    pub(super) fn saved_bucket(&self, bucket: &BucketName) -> Option<&SavedBucket> {
        let sources = self.plan.sources.iter().zip(&self.definitions);
        let mut with_keys = sources.filter(|(source, _)| source.buckets.contains_key(bucket));
        with_keys.find_map(|(_, definitions)| definitions.as_ref()?.bucket(bucket))
    }

    /// If the restore makes only one of the bucket and its namesake overwriting, returns the destination of that one.
    fn overwrites_alone(&self, bucket: &BucketName) -> Option<BucketName> {
        let saved = self.saved_bucket(bucket).filter(|saved| saved.overwrites())?;
        let namesake = namesake_of(bucket)?;
        if saved.refuses_values {
            return Some(self.options.destination_of(&namesake));
        }
        let both_ask = self.saved_bucket(&namesake).is_some_and(SavedBucket::asks_to_overwrite);
        (!both_ask).then(|| self.options.destination_of(bucket))
    }

    /// Makes each bucket that was overwriting in the backup accept values. A bucket refuses values if it is
    /// last-write-wins only because of its namesake.
    async fn accept_overwriting(&self, control: &ControlClient, settings: &Settings) -> Result<(), BackupError> {
        for (bucket, into) in self.buckets() {
            if self.saved_bucket(bucket).is_some_and(SavedBucket::asks_to_overwrite)
                && settings.forbids_overwriting(&into)
                && layout_of(control).await?.rules(&into).mode == SiblingMode::LastWriteWins
            {
                self.client.bucket_named(into).ensure_overwriting(None).await?;
            }
        }
        Ok(())
    }

    fn was_asked_to_replace(&self, bucket: &BucketName) -> bool {
        let name = bucket.clone().with_type(BucketType::Default);
        let is_named = match &self.options.into {
            Some(into) => *into == name,
            None => self.options.buckets.as_ref().is_none_or(|names| names.contains(&name)),
        };
        self.options.replaces && is_named
    }
}

/// The plain or ordered bucket of the same name, which shares this bucket's sibling mode.
fn namesake_of(bucket: &BucketName) -> Option<BucketName> {
    bucket.sharing_rules().into_iter().find(|other| other != bucket)
}

pub(super) async fn may_change_settings(control: &ControlClient, bucket: BucketName) -> Result<bool, BackupError> {
    let caller = control.ask(call::whoami(), CALL_TIMEOUT).await?;
    Ok(caller.method == LoginMethod::None || Rights::of_user(caller.grants).allows(&Need::Settings(bucket)))
}
