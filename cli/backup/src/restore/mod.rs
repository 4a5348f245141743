//! Restores buckets to a point in time.
//!
//! `plan.rs` chooses the files, and `settings.rs` restores the buckets' settings. `pass.rs` finds the state of each key in the
//! files, `compare.rs` decides what the key needs, and `keys.rs` writes it. `regions.rs` has the further steps for linked buckets.
//! `indexes.rs` creates the secondary indexes, and `tables/` restores the definitions of tables. `splits.rs` refuses a restore
//! that would split a transaction. `transactions.rs` restores the names of transactions, and `users.rs` the users.

mod compare;
mod indexes;
mod keys;
mod pass;
mod plan;
mod regions;
mod resume;
mod settings;
mod slice;
mod splits;
mod tables;
mod tally;
mod transactions;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_admin::clock::ClusterClock;
use starling_client::proto::network::Network;
use starling_client::{Client, ControlClient};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

pub use self::compare::expire_together;
pub use self::indexes::MissingIndex;
use self::pass::{Pass, Purpose};
use self::plan::{Plan, Source, Wanted};
pub use self::plan::{PointChoice, Wholeness};
pub use self::regions::is_marked;
use self::resume::Saved;
use self::slice::{KEYS_PER_SLICE, Slice, total_bytes};
pub use self::splits::Split;
pub use self::tables::TablePlan;
use self::tally::Tally;
pub use self::tally::{Counts, Unfinished};
use crate::catalog::{Catalog, at_once};
use crate::checkpoint::Checkpoint;
use crate::data_file::{DataFile, FileReader};
use crate::definitions::SavedTable;
use crate::lineage::Lineage;
use crate::retry::Outage;
use crate::{BackupError, Definitions, Identities, Progress, Target};

pub struct RestoreOptions {
    /// None for the latest point.
    pub at: Option<WallTime>,
    /// The text of `at` if it depends on the present time, such as `2h ago`. An interrupted restore with the same text
    /// continues with its own time.
    pub relative_at: Option<String>,
    pub choice: PointChoice,
    /// Writes strict keys even if other keys of their transactions may stay as they are.
    pub allows_partial: bool,
    /// Writes strict keys into another cluster even if that cluster does not get the names of their transactions.
    pub allows_missing_names: bool,
    /// Writes counters even if an unreachable primary may hold the counters of an earlier restore or import.
    pub trusts_majority: bool,
    /// Each name stands for its buckets of all types. None for all buckets of the backup.
    pub buckets: Option<BTreeSet<BucketName>>,
    pub prefix: Bytes,
    /// The part of one worker, by the partitions of the cluster that was backed up.
    pub partitions: Option<RangeInclusive<u16>>,
    /// A new name for the restored buckets, which must all have the same name. Each bucket keeps its type.
    pub into: Option<BucketName>,
    /// Also changes and deletes keys that have a value.
    pub replaces: bool,
    /// Gives values that have expired in the backup the TTL that they had left.
    pub revives_expired: bool,
    /// Whether the caller restores [`Restore::users`] too.
    pub with_users: bool,
    pub identities: Identities,
    /// A local file for the progress.
    pub checkpoint: PathBuf,
    /// The cluster whose backup is restored. It is needed if the target has backups of several clusters.
    pub cluster: Option<String>,
    /// The longest wait for the links to drain. None for the defaults.
    pub link_timeout: Option<Duration>,
    /// For control connections.
    pub network: Arc<dyn Network>,
}

/// A restore whose files are chosen. Nothing in the cluster changes before [`Restore::restore_names`].
pub struct Restore {
    client: Client,
    /// The node that has answered first. The addresses in the layout may not be reachable from this machine.
    seed: String,
    clock: ClusterClock,
    began: WallTime,
    catalog: Arc<Catalog>,
    plan: Plan,
    /// The definitions of each source of the plan.
    definitions: Vec<Option<Definitions>>,
    /// The restored buckets that are linked, by their names in the cluster. None while that is unknown.
    linked: Option<BTreeSet<BucketName>>,
    /// The restored buckets with counters that an earlier restore or import has marked, by their names in the cluster.
    marked_before: BTreeSet<BucketName>,
    /// The restored tables that exist in the cluster, by their names there.
    live_tables: BTreeMap<BucketName, SavedTable>,
    options: Arc<RestoreOptions>,
    /// Whether this is the result of [`Restore::of_all_workers`].
    is_of_all_workers: bool,
    progress: Progress,
    /// The checkpoint of an interrupted run of the same restore.
    resumed: Option<Saved>,
    /// The puts of a killed run can still arrive. So the next run uses the same request ids, or a key could get its value
    /// twice. Any other restore gets a new seed, because a key ignores a request that it remembers.
    request_seed: u64,
}

impl Restore {
    /// Chooses the points, checks that their manifests are intact and their files present, and reads their definitions.
    ///
    /// # Errors
    /// The backup does not reach the time, lacks a bucket or a partition, or has a broken chain, or no identity fits.
    pub async fn plan(
        client: Client,
        control: &ControlClient,
        clock: ClusterClock,
        target: Target,
        options: RestoreOptions,
        progress: Progress,
    ) -> Result<Restore, BackupError> {
        let (own, catalog) = (Lineage::read(control).await?, Catalog::read(&target).await?);
        let saved = Saved::load(&options, &client, &target, clock.now());
        let wanted = Wanted {
            // A backup may have added points since the interrupted run, which has to end with the time that it began with.
            at: options.absolute_at().or(saved.as_ref().map(|saved| saved.at)).or(options.at),
            ..options.wanted(&own, clock.latest())
        };
        let plan = plan::choose(&catalog, &wanted).await?;
        let (resumed, seed) = (saved.filter(|saved| saved.has_points_of(&plan)), control.address().to_owned());
        let request_seed = resumed.as_ref().map_or_else(rand::random, |saved| saved.request_seed);
        let mut restore = Restore {
            client,
            seed,
            clock,
            began: clock.now(),
            catalog: Arc::new(catalog),
            plan,
            definitions: Vec::new(),
            linked: None,
            marked_before: BTreeSet::new(),
            live_tables: BTreeMap::new(),
            options: Arc::new(options),
            is_of_all_workers: false,
            progress,
            resumed,
            request_seed,
        };
        let own_buckets = restore.buckets().into_iter().map(|(bucket, _)| bucket);
        let names = BTreeSet::from_iter(own_buckets.chain(&restore.plan.elsewhere).map(ToString::to_string));
        if restore.options.into.is_some() && names.len() != 1 {
            return Err(BackupError::Invalid(
                "`--into` takes the keys of one bucket: name it with `--bucket`".to_owned(),
            ));
        }
        restore.definitions = restore.read_definitions().await?;
        let of_users = restore.note_on_older_users();
        restore.plan.notes.extend(of_users);
        restore.linked = restore.find_linked(&restore.control().await?).await?;
        restore.marked_before = restore.marked_counter_buckets().await?;
        Ok(restore)
    }

    /// The restore of all partitions, for the checks before the first write. A worker does not learn that another
    /// worker has refused, so each worker has to check all partitions. Use the result only for checks.
    ///
    /// None without `partitions`, and for a resumed restore, which has passed these checks and has begun to write.
    ///
    /// # Errors
    /// As for [`Restore::plan`].
    pub async fn of_all_workers(&self) -> Result<Option<Restore>, BackupError> {
        if self.options.partitions.is_none() || self.is_resumed() {
            return Ok(None);
        }
        let control = self.control().await?;
        let own = Lineage::read(&control).await?;
        let wanted = Wanted { partitions: None, ..self.options.wanted(&own, self.clock.latest()) };
        let mut all = Restore {
            client: self.client.clone(),
            seed: self.seed.clone(),
            catalog: Arc::clone(&self.catalog),
            plan: plan::choose(&self.catalog, &wanted).await?,
            definitions: Vec::new(),
            linked: None,
            marked_before: BTreeSet::new(),
            live_tables: BTreeMap::new(),
            options: Arc::clone(&self.options),
            is_of_all_workers: true,
            progress: self.progress.clone(),
            resumed: None,
            ..*self
        };
        all.definitions = all.read_definitions().await?;
        all.linked = all.find_linked(&control).await?;
        Ok(Some(all))
    }

    /// Each bucket of the backup that is restored, with its name in the cluster.
    pub fn buckets(&self) -> BTreeSet<(&BucketName, BucketName)> {
        let names = self.plan.sources.iter().flat_map(|source| source.buckets.keys());
        names.map(|name| (name, self.options.destination_of(name))).collect()
    }

    /// The id of the cluster that was backed up, and whether the restore writes to that cluster.
    pub fn cluster(&self) -> (&str, bool) {
        (&self.plan.cluster, self.plan.is_own_cluster)
    }

    /// For the user: the buckets and users that come from an older state, with their times.
    pub fn notes(&self) -> &[String] {
        &self.plan.notes
    }

    /// The buckets that existed at the restored time, but that no backup had saved.
    pub fn missing(&self) -> &[BucketName] {
        &self.plan.missing
    }

    /// Whether all buckets are wanted, and the backup could not list them all.
    pub fn may_lack_buckets(&self) -> bool {
        self.plan.may_lack_buckets
    }

    /// Every write that was acknowledged at the default quorums before this time is restored.
    pub fn complete_through(&self) -> WallTime {
        self.plan.complete_through
    }

    /// Nothing that was written after this time is restored.
    pub fn closed(&self) -> WallTime {
        self.plan.sources.first().map(|source| source.point.closed).unwrap_or_default()
    }

    pub fn wholeness(&self) -> Wholeness {
        self.plan.wholeness
    }

    pub fn is_resumed(&self) -> bool {
        self.resumed.is_some()
    }

    /// Compares the checksum of every file that the restore needs, without asking the cluster.
    ///
    /// # Errors
    /// A file is missing or damaged.
    pub async fn verify(&self) -> Result<(), BackupError> {
        let slices = self.slices(u64::MAX).await?;
        self.progress.begin("checking files", total_bytes(&slices));
        for slice in slices {
            let (reader, files) = (self.reader(slice.source), slice.owned_files());
            let at_once = at_once(&files);
            let read = async |file: DataFile| {
                let bytes = file.bytes;
                self.progress.pass(file.records as usize, file.plain_bytes as usize).await;
                reader.check(file).await.map(|()| self.progress.advance(bytes))
            };
            stream::iter(files).map(read).buffered(at_once).try_collect::<()>().await?;
        }
        Ok(())
    }

    /// What [`Restore::write`] would do now, and a note if it would leave keys out. This reads every file,
    /// so it also does the work of [`Restore::verify`].
    ///
    /// # Errors
    /// A file is missing or damaged, or the cluster has failed.
    pub async fn count(&self) -> Result<(Counts, Option<String>), BackupError> {
        let (slices, mut pass) = (self.slices(KEYS_PER_SLICE).await?, Pass::begin(self, Purpose::Count).await?);
        self.progress.begin("comparing", total_bytes(&slices));
        for slice in &slices {
            pass.run(slice).await?;
        }
        Ok((pass.tally.counts, pass.tally.forecast()))
    }

    /// Restores the keys. Call [`Restore::mark_buckets`] first.
    ///
    /// # Errors
    /// [`Unfinished`], or as for [`Restore::count`]. Some keys are restored then, and the same restore completes them.
    pub async fn write(&self) -> Result<Counts, BackupError> {
        self.drain_links().await?;
        self.save(0, 0)?;
        let (slices, mut pass) = (self.slices(KEYS_PER_SLICE).await?, Pass::begin(self, Purpose::Write).await?);
        let mut unchecked = Vec::new();
        self.progress.begin("restoring", total_bytes(&slices));
        for (number, slice) in slices.iter().enumerate() {
            pass.run(slice).await?;
            unchecked.extend(self.is_linked(slice.bucket).then_some(slice));
            if pass.tally.written.len() as u64 >= KEYS_PER_SLICE {
                self.check(std::mem::take(&mut unchecked), &mut pass.tally).await?;
                self.progress.begin("restoring", total_bytes(&slices[number + 1..]));
            }
        }
        self.check(unchecked, &mut pass.tally).await?;
        let verdict = pass.tally.verdict();
        // Another run on the same point would leave out the same keys, so it must be free to choose a newer point.
        if matches!(verdict, Ok(_) | Err(Unfinished::Ambiguous(_) | Unfinished::Partial(_))) {
            Checkpoint(self.options.checkpoint.clone()).remove()?;
        }
        Ok(verdict?)
    }

    /// Drains the links, and compares these restored slices again.
    async fn check(&self, slices: Vec<&Slice<'_>>, tally: &mut Tally) -> Result<(), BackupError> {
        if slices.is_empty() {
            return Ok(());
        }
        self.drain_restored().await?;
        let written = std::mem::take(&mut tally.written);
        let mut pass = Pass::begin(self, Purpose::Check(&written)).await?;
        self.progress.begin("comparing again", total_bytes(slices.iter().copied()));
        for slice in slices {
            pass.run(slice).await?;
        }
        *tally += pass.tally;
        Ok(())
    }

    /// A new connection, because nodes may restart during a restore.
    async fn control(&self) -> Result<ControlClient, BackupError> {
        let (mut addresses, mut outage) = (vec![self.seed.clone()], Outage::default());
        addresses.extend(self.client.layout().members().iter().map(|member| member.address.clone()));
        loop {
            match ControlClient::connect_first_over(&*self.options.network, &addresses).await {
                Ok(control) => return Ok(control),
                Err(error) => outage.wait(error.into()).await?,
            }
        }
    }

    fn reader(&self, source: &Source) -> FileReader {
        self.catalog.reader(&source.point.scope, &self.options.identities)
    }
}

impl RestoreOptions {
    fn wanted<'a>(&'a self, own: &'a Lineage, now: WallTime) -> Wanted<'a> {
        Wanted {
            at: self.at,
            buckets: self.buckets.as_ref(),
            partitions: self.partitions.clone(),
            cluster: self.cluster.as_deref(),
            own,
            now,
            replaces: self.replaces,
            choice: self.choice,
        }
    }

    fn absolute_at(&self) -> Option<WallTime> {
        self.at.filter(|_| self.relative_at.is_none())
    }

    fn destination_of(&self, bucket: &BucketName) -> BucketName {
        self.into.as_ref().unwrap_or(bucket).clone().with_type(bucket.bucket_type())
    }
}

/// `carts, views (counters)`
fn labels<'a>(buckets: impl IntoIterator<Item = &'a BucketName>) -> String {
    buckets.into_iter().map(BucketName::label).collect::<Vec<String>>().join(", ")
}
