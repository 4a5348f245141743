//! Backups and restores of counters, sets and maps.

use std::process::Stdio;

use serde_json::json;
use starling_tests::{Cluster, PATIENT_NODES, Process, Starling, eventually, level};

use super::{Target, contents, counts, run, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn a_name_covers_the_types_that_exist_and_those_that_appear_later() {
    let (_cluster, starling, client) = single_node().await;
    let (target, cli) = (Target::new(&starling, "backups"), |line: &str| run(&starling, line));
    cli("counters add shop k 5");
    cli("counters add other k 1");
    assert_eq!(target.create(&["--bucket", "shop"])["buckets"], json!(["shop (counters)"]));
    let with_settings = cli("bucket list")["buckets"].take();
    assert!(with_settings[0]["feed"] == true && with_settings[1].is_null(), "{with_settings}");

    cli("put shop k plain");
    cli("sets add shop k a");
    cli("counters add shop k 2");
    cli("bucket set shop --type sets --w all");
    let point = target.create(&["--bucket", "shop"]);
    assert_eq!(
        (&point["full"], &point["buckets"]),
        (&json!(false), &json!(["shop (counters)", "shop", "shop (sets)"]))
    );
    let doctor = starling.run(&["doctor"]).text();
    assert!(doctor.contains("the last backup of 3 buckets is at most"), "{doctor}");

    let restored = target.restore(&["--bucket", "shop", "--into", "copy"]);
    assert_eq!((counts(&restored).as_str(), &restored["buckets"]), ("3 created", &point["buckets"]));
    assert_eq!(cli("counters get copy k")["value"], 7);
    assert_eq!(cli("sets get copy k")["value"], json!(["a"]));
    assert_eq!(contents(&client, "copy").await, ["k=plain"]);
    assert_eq!(cli("bucket show copy --type sets")["settings"][0]["value"], "all");
    assert_eq!(cli("bucket show copy")["settings"], json!([]));
    assert!(target.refusal(&["--bucket", "other"]).contains("has no bucket other"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_never_adds_to_a_counter_and_leaves_the_types_that_the_backup_lacks() {
    let (_cluster, starling, client) = single_node().await;
    let (target, views) = (Target::new(&starling, "backups"), client.counters("views").unwrap());
    views.add("home", 5).await.unwrap();
    target.create(&[]);
    assert_eq!(counts(&target.restore(&[])), "1 unchanged");

    views.add("home", 2).await.unwrap();
    views.add("new", 1).await.unwrap();
    run(&starling, "put views k plain");
    assert_eq!(counts(&target.restore(&[])), "1 kept");
    assert_eq!(views.get("home").await.unwrap().value, 7);
    assert_eq!(counts(&target.restore(&["--bucket", "views", "--replace"])), "1 changed, 1 deleted");
    assert_eq!(views.add("home", 1).await.unwrap().value, Some(6));
    assert_eq!(contents(&client, "views").await, ["k=plain"]);

    // The second restore must not be taken for a repetition of the first one.
    for _ in 0..2 {
        views.delete("home").await.unwrap();
        assert_eq!(counts(&target.restore(&[])), "1 created");
        assert_eq!(views.get("home").await.unwrap().value, 5);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_and_a_restore_that_retry_an_unknown_write_add_a_counter_once() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    let target = Target::new(&starling, "backups");
    run(&starling, "bucket set views --type counters --w all --pw quorum");
    run(&starling, "counters add views home 5 --w all");
    target.create(&[]);
    let file = starling.file("views.jsonl", &starling.run(&["export", "views", "--type", "counters"]).text());
    let import = vec!["import", "imported", &file, "--type", "counters", "--w", "all", "--pw", "quorum", "--replace"];
    let restore = target.restore_args(&["--into", "restored", "--replace"]);

    // Two nodes store each attempt. But it needs three, so its outcome is unknown until the third node is back. The restore
    // takes this quorum from the bucket's settings in the backup. A command may give up first, which must not change the sum.
    for (command, bucket) in [(import, "imported"), (restore, "restored")] {
        cluster.kill(3);
        cluster.wait_noticed_dead(3).await;
        let mut running = Process(starling.command(&command).stdout(Stdio::null()).spawn().unwrap());
        let counters = client.counters(bucket).unwrap();
        eventually("the first attempt is stored", || async {
            let read = counters.get("home").r(level("quorum")).await.map_err(|error| error.to_string())?;
            if read.fetched.is_found() { Ok(()) } else { Err("the key is absent".to_owned()) }
        })
        .await;
        counters.add("home", 2).w(level("quorum")).await.unwrap();
        cluster.restart(3).await;
        running.0.wait().unwrap();
        assert_eq!(counters.get("home").r(level("quorum")).await.unwrap().value, 7, "{bucket}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_import_or_restore_writes_no_counter_while_a_primary_may_hide_an_earlier_copy() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let starling = Starling::of_node(&cluster, 1);
    let target = Target::new(&starling, "backups");
    run(&starling, "counters add views home 5 --w all");
    run(&starling, "put views home plain");
    target.create(&[]);
    let file = starling.file("views.jsonl", &starling.run(&["export", "views", "--type", "counters"]).text());
    let import = |flags: &[&str]| starling.run(&[&["import", "copy", &file, "--type", "counters"][..], flags].concat());
    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    assert_eq!(counts(&target.restore(&["--into", "copy"])), "2 created", "the first copy needs only a majority");
    assert_eq!(counts(&target.restore(&["--into", "copy"])), "2 unchanged");

    run(&starling, "counters add copy home 2");
    let refused = import(&["--replace", "--timeout", "1s"]);
    let printed = refused.text() + &refused.stderr;
    assert!(refused.code != Some(0) && printed.contains("`--r quorum`"), "{printed}");
    assert!(target.refusal(&["--into", "copy", "--replace"]).contains("`--trust-majority`"));
    assert_eq!(run(&starling, "counters get copy home")["value"], 7);

    assert_eq!(import(&["--replace", "--r", "quorum"]).code, Some(0));
    run(&starling, "counters add copy home 2");
    assert_eq!(target.restore(&["--into", "copy", "--replace", "--trust-majority"])["changed"], 1);
    assert_eq!(run(&starling, "counters get copy home")["value"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_tell_a_typed_bucket_from_a_plain_bucket_with_the_same_label() {
    let (_cluster, starling, _client) = single_node().await;
    let target = Target::new(&starling, "backups");
    run(&starling, "counters add c k 5");
    starling.json(0, &["put", "c (counters)", "k", "plain"]);
    let (point, listed) = (target.create(&[]), target.generations(0, "list", &[]));
    run(&starling, "counters delete c k");
    let restored = starling.json(0, &target.backup_args("restore", &[]));
    assert_eq!(counts(&restored), "1 created, 1 unchanged");
    let expected = json!([{"bucket": "c", "bucket_type": "counters"}, {"bucket": "c (counters)"}]);
    for report in [&point, &listed[0], &restored] {
        assert_eq!(report["buckets"], json!(["c (counters)", "c (counters)"]));
        assert_eq!(report["bucket_refs"], expected);
    }
    assert_eq!(restored["missing_refs"], json!([]));
}
