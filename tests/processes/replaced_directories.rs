//! A different node starts under the name of a member. It replaces the member only after a long time or when an
//! operator confirms it. A member that was replaced by mistake gets its place back, with its data.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use futures::{StreamExt, stream};
use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_proto::control::NodeStanding;
use starling_tests::{Bucket, Cluster, Recorder, Starling, blocking, eventually, level, list, program, text};

const KEYS: usize = 300;
const AS_IN_PRODUCTION: [&str; 2] = ["--replace-disk-after", "30min"];

/// A node that was started by hand, and not by the harness.
pub struct NodeByHand(Child);

impl NodeByHand {
    /// Starts a node on the port of node `at`, which has to be down.
    pub fn start(cluster: &Cluster, at: usize, name: &str, zone: &str, data_dir: &Path) -> NodeByHand {
        NodeByHand::spawn(&mut NodeByHand::command(cluster, at, name, zone, data_dir))
    }

    pub fn command(cluster: &Cluster, at: usize, name: &str, zone: &str, data_dir: &Path) -> Command {
        let seeds = cluster.addresses().join(",");
        let mut command = Command::new(program("starling-node"));
        command.args(["--name", name, "--zone", zone, "--listen", cluster.address(at), "--seeds", &seeds]);
        command.args(AS_IN_PRODUCTION).arg("--data-dir").arg(data_dir);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    pub fn spawn(command: &mut Command) -> NodeByHand {
        NodeByHand(blocking(|| command.spawn().unwrap()))
    }

    /// Starts a stranger under the name n2, in another zone and at the address of node 4.
    fn stranger(cluster: &Cluster) -> NodeByHand {
        NodeByHand::start(cluster, 4, "n2", "elsewhere", &cluster.data_dir(4).with_extension("stranger"))
    }
}

impl Drop for NodeByHand {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Starts three members with data, and leaves the port of node 4 free.
async fn start_with_data(recorder: &Recorder) -> (Cluster, Bucket) {
    let mut cluster = Cluster::start_with_spares_and_flags(3, 4, &AS_IN_PRODUCTION).await;
    cluster.kill(4);
    cluster.mark_left(4);
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    write(&bucket, "first", KEYS).await;
    (cluster, bucket)
}

async fn write(bucket: &Bucket, prefix: &str, keys: usize) {
    let put = |n: usize| async move { drop(bucket.put(format!("{prefix} {n}"), "v").w(level("all")).await.unwrap()) };
    stream::iter(0..keys).for_each_concurrent(32, put).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_under_the_name_of_a_stopped_member_does_not_replace_it() {
    let recorder = Recorder::default();
    let (mut cluster, _) = start_with_data(&recorder).await;
    cluster.stop(2);
    cluster.wait_noticed_dead(2).await;
    let stranger = NodeByHand::stranger(&cluster);
    let reason = cluster.wait_excluded_because(4, "may still come back").await;
    assert!(reason.contains("`starling node replace-disk n2`") && reason.contains("30m"), "{reason}");
    assert!(reason.contains("zone elsewhere instead of"), "{reason}");
    let status = Starling::of_node(&cluster, 1).json(0, &["cluster", "status"]);
    let waits =
        |node: &serde_json::Value| node["state"] == "excluded" && text(&node["reason"]).contains("may still come back");
    assert!(list(&status["nodes"]).iter().any(waits), "{status}");

    cluster.restart(2).await;
    assert_eq!(cluster.status(2).await.unwrap().counters["filling_partitions"], 0, "n2 has lost nothing");
    cluster.wait_excluded_because(4, "another node named `n2` is alive").await;
    drop(stranger);
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_replaced_by_mistake_gets_its_place_back_with_its_data() {
    let recorder = Recorder::default();
    let (mut cluster, bucket) = start_with_data(&recorder).await;
    let starling = Starling::of_node(&cluster, 1);
    cluster.stop(2);
    cluster.wait_noticed_dead(2).await;
    let _stranger = NodeByHand::stranger(&cluster);
    cluster.wait_excluded_because(4, "may still come back").await;
    // The operator believes that the disk of n2 is lost.
    let replaced = starling.json(0, &["node", "replace-disk", "n2"]);
    assert_eq!((text(&replaced["node"]), text(&replaced["address"])), ("n2", cluster.address(4)));
    eventually("the stranger has all data", || async {
        let status = cluster.status(4).await?;
        let is_connected =
            cluster.status(1).await?.connected.len() == 2 && cluster.status(3).await?.connected.len() == 2;
        let is_complete =
            status.standing == NodeStanding::Serving && status.counters["filling_partitions"] == 0 && is_connected;
        if is_complete { Ok(()) } else { Err(format!("{:?}", status.standing)) }
    })
    .await;
    write(&bucket, "later", 10).await;

    cluster.launch(2);
    let command = format!("starling node replace-disk {}", cluster.address(2));
    let reason = cluster.wait_excluded_because(2, &command).await;
    assert!(reason.contains("gives this node its place back, with its data"), "{reason}");
    eventually("the other members see both", || async {
        let status = starling.run(&["cluster", "status"]).text();
        if status.contains("a second n2 runs") { Ok(()) } else { Err(status) }
    })
    .await;
    let doctor = starling.json(1, &["doctor"]);
    assert!(doctor.to_string().contains(&command), "{doctor}");
    let back = starling.json(0, &["node", "replace-disk", cluster.address(2)]);
    assert_eq!(text(&back["node"]), "n2");
    cluster.wait_rebuilt(2).await;
    let status = cluster.status(2).await.unwrap();
    assert_eq!(status.run.directory.to_string(), text(&back["directory"]));
    assert!(status.counters["objects_filled"] < KEYS as u64 / 2, "it has kept its data: {:?}", status.counters);
    let reason = cluster.wait_excluded(4).await;
    assert!(reason.contains("If not, stop this node"), "{reason}");
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    cluster.verify(2).await;
}
