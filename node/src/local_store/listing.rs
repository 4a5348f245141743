//! This node's part of a listing, a scan or a range: keys, records and buckets from its own store.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use starling_core::fault::{self, Fault};
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::range::{Omit, ReplicaPage, SparsePage};
use starling_core::report::Refusal;
use starling_core::ring::{Epoch, Ring};
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use starling_proto::peer::{List, ListReply};
use starling_proto::range::ReadRange;
use starling_proto::scan::{MAX_SCAN_KEYS, ScanVotes};
use starling_storage::store::scans::{ScanStep, Scanned, ScannedKeys};
use starling_storage::{ListedKey, Store, StoreError};

use crate::local_store::LocalStore;

/// Maximum number of buckets in a listing.
pub const MAX_BUCKETS: usize = 10_000;

/// Maximum number of records in one answer, including deleted and expired records.
pub const MAX_LISTED: usize = 4096;
/// An answer takes no further record once its outlines weigh this much.
const MAX_LISTED_BYTES: usize = 8 << 20;

/// How long a node reads for one answer. A page of a listing may need several answers of each node within [`PAGE_TIME`].
///
/// [`PAGE_TIME`]: starling_proto::data::PAGE_TIME
pub const SCAN_TIME: Duration = Duration::from_millis(150);

/// The time limits of this node's part of a listing.
pub struct ScanLimits<Now> {
    until: Instant,
    /// Reading must stop by this time, or the answer would not arrive before the deadline.
    latest: Instant,
    deadline: Instant,
    now: Now,
    /// Keys that are deleted or expired at this time do not count towards the request's limit.
    wall: WallTime,
}

impl<Now: Fn() -> Instant> ScanLimits<Now> {
    /// Allows at most half of the remaining time for reading. The other half is for queueing and for sending the
    /// answer.
    pub fn new(deadline: Instant, wall: WallTime, now: Now) -> ScanLimits<Now> {
        let began = now();
        let share = deadline.saturating_duration_since(began) / 2;
        ScanLimits { until: began + share.min(SCAN_TIME), latest: began + share, deadline, now, wall }
    }

    /// When to stop reading. On a slow node, finding the first keys can use up all the time, and the next request would
    /// have to repeat that work. So the node may go on reading for as long again as it took to find the first keys.
    fn stop_at(&self, began: Instant) -> Instant {
        let found = (self.now)();
        let as_long_again = found + found.saturating_duration_since(began);
        self.until.max(as_long_again.min(self.latest))
    }
}

/// Whether this node stores a record of the bucket, even a tombstone. Ends at the first record, and blocks on the disk.
pub fn has_records(store: &Store, bucket: &BucketName) -> Result<bool, StoreError> {
    let ring = store.ring().ok_or(StoreError::Refused(Refusal::NotAMember))?;
    for partition in ring.read().partitions().all() {
        if !store.list(partition, bucket, &[], None, 1)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Lists the first keys of several partitions, merged in key order. Blocks on the disk.
///
/// A few records of each partition are read at a time, and merged. So the cost of a page depends on its length, and
/// hardly on the number of partitions.
///
/// Once the time is over, nothing more is read. The keys are returned up to the point where a partition needs another
/// read, so every answer makes progress.
pub fn list_partitions<Now: Fn() -> Instant>(
    store: &Store,
    request: &List,
    limits: &ScanLimits<Now>,
) -> Result<ListReply, StoreError> {
    if request.partitions.iter().any(|partition| may_lack_keys(store, &request.bucket, *partition)) {
        return Err(StoreError::Refused(Refusal::Filling));
    }
    let reply = merge_partitions(store, request, limits)?;
    store.check_fence(&request.bucket, &request.prefix).map(|()| reply)
}

fn merge_partitions<Now: Fn() -> Instant>(
    store: &Store,
    request: &List,
    limits: &ScanLimits<Now>,
) -> Result<ListReply, StoreError> {
    let began = (limits.now)();
    let limit = request.limit.clamp(1, MAX_LISTED);
    let share = (limit / request.partitions.len().max(1)).clamp(4, limit.max(4));
    // A few large sets can fill the answer, and all further records would be read in vain.
    let read_ahead = if request.bucket.properties().has_entries() { 1 } else { share };
    let left_out = usize::from(fault::is_on(Fault::ListTooLittle));
    let cursors: Result<Vec<Cursor>, StoreError> = request
        .partitions
        .iter()
        .skip(left_out)
        .map(|partition| match (limits.now)() > limits.deadline {
            // Give up after the deadline. With large values, opening the cursors alone takes seconds, and blocks a
            // thread that other reads need.
            true => Err(StoreError::Refused(Refusal::DeadlinePassed)),
            false => Cursor::open(store, request, *partition, read_ahead),
        })
        .collect();
    let mut cursors = cursors?;
    let mut nearest: BinaryHeap<Reverse<(Bytes, usize)>> =
        cursors.iter().enumerate().filter_map(|(index, cursor)| Some(Reverse((cursor.peek()?, index)))).collect();
    let stop_at = limits.stop_at(began);
    let (mut keys, mut present, mut bytes) = (Vec::new(), 0, 0);
    while let Some(Reverse((key, index))) = nearest.pop() {
        // There is at least one more key.
        if present == limit || keys.len() == MAX_LISTED || bytes >= MAX_LISTED_BYTES {
            return Ok(ListReply { keys, more: true });
        }
        let cursor = &mut cursors[index];
        if let Some(listed) = cursor.ahead.pop_front() {
            let outline = listed.outline(store)?;
            bytes += outline.weight();
            present += usize::from(outline.may_be_present(limits.wall));
            keys.push((key.clone(), outline));
        }
        if cursor.ahead.is_empty() && !cursor.exhausted {
            if (limits.now)() >= stop_at {
                return Ok(ListReply { keys, more: true });
            }
            cursor.read_more(store, request, Some(&key))?;
        }
        nearest.extend(cursor.peek().map(|key| Reverse((key, index))));
    }
    Ok(ListReply { keys, more: false })
}

/// A position in the listing of one partition.
struct Cursor {
    partition: Partition,
    /// How many records the next read fetches. The number grows, because any number of deleted keys can lie between two
    /// live keys.
    read_ahead: usize,
    ahead: VecDeque<ListedKey>,
    exhausted: bool,
}

impl Cursor {
    fn open(store: &Store, request: &List, partition: Partition, read_ahead: usize) -> Result<Cursor, StoreError> {
        let mut cursor = Cursor { partition, read_ahead, ahead: VecDeque::new(), exhausted: false };
        cursor.read_more(store, request, request.after.as_deref())?;
        Ok(cursor)
    }

    fn peek(&self) -> Option<Bytes> {
        self.ahead.front().map(|listed| listed.key.clone())
    }

    fn read_more(&mut self, store: &Store, request: &List, after: Option<&[u8]>) -> Result<(), StoreError> {
        let found = store.list(self.partition, &request.bucket, &request.prefix, after, self.read_ahead)?;
        self.exhausted = found.len() < self.read_ahead;
        self.ahead.extend(found);
        let enough = MAX_LISTED / request.partitions.len().max(1);
        self.read_ahead = (self.read_ahead * 2).min(enough).max(self.read_ahead);
        Ok(())
    }
}

impl LocalStore {
    /// This node's records for a step of a scan.
    ///
    /// # Errors
    /// As for [`LocalStore::read_in`], and [`Refusal::Filling`] if the node may lack keys of the partition.
    pub async fn scan_in(&self, epoch: Epoch, step: ScanStep) -> Result<Scanned, StoreError> {
        if may_lack_keys(self, &step.bucket, step.partition) {
            return Err(StoreError::Refused(Refusal::Filling));
        }
        let scan = move |store: &Store| {
            let scanned = store.scan(&step)?;
            store.check_fence(&step.bucket, &step.prefix).map(|()| scanned)
        };
        let scanned = self.read_objects(scan).await?;
        self.check_epoch(epoch)?;
        Ok(scanned)
    }

    /// This node's records and votes for a step of a scan of strict keys.
    ///
    /// # Errors
    /// As for [`LocalStore::scan_in`].
    pub async fn scan_votes(&self, scan: ScanVotes) -> Result<ReplicaPage, StoreError> {
        let ScanVotes { epoch, bucket, prefix, from, limit, detail } = scan;
        if may_lack_keys(self, &bucket, from.partition) {
            return Err(StoreError::Refused(Refusal::Filling));
        }
        let now = self.wall();
        let scan = move |store: &Store| {
            let keys = ScannedKeys { partition: from.partition, bucket: &bucket, prefix: &prefix, from: &from.key };
            let page = store.scan_with_votes(keys, limit.clamp(1, MAX_SCAN_KEYS), detail, now)?;
            store.check_fence(&bucket, &prefix).map(|()| page)
        };
        let page = self.read_objects(scan).await?;
        self.check_epoch(epoch).map(|()| page)
    }

    /// This node's records for a step of a range. `ring` has the epoch of the request.
    ///
    /// # Errors
    /// As for [`LocalStore::scan_in`].
    pub async fn range_page(&self, ring: &Ring, read: ReadRange, omit: Omit) -> Result<SparsePage, StoreError> {
        let (epoch, group) = (read.epoch, &read.group);
        if may_lack_keys(self, group.bucket(), ring.read().partition_of(group)) {
            return Err(StoreError::Refused(Refusal::Filling));
        }
        let items = group.bucket().properties().holds_items().then(|| group.clone());
        let page = self.batches.ranges.get(self, (read, omit, self.wall())).await?;
        items.map_or(Ok(()), |group| self.check_fence(group.bucket(), group.key()))?;
        self.check_epoch(epoch)?;
        Ok(page)
    }
}

/// A listing implies that unlisted keys have no value. A node cannot know that while it rebuilds the partition (R8), or
/// has closed the partition for strict keys (R28).
pub(super) fn may_lack_keys(store: &Store, bucket: &BucketName, partition: Partition) -> bool {
    store.is_rebuilding(partition) || (bucket.properties().uses_paxos() && store.check_vote(partition).is_err())
}

/// The buckets with records on this node. Blocks on the disk.
pub fn stored_buckets(store: &Store, layout: &Layout) -> Result<Vec<BucketName>, StoreError> {
    if store.rebuilding_count() > 0 {
        return Err(StoreError::Refused(Refusal::Filling));
    }
    let mut buckets = BTreeSet::new();
    for partition in layout.partitions().all() {
        // Read one more than the limit, so that the caller can tell that the limit was exceeded.
        buckets.extend(store.buckets(partition, MAX_BUCKETS + 1)?);
    }
    Ok(buckets.into_iter().take(MAX_BUCKETS + 1).collect())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use starling_core::clock::Clock;
    use starling_core::coordinate::Mutation;
    use starling_core::datatype::{DataType, TypedWrite};
    use starling_core::expiry::ExpiryTime;
    use starling_core::hlc::Hlc;
    use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, RequestId};
    use starling_core::kind::ValueKind;
    use starling_core::layout::{FirstLayout, Member};
    use starling_core::name::{BucketType, ObjectKey};
    use starling_core::object::Value;
    use starling_core::quorum::ReplicaCount;
    use starling_core::ring::Epoch;
    use starling_core::token::PartitionCount;
    use starling_storage::{Identity, MemoryDisk, MemoryEngine, StoreLimits};

    use super::*;

    const NOON: WallTime = WallTime(1_000_000);

    /// The store of a single-node cluster.
    fn store() -> Store {
        let identity = Identity { name: "n1".parse().unwrap(), node: NodeId(1), directory: DirectoryId(1) };
        let member = Member {
            node: identity.node,
            directory: identity.directory,
            name: identity.name.clone(),
            zone: "z".parse().unwrap(),
            weight: 1,
            address: "n1:7401".to_owned(),
        };
        let layout = Layout::first(FirstLayout {
            cluster: ClusterId(1),
            partitions: PartitionCount::try_from(8).unwrap(),
            replicas: ReplicaCount::DEFAULT,
            members: vec![member],
            buckets: [].into(),
        });
        let engine = Arc::new(MemoryEngine::open(MemoryDisk::default()));
        let store = Store::open_engine(engine, identity, StoreLimits::default()).unwrap();
        store.adopt(layout.unwrap()).unwrap();
        store
    }

    fn mutation(number: u64, value: Value) -> Mutation {
        Mutation {
            value,
            seen: Clock::default().into(),
            request: RequestId(number.into()),
            condition: None,
            kind: ValueKind::Siblings,
            wall: Hlc::from_millis(1_000),
            typed: None,
            exceeds_limits: false,
            is_retry: false,
            remembered_since: None,
            receipt_only: false,
            fresh_birth: Birth(number),
        }
    }

    async fn write(store: &Store, number: u64, value: Value) {
        let key = ObjectKey::new("b".parse().unwrap(), name(number)).unwrap();
        store.coordinate(Epoch(1), key, mutation(number, value), None).await.unwrap();
    }

    fn name(number: u64) -> Bytes {
        format!("k{number:04}").into()
    }

    fn request(store: &Store, after: Option<Bytes>, limit: usize) -> List {
        let partitions = store.layout().unwrap().partitions().all().collect();
        List { epoch: Epoch(1), bucket: "b".parse().unwrap(), partitions, prefix: Bytes::new(), after, limit }
    }

    fn names(reply: &ListReply) -> Vec<Bytes> {
        reply.keys.iter().map(|(key, _)| key.clone()).collect()
    }

    #[tokio::test]
    async fn only_keys_that_seem_to_have_a_value_count_towards_the_limit() {
        let store = store();
        for number in 0..300 {
            let value = match number {
                250.. => Value::live("v".into()),
                _ if number % 2 == 0 => Value::Tombstone,
                _ => Value::live("v".into()).expiring_at(WallTime(NOON.0 - 1)),
            };
            write(&store, number, value).await;
        }
        let now = Instant::now();
        let limits = ScanLimits::new(now + Duration::from_secs(1), NOON, || now);
        let reply = list_partitions(&store, &request(&store, None, 2), &limits).unwrap();
        assert_eq!((names(&reply), reply.more), ((0..252).map(name).collect(), true));
        let rest = list_partitions(&store, &request(&store, Some(name(251)), 100), &limits).unwrap();
        assert_eq!((names(&rest), rest.more), ((252..300).map(name).collect(), false));
    }

    #[tokio::test]
    async fn the_siblings_of_large_sets_count_in_listings_and_pages() {
        let (store, bucket) = (store(), "b".parse::<BucketName>().unwrap().with_type(BucketType::Sets));
        let keys: Vec<_> = (0..9).map(|number| ObjectKey::new(bucket.clone(), name(number)).unwrap()).collect();
        let json = Value::live(format!("{:?}", (0..10_000).map(|n| n.to_string()).collect::<Vec<_>>()).into());
        let typed = Box::new(TypedWrite::new(DataType::Set, &json, None, ExpiryTime::agreed(NOON)).unwrap());
        for key in &keys {
            let write = Mutation { typed: Some(typed.clone()), ..mutation(1, json.clone()) };
            store.coordinate(Epoch(1), key.clone(), write, None).await.unwrap();
        }
        let now = Instant::now();
        let limits = ScanLimits::new(now + Duration::from_secs(1), NOON, || now);
        for (after, listed, more) in [(None, 0..7, true), (Some(name(6)), 7..9, false)] {
            let list = List { bucket: bucket.clone(), ..request(&store, after, 100) };
            let reply = list_partitions(&store, &list, &limits).unwrap();
            assert_eq!((names(&reply), reply.more), (listed.map(name).collect(), more));
        }
        assert_eq!(store.get_many(&keys, 3 << 20).unwrap().len(), 2);
        assert_eq!(store.look_up(keys, 3 << 20).unwrap().looked_at, 2);
    }

    /// The clock is frozen at the time limit, so each answer has only the keys from the first read.
    #[tokio::test]
    async fn a_node_without_time_still_gets_further_and_leaves_nothing_out() {
        let store = store();
        for number in 0..300 {
            write(&store, number, Value::Tombstone).await;
        }
        let now = Instant::now();
        let limits = ScanLimits::new(now, NOON, || now);
        let (mut found, mut answers, mut after) = (Vec::new(), 0, None);
        loop {
            let reply = list_partitions(&store, &request(&store, after, 1), &limits).unwrap();
            found.extend(names(&reply));
            answers += 1;
            if !reply.more {
                break;
            }
            after = found.last().cloned();
        }
        assert_eq!(found, (0..300).map(name).collect::<Vec<_>>());
        assert!((10..=300 / 4).contains(&answers), "{answers} answers");
    }

    #[test]
    fn a_node_reads_for_half_of_the_callers_time_at_most() {
        let now = Instant::now();
        let share = |within: Duration| ScanLimits::new(now + within, NOON, || now).until - now;
        assert_eq!(share(Duration::from_millis(100)), Duration::from_millis(50));
        assert_eq!(share(Duration::from_secs(5)), SCAN_TIME);
    }

    #[test]
    fn a_node_that_was_slow_to_find_the_first_keys_reads_for_as_long_again() {
        let began = Instant::now();
        let clock = Cell::new(began);
        let limits = ScanLimits::new(began + Duration::from_secs(4), NOON, || clock.get());
        let stops_after = |millis| {
            clock.set(began + Duration::from_millis(millis));
            (limits.stop_at(began) - began).as_millis()
        };
        assert_eq!(stops_after(10), SCAN_TIME.as_millis());
        assert_eq!(stops_after(400), 800);
        assert_eq!(stops_after(1_500), 2_000, "half of the caller's time");
    }
}
