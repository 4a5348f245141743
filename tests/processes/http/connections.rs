//! Keep-alive, HTTP/2, many connections, and the port itself.

use std::net::TcpListener;
use std::process::Command;

use bytes::Bytes;
use futures::future::join_all;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use starling_client::ControlClient;
use starling_tests::{Cluster, Http, PATIENT_NODES, Starling, eventually, program};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::ALICE;

const OPEN: &str = "starling_queue_depth{queue=\"http_connections\"}";

#[tokio::test(flavor = "multi_thread")]
async fn http2_carries_many_requests_at_once() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let address = cluster.http(1).0;
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let exchange = async |number: usize| {
        let (url, value) =
            (format!("http://{address}{ALICE}{number}"), Bytes::from(vec![number as u8; number * 30_000]));
        let put =
            sender.clone().send_request(Request::put(&url).body(Full::new(value.clone())).unwrap()).await.unwrap();
        assert_eq!((put.status().as_u16(), put.version()), (204, Version::HTTP_2));
        let read = sender.clone().send_request(Request::get(&url).body(Full::default()).unwrap()).await.unwrap();
        assert_eq!(read.into_body().collect().await.unwrap().to_bytes(), value);
    };
    join_all((0..40).map(exchange)).await;
}

/// curl 7.88 discards an answer if its stream is reset during the upload.
#[tokio::test(flavor = "multi_thread")]
async fn curl_shows_why_an_upload_over_http2_was_refused() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(20 << 20).unwrap();
    for (query, text, status) in
        [("", "the body is longer than", "413"), ("?w=most", "the parameter w is", "400")].repeat(5)
    {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--http2-prior-knowledge", "-w", "%{http_code}", "-T"]).arg(file.path());
        let ran = curl.arg(format!("http://{}{ALICE}{query}", cluster.http(1).0)).output().unwrap();
        let printed = String::from_utf8_lossy(&ran.stdout);
        assert!(printed.starts_with(text) && printed.ends_with(status), "{ran:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_arrives_in_one_piece_and_its_connection_stays() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    cluster.http(1).put(ALICE, "figs").await.expect(204);
    let (mut stream, mut buffer) = (TcpStream::connect(cluster.http(1).0).await.unwrap(), [0; 4096]);
    for _ in 0..200 {
        stream.write_all(format!("GET {ALICE} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
        let length = stream.read(&mut buffer).await.unwrap();
        assert!(buffer.starts_with(b"HTTP/1.1 200 ") && buffer[..length].ends_with(b"\r\n\r\nfigs"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_idle_connections_cost_bounded_memory_and_keep_no_client_out() {
    const IDLE: usize = 10_000;
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let cluster = Cluster::builder(1).huge_pages().flags(&PATIENT_NODES).start().await;
    let (http, memory) = (cluster.http(1), "process_resident_memory_bytes");
    let before = http.metric(memory).await;
    let mut idle = Vec::new();
    for _ in 0..IDLE {
        let mut stream =
            TcpStream::connect(http.0).await.expect("the test needs 11,000 open files: raise `ulimit -Hn`");
        stream.write_all(b"GET /ping HTTP/1.1\r\n\r\n").await.unwrap();
        idle.push(stream);
    }
    for stream in &mut idle {
        assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
    }
    let each = (http.metric(memory).await - before) / IDLE as f64;
    println!("{each:.0} bytes for each idle connection");
    assert!(each < 32_768.0, "{each} bytes for each idle connection");

    let client = async |number: usize| {
        let mut connection = http.connect().await.unwrap();
        for round in 0..10 {
            let path = format!("{ALICE}{number}-{round}");
            connection.send("PUT", &path, &[], path.clone()).await.unwrap().expect(204);
            assert_eq!(connection.send("GET", &path, &[], "").await.unwrap().text(), path);
        }
    };
    join_all((0..200).map(client)).await;
    assert!(http.metric(OPEN).await > IDLE as f64);
    drop(idle);
    eventually("they are closed", || async { (http.metric(OPEN).await < 10.0).then_some(()).ok_or(String::new()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_limit_a_new_connection_is_refused_until_another_has_long_been_idle() {
    let cluster = Cluster::start_with_flags(1, &["--max-http-connections", "1"]).await;
    let http = cluster.http(1);
    let mut idle = TcpStream::connect(http.0).await.unwrap();
    idle.write_all(b"GET /ping HTTP/1.1\r\n\r\n").await.unwrap();
    assert!(idle.read(&mut [0; 1024]).await.unwrap() > 0);
    let refused = http.raw(b"").await;
    assert!(refused.starts_with("HTTP/1.1 503 ") && refused.contains("max_http_connections"), "{refused}");
    eventually("it replaces the idle one", || async {
        let reply = http.connect().await?.send("GET", "/ping", &[], "").await?;
        (reply.status == 200).then_some(()).ok_or(reply.text())
    })
    .await;
    assert_eq!(idle.read(&mut [0; 1024]).await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn http_can_be_turned_off_and_a_chosen_port_has_to_be_free() {
    let cluster = Cluster::start_with_flags(1, &["--http-listen", "off"]).await;
    let control = ControlClient::connect(cluster.address(1)).await.unwrap();
    assert_eq!(control.http_address(std::time::Duration::from_secs(60)).await.unwrap(), None);
    assert!(Http::connect(cluster.http(1)).await.is_err());
    let refused = Starling::of(&cluster).error(1, &["bench", "--http"]);
    assert_eq!(refused["message"], "n1 does not serve HTTP");

    let (taken, folder) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
    let mut node = Command::new(program("starling-node"));
    node.args(["--name", "n1", "--listen", "127.0.0.1:0", "--advertise", "127.0.0.1:1", "--data-dir"])
        .arg(folder.path());
    let output = node.args(["--http-listen", &taken.local_addr().unwrap().to_string()]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("(http_listen)"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_benchmark_compares_both_versions_of_http_with_the_native_protocol() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    for version in ["1.1", "2"] {
        let flags = ["--keys", "50", "--clients", "4", "--warm-up", "0s", "--duration", "500ms", "--timeout", "60s"];
        let report = Starling::of(&cluster).json(0, &[&["bench", "--http", version][..], &flags].concat());
        assert!(report["http"]["version"] == version && report["errors"] == serde_json::json!([]), "{report}");
        assert_eq!(report["not_found"], 0);
    }
    let over_http = r#"starling_requests_total{consistency="default",outcome="ok",protocol="http""#;
    assert!(cluster.http(1).metric(over_http).await > 0.0);
    assert_eq!(
        cluster.http(1).metric("starling_read_siblings_sum").await,
        cluster.http(1).metric("starling_read_siblings_count").await
    );
}
