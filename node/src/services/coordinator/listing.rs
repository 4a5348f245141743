//! Lists the keys of a bucket, as a [paged read](starling_core::paging).
//!
//! Each node lists all its partitions at once, in the order of keys. Merging the outlines (objects without their values) shows
//! which keys are deleted or have expired. No node can tell this alone, because another node may have a newer write.
//!
//! There can be any number of dead keys between two live keys. So in each step, a node sends what it can read in its share of
//! the time ([`crate::local_store::listing`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::kind::ValueKind;
use starling_core::layout::Layout;
use starling_core::object::Object;
use starling_core::paging::{Ask, Coverage, Horizon, PageState, Plan, Reach, Scope};
use starling_core::range::Direction;
use starling_core::wall::WallTime;
use starling_proto::data::{KeysPage, KeysRequest, Listed, ListingOptions, MAX_PAGE, RequestError};
use starling_proto::peer::{List, ListReply};

use crate::local_store::listing::MAX_LISTED;
use crate::services::coordinator::paging::{StepError, StepReply, in_time, page_clock};
use crate::services::coordinator::{Coordinator, Request};

/// Keys that seem live on one node may be dead after the merge, so a step can end with too few keys. Each further step asks
/// for this many times more records.
const STEP_GROWTH: usize = 16;

impl StepReply for ListReply {}

impl Coordinator {
    /// A page of a bucket's live keys.
    ///
    /// # Errors
    /// [`RequestError::Incomplete`] if too few nodes answer.
    pub async fn list_keys(
        self: Arc<Self>,
        mut request: Request,
        mut keys: KeysRequest,
    ) -> Result<Listed<KeysPage>, RequestError> {
        self.check_served(&keys.bucket)?;
        let limit = keys.limit.clamp(1, MAX_PAGE);
        keys.limit = limit;
        let mut clock = page_clock(&request);
        let mut state = PageState::new(keys.options.allow_incomplete);
        let mut page = self.list_step(&mut request, &keys, limit, &mut state).await?;
        let mut records = limit;
        while page.next.is_some() && page.keys.len() < limit && clock.begin_step(Instant::now(), true) {
            keys.limit = limit - page.keys.len();
            keys.after.clone_from(&page.next);
            records = (records * STEP_GROWTH).min(MAX_LISTED);
            // If this step fails or takes too long, return the keys found so far. They are complete up to `next`.
            let Ok(more) = in_time(clock.limit(true), self.list_step(&mut request, &keys, records, &mut state)).await
            else {
                break;
            };
            page.keys.extend(more.keys);
            page.next = more.next;
        }
        Ok(Listed { body: page, options: ListingOptions { may_be_incomplete: state.may_be_incomplete() } })
    }

    /// Runs one step of a listing or a scan. Each node gets `list` with its own partitions.
    pub(super) async fn gather_outlines(
        &self,
        request: &Request,
        scope: &Scope<'_>,
        state: &mut PageState,
        list: &List,
    ) -> Result<Vec<(Ask, ListReply)>, StepError> {
        let of =
            |ask: Ask, plan: &Plan<'_>| List { partitions: plan.partitions_of(ask.node, ask.purpose), ..list.clone() };
        self.gather(request, scope, state, &|replica, ask, plan| replica.list(of(ask, plan)).boxed()).await.covered()
    }

    /// The next live keys. Each node sends up to `records` keys that may be live.
    async fn list_step(
        self: &Arc<Self>,
        request: &mut Request,
        keys: &KeysRequest,
        records: usize,
        state: &mut PageState,
    ) -> Result<KeysPage, RequestError> {
        let page = loop {
            match self.merge_outlines(request, keys, records, state).await {
                Ok(page) => break page,
                Err(error) => *request = self.retry_step(request, Some(&keys.bucket), state, error).await?,
            }
        };
        if keys.bucket.properties().uses_paxos() {
            self.list_chosen(request, &keys.bucket, page).await
        } else {
            Ok(page)
        }
    }

    async fn merge_outlines(
        self: &Arc<Self>,
        request: &Request,
        keys: &KeysRequest,
        records: usize,
        state: &mut PageState,
    ) -> Result<KeysPage, StepError> {
        let ring = &request.ring;
        let scope = self.scope_of(ring, &keys.bucket, Coverage::ALL_PARTITIONS, Reach::Listing);
        let list = List {
            epoch: ring.epoch(),
            bucket: keys.bucket.clone(),
            partitions: Vec::new(),
            prefix: keys.prefix.clone(),
            after: keys.after.clone(),
            limit: records,
        };
        let replies = self.gather_outlines(request, &scope, state, &list).await?;
        let listed: Vec<ListReply> = replies.into_iter().map(|(_, reply)| reply).collect();
        let now = self.cluster.expiry_time().now;
        let mut merged = MergedPages::of(keys, &listed, now);
        let differing = merged.objects.iter_mut().filter(|(key, _)| merged.differing.contains(*key)).collect();
        self.drop_late_attempts(request, &keys.bucket, differing).await;
        Ok(merged.into_page(ring.read(), keys, now))
    }
}

pub(super) fn horizon_of<'a>(listed: impl Iterator<Item = &'a ListReply>) -> Horizon {
    Horizon::of(listed.map(|reply| (reply.keys.last().map(|(key, _)| key), reply.more)), Direction::Ascending)
}

/// The replies of a step, as one outline for each key that may be live.
struct MergedPages {
    horizon: Horizon,
    objects: BTreeMap<Bytes, Object>,
    /// The keys whose copies have different clocks.
    differing: BTreeSet<Bytes>,
}

impl MergedPages {
    fn of(request: &KeysRequest, listed: &[ListReply], now: WallTime) -> MergedPages {
        let horizon = horizon_of(listed.iter());
        let outlines = || listed.iter().flat_map(|reply| &reply.keys);
        let is_strict = request.bucket.properties().uses_paxos();
        // Merge only keys that may be live on some node. A key that is dead on every node is dead.
        let may_live = outlines().filter(|(_, outline)| is_strict || outline.may_be_present(now));
        let may_live = may_live.map(|(key, _)| key).filter(|key| horizon.includes(key));
        let mut objects: BTreeMap<Bytes, Object> = may_live.map(|key| (key.clone(), Object::default())).collect();
        let mut differing = BTreeSet::new();
        for (key, outline) in outlines() {
            let Some(object) = objects.get_mut(key) else { continue };
            if !object.is_unwritten() && object.clock() != outline.clock() {
                differing.insert(key.clone());
            }
            object.merge(outline);
        }
        MergedPages { horizon, objects, differing }
    }

    fn into_page(self, layout: &Layout, request: &KeysRequest, now: WallTime) -> KeysPage {
        // All strict keys stay in the page, because a tombstone that is not chosen can hide a value.
        let is_strict = request.bucket.properties().uses_paxos();
        let kind = ValueKind::of_bucket(layout, &request.bucket);
        let live = self.objects.into_iter().filter(|(_, object)| is_strict || !object.present(kind, now).is_empty());
        let live: Vec<Bytes> = live.map(|(key, _)| key).collect();
        let next = if live.len() > request.limit { live.get(request.limit - 1) } else { self.horizon.last() }.cloned();
        KeysPage { keys: live.into_iter().take(request.limit).collect(), next }
    }
}

#[cfg(test)]
mod tests {
    use starling_core::coordinate::{Mutation, ObjectLimits, coordinate};
    use starling_core::dot_generator::{DotGenerator, TrustedCounters};
    use starling_core::hlc::Hlc;
    use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, RequestId};
    use starling_core::layout::{FirstLayout, Member};
    use starling_core::object::Value;
    use starling_core::quorum::ReplicaCount;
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
                remembered_since: None,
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
            let request = KeysRequest { prefix, after, limit, ..KeysRequest::new(bucket) };
            let now = WallTime(2_000);
            let page = MergedPages::of(&request, listed, now).into_page(&three(), &request, now);
            (page.keys, page.next)
        };
        let dead = true;
        let live = false;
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
}
