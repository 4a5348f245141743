//! The options of `starling import` that choose keys, values and TTLs.

use serde_json::json;
use starling_tests::{Cluster, Starling, eventually};

const READINGS: &str = "device,at,celsius\na,1,20\nb,1,21\na,2,22\n";

#[tokio::test(flavor = "multi_thread")]
async fn an_import_reports_repeated_keys_and_a_further_key_keeps_them_apart() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let file = starling.file("readings.csv", READINGS);
    let merged = starling.json(0, &["import", "merged", &file, "--key=device", "--replace"]);
    assert_eq!((&merged["duplicates"], &merged["first_duplicate_line"]), (&json!(1), &json!(4)));

    let apart = starling.json(0, &["import", "apart", &file, "--key=device", "--key=at", "--value=celsius"]);
    assert_eq!((&apart["stored"], &apart["duplicates"]), (&json!(3), &json!(0)));
    assert_eq!(starling.run(&["get", "apart", "a/2", "--raw"]).text(), "22");

    starling.json(0, &["import", "siblings", &file, "--key=device"]);
    let export = starling.file("export.jsonl", &starling.run(&["export", "siblings"]).text());
    assert_eq!(starling.json(0, &["import", "copy", &export])["duplicates"], 0, "exported siblings are intended");
    for option in ["--ttl=1h", "--value=at"] {
        starling.error(2, &["import", "copy", &export, option]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_sets_a_ttl_and_changes_it_only_with_replace() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let file = starling.file("sessions.csv", "key,user\na,ann\n");
    for (kind, command) in [("--type=default", &["get"][..]), ("--type=strict", &["strict", "get"])] {
        let import = |options: &[&str]| starling.json(0, &[&["import", "sessions", &file, kind], options].concat());
        let get = || starling.run(&[command, &["sessions", "a", "-o", "json"]].concat()).json();
        assert_eq!(import(&["--ttl=1ms"])["stored"], 1);
        eventually("the value expires", || {
            let read = get();
            async move { if read["found"] == false { Ok(()) } else { Err(read.to_string()) } }
        })
        .await;
        for (options, stored, expires) in
            [(&["--ttl=1d"][..], 1, true), (&["--ttl=never"], 0, true), (&["--ttl=never", "--replace"], 1, false)]
        {
            assert_eq!(import(options)["stored"], stored, "{kind} {options:?}");
            assert_eq!(get()["siblings"][0]["expires_at"].is_string(), expires, "{kind} {options:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_of_an_import_needs_no_cluster() {
    let starling = Starling::without_cluster();
    for (last_row, failed) in [("", 0), ("c\n", 1)] {
        let file = starling.file("readings.csv", &format!("{READINGS}{last_row}"));
        let report = starling.json(failed, &["import", "b", &file, "--key=device", "--dry-run"]);
        assert_eq!((&report["duplicates"], &report["failed"]), (&json!(1), &json!(failed)));
        assert_eq!(report["first_keys"][1]["utf8"], "b");
        starling.error(2, &["import", "b", &file, "--key=device", "--dry-run", "--ttl=0s"]);
    }
    assert!(starling.import_progress().is_empty());
}
