//! Removals from typed keys, when the coordinator lacks writes that the context covers.

use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Object;
use starling_proto::data::{PutRequest, RequestError, STALE_CONTEXT};

use crate::clock::ms;
use crate::mock_peer::Call;
use crate::test_node::{OWN, Placed, TestNode, counter_at_one, delete, get};

/// A counter, and a delete whose context covers it.
async fn counter_and_delete() -> (Object, PutRequest) {
    let node = TestNode::start().await;
    let bucket = "visits".parse::<BucketName>().unwrap().with_type(BucketType::Counters);
    let mut keys = (0..).map(|number| ObjectKey::new(bucket.clone(), format!("k{number}")).unwrap());
    let key = keys.find(|key| node.ring().read().primaries_of(key)[0] == OWN).unwrap();
    let counter = counter_at_one(node.node.cluster.expiry_time());
    node.replicate(&key, &counter).await;
    let context = node.read(get(&key)).await.unwrap().context;
    (counter, PutRequest { context, ..delete(&key) })
}

/// No node has the key, but a fallback announces hints for one of its primaries.
async fn with_hints_announced(key: &ObjectKey) -> (TestNode, Placed) {
    let node = TestNode::start().await;
    let placed = node.placed(key.clone());
    node.announce_hints(&placed.fallbacks[0], [placed.primaries[0].id]);
    node.peers.iter().for_each(|peer| peer.script().delay = ms(10));
    (node, placed)
}

#[tokio::test(start_paused = true)]
async fn a_removal_is_refused_for_good_if_no_primary_and_no_hint_has_its_writes() {
    let (_, delete) = counter_and_delete().await;
    let (node, _) = with_hints_announced(&delete.key).await;
    let refusal = node.write(delete).await.unwrap_err();
    assert!(matches!(&refusal, RequestError::Other(other) if other.kind == STALE_CONTEXT), "{refusal}");
}

/// The primary answers the read of all replicas before the handoff, and the fallback answers after it.
#[tokio::test(start_paused = true)]
async fn a_removal_finds_a_write_that_was_handed_off_during_its_read() {
    let (counter, delete) = counter_and_delete().await;
    let (node, Placed { key, primaries, fallbacks }) = with_hints_announced(&delete.key).await;
    let handoff = async {
        while fallbacks[0].count(Call::Read) < 2 {
            tokio::time::sleep(ms(1)).await;
        }
        primaries[0].hold(&key, &counter);
    };
    let (removed, handed_off) = tokio::join!(node.write(delete), tokio::time::timeout(ms(1000), handoff));
    handed_off.unwrap();
    assert_eq!(removed.unwrap().siblings, 0);
}
