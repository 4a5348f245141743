//! Which points are whole, and which of them a restore takes.

use std::path::Path;
use std::{env, fs};

use serde_json::json;
use starling_core::name::ObjectKey;
use starling_tests::{Cluster, PATIENT_NODES, Starling, copy_directory, eventually, short_or_soak, text};

use super::{Auditor, Transfers, counter, last_whole};
use crate::backup::follower::{Follower, last_point};
use crate::backup::{Target, path_in, run, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn each_single_backup_ends_in_a_whole_point_and_the_marks_are_swept() {
    let cluster = Cluster::builder(3).partitions(8).flags(&PATIENT_NODES).start().await;
    let starling = Starling::of(&cluster);
    let target = Target::new(&starling, "backups");
    let auditor = Auditor::start().await;
    let transfers = Transfers::start(&cluster.patient_client().await).await;
    for _ in 0..short_or_soak(4, 60) {
        transfers.wait_for_more().await;
        let point = last_point(&target, 0, &[]);
        assert_eq!((&point["whole"], &point["closed"]), (&json!(true), &last_whole(&target)));
        auditor.audit(&target, &[]).await;
    }

    // A worker leaves its cut open for the other workers, so the nodes have to close it.
    let opened = counter(&cluster, "cuts_opened").await;
    let worker = Follower::start(&Target::new(&starling, "worker"), &["--partitions", "0-3"]);
    worker.wait_until("the worker has a whole point", |points| points.iter().any(|it| it["whole"] == true)).await;
    drop(worker);
    transfers.wait_for_more().await;
    drop(transfers);
    assert!(counter(&cluster, "cuts_opened").await > opened);
    eventually("the sweeper removes the marks", || async {
        if counter(&cluster, "cut_marks_swept").await > 0 { Ok(()) } else { Err("none is swept".to_owned()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_begins_with_a_whole_point_and_a_restore_of_a_later_point_goes_back_to_it() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    let auditor = Auditor::start().await;
    let _transfers = Transfers::start(&client).await;
    let follower = Follower::start(&target, &[]);
    let is_split = |point: &serde_json::Value| point["whole"] == false && point["changes"] != 0;
    let points = follower.wait_until("a point is not whole", |points| points.iter().skip(1).any(is_split)).await;
    drop(follower);
    assert_eq!(points[0]["whole"], true);
    let later = points.iter().position(is_split).unwrap();
    let whole = &points[..later].iter().rfind(|point| point["whole"] == true).unwrap()["closed"];

    let at = ["--at", text(&points[later]["closed"])];
    let report = auditor.restore(&target, &[&at[..], &["--allow-split"]].concat());
    assert_eq!((&report["whole"], &report["last_whole"]), (&json!(false), whole));
    assert_eq!(&auditor.audit(&target, &at).await["last_whole"], whole);
    assert_eq!(&auditor.audit(&target, &[&at[..], &["--whole"]].concat()).await["closed"], whole);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_points_of_two_workers_are_whole_together() {
    let cluster = Cluster::builder(1).partitions(8).flags(&PATIENT_NODES).start().await;
    let clis = [Starling::of(&cluster), Starling::of(&cluster)];
    let target = Target::new(&clis[0], "backups");
    let same_target = Target { starling: &clis[1], path: target.path.clone() };
    let auditor = Auditor::start().await;
    let _transfers = Transfers::start(&cluster.patient_client().await).await;

    let single = clis[0].run(&target.backup_args("create", &["--partitions", "0-3"]));
    assert!(single.code == Some(4) && single.stderr.contains("only with --follow"), "{}", single.stderr);
    last_point(&target, 0, &["--partitions", "4-7", "--allow-split"]);
    assert!(target.refusal(&["--whole"]).contains("no whole restore point"));

    let _first = Follower::start(&target, &["--partitions", "0-3"]);
    let _second = Follower::start(&same_target, &["--partitions", "4-7"]);
    eventually("both workers have used the same cut", || async {
        if last_whole(&target).is_string() { Ok(()) } else { Err("there is no whole point".to_owned()) }
    })
    .await;
    let closed = auditor.audit(&target, &["--whole"]).await["closed"].clone();
    auditor.audit(&target, &["--at", text(&closed)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_worker_that_has_missed_a_cut_opens_another_and_a_prune_keeps_their_last_joint_point() {
    let cluster = Cluster::builder(1).partitions(8).flags(&PATIENT_NODES).start().await;
    let clis = [Starling::of(&cluster), Starling::of(&cluster)];
    let target = Target::new(&clis[0], "backups");
    let same_target = Target { starling: &clis[1], path: target.path.clone() };
    let client = cluster.patient_client().await;
    let bank = client.strict("bank").unwrap();
    let in_first_half =
        |key: &String| client.layout().partition_of(&ObjectKey::new(bank.name().clone(), key.clone()).unwrap()).0 < 4;
    let key = (0..).map(|number: u32| number.to_string()).find(in_first_half).unwrap();
    let deposit = || run(&clis[0], &format!("transact --add bank {key} 1"));
    let wait_for_balance = async |balance: &str| {
        eventually("the last whole point has the deposit", || async {
            clis[0].run(&target.restore_args(&["--whole", "--into", "copy", "--replace", "--allow-partial"]));
            let restored = clis[0].run(&["strict", "get", "copy", &key, "--raw"]).text();
            if restored == balance { Ok(()) } else { Err(restored) }
        })
        .await;
    };
    let start_first =
        |flags: &[&str]| Follower::start(&target, &[&["--bucket", "bank", "--partitions", "0-3"], flags].concat());
    let start_second = || Follower::start(&same_target, &["--bucket", "bank", "--partitions", "4-7"]);
    deposit();
    let workers = (start_first(&[]), start_second());
    wait_for_balance("1").await;
    drop(workers);

    deposit();
    let first = start_first(&["--full"]);
    first.wait_until("the first worker has a cut", |points| points.iter().any(|it| it["whole"] == true)).await;
    assert!(target.generations(0, "prune", &["--keep", "1ms"]).is_empty());
    let _second = start_second();
    wait_for_balance("2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_of_single_buckets_are_whole_only_by_themselves() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    for bank in ["east", "west"] {
        run(&starling, "transact --add east 0 -1 --add west 0 1");
        target.create(&["--bucket", bank]);
    }
    assert!(target.refusal(&["--whole", "--replace"]).contains("no whole restore point"));
    assert!(last_whole(&target).is_null());
    assert_eq!(target.restore(&["--whole", "--bucket", "east", "--into", "copy"])["whole"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_transactions_needs_no_cut() {
    let (cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "strict put stock figs 5");
    assert_eq!(target.create(&[])["whole"], true);
    assert_eq!(target.restore(&["--into", "copy"])["whole"], true);
    assert_eq!(counter(&cluster, "cuts_opened").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_release_4_needs_a_flag_unless_it_has_only_plain_buckets() {
    let (_cluster, starling, _) = single_node().await;
    for (fixture, needs_flag) in [("backup-2", true), ("backup-1/plain", false)] {
        let target = Target::new(&starling, &fixture.replace('/', "-"));
        copy_directory(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures").join(fixture), target.path.as_ref());
        let restored = starling.run(&target.restore_args(&[]));
        assert_eq!(restored.code, Some(needs_flag.into()), "{}", restored.stderr);
        assert_eq!(restored.stderr.contains("`--allow-split`"), needs_flag, "{}", restored.stderr);
        assert_eq!(starling.run(&target.restore_args(&["--whole"])).code, Some(needs_flag.into()));
        assert_eq!(target.restore(&["--allow-split"])["whole"], !needs_flag);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_keeps_the_last_whole_point() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "strict put stock figs 5");
    target.create(&[]);
    let whole = target.create(&["--full"])["generation"].clone();
    run(&starling, "transact --add stock figs 1");
    // Only `--follow` would make the points of several workers whole.
    for partitions in ["0-31", "32-63"] {
        assert_eq!(target.create(&["--partitions", partitions, "--allow-split"])["whole"], false);
    }
    eventually("the first generation is pruned", || async {
        target.generations(0, "prune", &["--keep", "1ms"]).pop().ok_or("it is needed".to_owned())
    })
    .await;
    assert_eq!(target.generations(0, "list", &[])[0]["name"], whole);
}

/// If this test fails, change the code, not the fixture.
#[tokio::test(flavor = "multi_thread")]
async fn the_golden_whole_point_is_restored_with_its_values_from_before_the_cut() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/backup-whole");
    if env::var_os("UPDATE_GOLDEN").is_some() && !fixture.exists() {
        write_fixture(&fixture).await;
    }
    let auditor = Auditor::start().await;
    let target = Target::new(&auditor.starling, "backups");
    copy_directory(&fixture, target.path.as_ref());
    assert_eq!(target.generations(0, "verify", &[])[0]["whole_points"], 1);
    auditor.audit(&target, &[]).await;
}

/// Repeats a backup until it has saved a part of a transaction after its cut.
async fn write_fixture(fixture: &Path) {
    let (_cluster, starling, client) = single_node().await;
    let _transfers = Transfers::start(&client).await;
    let auditor = Auditor::start().await;
    for attempt in 0.. {
        let target = Target::new(&starling, &format!("attempt-{attempt}"));
        last_point(&target, 0, &[]);
        let without = Target { starling: &starling, path: path_in(&starling, &format!("without-{attempt}")) };
        copy_directory(target.path.as_ref(), without.path.as_ref());
        for manifest in without.files().into_iter().filter(|file| file.extension().is_some()) {
            let contents = fs::read_to_string(&manifest).unwrap().replace("\"before\"", "\"ignored\"");
            let (name, _checksum) = manifest.to_str().unwrap().rsplit_once('-').unwrap();
            let checksum = xxhash_rust::xxh3::xxh3_128(contents.as_bytes());
            fs::remove_file(&manifest).unwrap();
            fs::write(format!("{name}-{checksum:032x}.json"), contents).unwrap();
        }
        auditor.restore(&without, &[]);
        if auditor.balances().await.iter().any(|of| of.iter().sum::<i64>() != 0) {
            return copy_directory(target.path.as_ref(), fixture);
        }
    }
}
