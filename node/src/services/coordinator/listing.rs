//! Lists keys and buckets from enough replicas that no key is missed.
//!
//! Each partition is read at a majority of its primaries, so that every write that a majority acknowledged is seen. A
//! primary that was down may lack writes. Such a primary counts only together with the nodes that hold its hints.
//!
//! Each node lists all its partitions at once, in the order of keys. If some nodes have more keys than they sent, the
//! merge stops at the smallest of their last keys. Merging the outlines (objects without their values) shows which keys
//! are deleted or have expired. No node can tell this alone, because another node may have a newer write.
//!
//! There can be any number of dead keys between two live keys, so a page is found in steps. In each step, a node sends what
//! it can read in its share of the time ([`crate::local_store::listing`]). When the page is full or [`PAGE_TIME`] is over, the client
//! gets what was found, and its next request continues there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use starling_core::ids::NodeId;
use starling_core::kind::ValueKind;
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::object::Object;
use starling_core::quorum::ReplicaCount;
use starling_core::report::{Failure, Refusal};
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use starling_proto::data::{KeysPage, KeysRequest, MAX_PAGE, PAGE_TIME, RequestError};
use starling_proto::hello::Class;
use starling_proto::peer::{List, ListReply, PeerClient};

use crate::cluster::link::peer_failure;
use crate::local_store::listing::{MAX_BUCKETS, MAX_LISTED, SCAN_TIME, ScanLimits, list_partitions, stored_buckets};
use crate::local_store::store_failure;
use crate::services::coordinator::{Coordinator, Request};

/// Keys that seem live on one node may be dead after the merge, so a step can end with too few keys. Each further step asks
/// for this many times more records.
const STEP_GROWTH: usize = 16;
/// When the answers are sufficient, silent nodes get this much more time after each answer.
pub(super) const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(250);

impl Coordinator {
    /// A page of a bucket's live keys.
    ///
    /// # Errors
    /// [`RequestError::Incomplete`] if too few nodes answer.
    pub async fn list_keys(
        self: Arc<Self>,
        mut request: Request,
        mut keys: KeysRequest,
    ) -> Result<KeysPage, RequestError> {
        self.check_served(&keys.bucket)?;
        let limit = keys.limit.clamp(1, MAX_PAGE);
        keys.limit = limit;
        let mut time = PageTime::begin(Instant::now(), request.deadline);
        let mut page = Arc::clone(&self).list_records(&mut request, &keys, limit).await?;
        let mut records = limit;
        while page.next.is_some() && page.keys.len() < limit && time.allows_another_step(Instant::now()) {
            keys.limit = limit - page.keys.len();
            keys.after.clone_from(&page.next);
            records = (records * STEP_GROWTH).min(MAX_LISTED);
            let step = Arc::clone(&self).list_records(&mut request, &keys, records);
            // If this step fails or takes too long, return the keys found so far. They are complete up to `next`.
            let Ok(Ok(more)) = tokio::time::timeout_at(time.until.into(), step).await else { break };
            page.keys.extend(more.keys);
            page.next = more.next;
        }
        Ok(page)
    }

    /// The next live keys. Each node sends up to `records` keys that may be live. Starts again if a newer ring takes effect.
    async fn list_records(
        self: Arc<Self>,
        request: &mut Request,
        keys: &KeysRequest,
        records: usize,
    ) -> Result<KeysPage, RequestError> {
        loop {
            let copies = request.ring.read().replicas_of(&keys.bucket);
            let holders = self.hint_holders(request.ring.read(), copies);
            let failed = match Arc::clone(&self).list_records_once(request, keys, records, copies, &holders).await {
                Ok(page) if keys.bucket.properties().uses_paxos() => {
                    return self.list_chosen(request, &keys.bucket, page).await;
                }
                Ok(page) => return Ok(page),
                Err(failed) => failed,
            };
            *request = self.retry_listing(request, Some(&keys.bucket), failed, copies, &holders).await?;
        }
    }

    async fn list_records_once(
        self: Arc<Self>,
        request: &Request,
        keys: &KeysRequest,
        records: usize,
        copies: ReplicaCount,
        holders: &HintHolders,
    ) -> Result<KeysPage, FailedNodes> {
        let layout = request.ring.read();
        let ask = |source: Source, partitions: Vec<Partition>| {
            let list = List {
                epoch: request.ring.epoch(),
                bucket: keys.bucket.clone(),
                partitions,
                prefix: keys.prefix.clone(),
                after: keys.after.clone(),
                limit: records,
            };
            let (this, request) = (Arc::clone(&self), request.clone());
            async move { (source, this.list_at(source.node, list, &request).await) }
        };
        let own = layout.members().iter().map(|member| {
            let own = partitions_where(layout, copies, |primaries| primaries.contains(&member.node));
            ask(Source { node: member.node, part: Part::Primary }, own)
        });
        let all_holders: BTreeSet<NodeId> = holders.values().flatten().copied().collect();
        let hints = all_holders.into_iter().map(|holder| {
            let lacks_writes = |node: &NodeId| holders.get(node).is_some_and(|holders| holders.contains(&holder));
            let held = partitions_where(layout, copies, |primaries| {
                !primaries.contains(&holder) && primaries.iter().any(lacks_writes)
            });
            ask(Source { node: holder, part: Part::Hints }, held)
        });
        let listed =
            collect_answers(own.chain(hints).collect(), holders, |nodes| covers_ring(layout, copies, nodes)).await?;
        Ok(merge_pages(layout, keys, &listed, self.cluster.expiry_time().now))
    }

    /// The buckets of all types. Repeated when a newer ring is in effect.
    ///
    /// # Errors
    /// [`RequestError::Incomplete`] if too few nodes answer, [`RequestError::Invalid`] if there are too many buckets.
    pub async fn list_buckets(self: Arc<Self>, mut request: Request) -> Result<Vec<BucketName>, RequestError> {
        loop {
            let layout = request.ring.read();
            let copies = layout.replicas().at_most(layout.members().len());
            let holders = self.hint_holders(layout, copies);
            let failed = match Arc::clone(&self).list_buckets_once(&request, copies, &holders).await {
                Ok(all) if all.len() > MAX_BUCKETS => {
                    let reason = format!("there are more than {MAX_BUCKETS} buckets, too many to list");
                    return Err(RequestError::Invalid(reason));
                }
                Ok(all) => return Ok(all.into_iter().collect()),
                Err(failed) => failed,
            };
            request = self.retry_listing(&request, None, failed, copies, &holders).await?;
        }
    }

    async fn list_buckets_once(
        self: Arc<Self>,
        request: &Request,
        copies: ReplicaCount,
        holders: &HintHolders,
    ) -> Result<BTreeSet<BucketName>, FailedNodes> {
        let layout = request.ring.read();
        let asked = layout.members().iter().map(|member| {
            let source = Source { node: member.node, part: Part::All };
            let (this, request) = (Arc::clone(&self), request.clone());
            async move { (source, this.buckets_at(source.node, &request).await) }
        });
        let listed = collect_answers(asked.collect(), holders, |nodes| covers_ring(layout, copies, nodes)).await?;
        Ok(listed.into_iter().flatten().filter(|bucket| !bucket.is_internal()).collect())
    }

    /// For each member, the nodes that may hold hints for it. A holder counts only if it is not a primary of some
    /// partition of that member.
    pub(super) fn hint_holders(&self, layout: &Layout, copies: ReplicaCount) -> HintHolders {
        let members = || layout.members().iter().map(|member| member.node);
        let unknown: BTreeSet<NodeId> = members().filter(|node| self.cluster.may_hold_unknown_hints(*node)).collect();
        let holders_for = |primary: NodeId| -> BTreeSet<NodeId> {
            let known = self.cluster.holders_of_hints_for(primary).into_iter();
            let known = known.filter(|node| layout.member(*node).is_some());
            let may_replace = |holder: &NodeId| {
                let may_hold = |primaries: &[NodeId]| primaries.contains(&primary) && !primaries.contains(holder);
                !partitions_where(layout, copies, may_hold).is_empty()
            };
            known.chain(unknown.iter().copied()).filter(may_replace).collect()
        };
        members().map(|primary| (primary, holders_for(primary))).collect()
    }

    /// Prepares another attempt if there is a newer ring, or if other nodes hold the hints now, for example because a holder
    /// has died.
    pub(super) async fn retry_listing(
        &self,
        request: &Request,
        bucket: Option<&BucketName>,
        failed: FailedNodes,
        copies: ReplicaCount,
        holders: &HintHolders,
    ) -> Result<Request, RequestError> {
        failed.iter().for_each(|(node, failure)| self.cluster.note_failure(*node, *failure));
        let layout = request.ring.read();
        if !request.time_left().is_zero() && self.hint_holders(layout, copies) != *holders {
            return Ok(request.clone());
        }
        let is_outdated = self.is_overtaken(request)
            || failed.values().any(|failure| *failure == Failure::Refused(Refusal::OtherLayout));
        let outdated = is_outdated.then_some(RequestError::Refused(Refusal::OtherLayout));
        self.retry_by_newer_ring(request, outdated.as_ref()).await.ok_or_else(|| incomplete(layout, bucket, &failed))
    }

    pub(super) async fn list_at(&self, node: NodeId, list: List, request: &Request) -> Result<ListReply, Failure> {
        if node == self.cluster.id() {
            let scan = ScanLimits::new(request.deadline, self.cluster.store.wall(), Instant::now);
            let listed = self.cluster.store.read_in(list.epoch, move |store| list_partitions(store, &list, &scan));
            return listed.await.map_err(store_failure);
        }
        let link = self.cluster.links.get(node, Class::Bulk).ok_or(Failure::Unreachable)?;
        let call = |client: Arc<PeerClient>, context| async move { client.list(context, list.into()).await };
        link.call(request.trace, timeout(request), call).await?.map_err(peer_failure)
    }

    async fn buckets_at(&self, node: NodeId, request: &Request) -> Result<Vec<BucketName>, Failure> {
        let epoch = request.ring.epoch();
        if node == self.cluster.id() {
            let layout = Arc::clone(request.ring.read());
            let own = self.cluster.store.read_in(epoch, move |store| stored_buckets(store, &layout)).await;
            return own.map_err(store_failure);
        }
        let link = self.cluster.links.get(node, Class::Bulk).ok_or(Failure::Unreachable)?;
        let call = |client: Arc<PeerClient>, context| async move { client.buckets(context, epoch.into()).await };
        link.call(request.trace, timeout(request), call).await?.map_err(peer_failure)
    }
}

/// The time budget of one page.
#[derive(Debug)]
struct PageTime {
    until: Instant,
    step_began: Instant,
}

impl PageTime {
    fn begin(now: Instant, deadline: Instant) -> PageTime {
        PageTime { until: deadline.min(now + PAGE_TIME), step_began: now }
    }

    /// Whether another step would end in time. The step is assumed to take as long as the previous step, and at least
    /// [`SCAN_TIME`].
    fn allows_another_step(&mut self, now: Instant) -> bool {
        let last = now.saturating_duration_since(self.step_began);
        self.step_began = now;
        now + last.max(SCAN_TIME) <= self.until
    }
}

/// A fifth of the time is left for the answer to the client.
pub(super) fn timeout(request: &Request) -> Duration {
    request.time_left().mul_f64(0.8)
}

/// The partitions whose primaries, for that number of copies, meet a condition.
fn partitions_where(layout: &Layout, copies: ReplicaCount, is_wanted: impl Fn(&[NodeId]) -> bool) -> Vec<Partition> {
    let primaries = |partition| layout.primaries(partition, copies).collect::<Vec<NodeId>>();
    layout.partitions().all().filter(|partition| is_wanted(&primaries(*partition))).collect()
}

/// For each primary, the nodes that may hold writes that it lacks.
pub(super) type HintHolders = BTreeMap<NodeId, BTreeSet<NodeId>>;

/// The nodes that failed. It is the error of a listing in which some partition lacks a majority of its primaries.
pub(super) type FailedNodes = BTreeMap<NodeId, Failure>;

/// Who answers for a part of a listing.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub node: NodeId,
    pub part: Part,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    /// The partitions of which the node is a primary.
    Primary,
    /// The hints that the node holds for other primaries.
    Hints,
    All,
}

/// Waits for all answers. Once the [`complete_primaries`] cover every partition, it waits only a little longer for slow
/// nodes.
///
/// # Errors
/// [`FailedNodes`] if a partition is not covered.
pub(super) async fn collect_answers<T>(
    mut asked: FuturesUnordered<impl Future<Output = (Source, Result<T, Failure>)>>,
    holders: &HintHolders,
    is_covered: impl Fn(&BTreeSet<NodeId>) -> bool,
) -> Result<Vec<T>, FailedNodes> {
    let (mut listed, mut failed) = (Vec::new(), BTreeMap::new());
    let (mut as_primary, mut with_hints) = (BTreeSet::new(), BTreeSet::new());
    loop {
        let covered = is_covered(&complete_primaries(&as_primary, &with_hints, holders));
        let (source, reply) = tokio::select! {
            next = asked.next() => match next {
                Some(reply) => reply,
                None if covered => return Ok(listed),
                None => return Err(failed),
            },
            () = tokio::time::sleep(STRAGGLER_TIMEOUT), if covered => return Ok(listed),
        };
        match reply {
            Ok(reply) => {
                listed.push(reply);
                as_primary.extend((source.part != Part::Hints).then_some(source.node));
                with_hints.extend((source.part != Part::Primary).then_some(source.node));
            }
            Err(failure) => drop(failed.insert(source.node, failure)),
        }
    }
}

/// The primaries that count: those that have answered, and for which all holders of hints have answered too.
pub(super) fn complete_primaries(
    as_primary: &BTreeSet<NodeId>,
    with_hints: &BTreeSet<NodeId>,
    holders: &HintHolders,
) -> BTreeSet<NodeId> {
    let is_complete = |node: &NodeId| holders.get(node).is_none_or(|holders| holders.is_subset(with_hints));
    as_primary.iter().copied().filter(is_complete).collect()
}

/// Whether these nodes are a majority of the primaries of every partition.
pub(crate) fn covers_ring(layout: &Layout, copies: ReplicaCount, nodes: &BTreeSet<NodeId>) -> bool {
    // Each query asks this, and usually so few members are missing that any partition can spare them all.
    let missing = layout.members().iter().filter(|member| !nodes.contains(&member.node)).count();
    missing + usize::from(copies.majority()) <= copies.get()
        || layout.partitions().all().all(|partition| covers(layout, copies, partition, nodes))
}

/// Whether these nodes are a majority of the primaries of a partition.
pub(crate) fn covers(layout: &Layout, copies: ReplicaCount, partition: Partition, nodes: &BTreeSet<NodeId>) -> bool {
    layout.primaries(partition, copies).filter(|node| nodes.contains(node)).count() >= usize::from(copies.majority())
}

fn incomplete(layout: &Layout, bucket: Option<&BucketName>, failed: &FailedNodes) -> RequestError {
    let name = |node: &NodeId| layout.member(*node).map_or_else(|| node.to_string(), |member| member.name.to_string());
    let mut reasons: Vec<String> = failed.iter().map(|(node, failure)| format!("{} {failure}", name(node))).collect();
    // A closed partition has no refusal of its own, because released clients could not decode that refusal.
    if bucket.is_some_and(|bucket| bucket.properties().uses_paxos())
        && failed.values().any(|why| *why == Failure::Refused(Refusal::Filling))
    {
        reasons.push("a partition may be closed for strict keys: run `starling doctor`".to_owned());
    }
    RequestError::Incomplete(reasons.join("; "))
}

fn merge_pages(layout: &Layout, request: &KeysRequest, listed: &[ListReply], now: WallTime) -> KeysPage {
    // If a node has more keys than it sent, the merge is complete only up to the last key that it sent.
    let truncated = listed.iter().filter(|reply| reply.more).filter_map(|reply| reply.keys.last());
    let horizon: Option<Bytes> = truncated.map(|(key, _)| key.clone()).min();
    let is_merged = |key: &Bytes| horizon.as_ref().is_none_or(|horizon| key <= horizon);
    // All strict keys stay in the page, because a tombstone that is not chosen can hide a value.
    let is_strict = request.bucket.properties().uses_paxos();
    // Merge only keys that may be live on some node. A key that is dead on every node is dead.
    let may_live =
        listed.iter().flat_map(|reply| &reply.keys).filter(|(_, outline)| is_strict || outline.may_be_present(now));
    let may_live = may_live.map(|(key, _)| key).filter(|key| is_merged(key));
    let mut merged: BTreeMap<Bytes, Object> = may_live.map(|key| (key.clone(), Object::default())).collect();
    for (key, outline) in listed.iter().flat_map(|reply| &reply.keys) {
        if let Some(object) = merged.get_mut(key) {
            object.merge(outline);
        }
    }
    let kind = ValueKind::of_bucket(layout, &request.bucket);
    let live: Vec<Bytes> = merged
        .into_iter()
        .filter(|(_, object)| is_strict || !object.present(kind, now).is_empty())
        .map(|(key, _)| key)
        .collect();
    let next = if live.len() > request.limit { live.get(request.limit - 1).cloned() } else { horizon };
    KeysPage { keys: live.into_iter().take(request.limit).collect(), next }
}

#[cfg(test)]
mod tests {
    use futures::future::{BoxFuture, FutureExt, pending, ready};
    use starling_core::coordinate::{Mutation, ObjectLimits, coordinate};
    use starling_core::dot_generator::{DotGenerator, TrustedCounters};
    use starling_core::hlc::Hlc;
    use starling_core::ids::{Birth, ClusterId, DirectoryId, RequestId};
    use starling_core::layout::{FirstLayout, Member};
    use starling_core::object::Value;
    use starling_core::token::PartitionCount;

    use super::*;

    /// Every node is a primary of all partitions.
    fn three() -> Layout {
        let member = |number: u64| Member {
            node: NodeId(number),
            directory: DirectoryId(number),
            name: format!("n{number}").parse().unwrap(),
            zone: "z".parse().unwrap(),
            weight: 1,
            address: format!("n{number}:7401"),
        };
        Layout::first(FirstLayout {
            cluster: ClusterId(1),
            partitions: PartitionCount::try_from(8).unwrap(),
            replicas: ReplicaCount::DEFAULT,
            members: (1..=3).map(member).collect(),
            buckets: BTreeMap::new(),
        })
        .unwrap()
    }

    type Reply = BoxFuture<'static, (Source, Result<u64, Failure>)>;

    fn answers(node: u64, part: Part) -> Reply {
        ready((Source { node: NodeId(node), part }, Ok(node))).boxed()
    }

    fn fails(node: u64, part: Part) -> Reply {
        ready((Source { node: NodeId(node), part }, Err(Failure::Unreachable))).boxed()
    }

    /// Node 1 holds hints for node 2.
    async fn gathered(asked: impl IntoIterator<Item = Reply>) -> Result<Vec<u64>, FailedNodes> {
        let holders = HintHolders::from([(NodeId(2), BTreeSet::from([NodeId(1)]))]);
        let is_covered = |nodes: &BTreeSet<NodeId>| covers_ring(&three(), ReplicaCount::DEFAULT, nodes);
        collect_answers(asked.into_iter().collect(), &holders, is_covered).await
    }

    #[test]
    fn a_page_begins_no_step_that_would_end_too_late() {
        let began = Instant::now();
        let at = |millis| began + Duration::from_millis(millis);
        let mut time = PageTime::begin(began, at(5_000));
        // Allow a full `SCAN_TIME` for the next step, even if the last step was short.
        assert!(time.allows_another_step(at(10)) && time.allows_another_step(at(200)));
        assert!(time.allows_another_step(at(350)), "it ends just in time");
        assert!(!time.allows_another_step(at(400)));
        let mut slow = PageTime::begin(began, at(5_000));
        assert!(!slow.allows_another_step(at(300)), "the next step would take as long as the first");
        let mut hurried = PageTime::begin(began, at(100));
        assert!(!hurried.allows_another_step(at(10)), "the client's deadline comes first");
    }

    /// An object that was written once, or written and deleted.
    fn outline(is_deleted: bool) -> Object {
        let minter = DotGenerator { directory: DirectoryId(1), run: 1, trusted: TrustedCounters::OfThisRun };
        let (mut object, mut own_counter) = (Object::default(), None);
        for (request, value) in [(1, Value::live(Bytes::new())), (2, Value::Tombstone)] {
            let write = Mutation {
                value,
                seen: object.seen(),
                request: RequestId(request),
                condition: None,
                kind: ValueKind::Siblings,
                wall: Hlc::from_millis(1_000),
                typed: None,
                exceeds_limits: false,
                is_retry: false,
                receipt_only: false,
                fresh_birth: Birth(1),
            };
            let limits = ObjectLimits { siblings: 9, bytes: 99 };
            coordinate(&mut object, &mut own_counter, write, &minter, &limits).unwrap();
            if !is_deleted {
                break;
            }
        }
        object
    }

    #[test]
    fn a_page_has_the_keys_that_live_after_the_merge_and_continues_where_the_first_node_stopped() {
        let reply = |keys: &[(&'static str, bool)], more| ListReply {
            keys: keys
                .iter()
                .map(|(key, is_deleted)| (Bytes::from_static(key.as_bytes()), outline(*is_deleted)))
                .collect(),
            more,
        };
        let page = |limit, listed: &[ListReply]| {
            let (bucket, prefix, after) = ("b".parse().unwrap(), Bytes::new(), None);
            let page = merge_pages(
                &three(),
                &KeysRequest { prefix, after, limit, ..KeysRequest::new(bucket) },
                listed,
                WallTime(2_000),
            );
            (page.keys, page.next)
        };
        let (dead, live) = (true, false);
        // One node has missed that `b` was deleted, and another one that `c` was written.
        let one = reply(&[("a", dead), ("b", live), ("c", live), ("d", live), ("e", live)], true);
        let other = reply(&[("a", dead), ("b", dead), ("d", live)], true);
        let found =
            |keys: &[&'static str]| keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect::<Vec<_>>();
        assert_eq!(page(9, &[one.clone(), other.clone()]), (found(&["c", "d"]), Some("d".into())));
        assert_eq!(page(1, &[one, other]), (found(&["c"]), Some("c".into())));
        assert_eq!(page(1, &[reply(&[("a", live)], false)]), (found(&["a"]), None));
        let all_dead = reply(&[("a", dead), ("b", dead)], true);
        assert_eq!(page(9, &[all_dead.clone(), all_dead]), (found(&[]), Some("b".into())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_primary_that_lacks_writes_counts_together_with_the_holders_of_its_hints() {
        let own = |node| answers(node, Part::Primary);
        assert_eq!(
            gathered([own(1), own(2), fails(3, Part::Primary), answers(1, Part::Hints)]).await.unwrap().len(),
            3
        );
        let failed = gathered([own(1), own(2), fails(3, Part::Primary), fails(1, Part::Hints)]).await.unwrap_err();
        assert_eq!(Vec::from_iter(failed.into_keys()), [NodeId(1), NodeId(3)]);
        // The two others are a majority.
        assert_eq!(gathered([own(1), own(2), own(3), fails(1, Part::Hints)]).await.unwrap().len(), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_node_is_waited_for_only_if_the_other_answers_are_not_sufficient() {
        let all = |node| answers(node, Part::All);
        let began = tokio::time::Instant::now();
        assert_eq!(gathered([all(1), all(2), pending().boxed()]).await.unwrap().len(), 2);
        assert_eq!(gathered([answers(1, Part::Primary), all(2), all(3), pending().boxed()]).await.unwrap().len(), 3);
        assert!(began.elapsed() < 3 * STRAGGLER_TIMEOUT);
        let waits = tokio::time::timeout(Duration::from_secs(60), gathered([all(2), all(3), pending().boxed()]));
        assert!(waits.await.is_err(), "node 2 may lack writes that node 1 holds");
    }
}
