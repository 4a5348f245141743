//! Faults by hand in a local cluster: a partition, and the replacement of a node by a spare.

use serde_json::{Value, json};
use starling_tests::{Local, Starling, eventually, list, text};

fn local_json(local: &Local, args: &[&str]) -> Value {
    let output = local.run(&[args, &["-o", "json"]].concat());
    assert_eq!(output.code, Some(0), "{args:?}: {}", output.stderr);
    output.json()
}

fn address(local: &Local, number: usize) -> String {
    text(&local_json(local, &["status"])["nodes"][number - 1]["address"]).to_owned()
}

#[test]
fn a_partition_lasts_through_a_restart_until_it_is_healed() {
    let starling = Starling::without_cluster();
    let local = Local::up_with(&starling, &["--nodes", "3"]);
    let connected = |number: usize| {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let address = address(&local, number);
        runtime.block_on(async {
            let control = starling_client::ControlClient::connect(&address).await.unwrap();
            let route = control.http_address(std::time::Duration::from_secs(30)).await.unwrap().unwrap();
            starling_tests::Http::at(route).put("/v1/object?type=strict&bucket=b&key=k&timeout=3000", "v").await.status
                == 204
        })
    };
    for sides in [&["1,1"][..], &["1,2,3"], &["9"]] {
        assert_ne!(local.run(&[&["partition"], sides].concat()).code, Some(0), "{sides:?}");
    }
    let sides = json!([["n1"], ["n2", "n3"]]);
    assert_eq!(local_json(&local, &["partition", "1"])["partition"], sides);
    assert!(!connected(1));
    let doctor = starling.run(&["doctor", "--node", &address(&local, 2)]).text().to_owned();
    assert!(doctor.contains("local heal") && !doctor.contains("TCP port"), "{doctor}");
    for command in ["kill", "start"] {
        local_json(&local, &[command, "1"]);
    }
    assert_eq!(local_json(&local, &["status"])["partition"], sides);
    assert!(!connected(1));
    assert_eq!(local_json(&local, &["heal"])["partition"], json!([]));
    assert!(connected(1));
    local_json(&local, &["partition", "1", "2"]);
    local_json(&local, &["down"]);
    assert_eq!(local_json(&local, &["status"])["partition"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_replaces_a_dead_node_and_an_experiment_uses_only_the_members() {
    let starling = Starling::without_cluster();
    let local = Local::up_with(&starling, &["--nodes", "3", "--spare"]);
    let seed = address(&local, 1);
    let admin = |args: &[&str]| starling.json(0, &[args, &["--node", &seed]].concat());
    for args in [&["up"][..], &["up", "--spare"]] {
        let up = local_json(&local, args);
        assert_eq!((list(&up["nodes"]).len(), &up["joined"]), (4, &json!([])));
    }
    local_json(&local, &["kill", "2"]);
    eventually("n2 is down", || async {
        let status = starling.run(&["cluster", "status", "--node", &seed]).text().to_owned();
        if status.lines().any(|line| line.starts_with("n2") && line.contains("down")) { Ok(()) } else { Err(status) }
    })
    .await;
    admin(&["cluster", "replace", "n2", "n4"]);
    admin(&["cluster", "commit", "--wait", "-y"]);
    let run =
        ["chaos", "run", "--local", local.dir(), "--faults", "kill", "--duration", "6s", "--rate", "50", "--seed", "1"];
    let output = starling.run(&run);
    assert!(output.code == Some(0) && output.stderr.contains("its n2 is n3, its n3 is n4"), "{}", output.stderr);
}
