//! `doctor`, `cluster status` and `node top` are useful during failures.

use serde_json::Value;
use starling_client::ClientError;
use starling_tests::{Cluster, Starling, eventually, level, list, text};

/// All findings of one check.
fn findings(report: &Value, check: &str) -> String {
    joined(report, |finding| finding["check"] == check)
}

/// All findings of one check that are not ok.
fn problems(report: &Value, check: &str) -> String {
    joined(report, |finding| finding["check"] == check && finding["verdict"] != "ok")
}

fn joined(report: &Value, is_wanted: impl Fn(&Value) -> bool) -> String {
    let findings = list(&report["findings"]).iter().filter(|finding| is_wanted(finding));
    findings.map(|finding| text(&finding["finding"])).collect::<Vec<_>>().join("; ")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_finds_nodes_that_are_cut_off_or_down() {
    let mut cluster = Cluster::start_with_relay(3).await;
    let starling = Starling::of(&cluster);
    let healthy = starling.json(0, &["doctor"]);
    assert!(healthy["healthy"] == true && problems(&healthy, "network").is_empty(), "{healthy}");

    cluster.cut(&[3]);
    let cut = starling.json(1, &["doctor"]);
    let network = problems(&cut, "network");
    for pair in ["n1 cannot connect to n3", "n3 cannot connect to n1", "n3 cannot connect to n2"] {
        assert!(network.contains(pair), "{pair}: {cut}");
    }
    assert!(!network.contains("n1 cannot connect to n2") && problems(&cut, "nodes").is_empty(), "{cut}");
    cluster.heal();

    cluster.kill(2);
    let dead = starling.json(1, &["doctor"]);
    assert!(problems(&dead, "nodes").starts_with("n2 does not answer"), "{dead}");
    assert_eq!(problems(&dead, "network"), "", "a dead node is reported only once");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_tells_nodes_that_were_never_seen_from_dead_ones() {
    let mut cluster = Cluster::start_with_relay(3).await;
    let starling = Starling::of(&cluster);
    cluster.kill(3);
    cluster.cut(&[3]);
    cluster.launch(3);
    eventually("n3 is up and has seen nobody", || async {
        let report = starling.run(&["doctor", "-o", "json"]).json();
        let gossip = findings(&report, "gossip");
        // The first wording appears in the seconds after a start, and the second wording later.
        let is_found = gossip.contains("n3 has not seen n1, n2 yet since its start")
            || gossip.contains("n1 is up, but has not been seen since the start of n3");
        assert!(!gossip.contains("dead by n3"), "{report}");
        if is_found { Ok(()) } else { Err(report.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_finds_a_node_that_answers_few_requests() {
    let mut cluster = Cluster::start_with_relay(3).await;
    let starling = Starling::of(&cluster);
    let carts = cluster.client().await.bucket("carts").unwrap();
    let load = tokio::spawn(async move {
        for n in 0..u64::MAX {
            // While a node is down, a request may fail.
            drop(carts.put(format!("k{n}"), "apples").await);
        }
    });
    cluster.kill(2);
    cluster.restart(2).await;
    let restarted = starling.run(&["doctor", "-o", "json"]).json();
    assert_eq!(problems(&restarted, "requests"), "", "a restart leaves requests unanswered: {restarted}");

    cluster.lose_requests_to(3);
    let requests = eventually("the doctor finds n3", || async {
        let report = starling.run(&["doctor", "-o", "json"]).json();
        let requests = problems(&report, "requests");
        if requests.is_empty() { Err(report.to_string()) } else { Ok(requests) }
    })
    .await;
    assert!(requests.starts_with("n3 answered ") && requests.ends_with(" in the last minute"), "{requests}");
    load.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_with_too_many_siblings_is_found_by_its_operator() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let carts = cluster.client().await.bucket("carts").unwrap();
    starling.json(0, &["bucket", "set", "carts", "--max-siblings", "2"]);
    // Retry, because the setting takes a moment to reach the other nodes.
    eventually("a write is refused", || async {
        match carts.put("alice", "apples").await {
            Err(ClientError::Invalid(reason)) if reason.contains("over the limit of 2") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    let report = starling.json(0, &["doctor"]);
    let siblings = problems(&report, "siblings");
    assert!(siblings.starts_with("bucket carts has refused ") && siblings.ends_with("too many siblings"), "{report}");
    assert!(report.to_string().contains("`starling put carts alice VALUE --resolve`"), "{report}");
    let info = starling.json(0, &["node", "info"]);
    let refused = list(&info["nodes"]).iter().filter_map(|node| node["counters"]["refused_siblings"].as_u64());
    assert!(refused.sum::<u64>() > 0, "{info}");
    eventually("a log names the bucket, and none the key", || async {
        let logs: String = (1..=3).map(|index| cluster.log_of(index)).collect();
        let line = logs.lines().find(|line| line.contains("refused a write"));
        assert!(!logs.contains("alice"), "{logs}");
        line.filter(|line| line.contains("bucket=\"carts\"")).map(drop).ok_or(logs.clone())
    })
    .await;

    starling.json(0, &["put", "carts", "alice", "pears", "--resolve"]);
    carts.put("alice", "plums").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_hints_and_dead_nodes_while_a_majority_is_down() {
    let mut cluster = Cluster::start(5).await;
    let starling = Starling::of(&cluster);
    let carts = cluster.client().await.bucket("carts").unwrap();
    for index in [3, 4, 5] {
        cluster.kill(index);
        cluster.wait_noticed_dead(index).await;
    }
    for n in 0..50 {
        carts.put(format!("k{n}"), "apples").w(level("2")).sloppy().await.unwrap();
    }
    let targets_of_hints = |status: &Value| {
        list(&status["kept"]).iter().map(|hints| text(&hints["target"]).to_owned()).collect::<Vec<_>>()
    };
    let status = eventually("the status lists the hints for each dead node", || async {
        let status = starling.json(0, &["cluster", "status"]);
        if targets_of_hints(&status) == ["n3", "n4", "n5"] { Ok(status) } else { Err(status["kept"].to_string()) }
    })
    .await;
    for hints in list(&status["kept"]) {
        let is_positive = |field: &str| hints[field].as_u64().is_some_and(|value| value > 0);
        assert!(is_positive("hints") && is_positive("bytes") && hints["alive"] == false, "{hints}");
        assert!(hints["lasting_ms"].is_u64(), "{hints}");
        assert!(hints["left_ms"].is_null(), "no estimate is possible while the target is down: {hints}");
    }
    for node in list(&status["nodes"]) {
        let is_up = ["n1", "n2"].contains(&text(&node["node"]));
        assert_eq!((&node["alive"], &node["state"]), (&is_up.into(), &if is_up { "serving" } else { "silent" }.into()));
        assert_eq!((node["away_ms"].is_null(), node["requests"].is_null()), (is_up, !is_up), "{node}");
        assert_eq!(node["clock_ms"].is_i64() || node["clock_ms"].is_u64(), is_up, "{node}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_top_shows_current_reads_and_writes() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let carts = cluster.client().await.bucket("carts").unwrap();
    let load = tokio::spawn(async move {
        for n in 0..u64::MAX {
            carts.put(format!("k{n}"), "apples").await.unwrap();
            carts.get(format!("k{n}")).await.unwrap();
        }
    });
    eventually("reads and writes are shown", || async {
        let top = starling.json(0, &["node", "top", "--looks", "1", "--every", "200ms"]);
        let nodes = list(&top["nodes"]);
        assert_eq!(nodes.len(), 3, "{top}");
        let is_shown = |kind: &str| nodes.iter().any(|node| node[kind]["a_second"].as_f64() > Some(0.0));
        if is_shown("reads") && is_shown("writes") { Ok(()) } else { Err(top.to_string()) }
    })
    .await;
    load.abort();
}
