//! Samples the buckets in this node's partitions, on demand. A sample is kept for a minute, unless a new bucket appears.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::estimate::{Estimate, Part};
use starling_core::kind::ValueKind;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::pacing::Urgency;
use starling_core::report::Refusal;
use starling_core::strict::Register;
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use starling_dynamodb::table::Table;
use starling_dynamodb::value::Item;
use starling_proto::control::{BucketSizes, SampleScope};
use starling_proto::trace::Trace;
use starling_storage::{Store, StoreError};
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::local_store::listing::MAX_BUCKETS;
use crate::runtime::lock;
use crate::services::coordinator::Coordinator;

const MAX_AGE: Duration = Duration::from_secs(60);
/// A slow sample is kept for this many times as long as it took, so that a node with thousands of large buckets does not
/// sample all the time.
const AGE_PER_DURATION: u32 = 10;
/// A caller waits this long for a new sample, and otherwise gets the previous sample.
const PATIENCE: Duration = Duration::from_millis(1500);
/// A node is asked for one set of partitions at each place of the preference lists, for all buckets and for tables.
const MAX_SAMPLES: usize = 16;

pub struct Sampler {
    cluster: Arc<Cluster>,
    pub(super) coordinator: Arc<Coordinator>,
    /// The oldest sample is first.
    samples: Mutex<VecDeque<Sample>>,
    /// Held while a sample is taken.
    sampling: Arc<tokio::sync::Mutex<()>>,
}

struct Sample {
    scope: SampleScope,
    began: Instant,
    ended: Instant,
    sizes: BucketSizes,
    /// Every bucket that has had a record, even if its size is left out.
    buckets: Arc<BTreeSet<BucketName>>,
}

/// How the keys of one bucket are measured.
#[derive(Clone)]
struct Measure {
    bucket: BucketName,
    kind: ValueKind,
    now: WallTime,
    table: Option<Arc<Table>>,
}

/// How a sample treats a bucket.
#[derive(Clone)]
enum Treatment {
    Measure(Measure),
    /// An internal bucket, or the items of a deleted table.
    Ignore,
    /// A table whose entry in the catalog cannot be read.
    Unknown {
        has_timed_out: bool,
    },
}

/// The treatment of each bucket that a sample has met.
type Treatments = BTreeMap<BucketName, Treatment>;

impl Sampler {
    pub fn new(cluster: Arc<Cluster>, coordinator: Arc<Coordinator>) -> Arc<Sampler> {
        Arc::new(Sampler { cluster, coordinator, samples: Mutex::default(), sampling: Arc::default() })
    }

    /// The sizes of the buckets in this scope. None until its first sample has ended.
    pub async fn sizes(self: &Arc<Self>, scope: SampleScope) -> Option<BucketSizes> {
        let _elapsed = timeout(PATIENCE, self.refresh(&scope)).await;
        let samples = lock(&self.samples);
        let sample = samples.iter().find(|sample| sample.scope == scope)?;
        Some(BucketSizes { age: sample.began.elapsed(), ..sample.sizes.clone() })
    }

    /// The sample continues if the caller stops waiting.
    async fn refresh(self: &Arc<Self>, scope: &SampleScope) {
        let turn = Arc::clone(&self.sampling).lock_owned().await;
        if self.has_fresh_sample(scope).await {
            return;
        }
        let (this, scope) = (Arc::clone(self), scope.clone());
        self.cluster.tasks.spawn_until_stopped(async move {
            this.take_sample(scope).await;
            drop(turn);
        });
        drop(self.sampling.lock().await);
    }

    async fn has_fresh_sample(&self, scope: &SampleScope) -> bool {
        let known = {
            let samples = lock(&self.samples);
            let Some(sample) = samples.iter().find(|sample| sample.scope == *scope) else { return false };
            let age = sample.ended.elapsed();
            if age < AGE_PER_DURATION * (sample.ended - sample.began) {
                return true;
            }
            if age >= MAX_AGE {
                return false;
            }
            Arc::clone(&sample.buckets)
        };
        // The overview would otherwise lack a new bucket for a minute.
        let SampleScope { partitions, only } = scope.clone();
        let has_new_bucket = move |store: &Store| {
            for partition in partitions {
                if store.buckets_of(partition, only, MAX_BUCKETS)?.iter().any(|bucket| !known.contains(bucket)) {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        scope.only.is_some() || !self.step(has_new_bucket).await.unwrap_or(false)
    }

    async fn take_sample(&self, scope: SampleScope) {
        let began = Instant::now();
        let mut sizes = BucketSizes::default();
        let mut treatments = Treatments::new();
        for partition in &scope.partitions {
            match self.estimate_partition(*partition, scope.only, &mut treatments).await {
                Ok(estimates) => {
                    estimates.into_iter().for_each(|(bucket, it)| sizes.buckets.entry(bucket).or_default().add(&it));
                }
                Err(error) => {
                    tracing::debug!(%partition, %error, "cannot estimate the sizes of buckets");
                    sizes.missing.insert(*partition);
                }
            }
        }
        let mut samples = lock(&self.samples);
        samples.retain(|sample| sample.scope != scope);
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(Sample {
            scope,
            began,
            ended: Instant::now(),
            sizes,
            buckets: Arc::new(treatments.into_keys().collect()),
        });
    }

    async fn estimate_partition(
        &self,
        partition: Partition,
        only: Option<BucketType>,
        treatments: &mut Treatments,
    ) -> Result<Vec<(BucketName, Estimate)>, StoreError> {
        let layout = self.layout_with_copy_of(partition).ok_or(StoreError::Refused(Refusal::NotAMember))?;
        let buckets = self.step(move |store| store.buckets_of(partition, only, MAX_BUCKETS + 1)).await?;
        if buckets.len() > MAX_BUCKETS || treatments.len() > MAX_BUCKETS {
            return Err(StoreError::Refused(Refusal::TooLarge));
        }
        let mut estimates = Vec::new();
        let mut large = Vec::new();
        for bucket in buckets {
            if !treatments.contains_key(&bucket) {
                let treatment = self.treatment_of(&layout, &bucket, treatments).await;
                treatments.insert(bucket.clone(), treatment);
            }
            let measure = match treatments[&bucket].clone() {
                Treatment::Measure(measure) => measure,
                Treatment::Ignore => continue,
                Treatment::Unknown { .. } => {
                    estimates.push((bucket, Estimate::unknown()));
                    continue;
                }
            };
            let read = move |store: &Store| {
                let parts = |key: &ObjectKey, object: &Object| measure.parts(key, object);
                Ok((store.tally_first(partition, &measure.bucket, &measure.prefix(), parts)?, measure))
            };
            match self.step(read).await? {
                (first, measure) if first.is_full() => large.push((measure, first)),
                (all, _) => estimates.push((bucket, Estimate::exact(all))),
            }
        }
        if large.is_empty() {
            return Ok(estimates);
        }
        let wanted = large.iter().map(|(measure, _)| (measure.bucket.clone(), measure.prefix())).collect();
        let step = self.cluster.store.pacer.begin_step(Urgency::Routine).await;
        // After a crash, this read waits until the partition's keys are recounted. It takes no permit for reading objects, so
        // that the wait does not block other reads.
        let leaves = self.cluster.store.read(move |store| store.sample_leaves(partition, wanted)).await?;
        drop(step);
        for (measure, first) in large {
            let bucket = measure.bucket.clone();
            let keys = Vec::from_iter(leaves.keys_of(&bucket).iter().take(first.records_to_sample()).cloned());
            let sampled = self.step(move |store| store.tally_keys(&keys, |key, it| measure.parts(key, it))).await?;
            let estimate = leaves.estimate(&bucket, first, &sampled);
            estimates.push((bucket, estimate));
        }
        Ok(estimates)
    }

    /// None unless this node is a primary of the partition, and has all its data.
    fn layout_with_copy_of(&self, partition: Partition) -> Option<Arc<Layout>> {
        let ring = self.cluster.serving_ring().ok()?;
        let layout = ring.read();
        let is_primary = u32::from(partition.0) < layout.partitions().get()
            && layout.primaries(partition, layout.replicas()).any(|primary| primary == self.cluster.id());
        (is_primary && !self.cluster.store.is_rebuilding(partition)).then(|| Arc::clone(layout))
    }

    async fn treatment_of(&self, layout: &Layout, bucket: &BucketName, earlier: &Treatments) -> Treatment {
        let kind = ValueKind::of_bucket(layout, bucket);
        let plain = Measure { bucket: bucket.clone(), kind, now: self.cluster.expiry_time().now, table: None };
        if !bucket.properties().holds_items() {
            return if bucket.is_internal() { Treatment::Ignore } else { Treatment::Measure(plain) };
        }
        // The catalog is one group, so each further table would wait for the same timeout.
        if earlier.values().any(|treatment| matches!(treatment, Treatment::Unknown { has_timed_out: true })) {
            return Treatment::Unknown { has_timed_out: true };
        }
        let began = Instant::now();
        let unknown = || Treatment::Unknown { has_timed_out: began.elapsed() >= self.cluster.config.replica_timeout };
        let deadline = began + self.cluster.config.request_timeout;
        let Ok(request) = self.coordinator.request(Trace::random(), deadline) else { return unknown() };
        match self.coordinator.table(&request, bucket).await {
            Ok(None) => Treatment::Ignore,
            Ok(table) => Treatment::Measure(Measure { table, ..plain }),
            Err(_) => unknown(),
        }
    }

    async fn step<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let _step = self.cluster.store.pacer.begin_step(Urgency::Routine).await;
        self.cluster.store.read_objects(read).await
    }
}

impl Measure {
    fn prefix(&self) -> Vec<u8> {
        self.table.as_ref().map(|table| table.id.key_prefix().to_vec()).unwrap_or_default()
    }

    /// The bytes of a key in each part of the bucket.
    fn parts(&self, key: &ObjectKey, object: &Object) -> Vec<(Part, u64)> {
        // A strict value stays present until a round of Paxos deletes it.
        if self.kind == ValueKind::Strict && Register::has_expired(object, self.now) {
            return Vec::new();
        }
        let values = object.present(self.kind, self.now);
        match (values.first(), &self.table) {
            (None, _) => Vec::new(),
            (Some(_), None) => {
                let bytes: usize = values.iter().map(|sibling| sibling.value.size()).sum();
                vec![(None, (key.key().len() + bytes) as u64)]
            }
            (Some(sibling), Some(table)) => {
                let item = sibling.value.bytes().and_then(|bytes| Item::parse(bytes).ok());
                item.map(|item| table.sizes_of(&item)).unwrap_or_default()
            }
        }
    }
}
