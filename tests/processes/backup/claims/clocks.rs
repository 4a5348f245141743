//! The machine that runs the CLI has a fast clock.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use serde_json::Value;
use starling_proto::control::{InjectedFaults, call};
use starling_tests::{Cluster, Starling, blocking, previous_release, text};
use xxhash_rust::xxh3::xxh3_128;

use super::{Follower, closed, manifests};
use crate::backup::fast_clock::command_ahead;
use crate::backup::{Target, contents, run, set, single_node};

const HOUR: Duration = Duration::from_secs(60 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[tokio::test(flavor = "multi_thread")]
async fn create_prune_and_doctor_go_by_the_time_of_the_cluster() {
    let cluster = Cluster::start_with_flags(1, &["--chaos"]).await;
    let faults = InjectedFaults { clock_ms: -3 * DAY.as_millis() as i64, ..InjectedFaults::default() };
    let control = cluster.control(1).await.unwrap();
    control.try_ask(call::inject_faults(Some(faults)), Duration::from_secs(60)).await.unwrap();
    let starling = Starling::of(&cluster);
    let target = Target::new(&starling, "backups");
    run(&starling, "put carts alice apples");
    let time = closed(&target.create(&[]));
    assert!(time < SystemTime::now() - 2 * DAY);
    target.create(&["--full"]);
    set_times_of_store(&target, time);
    assert!(target.generations(0, "prune", &["--keep", "1h"]).is_empty());
    let doctor = starling.run(&["doctor"]).text();
    assert!(doctor.contains("ok: backups: the last backup of 1 bucket"), "{doctor}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_that_a_fast_clock_has_dated_does_not_hide_later_backups() {
    let (_cluster, starling, client) = single_node().await;
    let (target, carts) = (Target::new(&starling, "backups"), client.bucket("carts").unwrap());
    set(&carts, "alice", "apples").await;
    let first = target.create(&[]);
    set(&carts, "alice", "beans").await;
    target.create(&["--full"]);
    date_a_day_ahead(&target, text(&first["generation"]));
    target.restore(&["--into", "by-store"]);
    assert_eq!(contents(&client, "by-store").await, ["alice=beans"]);

    // Now the store cannot tell, as after a copy of the target.
    set_times_of_store(&target, SystemTime::now() + 2 * DAY);
    let refusal = starling.error(2, &target.restore_args(&[]));
    assert!(text(&refusal["message"]).contains("a fast clock"), "{refusal}");
    set(&carts, "alice", "corn").await;
    let point = target.create(&[]);
    assert!(closed(&point) < SystemTime::now() + DAY / 2, "{point}");
    assert_eq!(target.restore(&["--bucket", "carts", "--into", "redated"])["closed"], point["closed"]);
    assert_eq!(contents(&client, "redated").await, ["alice=corn"]);
    let generations = target.generations(0, "verify", &[]);
    assert!(generations.iter().all(|listed| text(&listed["to"]) <= text(&point["closed"])), "{generations:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fast_clock_of_the_cli_hides_no_later_backup_and_expires_no_value() {
    let (_cluster, starling, client) = single_node().await;
    let (target, carts) = (Target::new(&starling, "backups"), client.bucket("carts").unwrap());
    let run_ahead = |ahead, args: Vec<&str>| {
        let done = blocking(|| command_ahead(&starling, ahead, &args).output().unwrap());
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stderr).unwrap()
    };
    set(&carts, "alice", "apples").await;
    run_ahead(DAY, target.backup_args("create", &[]));
    set(&carts, "alice", "beans").await;
    for key in ["deleted", "live"] {
        carts.put(key, "milk").ttl(HOUR / 2).await.unwrap();
    }
    assert!(closed(&target.create(&["--full"])) < SystemTime::now() + HOUR);

    carts.delete("deleted").await.unwrap();
    run_ahead(HOUR, target.restore_args(&["--replace"]));
    assert_eq!(contents(&client, "carts").await, ["alice=beans", "deleted=milk expires", "live=milk expires"]);
    let notes = run_ahead(DAY, target.backup_args("prune", &["--keep", "1h"]));
    assert!(notes.contains("counts back from"), "the CLI has not seen the fast clock: {notes}");
    assert_eq!(target.generations(0, "verify", &[]).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs `make old-upgrades`"]
async fn a_follower_gives_up_its_fast_clock_when_a_cluster_of_c5a66c9_is_upgraded_and_tells_the_time() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::builder(1).secure().program(previous_release).start().await;
    cluster.add_user("saver", &["read:*", "list:*", "settings:*"], None).await;
    let (root, _) = (Starling::of(&cluster), cluster.tls_of("saver"));
    let target = Target::new(&root, "backups");
    run(&root, "put carts alice apples");
    let follower = Follower::start_ahead(&target, DAY, &["--user", "saver"]);
    let is_ahead = |point: &Value| closed(point) > SystemTime::now() + HOUR;
    follower.wait_until("a point has the time of the CLI", |points| points.iter().any(is_ahead)).await;

    cluster.stop(1);
    cluster.set_build(None);
    cluster.restart(1).await;
    follower.wait_until("a point has the time of the cluster", |points| !points.iter().all(is_ahead)).await;
    drop(follower);
    run(&root, "put carts bob beans");
    let point = target.create(&[]);
    assert!(!is_ahead(&point), "{point}");
    assert_eq!(target.restore(&["--into", "copy"])["created"], 2);
}

fn set_times_of_store(target: &Target<'_>, time: SystemTime) {
    target.files().iter().for_each(|file| File::open(file).unwrap().set_modified(time).unwrap());
}

/// Rewrites the only point of a generation, as if a machine with a fast clock had dated it.
fn date_a_day_ahead(target: &Target<'_>, generation: &str) {
    let file = manifests(target).into_iter().find(|file| file.parent().unwrap().ends_with(generation)).unwrap();
    let mut manifest: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    manifest.as_object_mut().unwrap().remove("has_cluster_time");
    for field in ["/closed", "/listed", "/generation/began", "/buckets/carts/complete_through"] {
        let time = manifest.pointer_mut(field).unwrap();
        *time = (time.as_u64().unwrap() + DAY.as_millis() as u64).into();
    }
    let bytes = manifest.to_string().into_bytes();
    let dated = file.with_file_name(format!("0000000000-{}-{:032x}.json", manifest["closed"], xxh3_128(&bytes)));
    fs::write(&dated, bytes).unwrap();
    File::open(dated).unwrap().set_modified(file.metadata().unwrap().modified().unwrap()).unwrap();
    fs::remove_file(file).unwrap();
}
