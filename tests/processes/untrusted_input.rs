//! Malformed input, foreign nodes and forged gossip. A node refuses them, and its clients are not affected.

use std::time::Duration;

use futures::future::join_all;
use starling_core::ids::{ClusterId, DirectoryId, NodeId, Run};
use starling_core::settings::SettingsChecksum;
use starling_gossip::{Announcement, Gossip, HintTargets, Settings, ShortText, Standing, Timing};
use starling_proto::calls::{self, not_understood};
use starling_proto::control::{ControlRequest, ControlResponse, call};
use starling_proto::hello::{self, Class, Features, Hello, HelloError, HelloRefused, NodeIdentity, ProtocolRange};
use starling_proto::network::Tcp;
use starling_proto::{build_id, call_within};
use starling_tests::{Bucket, Cluster, Recorder, eventually, level};
use tarpc::client::stub::Stub as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// A node closes a silent connection after five seconds. The rest is slack for a slow machine.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);
/// How much the memory of a node may grow in one of these tests.
const MAX_GROWTH: u64 = 64 << 20;

async fn connect(cluster: &Cluster) -> TcpStream {
    TcpStream::connect(cluster.address(1)).await.unwrap()
}

fn random_bytes(length: usize) -> Vec<u8> {
    (0..length as u64).flat_map(|n| (n + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()).take(length).collect()
}

/// Sends these bytes, and waits until the node closes the connection.
async fn check_is_closed(mut stream: TcpStream, bytes: &[u8]) {
    // The node may close the connection before it has read everything.
    drop(stream.write_all(bytes).await);
    let mut answer = Vec::new();
    let ended = tokio::time::timeout(CLOSE_TIMEOUT, stream.read_to_end(&mut answer)).await;
    assert!(ended.is_ok(), "the node keeps the connection open after {bytes:.20?}");
}

async fn resident_bytes(cluster: &Cluster) -> u64 {
    cluster.status(1).await.unwrap().resident_bytes.expect("Linux reports it")
}

async fn check_serves(bucket: &Bucket, round: usize) {
    for n in 0..20 {
        bucket.put(format!("{round} {n}"), "apples").w(level("all")).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_input_closes_its_connection_and_does_not_affect_others() {
    let cluster = Cluster::builder(3).huge_pages().start().await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    check_serves(&bucket, 0).await;
    let before = (resident_bytes(&cluster).await, cluster.status(1).await.unwrap().uptime);

    let frame = |length: u32, body: &[u8]| [&length.to_be_bytes()[..], body].concat();
    let without_hello = [
        b"GET / HTTP/1.1\r\nHost: n1\r\n\r\n".to_vec(),
        b"STARL".to_vec(),
        b"STARLING\x02\x00\x00".to_vec(),
        b"STARLING\x01\xff\xff".to_vec(),
        [b"STARLING\x01\x00\x10".to_vec(), random_bytes(16)].concat(),
        random_bytes(1 << 20),
        Vec::new(),
    ];
    join_all(without_hello.iter().map(|bytes| async { check_is_closed(connect(&cluster).await, bytes).await })).await;

    // Malformed frames that are sent after a valid hello.
    let after_hello = [
        frame(u32::MAX, &[]),
        frame(33 << 20, &random_bytes(100)),
        frame(1 << 20, &random_bytes(1 << 10)),
        frame(1000, &random_bytes(1000)),
        frame(0, &[]),
        // A request with a malformed context.
        frame(23, &[&[0][..], &[0; 16], &[0, 1, 7, 99, 0, 0]].concat()),
    ];
    let send_after_hello = async |class: Class, bytes: &[u8]| {
        let mut stream = connect(&cluster).await;
        hello::dial(&mut stream, &Hello::of_client(class, None)).await.unwrap();
        check_is_closed(stream, bytes).await;
    };
    let requests = after_hello.iter().flat_map(|bytes| [(Class::Data, bytes), (Class::Control, bytes)]);
    join_all(requests.map(|(class, bytes)| send_after_hello(class, bytes))).await;
    check_serves(&bucket, 1).await;

    let after = (resident_bytes(&cluster).await, cluster.status(1).await.unwrap().uptime);
    assert!(after.0 < before.0 + MAX_GROWTH, "the memory grew from {} to {} bytes", before.0, after.0);
    assert!(after.1 > before.1, "the node has restarted");
    let lines = cluster.log_of(1).matches("refused a connection").count();
    assert!((1..10).contains(&lines), "refused connections fill the log: {lines} lines");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_not_a_member_is_refused_with_the_reason() {
    let cluster = Cluster::start(3).await;
    let ours = cluster.status(1).await.unwrap().cluster;
    let run = Run { directory: DirectoryId(1), counter: 1, nonce: 1 };
    let stranger = NodeIdentity { node: NodeId(99), name: "n9".parse().unwrap(), run };
    let hello = |class, cluster, from: Option<&NodeIdentity>| Hello {
        class,
        protocols: hello::PROTOCOLS,
        cluster,
        from: from.cloned(),
        features: Features::ALL,
        build: build_id().to_owned(),
    };
    let theirs = Some(ClusterId(1));
    let newer = ProtocolRange { oldest: 7, newest: 9 };
    let refusal_of = async |hello: Hello| match hello::dial(&mut connect(&cluster).await, &hello).await {
        Err(HelloError::NotWelcome(refusal)) => refusal,
        other => panic!("expected a refusal, got {other:?}"),
    };
    for class in [Class::Data, Class::Peer, Class::Bulk] {
        let refusal = refusal_of(hello(class, theirs, Some(&stranger))).await;
        assert_eq!(refusal, HelloRefused::OtherCluster(ours), "{class:?}");
        let refusal = refusal_of(Hello { protocols: newer, ..hello(class, ours, Some(&stranger)) }).await;
        assert!(matches!(refusal, HelloRefused::Protocol(ProtocolRange { oldest: 1, .. })), "{class:?}: {refusal}");
    }
    for from in [None, Some(&stranger)] {
        assert_eq!(refusal_of(hello(Class::Peer, ours, from)).await, HelloRefused::NotAMember);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hundreds_of_silent_connections_do_not_keep_clients_out() {
    let cluster = Cluster::builder(3).huge_pages().start().await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    let before = resident_bytes(&cluster).await;
    // Open 900 connections, which stays below the usual limit of 1,024 file descriptors.
    let silent = join_all((0..900).map(|_| connect(&cluster))).await;
    check_serves(&bucket, 0).await;
    let after = resident_bytes(&cluster).await;
    assert!(after < before + MAX_GROWTH, "the memory grew from {before} to {after} bytes");
    join_all(silent.into_iter().map(|stream| check_is_closed(stream, &[]))).await;
    cluster.client().await.bucket("carts").unwrap().put("later", "pears").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_datagrams_do_not_disturb_gossip() {
    let mut cluster = Cluster::start(3).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let send = async |rounds: usize| {
        for n in 0..rounds {
            let length = [0, 1, 7, 100, 1400, 9000][n % 6];
            for address in cluster.addresses() {
                socket.send_to(&random_bytes(length), address).await.unwrap();
            }
        }
    };
    send(500).await;
    for index in 1..=3 {
        assert!(cluster.status(index).await.is_ok());
    }
    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    cluster.restart(3).await;
}

/// Gossips in the name of a node, with an address at which nothing listens.
async fn forged_gossip(cluster: &Cluster, node: NodeId, name: &str, timing: Timing) -> Gossip {
    let closed_port = "127.0.0.1:1";
    let announcement = Announcement {
        name: name.parse().unwrap(),
        zone: "z1".parse().unwrap(),
        run: Run { directory: DirectoryId(666), counter: 1_000, nonce: 6 },
        address: closed_port.parse().unwrap(),
        protocol: 0..=u16::MAX,
        features: u64::MAX,
        build: ShortText::new("forged"),
        cluster: None,
        layout: None,
        log: None,
        hints_for: HintTargets::anyone(),
        is_rebuilding: false,
        catalog: None,
        is_drained: false,
        settings: SettingsChecksum(0),
        standing: Standing::Serving,
    };
    let settings = Settings {
        cluster_name: "starling".to_owned(),
        node,
        // Use a high generation, because gossip prefers the highest.
        generation: u64::MAX / 2,
        listen: "127.0.0.1:0".parse().unwrap(),
        advertise: "127.0.0.1:0".parse().unwrap(),
        seeds: cluster.addresses().iter().map(|address| address.parse().unwrap()).collect(),
        timing,
    };
    Gossip::start(settings, announcement).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn forged_gossip_does_not_separate_a_member_from_its_peers() {
    let mut cluster = Cluster::builder(3).huge_pages().start().await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&client).bucket("carts");
    check_serves(&bucket, 0).await;
    let before = resident_bytes(&cluster).await;

    let member = cluster.id_of(&client, 3);
    let mut forged = vec![forged_gossip(&cluster, member, "n3", Timing::default()).await];
    // Gossip slowly. All strangers run in this process, and at the rate of real nodes they would need a whole core.
    let timing = Timing { interval: Duration::from_secs(1), patience: Duration::from_secs(8), ..Timing::default() };
    for stranger in 0..50 {
        let name = format!("stranger-{stranger}");
        forged.push(forged_gossip(&cluster, NodeId(stranger), &name, timing.clone()).await);
    }
    eventually("gossip spreads the forged nodes", || async {
        let seen = cluster.view(1).await?.peers.iter().filter(|peer| peer.build == "forged").count();
        if seen == forged.len() { Ok(()) } else { Err(format!("{seen} of {}", forged.len())) }
    })
    .await;
    check_serves(&bucket, 1).await;

    // Restart the member, so that its peers have to find its real address again despite the forged gossip.
    cluster.kill(3);
    cluster.launch(3);
    for other in [1, 2] {
        eventually("the peers find the member at its real address", || async {
            let connected = cluster.status(other).await?.connected;
            if connected.contains(&member) { Ok(()) } else { Err(format!("n{other} is connected to {connected:?}")) }
        })
        .await;
    }
    check_serves(&bucket, 2).await;
    let after = resident_bytes(&cluster).await;
    assert!(after < before + MAX_GROWTH, "the memory grew from {before} to {after} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_control_call_or_required_option_is_refused_in_words_and_the_connection_stays() {
    starling_core::options! {
        struct Later {
            optional 1 => is_brief: bool,
            required 2 => is_dry_run: bool,
        }
    }
    let (cluster, within) = (Cluster::start_uninitialised(1).await, Duration::from_secs(30));
    let hello = Hello::of_client(Class::Control, None);
    let (stream, _) = starling_proto::network::dial(&Tcp, cluster.address(1), &hello, within).await.unwrap();
    let (caller, calls) = calls::client::open::<ControlRequest, ControlResponse>(stream, Class::Control);
    tokio::spawn(calls);
    let status = async |number, options: Later| {
        let response = caller.call(call_within(within), ControlRequest::new(number, &options)).await;
        let response = response.map_err(|error| not_understood(&error).unwrap().to_owned())?;
        Ok::<_, String>(call::status().reply(&response).unwrap())
    };

    let refused = status(9999, Later::default()).await.unwrap_err();
    assert!(
        refused.ends_with(
            "it has no control call with the number 9999; if the request is valid in a newer build, upgrade the node"
        ),
        "{refused}"
    );
    let refused = status(0, Later { is_dry_run: true, is_brief: false }).await.unwrap_err();
    assert!(refused.contains("it requires option 2"), "{refused}");
    assert_eq!(status(0, Later { is_brief: true, is_dry_run: false }).await.unwrap().name.as_str(), "n1");
}
