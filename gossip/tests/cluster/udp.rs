//! Nodes that gossip over UDP on the loopback interface.

use std::collections::BTreeSet;

use crate::support::{all_alive, announcement, sees, settings};
use starling_core::ids::{ClusterId, NodeId};
use starling_core::layout::LayoutVersion;
use starling_gossip::{Conflict, Gossip, GossipError, InvalidSettings, Standing, View};

async fn start(node: u64, generation: u64, seed: Option<&Gossip>) -> Gossip {
    let seeds: Vec<_> = seed.iter().map(|seed| seed.local_address()).collect();
    let own = announcement(&format!("n{node}"));
    Gossip::start(settings(node, generation, &seeds), own).await.expect("a free port")
}

#[tokio::test]
async fn nodes_find_each_other_from_one_seed() {
    let seed = start(1, 1, None).await;
    let others = [start(2, 1, Some(&seed)).await, start(3, 1, Some(&seed)).await, start(4, 1, Some(&seed)).await];
    for gossip in others.iter().chain([&seed]) {
        let view = sees(gossip, "four live nodes", all_alive(1..=4)).await;
        assert_eq!(view.peers[&NodeId(3)].announcement.address.as_str(), "n3:7400");
        assert_eq!(view.conflicts, []);
    }
}

#[tokio::test]
async fn the_first_view_contains_the_node_itself() {
    let alone = start(1, 1, None).await;
    let view = alone.view();
    let view = view.borrow();
    assert!(view.is_alive(NodeId(1)));
    assert_eq!(view.by_name(&"n1".parse().unwrap()).unwrap().run.gossip, alone.local_address());
}

#[tokio::test]
async fn an_updated_announcement_reaches_the_others() {
    let n1 = start(1, 1, None).await;
    let n2 = start(2, 1, Some(&n1)).await;
    sees(&n1, "n2", all_alive([2])).await;
    n2.update(|own| {
        own.cluster = Some(ClusterId(0xc1));
        own.layout = Some(LayoutVersion(1));
        own.hints_for = [NodeId(9)].into_iter().collect();
    });
    for gossip in [&n1, &n2] {
        let holds = |view: &View| view.holders_of_hints_for(NodeId(9)) == [NodeId(2)];
        let view = sees(gossip, "hints of n2", holds).await;
        assert_eq!(view.peers[&NodeId(2)].announcement.layout, Some(LayoutVersion(1)));
    }
    n2.update(|own| own.standing = Standing::Leaving);
    sees(&n1, "n2 leaving", |view| view.peers[&NodeId(2)].announcement.standing == Standing::Leaving).await;
}

#[tokio::test]
async fn a_node_is_detected_as_dead_after_a_shutdown_and_after_a_crash() {
    let n1 = start(1, 1, None).await;
    let (n2, n3) = (start(2, 1, Some(&n1)).await, start(3, 1, Some(&n1)).await);
    sees(&n1, "both", all_alive([2, 3])).await;
    let mut view = n2.view();
    n2.shutdown().await.unwrap();
    while view.changed().await.is_ok() {}
    drop(n3);
    sees(&n1, "neither", |view| !view.is_alive(NodeId(2)) && !view.is_alive(NodeId(3))).await;
    assert_eq!(n1.view().borrow().peers.len(), 3, "dead nodes stay in the view");
}

#[tokio::test]
async fn a_restart_replaces_the_old_run() {
    let n1 = start(1, 1, None).await;
    let first = start(2, 7, Some(&n1)).await;
    sees(&n1, "the first run", all_alive([2])).await;
    first.shutdown().await.unwrap();
    let second = start(2, 8, Some(&n1)).await;
    let is_second =
        |view: &View| view.is_alive(NodeId(2)) && view.peers[&NodeId(2)].run.gossip == second.local_address();
    let view = sees(&n1, "the second run", is_second).await;
    assert_eq!(view.peers[&NodeId(2)].run.generation, 8);
}

#[tokio::test]
async fn a_restart_with_the_same_generation_does_not_keep_the_old_announcement() {
    let n1 = start(1, 1, None).await;
    let first = start(2, 7, Some(&n1)).await;
    first.update(|own| own.layout = Some(LayoutVersion(9)));
    let is_first = |view: &View| view.peer(NodeId(2)).is_some_and(|peer| peer.announcement.layout.is_some());
    sees(&n1, "the first run", is_first).await;
    let mut again = settings(2, 7, &[n1.local_address()]);
    again.listen = first.local_address();
    first.shutdown().await.unwrap();
    let mut own = announcement("n2");
    own.layout = Some(LayoutVersion(3));
    let second = Gossip::start(again, own.clone()).await.unwrap();
    for gossip in [&n1, &second] {
        let is_second = |view: &View| view.is_alive(NodeId(2)) && *view.peers[&NodeId(2)].announcement == own;
        sees(gossip, "the announcement of the second run", is_second).await;
    }
}

#[tokio::test]
async fn two_nodes_with_one_name_are_reported() {
    let n1 = start(1, 1, None).await;
    let (seeds, twin) = ([n1.local_address()], announcement("twin"));
    let n2 = Gossip::start(settings(2, 1, &seeds), twin.clone()).await.unwrap();
    let n3 = Gossip::start(settings(3, 1, &seeds), twin.clone()).await.unwrap();
    let expected = [Conflict::Name { name: twin.name, nodes: vec![NodeId(2), NodeId(3)] }];
    for gossip in [&n1, &n2, &n3] {
        sees(gossip, "the conflict", |view| view.conflicts == expected).await;
    }
}

#[tokio::test]
async fn two_copies_of_one_node_are_reported() {
    let n1 = start(1, 1, None).await;
    let copies = [start(2, 4, Some(&n1)).await, start(2, 4, Some(&n1)).await];
    let reported =
        |view: &View| matches!(&view.conflicts[..], [Conflict::Runs { node: NodeId(2), runs }] if runs.len() == 2);
    for gossip in [&n1, &copies[0], &copies[1]] {
        sees(gossip, "the conflict", reported).await;
    }
}

#[tokio::test]
async fn nodes_with_another_cluster_name_stay_unknown() {
    let n1 = start(1, 1, None).await;
    let mut elsewhere = settings(2, 1, &[n1.local_address()]);
    elsewhere.cluster_name = "herd".to_owned();
    let n2 = Gossip::start(elsewhere, announcement("n2")).await.unwrap();
    // n3 starts after n2. Once n3 has found n1, n2 has had more than enough time to find n1 too.
    let _n3 = start(3, 1, Some(&n1)).await;
    sees(&n1, "n3", all_alive([3])).await;
    assert!(n1.view().borrow().peer(NodeId(2)).is_none());
    assert!(n2.view().borrow().peer(NodeId(1)).is_none());
}

#[tokio::test]
async fn a_port_in_use_is_reported_with_its_address() {
    let n1 = start(1, 1, None).await;
    let mut taken = settings(2, 1, &[]);
    taken.listen = n1.local_address();
    let refused = Gossip::start(taken, announcement("n2")).await.err().unwrap();
    assert!(matches!(&refused, GossipError::Bind { listen, .. } if *listen == n1.local_address()), "{refused}");
}

#[tokio::test]
async fn settings_are_checked_before_a_socket_is_opened() {
    let mut nowhere = settings(1, 1, &[]);
    nowhere.cluster_name.clear();
    let refused = Gossip::start(nowhere, announcement("n1")).await.err().unwrap();
    assert!(matches!(refused, GossipError::Settings(InvalidSettings::ClusterName(0))), "{refused}");
}

#[tokio::test]
async fn a_seed_that_becomes_known_later_is_contacted() {
    let (n1, n2) = (start(1, 1, None).await, start(2, 1, None).await);
    n2.set_seeds(BTreeSet::from([n1.local_address()]));
    sees(&n1, "n2", all_alive([2])).await;
    sees(&n2, "n1", all_alive([1])).await;
}
