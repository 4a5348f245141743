//! Nodes before c5a66c9 speak only protocol 1, and are refused as peers.

use std::time::Duration;

use starling_core::settings::SettingsChecksum;
use starling_gossip::{Announcement, Gossip, HintTargets, Settings, ShortText, Standing, Timing};
use starling_proto::compat::releases::UPGRADE_PATH;
use starling_proto::control::NodeStatus;
use starling_proto::hello::{
    self, Class, Features, Hello, HelloError, HelloRefused, NodeIdentity, PEER_PROTOCOLS, ProtocolRange, ServerHello,
};
use starling_proto::network::{Tcp, dial};
use starling_tests::{Cluster, Starling, eventually, level, previous_release, text, texts};

const WITHIN: Duration = Duration::from_secs(30);
const PROTOCOL_1: ProtocolRange = ProtocolRange { oldest: 1, newest: 1 };
const OF_227E1FB: Features = Features((1 << 10) - 1);
const OF_5C3B54D: Features = Features((1 << 22) - 1);

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_of_protocol_1_is_refused_in_both_directions_with_the_upgrade_path() {
    let mut cluster = Cluster::start(2).await;
    let n2 = cluster.status(2).await.unwrap();
    let node = NodeIdentity { node: n2.node, name: n2.name, run: n2.run };
    cluster.kill(2);

    for class in [Class::Peer, Class::Bulk, Class::Control] {
        for features in [OF_227E1FB, OF_5C3B54D] {
            let hello = Hello { protocols: PROTOCOL_1, features, ..Hello::of_node(class, n2.cluster, node.clone()) };
            let refused = dial(&Tcp, cluster.address(1), &hello, WITHIN).await.err();
            assert!(
                matches!(refused, Some(HelloError::NotWelcome(HelloRefused::Protocol(PEER_PROTOCOLS)))),
                "{refused:?}"
            );
        }
    }
    wait_for_log(&cluster, 1, "refused a connection", UPGRADE_PATH).await;

    let welcome = ServerHello { protocol: 1, cluster: n2.cluster, node, features: OF_5C3B54D, build: String::new() };
    answer_hellos(cluster.address(2), welcome);
    wait_for_log(&cluster, 1, "cannot connect", UPGRADE_PATH).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gossip_of_a_member_of_protocol_1_raises_a_problem_and_stops_no_request() {
    let mut cluster = Cluster::start(4).await;
    let n3 = cluster.status(3).await.unwrap();
    cluster.kill(3);
    let _gossip = gossip_as_5c3b54d(&cluster, 3, n3).await;
    for index in [1, 2, 4] {
        check_problem(&cluster, index, "it refuses n3").await;
    }
    let views = cluster.patient_client().await.counters("views").unwrap();
    assert_eq!(views.add("home", 1).await.unwrap().value, Some(1));
    let refused = Starling::of_node(&cluster, 1).error(1, &["cluster", "remove", "n3"]);
    assert!(text(&refused["message"]).contains("is alive"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_rolling_upgrade_from_5c3b54d_is_refused_and_a_restart_of_all_nodes_completes_it() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(3).program(previous_release).start().await;
    cluster.patient_client().await.bucket("carts").unwrap().put("alice", "figs").await.unwrap();
    cluster.stop(1);
    cluster.set_build(None);
    cluster.launch(1);
    check_problem(&cluster, 1, "it refuses n2, n3").await;
    wait_for_log(&cluster, 2, "refused a connection", "protocol versions").await;
    cluster.http(1).get("/readyz").await.expect(503);

    for index in 1..=3 {
        cluster.stop(index);
    }
    cluster.restart_all().await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    assert_eq!(texts(&carts.get("alice").r(level("all")).await.unwrap()), ["figs"]);
}

async fn wait_for_log(cluster: &Cluster, index: usize, event: &str, reason: &str) {
    eventually("the node logs the refusal", || async {
        let log = cluster.log_of(index);
        log.lines().any(|line| line.contains(event) && line.contains(reason)).then_some(()).ok_or(log)
    })
    .await;
}

async fn check_problem(cluster: &Cluster, index: usize, cause: &str) {
    wait_for_log(cluster, index, "peer_too_old", UPGRADE_PATH).await;
    eventually("the doctor gives the upgrade path", || async {
        let report = Starling::of_node(cluster, index).json(1, &["doctor"]).to_string();
        (report.contains(cause) && report.contains(UPGRADE_PATH)).then_some(()).ok_or(report)
    })
    .await;
}

/// Answers each hello as a node of protocol 1 does.
fn answer_hellos(address: &str, welcome: ServerHello) {
    let listener = Tcp::listen(address.parse().unwrap()).unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let Ok(received) = hello::accept(&mut stream).await else { continue };
            let accepted = PROTOCOL_1.common(received.protocols).map(|_| welcome.clone());
            drop(hello::answer(&mut stream, &accepted.ok_or(HelloRefused::Protocol(PROTOCOL_1))).await);
        }
    });
}

/// Gossips as if the stopped member had restarted with 5c3b54d.
async fn gossip_as_5c3b54d(cluster: &Cluster, index: usize, member: NodeStatus) -> Gossip {
    let announcement = Announcement {
        name: member.name,
        zone: format!("z{index}").parse().unwrap(),
        run: member.run,
        address: cluster.address(index).parse().unwrap(),
        protocol: 1..=1,
        features: OF_5C3B54D.0,
        build: ShortText::new("5c3b54d"),
        cluster: member.cluster,
        layout: None,
        log: None,
        hints_for: HintTargets::none(),
        is_rebuilding: false,
        catalog: None,
        settings: SettingsChecksum(0),
        standing: Standing::Serving,
    };
    let settings = Settings {
        cluster_name: "starling".to_owned(),
        node: member.node,
        generation: u64::MAX / 2,
        listen: "127.0.0.1:0".parse().unwrap(),
        advertise: "127.0.0.1:0".parse().unwrap(),
        seeds: [cluster.address(1).parse().unwrap()].into(),
        timing: Timing::default(),
    };
    Gossip::start(settings, announcement).await.unwrap()
}
