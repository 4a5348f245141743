//! A node that cannot serve, will soon stop serving, or would not start again says so in `doctor`, `/metrics` and `/readyz`.

use std::fs;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use starling_core::keyring::KeyPurpose;
use starling_proto::access::AccessRequest;
use starling_proto::control::InjectedFaults;
use starling_tests::{Cluster, Http, PATIENT_NODES, Starling, eventually, program};

const MINUTE: Duration = Duration::from_secs(60);
/// A put that fails unless its coordinator reaches all three primaries.
const STRICT_PUT: &str = "/buckets/carts/keys/alice?pw=all";

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_is_not_ready_until_each_running_member_has_connected_to_it() {
    let mut cluster = Cluster::start_with_relay(3).await;
    cluster.stop(3);
    cluster.refuse_connections(Some((1, 3)));
    cluster.launch(3);
    let waiting = wait_for_probe(cluster.http(3), |status, text| status == 200 || text.contains("from n1 since")).await;
    assert!(waiting.contains("[-] peers: it has had no connection from n1 since its start"), "{waiting}");

    cluster.refuse_connections(None);
    wait_ready(cluster.http(3)).await;
    cluster.http(1).put(STRICT_PUT, "figs").await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn once_a_node_is_ready_at_a_new_address_the_writes_of_its_peers_reach_it() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let moved = |address: SocketAddr| SocketAddr::from(([127, 0, 0, 2], address.port()));
    let (listen, http) = (moved(cluster.address(3).parse().unwrap()), moved(cluster.http(3).0));
    cluster.kill(3);
    let mut node = Command::new(program("starling-node"));
    node.args(["--name", "n3", "--zone", "z3", "--listen", &listen.to_string(), "--http-listen", &http.to_string()]);
    let _node = Process(node.arg("--data-dir").arg(cluster.data_dir(3)).stderr(Stdio::null()).spawn().unwrap());

    wait_ready(Http::at(http)).await;
    for peer in [1, 2] {
        cluster.http(peer).put(STRICT_PUT, "figs").await.expect(204);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_start_at_once_get_ready_without_a_dead_one() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill_all();
    cluster.launch(1);
    cluster.launch(2);
    for index in [1, 2] {
        wait_ready(cluster.http(index)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_side_of_a_partition_without_a_quorum_leaves_the_load_balancer() {
    let cluster = Cluster::start_with_relay(3).await;
    wait_ready(cluster.http(3)).await;
    cluster.cut(&[3]);
    wait_for_problem(&cluster, 3, "cut_off").await;
    cluster.http(3).get("/readyz").await.expect_saying(503, "[-] peers: it does not reach n1, n2");
    cluster.http(3).get("/readyz?exclude=peers").await.expect(200);
    cluster.http(1).get("/readyz").await.expect(200);
    cluster.heal();
    wait_ready(cluster.http(3)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_and_a_wrong_clock_fail_the_doctor_and_leave_the_node_ready() {
    let cluster = Cluster::start_with_flags(3, &["--chaos", "--max-clock-drift", "2s"]).await;
    let control = cluster.control(2).await.unwrap();
    for (faults, problem, finding) in [
        (InjectedFaults { disk_full: true, ..InjectedFaults::default() }, "disk_full", "n2 is full"),
        (InjectedFaults { disk_full: true, ..InjectedFaults::default() }, "disk_full", "no room even for deletes"),
        (InjectedFaults { clock_ms: 8000, ..InjectedFaults::default() }, "clock_skew", "exceeds `max_clock_drift`"),
    ] {
        // Inject the faults again at each attempt, because a node drops faults that are not renewed.
        eventually("the metric and the doctor show the problem", || async {
            control.inject_faults(Some(faults.clone()), MINUTE).await.unwrap();
            has_problem(&cluster, 2, problem, true).await?;
            let doctor = Starling::of(&cluster).run(&["doctor", "-o", "json"]);
            (doctor.code == Some(1) && doctor.text().contains(finding)).then_some(()).ok_or(doctor.text())
        })
        .await;
        cluster.http(2).get("/readyz").await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_does_not_end_fails_the_doctor_and_leaves_the_node_ready_for_reads() {
    let cluster = Cluster::start_with_flags(1, &["--chaos"]).await;
    let (control, http) = (cluster.control(1).await.unwrap(), cluster.http(1));
    let hanging = InjectedFaults { slow_disk: 10 * MINUTE, ..InjectedFaults::default() };
    control.inject_faults(Some(hanging.clone()), MINUTE).await.unwrap();
    http.put(STRICT_PUT, "figs").await.expect(503);
    eventually("the metric shows the stall", || async {
        control.inject_faults(Some(hanging.clone()), MINUTE).await.unwrap();
        has_problem(&cluster, 1, "writes_stalled", true).await
    })
    .await;
    assert_doctor(&cluster, 1, "n1: its store has finished no write for");
    http.get("/readyz").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_and_a_nearly_full_disk_fail_the_doctor() {
    let mut cluster = Cluster::start(1).await;
    assert_doctor(&cluster, 0, "no node is excluded");
    Starling::of(&cluster).json(0, &["node", "drain", "n1"]);
    assert_doctor(&cluster, 1, "n1 is drained");
    has_problem(&cluster, 1, "drained", true).await.unwrap();

    let free = cluster.status(1).await.unwrap().disk_free_bytes.unwrap();
    cluster.stop(1);
    cluster.set_flags(&["--disk-reserve", &(free / 3 * 2).to_string()]);
    cluster.restart(1).await;
    wait_for_problem(&cluster, 1, "disk_low").await;
    assert_doctor(&cluster, 1, "are free on its disk");
    wait_ready(cluster.http(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn whatever_would_fail_the_next_start_fails_the_doctor_now() {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("starling.toml");
    fs::write(&config, "max_siblings = 9\n").unwrap();
    let cluster = Cluster::builder(1).secure().flags(&["--config", config.to_str().unwrap()]).start().await;
    wait_ready(cluster.http(1)).await;
    let (identity, users) = (cluster.data_dir(1).join("STARLING"), cluster.data_dir(1).join("security.json"));
    eventually("the users are stored", || async {
        let text = fs::read_to_string(&users).unwrap_or_default();
        text.contains("\"is_complete\":true").then_some(()).ok_or_else(String::new)
    })
    .await;
    let missing = |key: &str| Some(format!("{key} = \"{}/missing/file\"", folder.path().display()));
    let issuer = "oidc_issuer = \"https://issuer.invalid\"\noidc_audience = \"starling\"\n";
    for (file, content, reason) in [
        (&config, Some("max_sibling = 9".to_owned()), "max_sibling"),
        (&config, None, "cannot read"),
        (&config, missing("tls_key_file"), "missing/file"),
        (&config, missing("audit_file"), "audit_file"),
        (&config, missing("oidc_keys").map(|keys| format!("{issuer}{keys}")), "missing/file"),
        (&identity, None, "has lost its identity"),
        (&users, Some("{".to_owned()), "is damaged"),
    ] {
        let kept = folder.path().join("kept");
        fs::copy(file, &kept).unwrap();
        content.map_or_else(|| fs::remove_file(file), |content| fs::write(file, content)).unwrap();
        let report = assert_doctor(&cluster, 1, "n1: it would not start again: ");
        assert!(report.contains(reason), "no `{reason}` in {report}");
        has_problem(&cluster, 1, "would_not_start", true).await.unwrap();
        cluster.http(1).get("/readyz").await.expect(200);
        fs::copy(&kept, file).unwrap();
    }
    fs::write(&config, "max_siblings = 10\n").unwrap();
    assert_doctor(&cluster, 0, "no node reports that it would not start again");
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_nearly_used_up_its_descriptors_fails_the_doctor() {
    let cluster = Cluster::start(1).await;
    let mut connections = Vec::new();
    for _ in 0..300 {
        let mut connection = cluster.http(1).connect().await.unwrap();
        connection.send("GET", "/livez", &[], "").await.unwrap();
        connections.push(connection);
    }
    let pid = cluster.pid(1).to_string();
    let limit = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().count() + 20;
    assert!(Command::new("prlimit").args(["--pid", &pid, &format!("--nofile={limit}:")]).status().unwrap().success());
    assert_doctor(&cluster, 1, &format!("files and connections open, and its limit is {limit}"));
    has_problem(&cluster, 1, "descriptors_low", true).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_warns_then_fails_the_doctor_then_takes_its_node_out_of_service() {
    let cluster = Cluster::start_secure(1).await;
    wait_ready(cluster.http(1)).await;
    // Each certificate is backdated by an hour, which counts towards its lifetime.
    for (left, code, problem) in [
        (24 * 60 * MINUTE, 0, None),
        (15 * MINUTE, 0, Some("certificate_overdue")),
        (5 * MINUTE, 1, Some("certificate_expiring")),
    ] {
        let expires = cluster.certs().renew("node-n1", left).unwrap().expires;
        let status = eventually("the node has loaded the certificate", || async {
            let status = cluster.status(1).await?;
            let loaded = status.security().and_then(|security| security.certificate_expires);
            (loaded == Some(expires)).then_some(()).ok_or(format!("{loaded:?}"))?;
            cluster.status(1).await
        });
        assert_eq!(status.await.problems(), Some(Vec::from_iter(problem)));
        assert_doctor(&cluster, code, problem.map_or("are valid until", |_| "node-n1.crt expires in"));
        cluster.http(1).get("/readyz").await.expect(200);
    }

    // Open the connection while the certificate is still valid, and keep it. That mimics a real probe, which does not
    // verify the certificate.
    let probe = tokio::sync::Mutex::new(cluster.http(1).connect().await.unwrap());
    let get = async |path| probe.lock().await.send("GET", path, &[], "").await.unwrap();
    let renew = || cluster.certs().renew("node-n1", Duration::from_secs(3)).unwrap();
    renew();
    eventually("the certificate has expired", || async {
        // The certificate lasts three seconds. A slow node may load it too late and refuse it, so renew it again.
        if get("/metrics").await.text().contains("problem=\"certificate_files_unusable\"} 1") {
            renew();
        }
        let reply = get("/readyz").await;
        (reply.status == 503 && reply.text().contains("node-n1.crt has expired")).then_some(()).ok_or(reply.text())
    })
    .await;
    assert!(
        get("/metrics").await.text().contains("starling_problem{impact=\"down\",problem=\"certificate_invalid\"} 1")
    );
    assert_ne!(Starling::of(&cluster).run(&["doctor"]).code, Some(0));

    cluster.certs().renew("node-n1", 24 * 60 * MINUTE).unwrap();
    wait_ready(cluster.http(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_shows_a_key_rotation_that_has_stopped_before_the_switch() {
    let cluster = Cluster::start_secure(1).await;
    cluster.change_access(AccessRequest::AddKey(KeyPurpose::Gossip)).await;
    assert_doctor(&cluster, 0, "but gossip key 1 is still in use");
    has_problem(&cluster, 1, "key_rotation_unfinished", true).await.unwrap();
    Starling::of(&cluster).json(0, &["cluster", "gossip-key", "rotate"]);
    has_problem(&cluster, 1, "key_rotation_unfinished", false).await.unwrap();
}

/// A process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Runs `starling doctor`, checks its exit code and that it reports `finding`, and returns the report.
#[track_caller]
fn assert_doctor(cluster: &Cluster, code: i32, finding: &str) -> String {
    let report = Starling::of(cluster).json(code, &["doctor"]).to_string();
    assert!(report.contains(finding), "no `{finding}` in {report}");
    report
}

async fn has_problem(cluster: &Cluster, index: usize, problem: &str, expected: bool) -> Result<(), String> {
    let metrics = cluster.http(index).get("/metrics").await.text();
    let series = format!("problem=\"{problem}\"}} {}", u8::from(expected));
    metrics.contains(&series).then_some(()).ok_or(format!("there is no {series}"))
}

async fn wait_for_problem(cluster: &Cluster, index: usize, problem: &str) {
    eventually("the metric shows the problem", || has_problem(cluster, index, problem, true)).await;
}

pub async fn wait_ready(http: Http) {
    wait_for_probe(http, |status, _| status == 200).await;
}

/// Waits until `/readyz` answers as expected, and returns its text.
async fn wait_for_probe(http: Http, is_expected: impl Fn(u16, &str) -> bool) -> String {
    eventually("/readyz answers as expected", || async {
        let reply = http.connect().await?.send("GET", "/readyz", &[], "").await?;
        if is_expected(reply.status, &reply.text()) { Ok(reply.text()) } else { Err(reply.text()) }
    })
    .await
}
