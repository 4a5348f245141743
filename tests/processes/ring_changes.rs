//! Nodes join and leave while clients read and write.

use std::collections::hash_map::RandomState;
use std::future::IntoFuture;
use std::hash::BuildHasher;
use std::time::Duration;

use futures::{StreamExt, stream};
use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_client::Client;
use starling_core::change::Change;
use starling_core::layout::LayoutVersion;
use starling_core::name::ObjectKey;
use starling_core::report::Refusal;
use starling_core::ring::Epoch;
use starling_proto::call_within;
use starling_proto::control::NodeStanding;
use starling_proto::hello::{Class, Hello, NodeIdentity};
use starling_proto::network::{Tcp, dial};
use starling_proto::peer::{PeerError, spawn_client};
use starling_tests::{Cluster, Load, Recorder, eventually, short_or_soak};

const BUCKET: &str = "carts";

fn join(index: usize) -> Change {
    Change::Join { name: Cluster::name(index), weight: 1 }
}

async fn write(client: &Client, keys: std::ops::Range<usize>) {
    let bucket = client.bucket(BUCKET).unwrap();
    for n in keys {
        bucket.put(format!("k{n}"), format!("v{n}")).await.unwrap();
    }
}

/// Checks that exactly the primaries have a copy of each key.
async fn check_placement(cluster: &Cluster, nodes: &[usize], keys: usize) {
    let client = cluster.client().await;
    for n in 0..keys {
        let key = ObjectKey::new(BUCKET.parse().unwrap(), format!("k{n}")).unwrap();
        let primaries = client.layout().primaries_of(&key);
        for index in nodes.iter().copied() {
            let is_primary = primaries.iter().any(|node| cluster.index_of(&client, *node) == index);
            let (client, key) = (&client, format!("k{n}"));
            eventually("exactly the primaries hold each key", || {
                let key = key.clone();
                async move {
                    let own = cluster.own_copy(client, index, BUCKET, &key).await.map_err(|error| error.to_string())?;
                    let holds = own.values().next().is_some();
                    if holds == is_primary { Ok(()) } else { Err(format!("n{index} holds {key}: {holds}")) }
                }
            })
            .await;
        }
    }
}

/// A coordinator that has not learnt yet that n1 has left repeats its request only after this refusal.
async fn check_that_n1_points_to_the_newer_ring(cluster: &Cluster) {
    const LIMIT: Duration = Duration::from_secs(60);
    eventually("n1 knows that it has left", || async {
        let standing = cluster.status(1).await.unwrap().standing;
        if standing == NodeStanding::Left { Ok(()) } else { Err(format!("{standing:?}")) }
    })
    .await;
    let n2 = cluster.status(2).await.unwrap();
    let from = Some(NodeIdentity { node: n2.node, name: n2.name, run: n2.run });
    let hello = Hello { from, ..Hello::of_client(Class::Peer, n2.cluster) };
    let (stream, _) = dial(&Tcp, cluster.address(1), &hello, LIMIT).await.unwrap();
    let (peer, calls) = spawn_client(stream, Class::Peer);
    tokio::spawn(calls);
    let reply = peer.linked_sums(call_within(LIMIT), (Epoch(1), Vec::new()).into()).await.unwrap();
    assert_eq!(reply.body.err(), Some(PeerError::Refused(Refusal::OtherLayout)));
}

#[tokio::test(flavor = "multi_thread")]
async fn after_nodes_join_and_leave_exactly_the_primaries_hold_each_key() {
    let mut cluster = Cluster::start_with_spares(3, 5).await;
    let client = cluster.client().await;
    write(&client, 0..200).await;
    let version = cluster.change(1, vec![join(4), join(5)]).await;
    assert_eq!(version, LayoutVersion(2));
    for index in 1..=5 {
        cluster.mark_joined(index);
        cluster.wait_settled(index, version).await;
    }
    write(&client, 200..220).await;
    check_placement(&cluster, &[1, 2, 3, 4, 5], 220).await;

    let version = cluster.change(4, vec![Change::Leave(Cluster::name(1))]).await;
    for index in 2..=5 {
        cluster.wait_settled(index, version).await;
    }
    cluster.mark_left(1);
    check_that_n1_points_to_the_newer_ring(&cluster).await;
    check_placement(&cluster, &[2, 3, 4, 5], 220).await;
    for index in 2..=5 {
        cluster.verify(index).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_learns_a_new_layout_without_a_failed_request() {
    let mut cluster = Cluster::start_with_spares(3, 4).await;
    let client = cluster.client().await;
    write(&client, 0..10).await;
    let version = cluster.change(1, vec![join(4)]).await;
    cluster.mark_joined(4);
    eventually("the client knows the new layout", || async {
        let read = client.bucket(BUCKET).unwrap().get("k0").await.map_err(|error| error.to_string())?;
        assert_eq!(read.siblings().len(), 1);
        let known = client.layout().version();
        if known == version { Ok(()) } else { Err(format!("it knows layout {known}")) }
    })
    .await;
}

/// The joining node and its sources are killed in turn, at random points of the copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_joining_node_that_crashes_repeatedly_resumes_its_copy() {
    const BYTES: usize = 2048;
    // The handoff rate is so low that only about 0.5 MiB is copied in the time that a killed node takes to restart.
    let (keys, kills) = short_or_soak((1500, 3), (20_000, 20));
    let mut cluster = Cluster::start_with_spares_and_flags(3, 4, &["--handoff-rate", "512KiB"]).await;
    // A hedged put can store its value twice, and this test counts bytes.
    let client = cluster.patient_client().await;
    let bucket = client.bucket(BUCKET).unwrap();
    let puts = (0..keys).map(|n| bucket.put(format!("k{n}"), vec![7; BYTES]).into_future());
    let stored: Vec<_> = stream::iter(puts).buffer_unordered(64).collect().await;
    assert!(stored.iter().all(Result::is_ok));

    let recorder = Recorder::default();
    let load = Load::on(&cluster, &recorder).await;
    let version = cluster.change(1, vec![join(4)]).await;
    cluster.mark_joined(4);
    let mut moved = 0;
    for kill in 0..kills {
        // Let the copy advance by a random amount. These amounts add up to at most a fifth of the data, so every kill
        // happens during the copy.
        let more = RandomState::new().hash_one(kill) % (keys * BYTES / 5 / kills) as u64;
        let target = copied(&cluster).await + more;
        eventually("the copy continues", || async {
            let copied = copied(&cluster).await;
            if copied >= target { Ok(()) } else { Err(format!("{copied} of {target} bytes")) }
        })
        .await;
        let victim = if kill % 2 == 0 { 4 } else { 1 + kill % 3 };
        if victim == 4 {
            // Save the count now, because the node's counter restarts at zero with its process.
            moved += copied(&cluster).await;
        }
        cluster.kill(victim);
        cluster.restart(victim).await;
    }
    cluster.wait_settled(2, version).await;
    load.end().await;
    moved += copied(&cluster).await;
    for index in 1..=4 {
        cluster.wait_settled(index, version).await;
        cluster.verify(index).await;
    }
    let held = cluster.verify(4).await;
    println!("{kills} kills: {moved} bytes copied for {held} bytes of data");
    assert!(moved <= held + held / 5, "{moved} bytes copied for {held} bytes of data");
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

/// The number of bytes that n4 has copied since its start.
async fn copied(cluster: &Cluster) -> u64 {
    cluster.status(4).await.unwrap().counters["bytes_copied"]
}
