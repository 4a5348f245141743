//! Requests that run into a newer ring, or a round of tombstone GC that this node has missed (R11, R16).

use futures::future::join;
use starling_core::ids::DirectoryId;
use starling_core::quorum::Level;
use starling_core::report::Refusal;
use starling_core::ring::LogDecree;
use starling_proto::data::{GetRequest, PutRequest, RequestError};
use tokio::time::sleep;

use crate::clock::{ms, settle, timed};
use crate::listings::keys;
use crate::mock_peer::{Call, SILENT};
use crate::test_node::{OWN, TestNode, get, object, put, sloppy};

async fn behind_its_peers() -> TestNode {
    let node = TestNode::start().await;
    node.peers.iter().for_each(|peer| peer.script().epoch = 2);
    node
}

async fn send(node: &TestNode, verb: &str, timeout: u64) -> Result<(), RequestError> {
    let (coordinator, request, key) = (node.coordinator(), node.request_within(ms(timeout)), node.own_key().key);
    match verb {
        "get" => coordinator.get(request, get(&key)).await.map(drop),
        "put" => coordinator.put(request, put(&key, "apples"), None).await.map(|reply| assert!(!reply.repeated)),
        "keys" => coordinator.list_keys(request, keys(10)).await.map(drop),
        _ => coordinator.list_buckets(request).await.map(drop),
    }
}

const VERBS: [&str; 4] = ["get", "put", "keys", "buckets"];

#[tokio::test(start_paused = true)]
async fn a_request_is_repeated_as_soon_as_the_node_has_adopted_the_ring_of_its_peers() {
    for verb in VERBS {
        let node = behind_its_peers().await;
        node.own_key().fallbacks[1].script().refusal = Some(Refusal::Stopping);
        let adopt = async {
            sleep(ms(100)).await;
            assert!(node.calls(Call::CatchUp) > 0, "{verb}: a refusal makes the node ask for news");
            node.begin_ring_change().await;
        };
        assert_eq!(join(timed(send(&node, verb, 5000)), adopt).await.0, (Ok(()), 100), "{verb}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_misses_its_quorum_is_repeated_if_the_ring_has_changed_meanwhile() {
    for verb in ["get", "keys", "buckets"] {
        let node = TestNode::start().await;
        node.peers.iter().for_each(|peer| peer.script().delay = SILENT);
        let adopt = async {
            sleep(ms(100)).await;
            node.begin_ring_change().await;
            node.peers.iter().for_each(|peer| peer.script().delay = ms(1));
        };
        assert_eq!(join(send(&node, verb, 5000), adopt).await.0, Ok(()), "{verb}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_a_newer_ring_for_a_second_or_until_its_deadline() {
    for verb in VERBS {
        let node = behind_its_peers().await;
        for (timeout, wait) in [(5000, 1000), (500, 450)] {
            let (result, took) = timed(send(&node, verb, timeout)).await;
            assert_eq!((result.is_ok(), took), (false, wait), "{verb}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_is_not_repeated_by_a_node_that_the_newer_ring_excludes() {
    let node = behind_its_peers().await;
    let exclude = async {
        sleep(ms(100)).await;
        node.adopt(LogDecree::Register { node: OWN, directory: DirectoryId(999) }).await;
    };
    assert!(join(send(&node, "get", 5000), exclude).await.0.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_write_is_repeated_if_the_ring_changes_before_the_writer_takes_it() {
    let node = TestNode::start().await;
    let (request, key) = (node.request(), node.own_key().key);
    node.begin_ring_change().await;
    node.coordinator().put(request, put(&key, "apples"), None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn writes_and_repairs_are_repeated_once_the_node_has_learnt_of_a_gc_round() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    node.hold(&key, &object("pears")).await;
    node.peers.iter().for_each(|peer| peer.script().delay = ms(1));
    let end_round = |round| node.peers.iter().for_each(|peer| peer.script().gc_round = round);
    end_round(1);
    node.read(GetRequest { wait_for_repair: true, ..get(&key) }).await.unwrap();
    settle().await;
    end_round(2);
    send(&node, "put", 5000).await.unwrap();
    settle().await;
    end_round(3);
    node.coordinator().put_forwarded(node.request(), put(&key, "plums")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_news_of_a_gc_round_for_a_second_or_until_its_deadline() {
    let node = TestNode::start().await;
    node.peers.iter().for_each(|peer| peer.script().refusal = Some(Refusal::Reaped));
    for (timeout, wait) in [(5000, 1000), (500, 450)] {
        let (result, took) = timed(send(&node, "put", timeout)).await;
        assert_eq!((result.is_ok(), took), (false, wait));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_is_offered_to_the_primaries_again_under_a_newer_ring() {
    let node = TestNode::start().await;
    let (request, placed) = (node.request(), node.foreign_key());
    placed.primaries.iter().for_each(|peer| peer.script().refusal = Some(Refusal::Stopping));
    node.begin_ring_change().await;
    let write = PutRequest { w: Level::One, ..sloppy(put(&placed.key, "apples")) };
    node.coordinator().put(request, write, None).await.unwrap();
    assert_eq!(node.calls(Call::Forward), 6);
}
