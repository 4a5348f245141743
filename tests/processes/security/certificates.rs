//! A node's certificates: certificates from other tools, renewal while the node serves, expiry, and file permissions.

#[path = "../../../security/tests/tls/openssl.rs"]
pub(super) mod openssl;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_client::{ClientFiles, ClientTls, ControlClient, Login};
use starling_core::wall::WallTime;
use starling_security::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, Folder};
use starling_tests::{Cluster, Load, Recorder, Starling, blocking, eventually, level, program, texts};

use self::openssl::{AUTHORITY, EC_SEC1, LEAF, Openssl, RSA_PKCS1, RSA_PKCS8};
use crate::security::WITHIN;

const DAY: Duration = Duration::from_secs(86_400);
const EXPIRY: &str = "starling_certificate_expiry_timestamp_seconds";
const RELOADED: &str = "reloaded the certificates";

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_runs_on_certificates_of_openssl() {
    let mut cluster = Cluster::builder(3).create();
    let openssl = Openssl(cluster.certs().path().to_owned());
    fs::remove_dir_all(&openssl.0).and_then(|()| fs::create_dir(&openssl.0)).unwrap();
    blocking(|| {
        openssl.root("nodes-authority", RSA_PKCS8);
        openssl.root("clients-authority", EC_SEC1);
        openssl.issue("middle", EC_SEC1, "/CN=middle", "nodes-authority", AUTHORITY);
        openssl.issue("node-n1", RSA_PKCS1, "/CN=n1", "nodes-authority", LEAF);
        openssl.issue("node-n2", EC_SEC1, "/CN=n2.example.com", "middle", "extendedKeyUsage=serverAuth,clientAuth");
        openssl.cat(&["node-n2.crt", "middle.crt"], "node-n2.crt");
        openssl.issue("node-n3", RSA_PKCS8, "/O=Example", "nodes-authority", "subjectAltName=DNS:n3.example.com");
        openssl.issue("client-root", RSA_PKCS1, "/CN=root", "clients-authority", "extendedKeyUsage=clientAuth");
    });
    cluster.set_flags(&["--tls-allow-root-ca", "on"]);
    cluster.set_tls("require");
    cluster.use_tls_with_root_ca();
    cluster.start_all().await;
    cluster.init(Default::default()).await;

    assert_all_replicas_serve(&cluster, "a").await;
    for index in 1..=3 {
        assert!(cluster.http(index).metric(EXPIRY).await > 0.0);
    }
    // The certificate of n2 shows that the CLI's CA is a root above another CA.
    let starling = Starling::of_node(&cluster, 2);
    let refusal = starling.error(7, &["whoami"]).to_string();
    assert!(refusal.contains("has the root `nodes-authority`") && refusal.contains("--tls-allow-root-ca"), "{refusal}");
    assert_eq!(starling.json(0, &["whoami", "--tls-allow-root-ca"])["user"], "root");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_start_if_it_trusts_the_root_above_its_ca() {
    let cluster = Cluster::builder(1).create();
    let openssl = Openssl(cluster.certs().path().to_owned());
    fs::remove_dir_all(&openssl.0).and_then(|()| fs::create_dir(&openssl.0)).unwrap();
    blocking(|| {
        openssl.root("nodes-authority", EC_SEC1);
        openssl.issue("middle", EC_SEC1, "/CN=middle", "nodes-authority", AUTHORITY);
        openssl.issue("node-n1", EC_SEC1, "/CN=n1", "middle", LEAF);
        openssl.cat(&["node-n1.crt", "middle.crt"], "node-n1.crt");
    });
    // The Debian package runs `config` before it restarts a node.
    for command in [&["config"][..], &[]] {
        let refusal = words(&refused_start(&cluster, command));
        assert!(
            refusal.contains("has the root `nodes-authority`") && refusal.contains("tls_allow_root_ca"),
            "{refusal}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_certificate_is_taken_while_connections_go_on_and_a_broken_one_is_not() {
    let cluster = Cluster::start_secure(1).await;
    let (native, mut http) = (cluster.control(1).await.unwrap(), cluster.http(1).connect().await.unwrap());
    let (file, pid) = (cluster.certs().node_files(&Cluster::name(1)).certificate, cluster.pid(1));
    let old = fs::read_to_string(&file).unwrap();
    assert!(shown_certificate(&cluster).contains(&old));

    let renewed = cluster.certs().renew("node-n1", 100 * DAY).unwrap();
    wait_expiry(&cluster, 1, renewed.expires).await;
    let new = fs::read_to_string(&file).unwrap();
    assert!(new != old && shown_certificate(&cluster).contains(&new));
    native.whoami(WITHIN).await.unwrap();
    assert_eq!(http.send("GET", "/metrics", &[], "").await.unwrap().status, 200);

    fs::write(&file, &new[..200]).unwrap();
    wait_logged(&cluster, 1, "node-n1.crt is damaged or cut off").await;
    assert!(shown_certificate(&cluster).contains(&new));
    cluster.control(1).await.unwrap().whoami(WITHIN).await.unwrap();
    native.whoami(WITHIN).await.unwrap();
    assert_eq!(cluster.pid(1), pid);

    let report = Starling::of(&cluster).json(1, &["doctor"]).to_string();
    assert!(report.contains("n1: it cannot load its changed") && report.contains("damaged or cut off"), "{report}");
    fs::write(&file, &new).unwrap();
    eventually("the problem has gone", || async {
        let doctor = Starling::of(&cluster).run(&["doctor"]);
        if doctor.code == Some(0) { Ok(()) } else { Err(doctor.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_authority_of_nodes_is_rotated_while_the_cluster_serves() {
    let mut cluster = Cluster::start_secure(3).await;
    let (certs, recorder) = (cluster.certs().clone(), Recorder::default());
    let load = Load::on(&cluster, &recorder).await;
    let copies = tempfile::tempdir().unwrap();
    for file in ["node-n3.crt", "node-n3.key"] {
        fs::copy(certs.path().join(file), copies.path().join(file)).unwrap();
    }
    let old = Folder::new(copies.path()).node_files(&Cluster::name(3));
    let files = ClientFiles { identity: Some((old.certificate, old.key)), ..certs.client_files(None) };
    let old_n3 = ClientTls::new(files, Login::Certificate).unwrap();

    certs.rotate_authority("nodes-authority", AUTHORITY_LIFETIME).unwrap();
    for index in 1..=3 {
        wait_logged(&cluster, index, RELOADED).await;
    }
    for index in 1..=3 {
        let renewed = certs.renew(&format!("node-n{index}"), CERTIFICATE_LIFETIME - DAY).unwrap();
        wait_expiry(&cluster, index, renewed.expires).await;
        load.wait_for_rounds(10).await;
        if index == 1 {
            // Restart a node to force new connections between old and new certificates. Connections that are already
            // open would prove nothing.
            cluster.stop(2);
            cluster.restart(2).await;
            assert_all_replicas_serve(&cluster, "mixed").await;
        }
    }
    let open = ControlClient::connect_over(&old_n3, cluster.address(1)).await.unwrap();

    certs.retire_old_authorities("nodes-authority").unwrap();
    for index in 1..=3 {
        eventually("the node refuses a certificate of the old authority", || async {
            match ControlClient::connect_over(&old_n3, cluster.address(index)).await {
                Err(error) if error.is_denied() => Ok(()),
                other => Err(format!("{:?}", other.err())),
            }
        })
        .await;
    }
    wait_closed(&open).await;
    cluster.stop(3);
    cluster.restart(3).await;
    assert_all_replicas_serve(&cluster, "rotated").await;
    load.wait_for_rounds(10).await;
    load.end().await;
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retired_client_ca_ends_its_native_and_http_connections() {
    let cluster = Cluster::start_secure(1).await;
    let certs = cluster.certs();
    let copies = tempfile::tempdir().unwrap();
    for file in ["nodes-authority.crt", "client-root.crt", "client-root.key"] {
        fs::copy(certs.path().join(file), copies.path().join(file)).unwrap();
    }
    let old_root = ClientTls::from_folder(copies.path(), "root").unwrap();
    let native = ControlClient::connect_over(&old_root, cluster.address(1)).await.unwrap();
    let mut http = cluster.http(1).over(old_root).connect().await.unwrap();

    certs.rotate_authority("clients-authority", AUTHORITY_LIFETIME).unwrap();
    wait_logged(&cluster, 1, RELOADED).await;
    certs.renew("client-root", CERTIFICATE_LIFETIME).unwrap();
    native.whoami(WITHIN).await.unwrap();
    assert_eq!(http.send("GET", "/metrics", &[], "").await.unwrap().status, 200);

    certs.retire_old_authorities("clients-authority").unwrap();
    wait_closed(&native).await;
    wait_logged(&cluster, 1, "closing the connections whose CA is no longer trusted").await;
    assert!(http.send("GET", "/metrics", &[], "").await.is_err());
    let renewed = ClientTls::from_folder(certs.path(), "root").unwrap();
    ControlClient::connect_over(&renewed, cluster.address(1)).await.unwrap().whoami(WITHIN).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiring_certificate_is_warned_of_until_it_is_renewed() {
    let cluster = Cluster::start_secure(3).await;
    let starling = Starling::of(&cluster);
    let reports = || [&["doctor"][..], &["cluster", "status"]].map(|command| words(&starling.run(command).text()));
    // A new certificate is backdated by an hour, so the remaining 15 minutes are less than a quarter of its lifetime.
    let overdue = Duration::from_secs(15 * 60);

    let expires = cluster.certs().renew("node-n2", overdue).unwrap().expires;
    wait_expiry(&cluster, 2, expires).await;
    wait_logged(&cluster, 2, "node-n2.crt expires in").await;
    assert!(!cluster.log_of(1).contains("expires in"));
    assert_eq!(cluster.http(2).metric(EXPIRY).await, (expires.0 / 1000) as f64);
    let warnings = ["n2: the certificate `n2` in", "the certificate of n2, or of one of its authorities, expires in"];
    for (report, warning) in reports().iter().zip(warnings) {
        assert!(report.contains(warning) && report.matches("expires in").count() == 1, "{report}");
    }

    wait_expiry(&cluster, 2, cluster.certs().renew("node-n2", DAY).unwrap().expires).await;
    for report in reports() {
        assert!(!report.is_empty() && !report.contains("expires in"), "{report}");
    }

    cluster.certs().renew("client-root", DAY).unwrap();
    assert_eq!(starling.run(&["whoami"]).stderr, "");
    cluster.certs().renew("client-root", overdue).unwrap();
    for command in [&["doctor"][..], &["cluster", "status"], &["whoami"]] {
        let note = words(&starling.run(command).stderr);
        assert!(note.contains("the certificate of this login expires in"), "{note}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_others_can_read_is_refused_with_the_command_to_run() {
    let mut cluster = Cluster::builder(1).secure().create();
    let node_key = cluster.certs().node_files(&Cluster::name(1)).key;
    let client_key = cluster.certs().path().join("client-root.key");
    for key in [&node_key, &client_key] {
        fs::set_permissions(key, fs::Permissions::from_mode(0o644)).unwrap();
    }
    let refusals = [refused_start(&cluster, &[]), Starling::of(&cluster).run(&["whoami"]).stderr];
    for (refusal, key) in refusals.iter().zip([node_key, client_key]) {
        let chmod = format!("chmod 600 {}", key.display());
        assert!(words(refusal).contains(&format!("`{chmod}`")), "{refusal}");
        assert!(Command::new("sh").args(["-c", &chmod]).status().unwrap().success());
    }
    cluster.start_all().await;
    assert_eq!(Starling::of(&cluster).json(0, &["whoami"])["user"], "root");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_tls_does_not_start_with_chaos() {
    let cluster = Cluster::builder(1).secure().create();
    for mode in ["prefer", "require"] {
        let refusal = refused_start(&cluster, &["--tls", mode, "--chaos"]);
        assert!(refusal.contains("chaos") && refusal.contains("TLS"), "{refusal}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_secure_node_cannot_dump_core() {
    use std::os::unix::fs::MetadataExt as _;

    let cluster = Cluster::start_secure(1).await;
    let file = format!("/proc/{}/limits", cluster.pid(1));
    // The hard limit is zero too, so the process cannot raise it again.
    let limits = words(&fs::read_to_string(&file).unwrap());
    assert!(limits.contains("Max core file size 0 0 bytes"), "{limits}");
    // Linux makes root the owner of the `/proc` files of a process that is not dumpable.
    assert_eq!(fs::metadata(&file).unwrap().uid(), 0);
}

pub(super) async fn assert_all_replicas_serve(cluster: &Cluster, key: &'static str) {
    let carts = cluster.client().await.bucket("carts").unwrap();
    carts.put(key, "milk").w(level("all")).timeout(WITHIN).await.unwrap();
    assert_eq!(texts(&carts.get(key).r(level("all")).timeout(WITHIN).await.unwrap()), ["milk"]);
}

async fn wait_closed(connection: &ControlClient) {
    eventually("the node closes the connection", || async {
        connection.whoami(WITHIN).await.err().ok_or_else(|| "it still answers".to_owned())
    })
    .await;
}

/// What `openssl` prints about a handshake with n1. It contains the certificate.
fn shown_certificate(cluster: &Cluster) -> String {
    let mut openssl = Command::new("openssl");
    openssl.args(["s_client", "-connect", cluster.address(1)]);
    String::from_utf8_lossy(&blocking(|| openssl.output().unwrap()).stdout).into_owned()
}

pub(super) async fn wait_expiry(cluster: &Cluster, index: usize, expected: WallTime) {
    eventually("the node has loaded its new certificate", || async {
        let expires = cluster.status(index).await?.security().and_then(|security| security.certificate_expires);
        (expires == Some(expected)).then_some(()).ok_or_else(|| format!("{expires:?}"))
    })
    .await;
}

pub(super) async fn wait_logged(cluster: &Cluster, index: usize, part: &str) {
    eventually(&format!("n{index} logs `{part}`"), || async {
        let log = cluster.log_of(index);
        if log.contains(part) { Ok(()) } else { Err(log) }
    })
    .await;
}

/// What n1 prints when it refuses to start.
pub(super) fn refused_start(cluster: &Cluster, flags: &[&str]) -> String {
    let (mut node, data) = (Command::new(program("starling-node")), tempfile::tempdir().unwrap());
    node.args(["--name", "n1", "--listen", cluster.address(1), "--data-dir"]).arg(data.path());
    node.arg("--certs-dir").arg(cluster.certs().path()).args(flags);
    let output = blocking(|| node.output().unwrap());
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

/// The text on one line, however it was wrapped.
pub(super) fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
