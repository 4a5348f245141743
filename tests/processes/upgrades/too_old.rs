//! Nodes before c6244a5b are refused as members, and as nodes of a linked region.

use std::time::Duration;

use starling_core::ids::ClusterId;
use starling_core::region::{LinkOptions, LinkRequest, Patterns, RegionId};
use starling_core::settings::SettingsChecksum;
use starling_gossip::{Announcement, Gossip, HintTargets, Settings, ShortText, Standing, Timing};
use starling_proto::call_within;
use starling_proto::compat::releases::UPGRADE_PATH;
use starling_proto::control::{ControlChannel, NodeStatus, call};
use starling_proto::hello::{
    self, Class, Features, Hello, HelloError, HelloRefused, NodeIdentity, PEER_PROTOCOLS, ProtocolRange, ServerHello,
};
use starling_proto::network::{Tcp, dial};
use starling_tests::{Cluster, Starling, eventually, level, previous_release, text, texts};

const WITHIN: Duration = Duration::from_secs(30);
const PROTOCOL_1: ProtocolRange = ProtocolRange { oldest: 1, newest: 1 };
/// The protocols and features that a release announces.
const OF_227E1FB: Release = (PROTOCOL_1, Features((1 << 10) - 1));
const OF_5C3B54D: Release = (PROTOCOL_1, Features((1 << 22) - 1));
const OF_C5A66C9: Release = (ProtocolRange { oldest: 1, newest: 2 }, Features((1 << 27) - 1));

type Release = (ProtocolRange, Features);

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_protocol_1_is_refused_in_both_directions_with_the_upgrade_path() {
    check_refusal_of_member(&[OF_5C3B54D, OF_227E1FB]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_ordered_buckets_is_refused_in_both_directions_with_the_upgrade_path() {
    check_refusal_of_member(&[OF_C5A66C9]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_without_ordered_buckets_is_refused_in_both_directions_with_the_upgrade_path() {
    let mut cluster = Cluster::start(2).await;
    let n2 = cluster.status(2).await.unwrap();
    let buckets = Patterns(["carts".parse().unwrap()].into());
    let (protocols, features) = OF_C5A66C9;
    let hello = Hello { protocols, features, ..Hello::of_client(Class::Control, Some(ClusterId(7))) };
    let (stream, answer) = dial(&Tcp, cluster.address(1), &hello, WITHIN).await.unwrap();
    let link = ControlChannel::spawn(stream, &answer);
    let inventory = link.ask(call_within(WITHIN), &call::link_inventory(buckets.clone())).await.unwrap();
    let region = RegionId { origin: ClusterId(7), cluster: ClusterId(7) };
    let heartbeat = link.ask(call_within(WITHIN), &call::link_heartbeat(region, None)).await.unwrap();
    for refused in [inventory.unwrap_err(), heartbeat.unwrap_err()] {
        assert!(refused.to_string().contains(UPGRADE_PATH), "{refused}");
    }

    // The old gateway takes the free address of n2.
    cluster.kill(2);
    let node = NodeIdentity { node: n2.node, name: n2.name, run: n2.run };
    answer_hellos(cluster.address(2), OF_C5A66C9, Some(region.cluster), node);
    let addresses = vec![cluster.address(2).to_owned()];
    let request = call::link_region(
        LinkRequest { name: "us".parse().unwrap(), addresses, buckets, rate: None },
        LinkOptions::default(),
    );
    let refused = cluster.control(1).await.unwrap().try_ask(request, WITHIN).await.unwrap_err();
    assert!(refused.to_string().contains(UPGRADE_PATH), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gossip_of_a_member_that_is_too_old_raises_a_problem_and_stops_no_request() {
    let mut cluster = Cluster::start(4).await;
    let n3 = cluster.status(3).await.unwrap();
    cluster.kill(3);
    let _gossip = gossip_as_c5a66c9(&cluster, 3, n3).await;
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
async fn a_rolling_upgrade_from_a_much_older_release_is_refused_and_a_restart_of_all_nodes_completes_it() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(3).program(previous_release).start().await;
    cluster.patient_client().await.bucket("carts").unwrap().put("alice", "figs").await.unwrap();
    cluster.stop(1);
    cluster.set_build(None);
    cluster.launch(1);
    check_problem(&cluster, 1, "it refuses n2, n3").await;
    wait_for_log(&cluster, 2, "connect", "protocol versions").await;
    cluster.http(1).get("/readyz").await.expect(503);

    for index in 1..=3 {
        cluster.stop(index);
    }
    cluster.restart_all().await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    assert_eq!(texts(&carts.get("alice").r(level("all")).await.unwrap()), ["figs"]);
}

/// Each release dials n1 in the place of n2. The first release also answers there.
async fn check_refusal_of_member(releases: &[Release]) {
    let mut cluster = Cluster::start(2).await;
    let n2 = cluster.status(2).await.unwrap();
    let node = NodeIdentity { node: n2.node, name: n2.name, run: n2.run };
    cluster.kill(2);

    for class in [Class::Peer, Class::Bulk, Class::Control] {
        for &(protocols, features) in releases {
            let hello = Hello { protocols, features, ..Hello::of_node(class, n2.cluster, node.clone()) };
            let refused = dial(&Tcp, cluster.address(1), &hello, WITHIN).await.err();
            assert!(
                matches!(refused, Some(HelloError::NotWelcome(HelloRefused::Protocol(PEER_PROTOCOLS)))),
                "{refused:?}"
            );
        }
    }
    wait_for_log(&cluster, 1, "refused a connection", UPGRADE_PATH).await;

    answer_hellos(cluster.address(2), releases[0], n2.cluster, node);
    wait_for_log(&cluster, 1, "cannot connect", UPGRADE_PATH).await;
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

/// Answers each hello as a node of this release does.
fn answer_hellos(address: &str, (protocols, features): Release, cluster: Option<ClusterId>, node: NodeIdentity) {
    let listener = Tcp::listen(address.parse().unwrap()).unwrap();
    let welcome = move |protocol| ServerHello { protocol, cluster, node: node.clone(), features, build: String::new() };
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let Ok(received) = hello::accept(&mut stream).await else { continue };
            let reply = protocols.common(received.protocols).map(&welcome).ok_or(HelloRefused::Protocol(protocols));
            drop(hello::answer(&mut stream, &reply).await);
        }
    });
}

/// Gossips as if the stopped member had restarted with c5a66c9.
async fn gossip_as_c5a66c9(cluster: &Cluster, index: usize, member: NodeStatus) -> Gossip {
    let (protocols, features) = OF_C5A66C9;
    let announcement = Announcement {
        name: member.name,
        zone: format!("z{index}").parse().unwrap(),
        run: member.run,
        address: cluster.address(index).parse().unwrap(),
        protocol: protocols.oldest..=protocols.newest,
        features: features.0,
        build: ShortText::new("c5a66c9"),
        cluster: member.cluster,
        layout: None,
        log: None,
        hints_for: HintTargets::none(),
        is_rebuilding: false,
        catalog: None,
        is_drained: false,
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
