//! A stopping node fails its readiness probe before it refuses requests.

use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustix::process::{Pid, Signal, kill_process};
use starling_tests::{Cluster, Http, Starling, eventually};
use tokio::net::TcpStream;

/// Longer than a test may wait, so that no step depends on when the delay ends.
const LONG_DELAY: [&str; 2] = ["--shutdown-delay", "5min"];
const KEY: &str = "/buckets/carts/keys/alice";

async fn wait_for_probe(http: Http, status: u16) -> String {
    eventually("the readiness probe changes", || async {
        let reply = http.get("/readyz").await;
        if reply.status == status { Ok(reply.text()) } else { Err(reply.text()) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probed_node_gets_unready_keeps_serving_and_asks_its_clients_to_reconnect() {
    let cluster = Cluster::start_with_flags(1, &LONG_DELAY).await;
    let http = cluster.http(1);
    wait_for_probe(http, 200).await;
    let mut kept_alive = http.connect().await.unwrap();
    assert!(!kept_alive.send("GET", KEY, &[], "").await.unwrap().headers.contains_key("connection"));
    let stream = TokioIo::new(TcpStream::connect(http.0).await.unwrap());
    let (mut sender, multiplexed) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    let multiplexed = tokio::spawn(multiplexed);
    let ping = hyper::Request::get(format!("http://{}/ping", http.0)).body(Empty::<Bytes>::new()).unwrap();
    assert_eq!(sender.send_request(ping).await.unwrap().status(), 200);

    kill_process(Pid::from_raw(cluster.pid(1).cast_signed()).unwrap(), Signal::TERM).unwrap();
    assert!(wait_for_probe(http, 503).await.contains("[-] requests: it is about to shut down"));
    assert_eq!(kept_alive.send("PUT", KEY, &[], "figs").await.unwrap().expect(204).header("connection"), "close");
    eventually("GOAWAY ends the HTTP/2 connection", || async {
        multiplexed.is_finished().then_some(()).ok_or("it is open".to_owned())
    })
    .await;
    http.get(KEY).await.expect_saying(200, "figs");
    Starling::of(&cluster).json(0, &["get", "carts", "alice"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_not_probed_or_not_ready_stops_without_the_delay() {
    let mut cluster = Cluster::start_with_flags(2, &LONG_DELAY).await;
    wait_for_probe(cluster.http(2), 200).await;
    Starling::of(&cluster).json(0, &["node", "drain", "n2"]);
    for index in [1, 2] {
        cluster.stop(index);
        let log = cluster.log_of(index);
        assert!(log.contains("stopped") && !log.contains("load balancers"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probed_node_stops_after_the_delay() {
    let mut cluster = Cluster::start_with_flags(1, &["--shutdown-delay", "100ms"]).await;
    wait_for_probe(cluster.http(1), 200).await;
    cluster.stop(1);
    let log = cluster.log_of(1);
    assert!(log.split_once("load balancers").is_some_and(|(_, later)| later.contains("stopped")), "{log}");
}
