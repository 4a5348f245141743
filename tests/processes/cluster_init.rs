//! `starling cluster init` creates one cluster, even if it runs twice or is interrupted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use starling_core::ids::ClusterId;
use starling_core::layout::{BucketRules, FirstLayout, Layout, Member};
use starling_core::quorum::ReplicaCount;
use starling_core::token::PartitionCount;
use starling_proto::call_within;
use starling_proto::control::{ControlChannel, call};
use starling_proto::hello::{Class, Hello};
use starling_proto::network::{Tcp, dial};
use starling_tests::{Cluster, eventually, short_or_soak};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster that each node belongs to.
async fn memberships(cluster: &Cluster) -> Vec<Option<ClusterId>> {
    let mut found = Vec::new();
    for index in 1..=cluster.size() {
        found.push(cluster.status(index).await.unwrap().cluster);
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn two_concurrent_inits_create_at_most_one_cluster() {
    for _ in 0..short_or_soak(3, 30) {
        let cluster = Cluster::start_uninitialised(3).await;
        let (one, other) =
            tokio::join!(cluster.init_through(1, BTreeMap::new()), cluster.init_through(2, BTreeMap::new()));
        let created: BTreeSet<ClusterId> =
            [&one, &other].into_iter().flatten().map(|layout| layout.cluster()).collect();
        assert!(created.len() <= 1, "two clusters were created: {created:?}");
        let joined: BTreeSet<ClusterId> = memberships(&cluster).await.into_iter().flatten().collect();
        assert!(joined.len() <= 1, "the nodes belong to {joined:?}; the inits returned {one:?} and {other:?}");
        assert!(joined.is_superset(&created), "{created:?} was reported, but the nodes belong to {joined:?}");
    }
}

/// The test acts as the node that runs the first `init`, and stops after one member has adopted the layout.
#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_init_is_completed_by_the_next_one() {
    let cluster = Cluster::start_uninitialised(3).await;
    let id = ClusterId(0x51);
    let mut members = Vec::new();
    for index in 1..=3 {
        members.push(
            control(&cluster, index).await.ask(call_within(CALL_TIMEOUT), &call::candidate(id)).await.unwrap().unwrap(),
        );
    }
    let layout = layout_of(id, members);
    control(&cluster, 1).await.ask(call_within(CALL_TIMEOUT), &call::adopt(layout.clone())).await.unwrap().unwrap();

    assert_eq!(cluster.init_through(2, BTreeMap::new()).await.unwrap(), layout);
    assert_eq!(memberships(&cluster).await, [Some(id); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reserved_for_one_cluster_refuses_the_layout_of_another() {
    let cluster = Cluster::start_uninitialised(2).await;
    let (ours, theirs) = (ClusterId(1), ClusterId(2));
    let member =
        control(&cluster, 1).await.ask(call_within(CALL_TIMEOUT), &call::candidate(ours)).await.unwrap().unwrap();
    let adopted =
        control(&cluster, 1).await.ask(call_within(CALL_TIMEOUT), &call::adopt(layout_of(theirs, vec![member]))).await;
    let refused = adopted.unwrap().unwrap_err().to_string();
    assert!(refused.contains("not kept free for this cluster"), "{refused}");
    assert_eq!(memberships(&cluster).await, [None; 2]);
}

fn layout_of(cluster: ClusterId, members: Vec<Member>) -> Layout {
    let (partitions, replicas) = (PartitionCount::try_from(64).unwrap(), ReplicaCount::DEFAULT);
    Layout::first(FirstLayout { cluster, partitions, replicas, members, buckets: BTreeMap::new() }).unwrap()
}

async fn control(cluster: &Cluster, index: usize) -> ControlChannel {
    let hello = Hello::of_client(Class::Control, None);
    let (stream, welcome) = dial(&Tcp, cluster.address(index), &hello, CALL_TIMEOUT).await.unwrap();
    ControlChannel::spawn(stream, &welcome)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_init_changes_nothing_and_one_with_other_settings_is_refused() {
    let cluster = Cluster::start_uninitialised(3).await;
    let layout = cluster.init_through(1, BTreeMap::new()).await.unwrap();
    assert_eq!(cluster.init_through(2, BTreeMap::new()).await.unwrap(), layout);
    let rules = [("sessions".parse().unwrap(), BucketRules::default())].into();
    let refused = cluster.init_through(3, rules).await.unwrap_err().to_string();
    assert!(refused.contains("other replicas, partitions, weights or buckets"), "{refused}");
    assert_eq!(memberships(&cluster).await, [Some(layout.cluster()); 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_warns_if_no_seed_answers() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let cluster = Cluster::start_uninitialised_with(1, &["--seeds", &seed]).await;
    eventually("the node warns", || async {
        let log = cluster.log_of(1);
        if log.lines().any(|line| line.contains("no seed answers") && line.contains(&seed)) { Ok(()) } else { Err(log) }
    })
    .await;
}
