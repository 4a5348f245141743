//! Forged, replayed and old gossip, and the rotation of its key.

mod guest;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::try_join_all;
use guest::Guest;
use starling_core::keyring::{Keyring, SecretKey};
use starling_core::wall::WallTime;
use starling_gossip::seal::MAX_AGE;
use starling_tests::{Cluster, Starling, eventually};

const NODES: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn forged_gossip_is_counted_and_changes_neither_the_view_nor_the_log() {
    const COPIES: usize = 50;
    let cluster = Cluster::start_secure(NODES).await;
    let mut guest = Guest::of(&cluster, keys_of(&cluster, 1)).await;
    guest.introduce().await;
    let mut stranger = Guest::of(&cluster, Keyring::new(SecretKey([1; 32]), WallTime(0))).await;
    let plain = guest.news_of("ghost").await;
    let mut altered = guest.seal(&plain);
    *altered.last_mut().unwrap() ^= 1;
    let lines_before = cluster.log_of(1).lines().count();

    for (datagram, reason) in [(stranger.seal(&plain), "forged"), (altered, "forged"), (plain, "unsealed")] {
        for _ in 0..COPIES {
            is_rejected(&cluster, &guest, &datagram, reason).await;
        }
    }

    assert!(cluster.log_of(1).lines().count() < lines_before + COPIES, "{}", cluster.log_of(1));
    spreads(&cluster, &mut guest, "genuine").await;
    assert_eq!(names_in_view(&cluster, 1).await, names(&["genuine"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn replayed_gossip_is_counted_and_changes_nothing_even_after_a_restart() {
    let mut cluster = Cluster::start_secure(NODES).await;
    let mut guest = Guest::of(&cluster, keys_of(&cluster, 1)).await;
    let introduction = guest.introduce().await;
    let recorded = spreads(&cluster, &mut guest, "ghost").await;
    is_rejected(&cluster, &guest, &recorded, "replayed").await;

    // After a restart of all nodes, no node remembers the fake node (the ghost), or which datagrams it has already
    // received.
    cluster.kill_all();
    cluster.restart_all().await;
    is_rejected(&cluster, &guest, &introduction, "replayed").await;
    is_rejected(&cluster, &guest, &recorded, "unproven").await;
    guest.introduce().await;
    is_rejected(&cluster, &guest, &recorded, "replayed").await;

    spreads(&cluster, &mut guest, "genuine").await;
    assert_eq!(names_in_view(&cluster, 1).await, names(&["genuine"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn old_gossip_is_counted_and_changes_nothing() {
    let cluster = Cluster::start_secure(NODES).await;
    let mut guest = Guest::of(&cluster, keys_of(&cluster, 1)).await;
    guest.introduce().await;
    let news = guest.news_of("ghost").await;
    let old = guest.seal_ago(&news, MAX_AGE * 2);

    is_rejected(&cluster, &guest, &old, "old").await;

    spreads(&cluster, &mut guest, "genuine").await;
    assert_eq!(names_in_view(&cluster, 1).await, names(&["genuine"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_is_rotated_while_all_nodes_stay_alive_and_the_old_one_is_then_refused() {
    let cluster = Cluster::start_secure(NODES).await;
    let old_keys = keys_of(&cluster, 1);
    let mut guest = Guest::of(&cluster, old_keys.clone()).await;
    guest.introduce().await;
    let news = guest.news_of("ghost").await;
    let controls = try_join_all((1..=NODES).map(|index| cluster.control(index))).await.unwrap();
    let is_done = AtomicBool::new(false);

    let rotate = async {
        rotate_key(&cluster).await;
        let with_old_key = guest.seal(&news);
        is_rejected(&cluster, &guest, &with_old_key, "unknown_key").await;
        guest.set_keys(keys_of(&cluster, 1));
        spreads(&cluster, &mut guest, "genuine").await;
        is_done.store(true, Ordering::Relaxed);
    };
    let watch = async {
        while !is_done.load(Ordering::Relaxed) {
            for control in &controls {
                let view = control.cluster(Duration::from_secs(60)).await.unwrap();
                let alive = view.peers.iter().filter(|peer| peer.alive).map(|peer| peer.name.to_string()).collect();
                assert!(names(&[]).is_subset(&alive), "{} sees only {alive:?} alive", view.seen_by);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::join!(rotate, watch);

    for index in 1..=NODES {
        let keys = keys_of(&cluster, index);
        assert!(keys == keys_of(&cluster, 1) && keys.keys().all(|(_, key)| key != old_keys.in_use().1));
        assert_eq!(names_in_view(&cluster, index).await, names(&["genuine"]));
    }
}

async fn rotate_key(cluster: &Cluster) {
    let starling = Starling::of(cluster);
    tokio::task::spawn_blocking(move || starling.json(0, &["cluster", "gossip-key", "rotate"])).await.unwrap();
}

fn keys_of(cluster: &Cluster, index: usize) -> Keyring {
    let stored = std::fs::read(cluster.data_dir(index).join("security.json")).unwrap();
    let mut stored: serde_json::Value = serde_json::from_slice(&stored).unwrap();
    serde_json::from_value(stored["gossip_keys"].take()).unwrap()
}

/// Sends the datagram to n1, and waits until n1 has counted it.
async fn is_rejected(cluster: &Cluster, guest: &Guest, datagram: &[u8], reason: &str) {
    let series = &format!("starling_gossip_rejections_total{{reason=\"{reason}\"}}");
    let before = cluster.http(1).metric(series).await;
    guest.send(datagram).await;
    eventually("the datagram is counted", || async move {
        if cluster.http(1).metric(series).await > before { Ok(()) } else { Err(format!("{series} is still {before}")) }
    })
    .await;
}

/// Tells n1 about a node with this name, waits until all nodes know it, and returns the datagram. This proves that such
/// a datagram does change the view, and that n1 has handled all earlier datagrams.
async fn spreads(cluster: &Cluster, guest: &mut Guest, name: &str) -> Vec<u8> {
    let news = guest.news_of(name).await;
    let datagram = guest.seal(&news);
    guest.send(&datagram).await;
    for index in 1..=NODES {
        eventually("the news has spread", || async move {
            let names = names_in_view(cluster, index).await;
            if names.contains(name) { Ok(()) } else { Err(format!("n{index} knows {names:?}")) }
        })
        .await;
    }
    datagram
}

async fn names_in_view(cluster: &Cluster, index: usize) -> BTreeSet<String> {
    cluster.view(index).await.unwrap().peers.iter().map(|peer| peer.name.to_string()).collect()
}

/// The names of the cluster's nodes, plus `others`.
fn names(others: &[&str]) -> BTreeSet<String> {
    let nodes = (1..=NODES).map(|index| Cluster::name(index).to_string());
    nodes.chain(others.iter().map(|name| (*name).to_owned())).collect()
}
