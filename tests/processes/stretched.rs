//! One cluster whose three zones are as far apart as regions.

use std::time::{Duration, Instant};

use futures::future::join_all;
use starling_client::Client;
use starling_client::transaction::Action;
use starling_tests::{Cluster, Local, PATIENT_NODES, Starling, eventually};

async fn stretched(round_trips: &str) -> Cluster {
    let flags = [&PATIENT_NODES[..], &["--chaos", "--chaos-round-trip", round_trips]].concat();
    let cluster = Cluster::start_with_flags(3, &flags).await;
    until_doctor_says(&Starling::of(&cluster), "any one zone can be lost").await;
    cluster
}

async fn until_doctor_says(starling: &Starling, part: &str) {
    eventually(part, || async {
        let text = starling.run(&["doctor"]).text();
        if text.contains(part) { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_zone_proposes_its_own_writes() {
    let cluster = stretched("80ms").await;
    for node in 1..=3 {
        eventually("the node has measured its peers, and forwards no write", || async {
            let forwarded = || cluster.http(node).metric("starling_writes_forwarded_total");
            let (before, batch) = (forwarded().await, starling_client::new_request_id());
            let paths = Vec::from_iter((0..20).map(|key| format!("/types/strict/buckets/stock/keys/{batch}-{key}")));
            let replies = join_all(paths.iter().map(|path| cluster.http(node).put(path, "1"))).await;
            assert!(replies.iter().all(|reply| reply.status < 300));
            let count = forwarded().await - before;
            if count == 0.0 { Ok(()) } else { Err(format!("{count} of 20 were forwarded")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_zone_loses_no_transfer_and_doctor_says_when_another_may_go() {
    let mut cluster = stretched("10ms,70ms,80ms").await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    transfer(&client).await;
    cluster.kill(2);
    transfer(&client).await;
    until_doctor_says(&starling, "the loss of zone z1 would stop 100").await;

    cluster.restart(2).await;
    until_doctor_says(&starling, "any one zone can be lost").await;
    cluster.kill(1);
    transfer(&client).await;
    let accounts = client.strict("accounts").unwrap();
    assert_eq!([accounts.add("a", 0).await.unwrap(), accounts.add("b", 0).await.unwrap()], [-3, 3]);
}

async fn transfer(client: &Client) {
    let accounts = client.strict("accounts").unwrap();
    client.transaction().actions([Action::add(&accounts, "a", -1), Action::add(&accounts, "b", 1)]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn local_up_puts_a_lasting_delay_between_the_zones() {
    let starling = Starling::without_cluster();
    let local = Local::up_with(&starling, &["--nodes", "3", "--round-trip", "100ms"]);
    assert_eq!(local.run(&["up", "--round-trip", "1ms,2ms"]).code, Some(2));
    local.run(&["down"]);
    let status = local.run(&["up", "-o", "json"]).json();
    let began = Instant::now();
    starling.json(
        0,
        &["put", "stock", "figs", "1", "--type", "strict", "--node", status["nodes"][0]["address"].as_str().unwrap()],
    );
    assert!(began.elapsed() >= Duration::from_millis(200), "a slow machine only adds to two round trips");
}

#[test]
fn chaos_takes_whole_zones_away_and_no_promise_is_broken() {
    let starling = Starling::without_cluster();
    let run = [
        "chaos",
        "run",
        "--seed",
        "3",
        "--round-trip",
        "20ms",
        "--duration",
        "10s",
        "--workload",
        "strict",
        "--rate",
        "50",
    ];
    assert!(starling.run(&[&run[..], &["--dry-run"]].concat()).text().contains("a whole zone is"));
    let outcome = starling.json(0, &run);
    assert!(outcome["finding"] == "kept" && outcome["faults"].as_u64() > Some(0), "{outcome}");
}
