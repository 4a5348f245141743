//! An open cluster becomes secure without downtime, stays secure, and tells clients without TLS why they are refused.

use std::process::Command;

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_client::Client;
use starling_core::quorum::Level;
use starling_proto::access::AccessRequest;
use starling_proto::call_within;
use starling_proto::compat::data::DataServiceClient;
use starling_proto::conditions::Protection;
use starling_proto::connection::{client_limits, client_transport};
use starling_proto::hello::{Class, Features, Hello};
use starling_proto::network::{Tcp, dial};
use starling_tests::{Cluster, Load, Recorder, Starling, eventually, program, texts};

use crate::security::WITHIN;

/// Follows the runbook's steps to secure a cluster, under load.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_cluster_becomes_secure_by_rolling_restarts_and_fails_no_request() {
    let mut cluster = Cluster::start(3).await;
    let recorder = Recorder::default();
    let load = Load::on(&cluster, &recorder).await;
    load.wait_for_rounds(50).await;
    let before = cluster.client().await.bucket("carts").unwrap().put("alice", "apples").await.unwrap().context();

    restart_each(&mut cluster, &load, "prefer", Protection::Prefer).await;
    cluster.use_tls();
    cluster.add_user("alice", &["read:carts", "write:carts"], None).await;
    restart_each(&mut cluster, &load, "require", Protection::Require).await;
    load.end().await;

    let carts = cluster.client_of("alice").await.bucket("carts").unwrap();
    carts.put("alice", "pears").context(before).w(Level::All).await.unwrap();
    assert_eq!(texts(&carts.get("alice").await.unwrap()), ["pears"], "a context of the open cluster still counts");
    let plain = Client::connect(cluster.addresses()).await.map(drop).unwrap_err();
    assert!(plain.is_denied() && plain.to_string().contains("TLS"), "{plain}");
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

async fn restart_each(cluster: &mut Cluster, load: &Load, tls: &str, protection: Protection) {
    cluster.set_tls(tls);
    for index in 1..=cluster.size() {
        cluster.stop(index);
        load.wait_for_rounds(20).await;
        cluster.restart(index).await;
        for other in (1..=cluster.size()).filter(|other| *other != index) {
            let sees = async |by, of| cluster.sees_alive(by, of).await?.then_some(()).ok_or("not yet".to_owned());
            eventually("gossip gets through", || sees(index, other)).await;
            eventually("gossip gets back", || sees(other, index)).await;
        }
        load.wait_for_rounds(20).await;
        assert_eq!(cluster.status(index).await.unwrap().security().unwrap().protection, protection);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn while_plain_text_is_taken_it_cannot_add_a_user() {
    let mut cluster = Cluster::start(1).await;
    cluster.set_tls("prefer");
    cluster.stop(1);
    cluster.restart(1).await;
    let plain = cluster.control(1).await.unwrap();
    let intruder = AccessRequest::AddUser { user: "mallory".parse().unwrap(), roles: [].into(), password: None };
    assert!(plain.change_access(intruder, WITHIN).await.unwrap_err().is_denied());
    assert!(plain.accounts(WITHIN).await.unwrap_err().is_denied());
    plain.status(WITHIN).await.unwrap();
}

/// A client of the first release calls `layout` first, and prints the error of that call.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_from_before_tls_is_told_what_it_needs_and_nothing_else() {
    let cluster = Cluster::start_secure(1).await;
    let hello = Hello { features: Features((Features::CHAOS.0 << 1) - 1), ..Hello::of_client(Class::Data, None) };
    let (stream, answer) = dial(&Tcp, cluster.address(1), &hello, WITHIN).await.unwrap();
    assert_eq!((answer.cluster, answer.node.name.as_str(), answer.build.as_str()), (None, "requires-tls", ""));
    let old = DataServiceClient::new(client_limits(Class::Data), client_transport(stream, Class::Data)).spawn();
    let refusal = old.layout(call_within(WITHIN)).await.unwrap().unwrap_err().to_string();
    assert!(refusal.starts_with("the cluster requires TLS and a login"), "{refusal}");
    assert!(old.buckets(call_within(WITHIN)).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secure_node_that_is_started_without_its_certificates_does_not_become_open() {
    let mut cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &[], None).await;
    cluster.stop(1);
    let mut node = Command::new(program("starling-node"));
    node.args(["--name", "n1", "--certs-dir", "", "--listen", cluster.address(1), "--data-dir"])
        .arg(cluster.data_dir(1));
    let refused = node.output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("belongs to a node with TLS"), "{refused:?}");
}

/// The address is reserved for documentation, so a node that did not refuse could not listen on it either.
#[test]
fn a_node_without_certificates_refuses_to_listen_beyond_loopback() {
    let directory = tempfile::tempdir().unwrap();
    for flag in ["--listen", "--http-listen"] {
        let node = || {
            let mut node = Command::new(program("starling-node"));
            node.current_dir(directory.path()).args(["--name", "n1", flag, "192.0.2.1:7401"]);
            node
        };
        let refused = node().output().unwrap();
        let said = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{said}");
        assert!(said.contains("Set `certs_dir`") && said.contains(r#"`tls = "off"`"#), "{said}");
        assert!(node().args(["--tls", "off", "config"]).output().unwrap().status.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_of_a_forced_removal_keeps_its_users() {
    let mut cluster = Cluster::start_secure(3).await;
    cluster.add_user("alice", &["write:carts"], None).await;
    let id = cluster.status(1).await.unwrap().cluster.unwrap().to_string();
    cluster.kill_all();
    cluster.restart(1).await;
    let starling = Starling::of_node(&cluster, 1);
    eventually("root has removed the others", || async {
        let removal = starling.run(&["cluster", "force-remove", "n2", "n3", "--cluster", &id]);
        if removal.code == Some(0) { Ok(()) } else { Err(removal.stderr) }
    })
    .await;
    eventually("alice is served again", || async {
        let client = Client::connect_tls([cluster.address(1)], cluster.tls_of("alice")).await;
        let carts = client.and_then(|client| client.bucket("carts")).map_err(|error| error.to_string())?;
        carts.put("alice", "apples").await.map_err(|error| error.to_string())
    })
    .await;
}
