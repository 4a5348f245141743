//! Clients of c5a66c9 cannot decode the name of an ordered bucket, so they must never get one.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use starling_core::name::BucketName;
use starling_core::ring::{Epoch, LogDecree};
use starling_core::settings::AnySetting;
use starling_core::wall::WallTime;
use starling_proto::control::{ControlChannel, SettingsChange, SettingsOptions, call};
use starling_proto::hello::{Class, Features, Hello};
use starling_proto::network::{Tcp, dial};
use starling_proto::{RpcError, call_within};
use starling_tests::{Cluster, Starling, blocking, eventually, list, previous_release, texts};

use super::cli::Cli;
use crate::regions::{drained, link, wait_for_links};

const WITHIN: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_c5a66c9_works_in_a_region_that_was_filled_with_ordered_keys() {
    let (eu, us) = begin_fill().await;
    let released = released_control(&us).await;
    let status = released.ask(call_within(WITHIN), &call::regions()).await.unwrap();
    assert_eq!(status.links[0].link.filling.first().unwrap().label(), "carts");
    link(&eu, "us", &us).await;
    drained(&us).await;

    let readings = us.patient_client().await.ordered("readings").unwrap();
    assert!(readings.ensure_overwriting(Some(Duration::from_secs(3600))).await.unwrap());
    for value in 0..20 {
        readings.put("device/1", value.to_string()).await.unwrap();
    }
    assert_eq!(texts(&readings.get("device/1").await.unwrap()), ["19"]);
    assert!(us.control(1).await.unwrap().settings(WITHIN).await.unwrap().of(readings.name()).ttl.is_some());
    assert!(released.ask(call_within(WITHIN), &call::settings()).await.unwrap().registers(readings.name()).is_none());
    assert!(released.ask(call_within(WITHIN), &call::busiest_keys()).await.unwrap().keys.is_empty());

    assert_backups_are_refused_at(&released, "readings").await;

    let log = released.ask(call_within(WITHIN), &call::log(Epoch(0))).await.unwrap().unwrap();
    let meshes =
        log.iter().filter_map(|entry| if let LogDecree::Regions(mesh) = &entry.decree { Some(mesh) } else { None });
    let filled = meshes.flat_map(|mesh| mesh.links.values()).flat_map(|link| &link.filling);
    assert_eq!(Vec::from_iter(filled.map(BucketName::label)), ["carts"]);
    assert!(log.windows(2).all(|pair| pair[1].parent == Some(pair[0].checksum())));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn the_cli_of_c5a66c9_works_in_a_region_that_was_filled_with_ordered_keys() {
    let Some(node) = previous_release() else { return };
    let (eu, us) = begin_fill().await;
    link(&eu, "us", &us).await;
    drained(&us).await;
    us.patient_client().await.ordered("readings").unwrap().ensure_overwriting(None).await.unwrap();

    // The program decodes the layout and the layout log.
    let output = blocking(|| Command::new(node.with_file_name("client")).arg(us.address(1)).output()).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_cluster_backups_are_refused(&released_cli(&eu, &node));
    assert_bucket_backup_is_not_recorded(&eu, &released_cli(&eu, &node), "carts").await;

    // These entries extend the layout log beyond its first page.
    let cli = released_cli(&us, &node);
    for _ in 0..2 {
        cli.run(0, "region pause eu");
        cli.run(0, "region resume eu");
    }
    cli.run(0, "cluster apply n1");

    drained(&us).await;
    eu.control(1).await.unwrap().try_ask(call::unlink_region("us".parse().unwrap()), WITHIN).await.unwrap();
    wait_for_links(&us, "us knows", |link| link.problem.as_ref().is_some_and(|why| why.contains("has unlinked"))).await;
    us.patient_client().await.ordered("carts").unwrap().put("alice/2", "milk").await.unwrap();
    for command in ["region tail eu", "region tail eu --send -y"] {
        assert!(cli.text(command).contains("alice/2"));
    }
    assert_eq!(texts(&eu.patient_client().await.ordered("carts").unwrap().get("alice/2").await.unwrap()), ["milk"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn the_cli_and_the_node_of_c5a66c9_lose_no_index() {
    let Some(node) = previous_release() else { return };
    let mut cluster = Cluster::builder(1).partitions(8).start().await;
    let (cli, released) = (Cli(Starling::of(&cluster)), released_cli(&cluster, &node));
    cli.run(0, r#"put users ann {"age":30}"#);
    released.run(0, "backup create ~/backups");
    released.run(0, "backup create ~/backups --full");
    cli.run(0, "index create users by-age --field age");
    assert_cluster_backups_are_refused(&released);
    assert_eq!(released.json("restore ~/backups --into copy")["created"], 1);

    cluster.stop(1);
    cluster.set_build(Some(node));
    cluster.launch(1);
    eventually("the old node refuses the store", || async {
        let log = cluster.log_of(1);
        if log.contains("newer than this build") { Ok(()) } else { Err(log) }
    })
    .await;
    cluster.kill_all();
    cluster.set_build(None);
    cluster.restart(1).await;

    // Each format has two generations. Only the first generation of format 1 may be pruned.
    cluster.patient_client().await.ordered("carts").unwrap().put("alice/1", "figs").await.unwrap();
    cli.run(0, "backup create ~/backups");
    cli.run(0, "backup create ~/backups --full");
    assert_eq!(list(&released.json("backup prune ~/backups --keep 1ms")["generations"]).len(), 1);
    assert_eq!(cli.json("restore ~/backups --bucket carts --into saved")["created"], 1);

    assert_bucket_backup_is_not_recorded(&cluster, &released, "users").await;
    assert_eq!(released.json("restore ~/single --into single")["created"], 1);

    // Indexes and ordered buckets of other names do not matter.
    assert_eq!(last_backup(&cluster, "single").await, None);
    released.run(0, "backup create ~/complete --bucket single");
    assert!(last_backup(&cluster, "single").await.is_some());
}

/// Only `us` has linked the other region, so it waits for the ordered keys of `eu`.
async fn begin_fill() -> (Cluster, Cluster) {
    let start = || Cluster::builder(1).partitions(8).start();
    let (eu, us) = tokio::join!(start(), start());
    eu.patient_client().await.ordered("carts").unwrap().put("alice/1", "figs").await.unwrap();
    link(&us, "eu", &eu).await;
    (eu, us)
}

/// Makes the calls by which a node recognises a backup of the whole cluster, and a backup of one bucket.
async fn assert_backups_are_refused_at(released: &ControlChannel, bucket: &str) {
    released.ask(call_within(WITHIN), &call::layout()).await.unwrap();
    released.ask(call_within(WITHIN), &call::settings()).await.unwrap();
    let refused = released.ask(call_within(WITHIN), &call::whoami()).await.unwrap_err();
    assert!(matches!(&refused, RpcError::Server(error) if error.detail.contains("upgrade the CLI")), "{refused:?}");

    let changes = [(AnySetting::LAST_BACKUP.to_owned(), Some("1000".to_owned()))].into();
    let record =
        call::change_settings(SettingsChange { bucket: bucket.parse().unwrap(), changes }, SettingsOptions::default());
    let refused = released.ask(call_within(WITHIN), &record).await.unwrap().unwrap_err();
    assert!(refused.to_string().contains("upgrade the CLI"), "{refused}");
}

fn released_cli(cluster: &Cluster, node: &Path) -> Cli {
    Cli(Starling::of(cluster).with_program(node.with_file_name("starling")))
}

fn assert_cluster_backups_are_refused(released: &Cli) {
    for options in ["", " --follow"] {
        let refusal = released.run(7, &format!("backup create ~/refused{options}")).stderr;
        assert!(refusal.contains("upgrade the CLI"), "{refusal}");
    }
    let listed = released.json("backup list ~/refused");
    assert!(list(&listed["generations"]).iter().all(|generation| generation["points"] == 0), "{listed}");
}

/// Leaves the backup in `~/single`.
async fn assert_bucket_backup_is_not_recorded(cluster: &Cluster, released: &Cli, name: &str) {
    let before = last_backup(cluster, name).await;
    let notes = released.run(0, &format!("backup create ~/single --bucket {name}")).stderr;
    assert!(notes.contains(&format!("the backup of {name} is incomplete")), "{notes}");
    assert!(notes.contains("upgrade the CLI"), "{notes}");
    assert_eq!(last_backup(cluster, name).await, before);
    eventually("the node warns", || async {
        let log = cluster.log_of(1);
        if log.contains("refused to record a backup") { Ok(()) } else { Err(log) }
    })
    .await;
}

/// The time of the bucket's last recorded backup, which `doctor` reports.
async fn last_backup(cluster: &Cluster, name: &str) -> Option<WallTime> {
    let settings = cluster.control(1).await.unwrap().settings(WITHIN).await.unwrap();
    settings.backup_times().find(|(bucket, _)| bucket.label() == name).map(|(_, time)| time)
}

/// A connection that announces the bucket types of c5a66c9.
async fn released_control(cluster: &Cluster) -> ControlChannel {
    let features = Features(Features::ALL.0 & !Features::ORDERED.0);
    let hello = Hello { features, ..Hello::of_client(Class::Control, None) };
    let (stream, answer) = dial(&Tcp, cluster.address(1), &hello, WITHIN).await.unwrap();
    ControlChannel::spawn(stream, &answer)
}
