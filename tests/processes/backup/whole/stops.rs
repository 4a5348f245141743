//! A stopped `backup create --follow` ends with a whole point, or fails.

use rustix::process::Signal;
use starling_tests::{Starling, blocking};

use super::splits::balance;
use crate::backup::follower::Follower;
use crate::backup::{Target, run, single_node};

const TRANSFER: &str = "transact --add bank ann -1 --add bank bob 1";

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_follower_saves_all_transactions_in_a_whole_point() {
    let (mut cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, TRANSFER);
    let mut follower = start(&target, &[]).await;
    run(&starling, TRANSFER);
    follower.send(Signal::TERM);
    assert_eq!(follower.exit_code(), Some(0));
    target.restore(&["--whole", "--into", "copy"]);
    assert_eq!(balance(&starling, "copy", "bob"), "2");

    let mut follower = start(&target, &[]).await;
    cluster.kill(1);
    follower.send(Signal::TERM);
    follower.send(Signal::INT);
    assert_eq!(follower.exit_code(), Some(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_worker_waits_until_the_other_worker_has_saved_their_cut() {
    let (cluster, starling, _) = single_node().await;
    let other = Starling::of(&cluster);
    let target = Target::new(&starling, "backups");
    run(&starling, TRANSFER);
    let mut first = start(&target, &["--partitions", "0-31"]).await;
    let _second = start(&Target { starling: &other, path: target.path.clone() }, &["--partitions", "32-63"]).await;
    // The first worker has to see a change in its own partitions.
    let deposits: String = (0..40).map(|key| format!(" --add bank {key} 1")).collect();
    run(&starling, &format!("{TRANSFER}{deposits}"));
    first.send(Signal::TERM);
    assert_eq!(first.exit_code(), Some(0));
    assert_eq!(target.restore(&["--whole", "--into", "copy"])["created"], 42);
    assert_eq!(balance(&starling, "copy", "bob"), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_a_whole_point_fails_even_if_nobody_reads_its_output() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, TRANSFER);
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut create = starling.command(&target.backup_args("create", &["--partitions", "0-31"]));
    assert_eq!(blocking(|| create.stdout(writer).output().unwrap()).status.code(), Some(4));
}

async fn start(target: &Target<'_>, flags: &[&str]) -> Follower {
    let follower = Follower::start(target, flags);
    follower.wait_until("there is a whole point", |points| points.iter().any(|point| point["whole"] == true)).await;
    follower
}
