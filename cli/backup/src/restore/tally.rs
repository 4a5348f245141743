//! What a restore has done to the keys, and whether that is a success.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::ops::AddAssign;

use bytes::Bytes;
use starling_admin::units::plural;
use starling_client::Error;
use starling_core::name::BucketName;

/// What a restore has done to the keys, or would do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Keys that had no value.
    pub created: u64,
    /// Keys that had other values.
    pub changed: u64,
    /// Keys that had no value at the restored time.
    pub deleted: u64,
    /// Keys that have the values of the backup already.
    pub unchanged: u64,
    /// Keys that have other values, and keep them because the restore does not replace.
    pub kept: u64,
    /// Values that have expired while they lay in the backup, and are left out.
    pub expired: u64,
}

/// Why a restore is no success, although the backup is intact and the cluster answers.
#[derive(Debug, thiserror::Error)]
pub enum Unfinished {
    #[error(
        "all else is restored, but the cluster has refused {values} of the values: raise the limit, and run the same command \
         again: {example}"
    )]
    Refused { values: u64, example: Error },
    #[error(
        "all else is restored, but not {0}: the backup has siblings there, the bucket is last-write-wins, and the backup does \
         not say which sibling was written last. To get all siblings, run `starling bucket set COPY --siblings keep` and \
         `starling cluster commit`, and restore with `--into COPY` and without `--replace`"
    )]
    Ambiguous(KeyCount),
    #[error(
        "all else is restored, but unreachable members may hold newer keys, which `--replace` has to delete: run the same \
         command again when `starling cluster status` shows them as up"
    )]
    HiddenKeys,
    #[error(
        "no key was restored, because the links to other regions have not drained: {0}. See `starling region status` in each \
         region, and run the same command again; `--link-timeout` waits longer"
    )]
    UndrainedBefore(String),
    #[error(
        "keys are restored in this region, but the links to other regions have not drained: {0}. See `starling region status` \
         in each region, and run the same command again in this region"
    )]
    UndrainedAfter(String),
    #[error(
        "the keys were written, but clients or a restore in another region have changed {0} meanwhile: restore in one region \
         at a time, stop the writers in all regions, and run the command again; only `--replace` resets keys that have a value"
    )]
    Diverged(KeyCount),
    #[error(
        "all else is restored, but restores or imports at the same time may have added up the counters in {0}: restore each \
         such key in one region, with `--bucket BUCKET --prefix KEY --replace`"
    )]
    Doubled(KeyCount),
    #[error(
        "all else is restored, but not {0}: a primary does not answer, and may hold counters from a failed restore or import, \
         which would then count twice. Run the same command again when `starling cluster status` shows all nodes as up. If no \
         restore or import has failed, pass `--trust-majority`"
    )]
    Withheld(KeyCount),
    #[error(
        "all else is restored, but an interrupted restore may have written only a part of {0}, and clients have made changes \
         since: to get the saved value of such a key, restore it with `--bucket BUCKET --prefix KEY --replace`"
    )]
    Partial(KeyCount),
    #[error(
        "no key was restored, because the index {0} cannot be created: {1}. `--no-indexes` restores everything else"
    )]
    IndexNotCreated(String, Box<Error>),
    #[error("all else is restored, but the index {0} is not known to be built: {1}")]
    IndexNotBuilt(String, Box<Error>),
    #[error(
        "all other keys are restored, but the cluster has refused {0}: {1}. If the items do not fit a global index, delete that \
         index and run the same command again, or name a new table with `--into`"
    )]
    ItemsRefused(KeyCount, Box<Error>),
    #[error("a client has deleted the table {0} during the restore: run the same command again")]
    TableDeleted(BucketName),
}

/// A number of keys, and the buckets in which they are.
#[derive(Debug, Default)]
pub struct KeyCount {
    keys: u64,
    buckets: BTreeSet<BucketName>,
    example: Option<Bytes>,
}

#[derive(Default)]
pub(super) struct Tally {
    pub counts: Counts,
    /// The values that exceed a limit of the cluster, and the error for one of them.
    pub refused: u64,
    pub refusal: Option<Error>,
    /// The items of tables among the refused values.
    pub refused_items: KeyCount,
    pub ambiguous: KeyCount,
    pub diverged: KeyCount,
    pub doubled: KeyCount,
    /// The counters and maps that were not written, because a primary has not answered.
    pub withheld: KeyCount,
    pub partial: KeyCount,
    /// The search for keys to delete may have missed some.
    pub may_hide_keys: bool,
    /// The hashes of the written keys that have to be compared again.
    pub written: HashSet<u128>,
}

impl Tally {
    /// What a dry run says about the keys that a restore would leave out.
    pub fn forecast(&self) -> Option<String> {
        let reasons = [
            (&self.ambiguous, "the backup has siblings there, and the bucket is last-write-wins"),
            (&self.doubled, "restores or imports at the same time may have added up the counters"),
            (&self.withheld, "a primary does not answer, and may hold counters from a failed restore or import"),
            (&self.partial, "an interrupted restore may have written only a part of the value"),
        ];
        let (keys, reason) = reasons.into_iter().find(|(count, _)| count.keys > 0)?;
        Some(format!("the restore will fail for {keys}: {reason}"))
    }

    pub fn verdict(self) -> Result<Counts, Unfinished> {
        match self.refusal {
            Some(example) if self.refused_items.keys == self.refused => {
                Err(Unfinished::ItemsRefused(self.refused_items, Box::new(example)))
            }
            Some(example) => Err(Unfinished::Refused { values: self.refused, example }),
            None if self.withheld.keys > 0 => Err(Unfinished::Withheld(self.withheld)),
            None if self.ambiguous.keys > 0 => Err(Unfinished::Ambiguous(self.ambiguous)),
            None if self.doubled.keys > 0 => Err(Unfinished::Doubled(self.doubled)),
            None if self.diverged.keys > 0 => Err(Unfinished::Diverged(self.diverged)),
            None if self.may_hide_keys => Err(Unfinished::HiddenKeys),
            None if self.partial.keys > 0 => Err(Unfinished::Partial(self.partial)),
            None => Ok(self.counts),
        }
    }
}

impl KeyCount {
    pub(super) fn count(&mut self, bucket: &BucketName) {
        self.keys += 1;
        self.buckets.insert(bucket.clone());
    }

    /// For keys that the operator has to fix one by one.
    pub(super) fn count_named(&mut self, bucket: &BucketName, key: &Bytes) {
        self.count(bucket);
        self.example = Some(key.clone());
    }
}

impl fmt::Display for KeyCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", plural(self.keys, "key"), super::labels(&self.buckets))?;
        self.example.iter().try_for_each(|key| write!(f, ", such as `{}`", String::from_utf8_lossy(key).escape_debug()))
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        self.counts += other.counts;
        self.refused += other.refused;
        self.refusal = self.refusal.take().or(other.refusal);
        self.refused_items += other.refused_items;
        self.ambiguous += other.ambiguous;
        self.diverged += other.diverged;
        self.doubled += other.doubled;
        self.withheld += other.withheld;
        self.partial += other.partial;
        self.may_hide_keys |= other.may_hide_keys;
        self.written.extend(other.written);
    }
}

impl AddAssign for KeyCount {
    fn add_assign(&mut self, other: KeyCount) {
        self.keys += other.keys;
        self.buckets.extend(other.buckets);
        self.example = self.example.take().or(other.example);
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        self.created += other.created;
        self.changed += other.changed;
        self.deleted += other.deleted;
        self.unchanged += other.unchanged;
        self.kept += other.kept;
        self.expired += other.expired;
    }
}
