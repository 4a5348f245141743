//! Bucket types with nodes and clients of 5c3b54d, which cannot decode the names of typed buckets.

use std::process::Command;
use std::time::Duration;

use starling_client::{Client, Error, ErrorKind};
use starling_proto::control::{SettingsChange, SettingsOptions, call};
use starling_tests::{Cluster, blocking, eventually, level, previous_release};

const WITHIN: Duration = Duration::from_secs(30);

async fn set_ttl_of_views(cluster: &Cluster, client: &Client, index: usize) -> Result<(), Error> {
    let bucket = client.counters("views").unwrap().as_bucket().name().clone();
    let change = SettingsChange { bucket, changes: [("ttl".to_owned(), Some("3600000".to_owned()))].into() };
    cluster
        .control(index)
        .await
        .unwrap()
        .try_ask(call::change_settings(change, SettingsOptions::default()), WITHIN)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn nodes_of_5c3b54d_refuse_bucket_types_in_words_and_refuse_a_directory_that_has_them() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(3).program(previous_release.clone()).start().await;
    let client = cluster.patient_client().await;
    let (views, strict) = (client.counters("views").unwrap(), client.strict("b").unwrap());
    for refused in [
        views.add("home", 1).await.unwrap_err(),
        views.get("home").await.unwrap_err(),
        strict.get("0").send().await.unwrap_err(),
        strict.put("0", "7").send().await.unwrap_err(),
        client.locks("b").unwrap().lock("0").await.unwrap_err(),
    ] {
        assert!(refused.kind() == ErrorKind::Unsupported && refused.to_string().contains("upgrade"), "{refused}");
    }
    let refused = set_ttl_of_views(&cluster, &client, 1).await.unwrap_err();
    assert!(refused.to_string().contains("counters, sets and maps"), "{refused}");
    let ensured = client.bucket("sessions").unwrap().ensure_overwriting(None).await;
    assert_eq!(ensured.map_err(|error| error.kind()), Err(ErrorKind::Unsupported));

    for index in 1..=3 {
        cluster.stop(index);
    }
    cluster.set_build(None);
    cluster.restart_all().await;
    let client = cluster.patient_client().await;
    set_ttl_of_views(&cluster, &client, 1).await.unwrap();
    assert_eq!(client.counters("views").unwrap().add("home", 1).await.unwrap().value, Some(1));

    cluster.stop(1);
    let mut old_node = Command::new(previous_release);
    for (variable, _) in std::env::vars().filter(|(variable, _)| variable.starts_with("STARLING_")) {
        old_node.env_remove(variable);
    }
    old_node.args(["--name", "n1", "--listen", cluster.address(1), "--http-listen", "off", "--data-dir"]);
    let output = blocking(|| old_node.arg(cluster.data_dir(1)).output().unwrap());
    let words = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && words.contains("newer than this build"), "{words}");
    cluster.restart(1).await;
    assert_eq!(client.counters("views").unwrap().get("home").r(level("all")).await.unwrap().value, 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_program_built_against_5c3b54d_runs_beside_typed_data() {
    let Some(previous_release) = previous_release() else { return };
    let cluster = Cluster::start_secure(1).await;
    let (client, control) = (cluster.patient_client().await, cluster.control(1).await.unwrap());
    set_ttl_of_views(&cluster, &client, 1).await.unwrap();
    client.sets("tags").unwrap().add("full", ["x".repeat(600_000)]).await.unwrap();
    client.sets("tags").unwrap().add("full", ["y".repeat(600_000)]).await.unwrap_err();
    assert_eq!(control.refused_writes(WITHIN).await.unwrap().len(), 1);
    eventually("a counter is among the busiest keys", || async {
        for _ in 0..20 {
            client.counters("views").unwrap().add("home", 1).await.unwrap();
        }
        control.busiest_keys(WITHIN).await.unwrap().keys.pop().ok_or_else(|| "no key is busy".to_owned())
    })
    .await;

    let mut program = Command::new(previous_release.with_file_name("client"));
    let output = blocking(|| program.arg(cluster.address(1)).arg(cluster.certs().path()).output().unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
