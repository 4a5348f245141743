//! Links that are slow, or whose connections keep breaking.

use std::sync::Arc;

use starling_tests::short_or_soak;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::*;

const VALUE_BYTES: usize = 4000;
const ROUND_TRIP: Duration = Duration::from_millis(80);
/// One of 100 packets is lost. TCP holds back all later bytes until it has sent that packet again.
const BYTES_PER_LOSS: usize = 100 * 1460;
const RETRANSMISSION: Duration = Duration::from_millis(280);

/// A relay with delay and loss, whose connections share one rate towards the other region.
struct SlowLink {
    /// In bytes per second.
    rate: Arc<Mutex<f64>>,
    _accepting: JoinSet<()>,
}

impl SlowLink {
    /// Links both regions. Each connection from eu breaks after `lifetime` bytes.
    async fn between(eu: &Cluster, us: &Cluster, rate: f64, lifetime: u64) -> SlowLink {
        let (listener, rate) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::new(rate)));
        let addresses = vec![listener.local_addr().unwrap().to_string()];
        let (mut accepting, gateway, shared) = (JoinSet::new(), us.address(1).to_owned(), Arc::clone(&rate));
        accepting.spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                tokio::spawn(carry(caller, gateway.clone(), Arc::clone(&shared), lifetime));
            }
        });
        link(us, "eu", eu).await;
        let (name, buckets) = ("us".parse().unwrap(), Patterns(["carts*".parse().unwrap()].into()));
        ask(eu, call::link_region(LinkRequest { name, addresses, buckets, rate: None }, LinkOptions::default()))
            .await
            .unwrap();
        SlowLink { rate, _accepting: accepting }
    }
}

async fn carry(caller: TcpStream, gateway: String, rate: Arc<Mutex<f64>>, lifetime: u64) -> std::io::Result<()> {
    let (mut answers, mut to_gateway) = TcpStream::connect(gateway).await?.into_split();
    let (calls, mut to_caller) = caller.into_split();
    let (sent, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(1024);
    let send = async move {
        let (mut calls, mut buffer, mut bytes) = (calls.take(lifetime), vec![0; 8 << 10], 0);
        while let count @ 1.. = calls.read(&mut buffer).await? {
            let rate = rate.lock().await;
            tokio::time::sleep(Duration::from_secs_f64(count as f64 / *rate)).await;
            bytes += count;
            let delay = if bytes % BYTES_PER_LOSS < count { ROUND_TRIP + RETRANSMISSION } else { ROUND_TRIP };
            sent.send((Instant::now() + delay, buffer[..count].to_vec())).await.unwrap();
        }
        std::io::Result::Ok(())
    };
    let deliver = async {
        while let Some((arrival, bytes)) = in_flight.recv().await {
            tokio::time::sleep_until(arrival).await;
            to_gateway.write_all(&bytes).await?;
        }
        std::io::Result::Ok(())
    };
    tokio::select! {
        ended = futures::future::try_join(send, deliver) => ended.map(drop),
        ended = tokio::io::copy(&mut answers, &mut to_caller) => ended.map(drop),
    }
}

/// Writes a value of `large` bytes, and `count` small values.
async fn put_backlog(cluster: &Cluster, large: usize, count: u64) {
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    carts.put("large", incompressible(count, large)).await.unwrap();
    let puts = (0..count).map(|key| (key.to_string(), incompressible(key, VALUE_BYTES)));
    assert!(carts.put_many(puts).await.iter().all(Result::is_ok));
}

async fn assert_backlog(cluster: &Cluster, count: u64) {
    let keys = (0..count).map(|key| key.to_string()).chain(["large".to_owned()]);
    let reads = cluster.patient_client().await.bucket("carts").unwrap().get_many(keys).await;
    assert!(reads.into_iter().all(|read| read.unwrap().is_found()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_moves_at_50_kb_a_second_and_a_write_for_two_regions_passes_it() {
    // The nodes and the client of the write have the default timeouts.
    let (eu, us) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let slow = SlowLink::between(&eu, &us, 50e3, u64::MAX).await;
    drained(&eu).await;
    change(&eu, "us", LinkChange::Pause).await;
    put_backlog(&eu, short_or_soak(4 << 20, 1 << 20), 1000).await;
    change(&eu, "us", LinkChange::Resume).await;
    wait_for_links(&eu, "the backlog moves", |link| link.sent_objects >= 20).await;

    eu.client().await.bucket("carts").unwrap().put("alice", "figs").regions(2).await.unwrap();
    assert!(links(&eu).await[0][0].sent_objects < 1000);
    *slow.rate.lock().await = short_or_soak(f64::INFINITY, 50e3);
    drained(&eu).await;
    assert_backlog(&us, 1000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fill_and_a_backlog_arrive_although_no_connection_lasts_for_the_largest_object() {
    let (eu, us) = tokio::join!(region(1, &[]), region(1, &[]));
    put_backlog(&eu, 500_000, 120).await;
    let _slow = SlowLink::between(&eu, &us, short_or_soak(1e6, 200e3), 400_000).await;
    tokio::join!(drained(&us), drained(&eu));
    assert_backlog(&us, 120).await;

    put_backlog(&eu, 0, 130).await;
    drained(&eu).await;
    assert_backlog(&us, 130).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_for_two_regions_passes_a_large_object_under_a_bandwidth_limit() {
    let (eu, _us) = linked_pair((1, 1)).await;
    change(&eu, "us", LinkChange::Limit(Some(64 << 10))).await;
    put_backlog(&eu, 8 << 20, 1).await;
    wait_for_links(&eu, "the object is on its way", |link| link.sent_bytes > 64 << 10).await;
    let carts = eu.patient_client().await.bucket("carts").unwrap();
    carts.put("alice", incompressible(7, 50_000)).regions(2).await.unwrap();
}
