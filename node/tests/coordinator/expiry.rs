//! TTLs, and the limits on what a wrong clock can do (R6, R12).

use starling_core::object::{Object, Value};
use starling_core::report::Refusal;
use starling_core::wall::WallTime;
use starling_proto::data::{Expiry, PutRequest, RequestError, Ttl};

use crate::clock::ms;
use crate::conditions::if_absent;
use crate::test_node::{NOON, SESSIONS, TestNode, delete, get, live, object, overwritten, put, siblings_of};

const CLOCK_DRIFT: Result<(), RequestError> = Err(RequestError::Refused(Refusal::ClockDrift));

fn with_ttl(put: PutRequest, ttl: Ttl) -> PutRequest {
    PutRequest { ttl, ..put }
}

#[tokio::test(start_paused = true)]
async fn a_lifetime_begins_when_the_put_arrives_and_a_delete_has_none() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    let checked = node.coordinator().validate(with_ttl(put(&key, "apples"), Ttl::For(ms(5000)))).unwrap();
    assert_eq!(checked.value.until(), Some(NOON.after(ms(5000))));
    for ttl in [Ttl::Never, Ttl::Keep, Ttl::For(ms(5000))] {
        assert!(matches!(node.coordinator().validate(with_ttl(delete(&key), ttl)), Err(RequestError::Invalid(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_that_keeps_the_lifetime_takes_that_of_the_longest_lived_sibling() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    let keeping = |read_expiry| {
        let mut put = with_ttl(put(&key, "plums"), Ttl::Keep);
        put.options.read_expiry = read_expiry;
        put
    };
    let kept = async |read_expiry| node.write(keeping(read_expiry)).await.unwrap().expiry;
    assert_eq!(kept(Some(NOON)).await, Expiry::At(NOON), "without a value, the time that was read counts");
    for lifetime in [9000, 5000] {
        let value = Value::live("apples".into()).expiring_at(NOON.after(ms(lifetime)));
        node.hold(&key, &overwritten(&Object::default(), value)).await;
    }
    node.replicate(&key, &node.own_copy(&key).unwrap()).await;
    assert_eq!(kept(None).await, Expiry::At(NOON.after(ms(9000))));
    node.replicate(&key, &object("pears")).await;
    assert_eq!(kept(None).await, Expiry::Never);

    assert_eq!(kept(Some(NOON)).await, Expiry::Never, "the present value counts before the one that was read");
    assert!(node.coordinator().validate(keeping(Some(WallTime(u64::MAX)))).is_err());
}

#[tokio::test(start_paused = true)]
async fn a_clock_beyond_the_allowed_drift_sets_no_expiry_time_and_no_winning_timestamp() {
    let node = TestNode::with(&[("max_clock_drift", "10s")]).await;
    let (cart, session) = (node.own_key().key, node.key_at(SESSIONS, Some(0)).key);
    for (ahead, expected) in [(10_000, Ok(())), (10_001, CLOCK_DRIFT)] {
        node.be_ahead(ms(ahead)).await;
        assert_eq!(node.coordinator().validate(with_ttl(put(&cart, "apples"), Ttl::For(ms(5000)))).map(drop), expected);
        assert_eq!(node.write(put(&session, "token")).await.map(drop), expected);
        assert!(node.write(put(&cart, "apples")).await.is_ok(), "siblings need no clock");
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_only_the_own_clock_calls_expired_does_not_make_a_key_absent() {
    let node = TestNode::start().await;
    let (key, value) = (node.own_key().key, Value::live("apples".into()).expiring_at(NOON));
    let mut siblings = overwritten(&Object::default(), value);
    siblings.merge(&overwritten(&Object::default(), Value::Tombstone));
    node.replicate(&key, &siblings).await;
    assert_eq!(node.write(if_absent(put(&key, "pears"))).await.map(drop), CLOCK_DRIFT);
    node.be_ahead(ms(0)).await;
    assert!(node.write(if_absent(put(&key, "pears"))).await.is_ok(), "the clocks of the peers agree");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_alone_refuses_a_read_whose_context_would_not_cover_a_live_value() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    node.replicate(&key, &siblings_of([live("apples").expiring_at(NOON), live("pears")])).await;
    assert_eq!(node.read(get(&key)).await.map(drop), CLOCK_DRIFT);
    node.be_ahead(ms(0)).await;
    assert_eq!(node.values(&key).await, ["pears"], "the clocks of the peers agree");
}

#[tokio::test(start_paused = true)]
async fn a_delete_without_a_context_at_a_node_that_is_alone_covers_live_and_hidden_values() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    node.replicate(&key, &siblings_of([live("apples").expiring_at(NOON), live("pears")])).await;
    node.write(delete(&key)).await.unwrap();
    assert_eq!(node.values(&key).await, [""; 0]);
}
