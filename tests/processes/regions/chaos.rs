//! `starling local` and `starling chaos` with regions.

use std::fs;
use std::time::{Duration, Instant};

use starling_client::Client;
use starling_recorder::retry_until;
use starling_tests::{Local, Starling, list, text};

#[tokio::test(flavor = "multi_thread")]
async fn local_regions_stay_linked_and_delayed_after_a_region_restarts() {
    let starling = Starling::without_cluster();
    let local = Local::up_with(
        &starling,
        &["--regions", "eu,us", "--round-trip", "80ms", "--nodes", "1", "--replicas", "1", "--partitions", "16"],
    );
    assert_eq!(local.run(&["kill", "1"]).code, Some(2), "both regions have a node 1");
    for command in ["kill", "start"] {
        let ran = local.run(&[command, "--region", "us"]);
        assert_eq!(ran.code, Some(0), "{command}: {}", ran.stderr);
    }
    let status = local.run(&["status", "-o", "json"]).json();
    let [eu, us] = [0_usize, 1].map(|region| text(&status["regions"][region]["nodes"][0]["address"]).to_owned());
    let carts = Client::connect(vec![us]).await.unwrap().bucket("carts").unwrap();
    // The first write also waits for the link to come back, so only the second write shows the delay.
    for key in ["alice", "bob"] {
        let began = Instant::now();
        let put = || carts.put(key, "apples").regions(2).into_future();
        retry_until(began + Duration::from_secs(60), put).await.unwrap();
        assert!(began.elapsed() >= Duration::from_millis(80), "a slow machine only adds to the round trip");
        assert!(starling.run(&["get", "carts", key, "--node", &eu]).text().contains("apples"));
    }

    assert_eq!(list(&local.run(&["down", "-o", "json"]).json()["nodes"]).len(), 2);
    assert!(status["relay_pid"].is_u64() && local.run(&["status", "-o", "json"]).json()["relay_pid"].is_null());
}

#[test]
fn a_destroyed_region_loses_no_write_that_waited_for_two_regions() {
    let starling = Starling::without_cluster();
    let report = starling.home().join("report");
    let report = report.to_str().unwrap();
    let run = ["chaos", "run", "--regions", "2", "--seed", "3", "--nodes", "3", "--duration", "5s", "--rate", "60"];
    let outcome = starling.json(0, &[&run[..], &["--report", report]].concat());
    assert!(outcome["finding"] == "kept" && outcome["faults"] == 3, "{outcome}");
    let destroyed = &outcome["destroyed"];
    assert!(destroyed["waited"].as_u64() >= Some(20) && destroyed["waited_lost"] == 0, "{outcome}");
    assert!(list(&outcome["lags"][1]["lag_ms"]).iter().any(|lag| lag.is_u64()), "{outcome}");
    assert!(fs::read_to_string(text(&outcome["page"])).unwrap().contains("Lag of the links from r2"));
    assert_eq!(starling.json(0, &["chaos", "report", report]), outcome);
}
