//! `starling local` and `starling chaos` with regions.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::Value;
use starling_client::Client;
use starling_recorder::retry_until;
use starling_tests::{Local, Starling, list, program, text};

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
        assert!(starling.run(&["get", "carts", key, "--node", &eu, "-o", "json"]).text().contains("apples"));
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
    let check = list(&outcome["promises"]).iter().find(|check| text(&check["promise"]).contains("two regions"));
    assert_eq!(check.unwrap()["tested"], destroyed["waited"], "{outcome}");
    // Half of the clients have lost their region. The bound is above 50%, because the row counts whole seconds.
    let wipe = list(&outcome["availability"]).iter().find(|during| during["fault"] == "wipe").unwrap();
    assert!(wipe["writes"].as_f64().unwrap() < 75.0, "{outcome}");
    let page = fs::read_to_string(text(&outcome["page"])).unwrap();
    assert!(page.contains("Lag of the links from r2"));
    for region in ["r1", "r2"] {
        let was_cut_off = page.contains(&format!("region {region} is cut off"));
        assert_eq!(page.contains(&format!("{region}/n1: cut off")), was_cut_off, "{page}");
    }
    assert_eq!(starling.json(0, &["chaos", "report", report]), outcome);
}

#[test]
fn a_build_that_never_waits_for_regions_is_caught() {
    let starling = Starling::without_cluster();
    let mut command = starling.command(&["chaos", "run", "--regions", "2", "--nodes", "3", "--faults", "wipe"]);
    command.args(["--seed", "3", "--duration", "5s", "--rate", "200", "-o", "json"]);
    command.env("STARLING_NODE_BIN", program("starling-node-broken")).env("DELIBERATE_FAULT", "never-wait-for-regions");
    // The experiment keeps the data of its nodes after a broken promise.
    let output = command.env("TMPDIR", starling.home()).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "the fault was not found: {output:?}");
    let outcome: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(outcome["violations"][0]["assertion"], "lost with its region", "{outcome}");
    let [lost, waited] = ["waited_lost", "waited"].map(|field| outcome["destroyed"][field].as_u64().unwrap());
    assert!((1..waited).contains(&lost), "only the last writes are lost: {outcome}");
}
