//! Nodes on small disks that really fill up. Deletes, expiry and new nodes each make room again, without a restart.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use starling_core::change::Change;
use starling_tests::{Cluster, Http, PATIENT_NODES, SmallDisk, Starling, eventually, level, text};

const MIB: usize = 1 << 20;
const DISK: usize = 72 * MIB;
/// The usable space of a disk, after the reserve in [`FLAGS`].
const ROOM: usize = 52 * MIB;
const FLAGS: [&str; 6] = ["--disk-reserve", "20MiB", "--write-buffer", "512KiB", "--expiry-margin", "1s"];
const VALUE: usize = 128 << 10;
/// The number of values that must fit on a disk, allowing for RocksDB's other files. A refusal with fewer values only
/// means that compactions are behind.
const MIN_VALUES: usize = (ROOM - 12 * MIB) / VALUE;

fn flags(reap_after: &'static str) -> Vec<&'static str> {
    [&FLAGS[..], &PATIENT_NODES, &["--reap-after", reap_after]].concat()
}

/// Starts a cluster whose members have small disks, while the spare nodes use the normal disk. Returns `None` where
/// mounting is not permitted.
async fn start(members: usize, nodes: usize) -> Option<(Cluster, Vec<SmallDisk>)> {
    let disks: Vec<SmallDisk> = (0..members).map(|_| SmallDisk::mount(DISK as u64)).collect::<Option<_>>()?;
    let mut cluster = Cluster::builder(nodes).members(members).flags(&flags("1h")).create();
    for (index, disk) in (1..).zip(&disks) {
        let (link, data) = (cluster.data_dir(index), disk.path().join("data"));
        std::fs::create_dir_all(link.parent().unwrap()).unwrap();
        std::fs::create_dir(&data).unwrap();
        std::os::unix::fs::symlink(data, link).unwrap();
    }
    cluster.start_all().await;
    cluster.init(BTreeMap::new()).await;
    Some((cluster, disks))
}

/// Writes incompressible values to all replicas, under the keys `k0`, `k1` and so on. It uses HTTP, because a client would repeat
/// a refused write until its deadline.
struct Writer {
    node: Http,
    ttl: &'static str,
    value: Bytes,
    written: AtomicUsize,
}

impl Writer {
    fn new(cluster: &Cluster, ttl: &'static str) -> Writer {
        let mut value = vec![0; VALUE];
        aws_lc_rs::rand::fill(&mut value).unwrap();
        Writer { node: cluster.http(1), ttl, value: value.into(), written: AtomicUsize::new(0) }
    }

    /// Writes until a value is refused, and returns the total number of values written.
    async fn fill(&self) -> usize {
        eventually("the disks are full", || async {
            let refusal = self.write_up_to(usize::MAX).await.unwrap_err();
            Some(self.written.load(Ordering::Relaxed)).filter(|written| *written >= MIN_VALUES).ok_or(refusal)
        })
        .await
    }

    async fn write_up_to(&self, count: usize) -> Result<(), String> {
        for number in self.written.load(Ordering::Relaxed)..count {
            let path = format!("/buckets/files/keys/k{number}?w=all&ttl={}", self.ttl);
            let reply = self.node.send("PUT", &path, &[("Idempotency-Key", &path)], self.value.clone()).await;
            if reply.status != 204 {
                return Err(reply.expect_saying(503, "disk full").text());
            }
            self.written.store(number + 1, Ordering::Relaxed);
        }
        Ok(())
    }
}

async fn wait_until_smaller(cluster: &Cluster, index: usize, bytes: usize) {
    eventually("the store has given space back", || async {
        let used = cluster.status(index).await?.disk_used_bytes;
        if used < bytes as u64 { Ok(()) } else { Err(format!("n{index} uses {used} bytes")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_cluster_takes_deletes_and_then_writes_again() {
    let Some((mut cluster, _disks)) = start(3, 3).await else { return };
    let (writer, files) = (Writer::new(&cluster, "never"), cluster.patient_client().await.bucket("files").unwrap());
    let full = writer.fill().await;
    for number in (0..full).step_by(2) {
        files.delete(format!("k{number}")).r(level("all")).w(level("all")).await.unwrap();
    }
    cluster.kill(2);
    cluster.restart(2).await;

    let count = full + full * 3 / 8;
    assert!(count * VALUE > ROOM, "without the space of the deleted values, these would not fit");
    eventually("the cluster takes new values", || writer.write_up_to(count)).await;
    for number in 0..count {
        let got = files.get(format!("k{number}")).await.unwrap();
        let is_kept = number >= full || number % 2 == 1;
        assert_eq!(got.values().next().map(|value| value[..] == writer.value), is_kept.then_some(true), "k{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_on_a_disk_full_of_expired_values_frees_it() {
    let Some((mut cluster, _disks)) = start(1, 1).await else { return };
    Writer::new(&cluster, "1s").fill().await;
    cluster.kill(1);
    cluster.set_flags(&flags("1s"));
    cluster.restart(1).await;
    wait_until_smaller(&cluster, 1, ROOM / 8).await;
    Writer::new(&cluster, "never").write_up_to(10).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_that_would_fill_a_disk_is_committed_only_on_request() {
    let mut cluster = Cluster::builder(2).members(1).start().await;
    cluster.patient_client().await.bucket("files").unwrap().put("k", "v").await.unwrap();
    cluster.stop(2);
    cluster.set_flags(&["--disk-reserve", "1000TiB"]);
    cluster.launch(2);
    let starling = Starling::of(&cluster);
    eventually("the plan has the disk space of n2", || async {
        starling.run(&["cluster", "unstage"]);
        let plan = starling.run(&["cluster", "join", "n2"]).text();
        if plan.contains("n2 would receive") { Ok(()) } else { Err(plan) }
    })
    .await;

    for command in [&["cluster", "commit", "-y"][..], &["cluster", "apply", "n1,n2", "-y"]] {
        let refusal = starling.error(1, command);
        assert!(text(&refusal["message"]).contains("has room for only"), "{refusal}");
        assert!(text(&refusal["hint"]).contains("--allow-full-disk"), "{refusal}");
    }
    starling.json(0, &["cluster", "join", "n2"]);
    assert_eq!(starling.json(0, &["cluster", "commit", "--allow-full-disk"])["version"], 2);
}

/// Each zone gets a second node, which takes over half of its data.
#[tokio::test(flavor = "multi_thread")]
async fn new_nodes_free_the_disks_of_a_full_cluster() {
    let Some((cluster, _disks)) = start(3, 6).await else { return };
    let writer = Writer::new(&cluster, "never");
    let full = writer.fill().await;
    cluster.change(1, [4, 5, 6].map(|index| Change::Join { name: Cluster::name(index), weight: 1 }).into()).await;
    for index in 1..=3 {
        wait_until_smaller(&cluster, index, full * VALUE * 3 / 4).await;
    }
    eventually("the cluster takes new values", || writer.write_up_to(full + 10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_reads_from_a_node_whose_disk_is_full_to_the_last_byte() {
    let Some((mut cluster, disks)) = start(2, 2).await else { return };
    cluster.client().await.bucket("carts").unwrap().put("alice", "1 apple").w(level("all")).await.unwrap();
    disks[0].fill();
    cluster.stop(2);
    cluster.restart(2).await;
    let cart = eventually("n2 reads both replicas", || async {
        let reply = cluster.http(2).get("/buckets/carts/keys/alice?pr=all").await;
        if reply.status == 200 { Ok(reply.text()) } else { Err(reply.text()) }
    })
    .await;
    assert_eq!(cart, "1 apple");
}
