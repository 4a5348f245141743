//! Nodes and whole clusters that go back to snapshots of their disks.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use starling_client::watch::{Cursor, Event};
use starling_core::change::Change;
use starling_core::ids::RequestId;
use starling_proto::data::PutRequest;
use starling_tests::{
    Cluster, PATIENT_NODES, Recorder, Starling, copy_directory, eventually, level, put_request, texts,
};

use crate::typed_commands::Cli;

/// Copies of the data directories of some nodes.
pub struct Snapshots(Vec<(usize, PathBuf)>);

impl Snapshots {
    /// Stops all nodes, copies their directories, and starts them again.
    pub async fn while_stopped(cluster: &mut Cluster) -> Snapshots {
        let nodes = cluster.running();
        nodes.iter().for_each(|index| cluster.stop(*index));
        let snapshots = Snapshots::take(cluster, &nodes);
        cluster.restart_all().await;
        snapshots
    }

    /// Copies the directories of running nodes at one instant.
    pub fn while_running(cluster: &mut Cluster, nodes: &[usize]) -> Snapshots {
        nodes.iter().for_each(|index| cluster.pause(*index));
        let snapshots = Snapshots::take(cluster, nodes);
        nodes.iter().for_each(|index| cluster.resume(*index));
        snapshots
    }

    /// Kills the nodes, and puts the copies in place.
    pub fn put_back(&self, cluster: &mut Cluster) {
        for (index, copy) in &self.0 {
            cluster.kill(*index);
            std::fs::remove_dir_all(cluster.data_dir(*index)).unwrap();
            copy_directory(copy, &cluster.data_dir(*index));
        }
    }

    fn take(cluster: &Cluster, nodes: &[usize]) -> Snapshots {
        let copies: Vec<_> = nodes.iter().map(|at| (*at, cluster.data_dir(*at).with_extension("snapshot"))).collect();
        copies.iter().for_each(|(index, copy)| copy_directory(&cluster.data_dir(*index), copy));
        Snapshots(copies)
    }
}

/// A node exchanges watermarks with each peer when it connects. So afterwards it has seen all earlier commits.
async fn reconnect(cluster: &mut Cluster, index: usize) {
    cluster.stop(index);
    cluster.restart(index).await;
}

/// Whether the feed has begun again, the keys of its events, and the cursor at its end.
async fn catch_up(cluster: &Cluster, after: Option<Cursor>) -> (bool, BTreeSet<String>, Cursor) {
    let watch = cluster.patient_client().await.bucket("carts").unwrap().watch().wait(Duration::ZERO);
    let mut watch = after.into_iter().fold(watch.with_scan(), |watch, cursor| watch.after(cursor));
    let (mut was_reset, mut keys) = (false, BTreeSet::new());
    loop {
        let page = watch.page().await.unwrap();
        for event in page.events {
            was_reset |= matches!(event, Event::Reset);
            if let Event::Change(entry) = event {
                keys.insert(String::from_utf8(entry.key().to_vec()).unwrap());
            }
        }
        if page.is_caught_up {
            return (was_reset, keys, page.cursor);
        }
    }
}

async fn put_keys(cluster: &Cluster, prefix: &str, count: usize) -> BTreeSet<String> {
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    let keys: BTreeSet<String> = (0..count).map(|n| format!("{prefix}{n}")).collect();
    for key in &keys {
        carts.put(key.clone(), "figs").w(level("all")).pw(level("all")).await.unwrap();
    }
    keys
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_from_the_undone_future_neither_replaces_a_new_write_nor_retires_a_node() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let (session, n1) = (Recorder::default().session(&cluster.client().await), cluster.address(1).to_owned());
    let mut requests = 1..;
    let mut put = async |key: &str, value: &str, context| {
        let put = put_request("carts", key, value, RequestId(requests.next().unwrap()));
        session.put_at(&n1, PutRequest { context, w: level("all"), ..put }).await.unwrap().context
    };
    let (mut ann, mut bob) = (put("ann", "first", None).await, put("bob", "first", None).await);
    let snapshots = Snapshots::while_stopped(&mut cluster).await;
    for _ in 0..3 {
        (ann, bob) = (put("ann", "undone", ann).await, put("bob", "undone", bob).await);
    }
    for has_rolling_restart in [false, true] {
        snapshots.put_back(&mut cluster);
        cluster.restart_all().await;
        for index in (1..=3).filter(|_| has_rolling_restart) {
            reconnect(&mut cluster, index).await;
        }
        put("ann", "paid", None).await;
        put("ann", "late", ann.clone()).await;
        put("bob", "late", bob.clone()).await;
        let carts = cluster.patient_client().await.bucket("carts").unwrap();
        assert_eq!(texts(&carts.get("ann").r(level("all")).await.unwrap()), ["late", "paid"]);
        assert_eq!(texts(&carts.get("bob").r(level("all")).await.unwrap()), ["late"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_gets_a_reset_after_each_rollback_and_none_after_a_power_failure() {
    let (mut cluster, cli) = Cli::with_nodes(3).await;
    cli.json(0, "bucket set carts --feed on");
    let old = put_keys(&cluster, "old", 3).await;
    let snapshots = Snapshots::while_running(&mut cluster, &[1, 2, 3]);
    put_keys(&cluster, "undone", 3).await;
    let (.., mut cursor) = catch_up(&cluster, None).await;
    // The cursor is in turn beyond the end of a run, in a run that has not happened, and in a ring that has not happened.
    for round in 1..=3 {
        snapshots.put_back(&mut cluster);
        cluster.restart_all().await;
        let new = put_keys(&cluster, &format!("new{round}-"), 4 * round).await;
        if round == 2 {
            let change = Change::Rezone { name: Cluster::name(3), zone: "elsewhere".parse().unwrap() };
            cluster.wait_settled(1, cluster.change(1, vec![change]).await).await;
        }
        let (was_reset, keys, next) = catch_up(&cluster, Some(cursor)).await;
        assert_eq!((was_reset, keys), (true, &old | &new), "round {round}");
        cursor = next;
    }
    cluster.kill_all();
    cluster.restart_all().await;
    let last = put_keys(&cluster, "last", 1).await;
    let (was_reset, keys, _) = catch_up(&cluster, Some(cursor)).await;
    assert!(!was_reset && keys.is_superset(&last), "{keys:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_of_the_current_run_is_an_old_copy_and_does_not_sell_the_last_item_again() {
    let (mut cluster, cli) = Cli::with_nodes(3).await;
    cli.json(0, "strict put stock figs 1");
    let snapshot = Snapshots::while_running(&mut cluster, &[2]);
    cluster.kill(3);
    cli.json(0, "strict add stock figs -1 --min 0");
    reconnect(&mut cluster, 1).await;
    snapshot.put_back(&mut cluster);
    reconnect(&mut cluster, 1).await;
    cluster.launch(2);
    cluster.wait_excluded_because(2, "old copy").await;

    cluster.restart(3).await;
    cluster.wait_rebuilt(2).await;
    cluster.kill(1);
    let stock = cluster.patient_client().await.strict("stock").unwrap();
    assert_eq!(stock.add("figs", 0).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn several_old_copies_keep_their_data_although_a_majority_serves() {
    let mut cluster = Cluster::builder(5).partitions(16).flags(&PATIENT_NODES).start().await;
    let keys = put_keys(&cluster, "old", 20).await;
    let snapshots = Snapshots::while_running(&mut cluster, &[1, 2]);
    put_keys(&cluster, "later", 20).await;
    reconnect(&mut cluster, 5).await;
    let id = cluster.status(5).await.unwrap().cluster.unwrap();
    snapshots.put_back(&mut cluster);
    cluster.kill(3);
    for index in [1, 2] {
        cluster.launch(index);
        cluster.wait_excluded_because(index, "old copy").await;
    }
    cluster.restart(3).await;
    eventually("an old copy waits", || async {
        let log = cluster.log_of(1) + &cluster.log_of(2);
        log.contains("this old copy keeps its data").then_some(()).ok_or(log)
    })
    .await;

    let cli = Cli(Starling::of_node(&cluster, 5));
    assert!(cli.text(1, "doctor").contains("restore-copies"));
    cli.json(0, &format!("cluster restore-copies --cluster {id}"));
    for index in 1..=5 {
        eventually("every node is in the new cluster", || async {
            let now = cluster.status(index).await?.cluster;
            now.filter(|now| *now != id).ok_or(format!("n{index} is in {now:?}"))
        })
        .await;
    }
    for index in 1..=5 {
        cluster.wait_rebuilt(index).await;
    }
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    for key in keys {
        assert_eq!(texts(&carts.get(key).await.unwrap()), ["figs"]);
    }
}
