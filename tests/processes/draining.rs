//! A drained node can be stopped without failed requests.

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer};
use starling_tests::{Cluster, Load, Recorder, Starling, eventually, level, list};

fn coordinated_requests(starling: &Starling, node: &str) -> u64 {
    let counters = &starling.json(0, &["node", "info", node])["nodes"][0]["counters"];
    counters["writes_coordinated"].as_u64().unwrap() + counters["reads_coordinated"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_node_coordinates_nothing_and_can_be_stopped_without_failed_requests() {
    let mut cluster = Cluster::start(5).await;
    let (recorder, starling) = (Recorder::default(), Starling::of(&cluster));
    let load = Load::on(&cluster, &recorder).await;
    load.wait_for_rounds(100).await;
    let drained = starling.json(0, &["node", "drain", "n1"]);
    assert_eq!((&drained["safe_to_stop"], list(&drained["keeps"]).len()), (&true.into(), 0), "{drained}");
    assert_eq!(starling.json(0, &["node", "info", "n1"])["nodes"][0]["state"], "drained");
    let before = coordinated_requests(&starling, "n1");
    load.wait_for_rounds(200).await;
    assert_eq!(coordinated_requests(&starling, "n1"), before, "a drained node still coordinates");
    starling.json(0, &["node", "drain", "n1", "--undo"]);
    eventually("n1 coordinates again", || {
        let since = coordinated_requests(&starling, "n1") - before;
        async move { if since > 0 { Ok(()) } else { Err("it coordinates nothing".to_owned()) } }
    })
    .await;

    assert_eq!(starling.json(0, &["node", "drain", "n1"])["safe_to_stop"], true);
    cluster.stop(1);
    load.wait_for_rounds(200).await;
    cluster.restart(1).await;
    eventually("n1 coordinates again after its restart", || {
        let since = coordinated_requests(&starling, "n1");
        async move { if since > 0 { Ok(()) } else { Err("it coordinates nothing".to_owned()) } }
    })
    .await;
    load.end().await;
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_lists_undelivered_hints_and_they_are_delivered_after_a_restart() {
    let mut cluster = Cluster::start(5).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    let recorder = Recorder::default();
    let carts = recorder.session(&client).bucket("carts");
    cluster.kill(5);
    for key in 0..60 {
        carts.put(format!("k{key}"), "v").w(level("all")).pw(level("quorum")).await.unwrap();
    }
    cluster.wait_noticed_dead(5).await;
    let hints = starling.json(0, &["node", "hints"]);
    // Any holder outside the zone of n5 shares partitions with n5, so its stop is not safe.
    let for_n5 = list(&hints["hints"]).iter().find(|hints| hints["target"] == "n5" && hints["node"] != "n2").unwrap();
    let holder = for_n5["node"].as_str().unwrap().to_owned();
    let drained = starling.json(1, &["node", "drain", &holder, "--timeout", "1s"]);
    assert_eq!(list(&drained["waits_for"]), ["n5"], "{drained}");
    assert_eq!(list(&drained["keeps"]).len(), 1, "{drained}");
    let hint = &drained["keeps"][0];
    assert_eq!((&hint["target"], &hint["alive"]), (&"n5".into(), &false.into()));
    let index: usize = holder.trim_start_matches('n').parse().unwrap();
    cluster.stop(index);
    cluster.restart(5).await;
    cluster.restart(index).await;
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_the_dynamodb_api_avoid_a_drained_node() {
    let cluster = Cluster::start(3).await;
    let client = cluster.patient_client().await;
    Starling::of(&cluster).json(0, &["node", "drain", "n1"]);
    // If every third call needed a retry, the client's retry budget would be used up after about 150 calls.
    for _ in 0..500 {
        client.dynamodb("ListTables", &serde_json::json!({})).await.unwrap();
    }
}
