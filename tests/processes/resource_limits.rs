//! Too few file descriptors, a read-only directory, a full disk: the node reports the problem and what to do about it. A log
//! that cannot be written does not disturb it.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use starling_client::{Client, ControlClient};
use starling_core::quorum::ReplicaCount;
use starling_core::token::PartitionCount;
use starling_proto::control::Init;
use starling_tests::{Cluster, DirectClient, SmallDisk, Starling, eventually, level, list, program, texts};

/// The id of an unprivileged user.
const NOBODY: u32 = 65534;

/// A command that starts a node from a shell, after the shell has run `setup`, for example `ulimit -n 600;`.
fn node(setup: &str, data: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{setup} exec \"$0\" \"$@\""), program("starling-node").to_str().unwrap()]);
    // Derive the port from the process id, which differs for each test. The range lies above the ports of test clusters
    // and below the ephemeral ports.
    let port = 32_000 + std::process::id() % 700;
    shell.args(["--name", "n1", "--listen", &format!("127.0.0.1:{port}"), "--data-dir", data.to_str().unwrap()]);
    shell.stdin(Stdio::null());
    shell
}

fn address_of(node: &Command) -> String {
    node.get_args().skip_while(|arg| *arg != "--listen").nth(1).unwrap().to_str().unwrap().to_owned()
}

fn refusal(mut command: Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    let errors = String::from_utf8_lossy(&stderr).into_owned();
    assert_eq!(status.code(), Some(1), "{}{errors}", String::from_utf8_lossy(&stdout));
    errors
}

#[test]
fn with_too_few_file_descriptors_a_node_refuses_to_start() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let error = refusal(node("ulimit -n 600;", &data));
    assert!(error.contains("may have 600 files and connections open at once"), "{error}");
    assert!(error.contains("raise the limit with `ulimit -n`"), "{error}");
    assert!(!data.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn with_few_file_descriptors_a_node_starts_and_accepts_fewer_clients() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let mut command = node("ulimit -n 1300;", &dir.path().join("data"));
    let _running = Running(command.stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap());
    eventually("the node has started and logged the limit", || {
        let text = std::fs::read_to_string(&log).unwrap();
        let both = text.contains("fewer clients are accepted") && text.contains("started");
        async move { if both { Ok(()) } else { Err(text) } }
    })
    .await;
}

/// A node that is killed at the end of its test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

#[test]
fn a_file_of_root_in_the_data_directory_is_reported_with_the_command_that_mends_it() {
    let mut version = Command::new(program("starling-node"));
    if !version.arg("--version").uid(NOBODY).output().is_ok_and(|output| output.status.success()) {
        return eprintln!(
            "skipped: only root can leave files of root behind, where another user can start the programs"
        );
    }
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    std::fs::create_dir(&data).unwrap();
    for readable in [dir.path(), &data] {
        std::fs::set_permissions(readable, Permissions::from_mode(0o755)).unwrap();
    }
    let mut node = node("", &data);
    node.uid(NOBODY).gid(NOBODY);
    let error = refusal(node);
    let data = data.display();
    assert!(error.contains(&format!("{data} belongs to root")), "{error}");
    assert!(error.contains(&format!("`sudo chown -R {NOBODY}:{NOBODY} '{data}'`")), "{error}");
}

#[test]
fn a_read_only_data_directory_is_reported_with_its_path() {
    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().to_str().unwrap().to_owned();
    let data = dir.path().join("data");
    let as_root = |script: &str| {
        let mut command = node("", &data);
        let mut unshared = Command::new("unshare");
        unshared.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(command.get_program());
        unshared.args(command.get_args()).stdin(Stdio::null());
        command.stdin(Stdio::null());
        unshared
    };
    let can = Command::new("unshare").args(["--map-root-user", "--mount", "true"]).output();
    if !can.is_ok_and(|can| can.status.success()) {
        eprintln!("skipped: this machine does not allow mounts in a user namespace");
        return;
    }
    let error = refusal(as_root(&format!("mount -t tmpfs -o ro none {mount} && exec \"$0\" \"$@\"")));
    assert!(error.contains("cannot use data directory") && error.contains("Read-only file system"), "{error}");
    assert!(error.contains(data.to_str().unwrap()), "{error}");
}

/// A reserve larger than any disk makes all disks full.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_full_disk_refuses_writes_and_serves_reads_until_there_is_space() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let carts = client.bucket("carts").unwrap();
    carts.put("alice", "1 apple").w(level("all")).await.unwrap();
    let full = |index: usize| {
        let cluster = &cluster;
        async move { cluster.status(index).await.map(|status| status.counters["disk_full"]).unwrap_or_default() }
    };
    assert_eq!(full(1).await, 0);
    for index in 1..=3 {
        cluster.stop(index);
        cluster.set_flags(&["--disk-reserve", "1000TiB"]);
        cluster.restart(index).await;
    }
    let starling = Starling::of(&cluster);
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["1 apple"]);
    let refused = carts.put("alice", "2 apples").await.unwrap_err();
    assert!(refused.to_string().contains("disk full up to the reserve"), "{refused}");
    let status = starling.json(0, &["cluster", "status"]);
    for node in list(&status["nodes"]) {
        assert_eq!(node["state"], "full", "{node}");
    }
    cluster.stop(1);
    cluster.set_flags(&[]);
    cluster.restart(1).await;
    assert_eq!(starling.json(0, &["node", "info", "n1"])["nodes"][0]["state"], "serving");
    eventually("one disk has space", || async {
        carts.put("alice", "3 apples").w(level("1")).await.map_err(|error| error.to_string())
    })
    .await;
}

/// Another program fills the node's disk to the last byte.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_killed_on_a_full_disk_starts_again_and_serves_reads() {
    let Some(disk) = SmallDisk::mount(256 << 20) else { return };
    let mut cluster = Cluster::start_with_flags(1, &["--disk-reserve", "64MiB"]).await;
    let client = cluster.client().await;
    let carts = client.bucket("carts").unwrap();
    cluster.stop(1);
    let data = cluster.data_dir(1);
    let moved = Command::new("mv").args([&data, &disk.path().join("data")]).status().unwrap();
    assert!(moved.success());
    std::os::unix::fs::symlink(disk.path().join("data"), &data).unwrap();
    cluster.restart(1).await;
    carts.put("alice", "1 apple").await.unwrap();

    disk.fill();
    let refused = carts.put("alice", "2 apples").await.unwrap_err();
    assert!(refused.to_string().contains("disk full up to the reserve"), "{refused}");
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["1 apple"]);
    cluster.kill(1);
    cluster.restart(1).await;
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["1 apple"]);
    let refused = carts.put("alice", "2 apples").await.unwrap_err();
    assert!(refused.to_string().contains("disk full up to the reserve"), "{refused}");
    assert_eq!(Starling::of(&cluster).json(0, &["node", "info", "n1"])["nodes"][0]["state"], "full");

    disk.free();
    eventually("the node takes writes again", || async {
        carts.put("alice", "3 apples").await.map(drop).map_err(|error| error.to_string())
    })
    .await;
}

/// This happens if the log is a file on a full disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_write_its_log_still_runs() {
    let dir = tempfile::tempdir().unwrap();
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let mut command = node("", &dir.path().join("data"));
    let address = address_of(&command);
    let _running = Running(command.stderr(full).spawn().unwrap());
    eventually("the node answers", || async {
        DirectClient::dial(&address).await.map(drop).map_err(|error| error.to_string())
    })
    .await;
}

/// A pipe holds 64 KiB, which debug lines fill within a few requests.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_log_nobody_reads_answers_requests_and_stops() {
    const PUTS: usize = 300;
    let dir = tempfile::tempdir().unwrap();
    let mut command = node("", &dir.path().join("data"));
    let address = address_of(&command);
    let mut running = Running(command.args(["--log", "debug"]).stderr(Stdio::piped()).spawn().unwrap());
    let init = Init {
        members: vec!["n1".parse().unwrap()],
        weights: BTreeMap::new(),
        partitions: PartitionCount::try_from(64).unwrap(),
        replicas: ReplicaCount::DEFAULT,
        buckets: BTreeMap::new(),
    };
    eventually("the node forms a cluster", || async {
        let formed =
            async { ControlClient::connect(&address).await?.init(init.clone(), Duration::from_secs(30)).await };
        formed.await.map_err(|error| error.to_string())
    })
    .await;
    let client = eventually("the node serves", || async {
        Client::connect([address.clone()]).await.map_err(|error| error.to_string())
    })
    .await;
    let carts = client.bucket("carts").unwrap();
    for number in 0..PUTS {
        carts.put(format!("k{number}"), "apples").await.unwrap();
    }

    let pid = Pid::from_raw(i32::try_from(running.0.id()).unwrap()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    let ended = eventually("the node stops", || {
        let ended = running.0.try_wait().unwrap();
        async move { ended.ok_or_else(|| "it still runs".to_owned()) }
    })
    .await;
    assert!(ended.success(), "{ended}");
    let mut log = Vec::new();
    running.0.stderr.take().unwrap().read_to_end(&mut log).unwrap();
    let logged = String::from_utf8_lossy(&log).matches("coordinated a write").count();
    assert!(logged < PUTS, "the pipe was not full, so this tested nothing");
}
