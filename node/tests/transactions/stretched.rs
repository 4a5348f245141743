//! Transactions and conditional writes in a cluster whose nodes are in three regions.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use starling_core::condition::Condition;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::report::Refusal;
use starling_core::transaction::{Action, AttemptId, Fate, Owner, Reply, Step, Transaction};
use starling_proto::control::InjectedFaults;
use starling_proto::data::{PutRequest, RequestError};
use starling_proto::strict::{Command, Decision, Propose};
use starling_proto::trace::Trace;
use starling_proto::transaction::KEY_BUSY;
use starling_proto::{call_within, deadline_in};
use starling_storage::MemoryDisk;
use tokio::time::{Instant, sleep};

use super::{
    ATTEMPT, COMMITTED, add_one_named, add_one_within, connect_as_n2, find_key, key, new_id, owner, start, take_step,
    value_of, wait_for_all,
};
use crate::paused_clock::PausedClock;
use crate::{RunningClock, Started, TestCluster, address, stop};

const ROUND_TRIPS: [&str; 2] = ["80ms", "10ms,70ms,80ms"];
/// The default timeout of requests.
pub(super) const DEADLINE: Duration = Duration::from_secs(5);

/// The client sends a second copy at half of the deadline, which would compete with the first.
#[tokio::test(start_paused = true)]
async fn a_transaction_of_100_keys_commits_in_half_its_time_beside_transfers_from_three_of_them() {
    let _clock = PausedClock::install();
    for round_trips in ROUND_TRIPS {
        let (_, members) = stretched(round_trips).await;
        for (trial, member) in members.iter().cycle().take(9).enumerate() {
            let keys = Vec::from_iter((0..100).map(|number| key(&format!("{trial}-{number:02}"))));
            let payers = Vec::from_iter(members.iter().zip([20, 50, 80].map(|number| keys[number].clone())));
            let outcome = beside_transfers(&payers, add_one_within(member, &keys, DEADLINE / 2)).await;
            assert_eq!(outcome, Ok(COMMITTED), "trial {trial} at {round_trips}");
        }
        join_all(members.into_iter().map(stop)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_named_transaction_takes_four_trips() {
    let _clock = PausedClock::install();
    let (_, members) = stretched("80ms").await;
    for (number, member) in members.iter().enumerate() {
        let (keys, began) = (["from", "to"].map(|side| key(&format!("{side}{number}"))), Instant::now());
        assert_eq!(add_one_named(member, &keys, Some(format!("order {number}")), DEADLINE).await, Ok(COMMITTED));
        assert_eq!(began.elapsed().as_millis() / 80, 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_named_transaction_soon_releases_its_keys_if_its_home_has_just_lost_its_majority() {
    let _clock = PausedClock::install();
    let (cluster, members) = stretched_with(6, "80ms").await;
    let ring = members[0].node.cluster.store.ring().unwrap();
    let lost = |primaries: &[NodeId]| primaries.iter().filter(|node| node.0 > 4).count();
    let name = (0..1000).map(|number| format!("order {number}")).find(|name| {
        let named = Transaction::of_reads([key("any")]).unwrap().named(name, DEADLINE).unwrap();
        lost(&ring.read().primaries_of(named.home())) == 2
    });
    let keys = ["from", "to"].map(|prefix| find_key(&members[0], prefix, |primaries| lost(primaries) == 0));
    for member in &members[..4] {
        let faults = InjectedFaults { cut_from: [5, 6].map(address).into(), ..InjectedFaults::default() };
        member.node.chaos.as_ref().unwrap().set(faults);
    }

    let other = async {
        sleep(Duration::from_millis(300)).await;
        add_one_within(&members[0], &keys, DEADLINE / 2).await
    };
    let (named, other) = tokio::join!(add_one_named(&members[0], &keys, Some(name.unwrap()), DEADLINE), other);
    named.unwrap_err();
    assert_eq!(other, Ok(COMMITTED));
    assert_eq!(value_of(&cluster, &keys[0]).await, "1");
}

/// A transaction of n3 holds its intent for more than four trips of 70 ms, although n1 has a majority within 10 ms.
#[tokio::test(start_paused = true)]
async fn a_blocked_command_keeps_its_place_for_as_long_as_an_intent_of_the_farthest_region_lasts() {
    let _clock = PausedClock::install();
    let (cluster, members) = stretched("10ms,70ms,80ms").await;
    let held = find_key(&members[0], "a", |primaries| primaries[0] == NodeId(1));
    let peer = connect_as_n2(&cluster).await;
    take_step(&peer, &held, Step::Hold(owner(key("home")))).await;

    let next = Owner { attempt: AttemptId { nonce: 2, ..ATTEMPT }, ..owner(key("home")) };
    let prepare = Step::Prepare { owner: next, request: new_id(), action: Action::default() };
    let propose = Propose { key: held.clone(), command: Command::Step { step: Box::new(prepare), may_wait: true } };
    let resolve = async {
        sleep(Duration::from_millis(5 * 70)).await;
        take_step(&peer, &held, Step::Resolve { attempt: ATTEMPT, fate: Fate::Discard }).await
    };
    let (waited, _) = tokio::join!(peer.strict_propose(call_within(DEADLINE), propose.into()), resolve);
    let decision = waited.unwrap().body.unwrap().decision;
    assert!(matches!(decision, Decision::Step(Reply::Prepared(_))), "{decision:?}");
}

/// The attempt ends at a different moment in each trial. In some, that is while the blocked answer is on its way.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_resolves_its_own_intent_is_not_aborted() {
    let _clock = PausedClock::install();
    let (cluster, members) = stretched("80ms").await;
    let peer = connect_as_n2(&cluster).await;
    for ends_after in (400..900).step_by(20) {
        let held = find_key(&members[0], &ends_after.to_string(), |primaries| primaries[0] == NodeId(1));
        let running = members[1].node.coordinator.note_running(ATTEMPT);
        take_step(&peer, &held, Step::Hold(owner(key("home")))).await;
        let end = async {
            sleep(Duration::from_millis(ends_after)).await;
            take_step(&peer, &held, Step::Resolve { attempt: ATTEMPT, fate: Fate::Discard }).await;
            drop(running);
        };
        let put = PutRequest::new(held.clone(), Value::live("apples".into()), new_id());
        tokio::join!(put_within(&members[2], put, DEADLINE), end).0.unwrap();
    }
    let fate = take_step(&peer, &key("home"), Step::Inquire { attempt: ATTEMPT, key: key("any") }).await;
    assert_eq!(fate, Reply::Fate(None));
}

#[tokio::test(start_paused = true)]
async fn a_blocked_retry_stays_with_the_first_primary() {
    let _clock = PausedClock::install();
    let (cluster, members) = stretched("80ms").await;
    let held = find_key(&members[0], "a", |primaries| primaries[0] == NodeId(1));
    let _running = members[1].node.coordinator.note_running(ATTEMPT);
    take_step(&connect_as_n2(&cluster).await, &held, Step::Hold(owner(key("home")))).await;

    let retry = PutRequest::new(held, Value::live("apples".into()), new_id());
    let error = put_within(&members[2], retry, DEADLINE).await.unwrap_err();
    assert!(matches!(&error, RequestError::Other(error) if error.kind == KEY_BUSY), "{error}");
}

#[tokio::test(start_paused = true)]
async fn only_the_first_retry_waits_for_a_first_primary_that_answers_no_ping() {
    let _clock = PausedClock::install();
    let (_, members) = stretched("80ms,80ms,10ms").await;
    let faults = InjectedFaults { cut_from: [address(1)].into(), ..InjectedFaults::default() };
    members[2].node.chaos.as_ref().unwrap().set(faults);
    let time_of_retry = async |prefix| {
        let key = find_key(&members[0], prefix, |primaries| primaries[0] == NodeId(1));
        let began = Instant::now();
        put_within(&members[2], PutRequest::new(key, Value::live("apples".into()), new_id()), DEADLINE).await.unwrap();
        began.elapsed()
    };
    assert!(time_of_retry("a").await > Duration::from_millis(180));
    assert!(time_of_retry("b").await < Duration::from_millis(180));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_hears_no_other_region_leaves_its_client_time_for_a_retry() {
    let _clock = PausedClock::install();
    let (_, members) = stretched("80ms").await;
    let key = find_key(&members[0], "a", |primaries| primaries[0] == NodeId(1));
    let put = || PutRequest::new(key.clone(), Value::live("apples".into()), new_id());
    // The node learns how long its calls usually take.
    for _ in 0..20 {
        put_within(&members[0], put(), DEADLINE).await.unwrap();
    }

    let faults = InjectedFaults { cut_from: [2, 3].map(address).into(), ..InjectedFaults::default() };
    members[0].node.chaos.as_ref().unwrap().set(faults);
    let began = Instant::now();
    put_within(&members[0], put(), Duration::from_secs(2)).await.unwrap_err();
    assert!(began.elapsed() < Duration::from_millis(1100), "{:?}", began.elapsed());
}

/// The second and the third write arrive during the first round, so they share the next one.
#[tokio::test(start_paused = true)]
async fn a_write_with_time_left_succeeds_after_its_round_is_given_up_for_a_more_urgent_write() {
    let _clock = PausedClock::install();
    let (_, members) = stretched("80ms").await;
    let key = find_key(&members[0], "a", |primaries| primaries[0] == NodeId(1));
    let put_at = async |millis, limit| {
        sleep(Duration::from_millis(millis)).await;
        put_within(&members[0], PutRequest::new(key.clone(), Value::live("apples".into()), new_id()), limit).await
    };
    let silence = async {
        let chaos = members[0].node.chaos.as_ref().unwrap();
        sleep(Duration::from_millis(200)).await;
        chaos.set(InjectedFaults { cut_from: [2, 3].map(address).into(), ..InjectedFaults::default() });
        sleep(Duration::from_millis(1600)).await;
        chaos.set(InjectedFaults::default());
    };
    let (first, urgent, patient, ()) =
        tokio::join!(put_at(0, DEADLINE), put_at(120, Duration::from_secs(2)), put_at(120, DEADLINE), silence);
    assert_eq!((first, urgent.is_err(), patient), (Ok(()), true, Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_conditional_write_across_regions_can_use_more_than_half_of_its_time() {
    let _clock = PausedClock::install();
    let (_, members) = stretched("80ms").await;
    let ring = members[0].node.cluster.store.ring().unwrap();
    let carts = (0..).map(|number| ObjectKey::new("carts".parse().unwrap(), format!("{number}")).unwrap());
    let carts = Vec::from_iter(carts.filter(|cart| ring.read().primaries_of(cart)[0] == NodeId(1)).take(3));
    let create = async |cart: &ObjectKey, limit| {
        let (put, began) = (PutRequest::new(cart.clone(), Value::live("apples".into()), new_id()), Instant::now());
        let result = put_within(&members[1], PutRequest { condition: Some(Condition::Absent), ..put }, limit).await;
        (result, began.elapsed())
    };
    create(&carts[0], DEADLINE).await.0.unwrap();
    let (_, usual) = create(&carts[1], DEADLINE).await;
    create(&carts[2], usual * 3 / 2).await.0.unwrap();

    let (_, usual) = create(&carts[0], DEADLINE).await;
    let refusal = create(&carts[0], usual * 3 / 2).await.0.unwrap_err();
    assert!(matches!(refusal, RequestError::ConditionNotMet(_)), "{refusal}");
}

/// The read before the write takes one trip, and leaves less than another.
#[tokio::test(start_paused = true)]
async fn a_conditional_write_is_refused_if_the_answer_of_its_primary_could_not_arrive_in_time() {
    let _clock = PausedClock::install();
    let (_, members) = stretched("80ms").await;
    let ring = members[0].node.cluster.store.ring().unwrap();
    let mut carts = (0..).map(|number| ObjectKey::new("carts".parse().unwrap(), format!("{number}")).unwrap());
    let cart = carts.find(|cart| ring.read().primaries_of(cart)[0] == NodeId(1)).unwrap();
    let put = PutRequest::new(cart, Value::live("apples".into()), new_id());
    let create = PutRequest { condition: Some(Condition::Absent), ..put };
    let result = put_within(&members[1], create, Duration::from_millis(150)).await;
    assert_eq!(result, Err(RequestError::Refused(Refusal::DeadlinePassed)));
}

pub(super) async fn put_within(
    Started { node, .. }: &Started,
    put: PutRequest,
    limit: Duration,
) -> Result<(), RequestError> {
    let request = node.coordinator.request(Trace::random(), deadline_in(limit)).unwrap();
    Arc::clone(&node.coordinator).put(request, put, None).await.map(drop)
}

pub(super) async fn stretched(round_trips: &'static str) -> (TestCluster, Vec<Started>) {
    stretched_with(3, round_trips).await
}

/// Starts the nodes, and waits until they have measured their distances.
async fn stretched_with(nodes: usize, round_trips: &'static str) -> (TestCluster, Vec<Started>) {
    let wall = Arc::new(RunningClock(Instant::now()));
    let cluster = TestCluster { round_trips: Some(round_trips), wall: Some(wall), ..TestCluster::default() };
    let members = start(&cluster, &Vec::from_iter((0..nodes).map(|_| MemoryDisk::default()))).await;
    wait_for_all(&members, |member| member.node.cluster.round_trips().len() == nodes - 1).await;
    (cluster, members)
}

/// Runs `work` while each member sends one transfer after another from its key.
async fn beside_transfers<T>(payers: &[(&Started, ObjectKey)], work: impl Future<Output = T>) -> T {
    let is_done = Cell::new(false);
    let pay = async |(member, from): &(&Started, ObjectKey)| {
        let keys = [from.clone(), key(&format!("payee of {:?}", from.key()))];
        while !is_done.get() {
            assert_eq!(add_one_within(member, &keys, DEADLINE).await, Ok(COMMITTED));
        }
    };
    let work = async {
        sleep(Duration::from_secs(1)).await;
        let result = work.await;
        is_done.set(true);
        result
    };
    tokio::join!(work, join_all(payers.iter().map(pay))).0
}
