//! Where a strict request is proposed in a stretched cluster, and how many round trips it takes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use starling_core::change::Change;
use starling_core::condition::Condition;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::strict::{Ballot, Prepare};
use starling_core::tombstone_gc::GcFence;
use starling_proto::control::{InjectedFaults, LinkFault};
use starling_proto::data::{GetRequest, PutRequest, RequestError};
use starling_proto::strict::StrictRead;
use starling_proto::trace::Trace;
use starling_proto::{call_within, deadline_in};
use tokio::time::Instant;

use super::stretched::{DEADLINE, put_within, stretched};
use super::{connect_as_n2, find_key, new_id};
use crate::address;
use crate::paused_clock::PausedClock;

const TRIP: Duration = Duration::from_millis(80);

/// n1 answers after 620 ms. A second proposer would begin after 580 ms, and need at least one trip.
#[tokio::test(start_paused = true)]
async fn a_write_stays_with_a_slow_proposer_if_a_second_one_could_not_finish() {
    let _clock = PausedClock::install();
    let (_, members) = stretched("80ms").await;
    let key = find_key(&members[0], "a", |primaries| primaries[0] == NodeId(1));
    put_within(&members[1], put_of(&key), DEADLINE).await.unwrap();

    let slow = LinkFault { delay: Duration::from_millis(95), loss: 0 };
    let ways = [2, 3].map(|number| (address(number), slow)).into();
    members[0].node.chaos.as_ref().unwrap().set(InjectedFaults { ways, ..InjectedFaults::default() });
    put_within(&members[1], put_of(&key), Duration::from_millis(720)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_read_that_meets_a_half_done_write_does_not_wait_for_a_third_region() {
    let _clock = PausedClock::install();
    let (cluster, members) = stretched("80ms").await;
    let key = find_key(&members[0], "a", |primaries| primaries[0] == NodeId(1));
    // After this write, n1's next ballot is above the promise.
    let other = find_key(&members[0], "b", |primaries| primaries[0] == NodeId(1));
    put_within(&members[0], put_of(&other), DEADLINE).await.unwrap();
    let node = &members[0].node;
    let epoch = node.cluster.store.ring().unwrap().epoch();
    let prepare = Prepare { ballot: Ballot::default().next_in(epoch).unwrap(), gc_fence: GcFence::default() };
    let read = StrictRead { epoch, key: key.clone(), prepare: Some(prepare), known: Ballot::default() };
    let peer = connect_as_n2(&cluster).await;
    peer.strict_read(call_within(DEADLINE), read.into()).await.unwrap().body.unwrap().unwrap();

    let (request, began) = (node.coordinator.request(Trace::random(), deadline_in(DEADLINE)).unwrap(), Instant::now());
    Arc::clone(&node.coordinator).get(request, GetRequest::new(key)).await.map(drop).unwrap();
    // The get and its proposer each read once, and the round takes two trips.
    assert_eq!(began.elapsed().as_millis() / TRIP.as_millis(), 4);
}

/// The proposer's own promise would keep its next read from proving the state, so the refusal would need a round.
#[tokio::test(start_paused = true)]
async fn a_proposer_begins_no_round_in_an_epoch_that_its_acceptors_have_left() {
    let _clock = PausedClock::install();
    let (_, members) = stretched("80ms").await;
    let key = find_key(&members[0], "a", |primaries| primaries[0] == NodeId(1));
    put_within(&members[0], put_of(&key), DEADLINE).await.unwrap();
    let rounds = || members[0].node.counters.snapshot()["strict_rounds"];
    let rounds_before = rounds();

    let ring = members[0].node.cluster.store.ring().unwrap();
    let change = Change::Weigh { name: "n1".parse().unwrap(), weight: 2 };
    let entry = ring.entry(ring.decree_of(&[change], &BTreeMap::new()).unwrap());
    for ahead in &members[1..] {
        ahead.node.cluster.store.append(&entry, None).unwrap();
    }
    let mut create = PutRequest { condition: Some(Condition::Absent), ..put_of(&key) };
    create.options.first_attempt = true;
    let refusal = put_within(&members[0], create, DEADLINE).await.unwrap_err();
    assert!(matches!(refusal, RequestError::ConditionNotMet(_)), "{refusal}");
    assert_eq!(rounds(), rounds_before);
    assert!(members[0].node.counters.snapshot()["strict_rounds_overtaken"] > 0, "n1 has read in its old epoch");
}

fn put_of(key: &ObjectKey) -> PutRequest {
    PutRequest::new(key.clone(), Value::live("apples".into()), new_id())
}
