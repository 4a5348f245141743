//! The check of `starling import`, and its options that choose files, keys, values and TTLs.

use serde_json::json;
use starling_tests::{Cluster, Starling, eventually, text, texts};

use crate::tables::create_table;

const READINGS: &str = "device,at,celsius\na,1,20\nb,1,21\na,2,22\n";
const FIRST_PAGE: &str = r#"{"Items":[{"key":{"S":"a"}}],"Count":1,"ScannedCount":1,"NextToken":"x"}"#;
const LAST_PAGE: &str = r#"{"Items":[{"key":{"S":"b"}}],"Count":1,"ScannedCount":1}"#;

#[tokio::test(flavor = "multi_thread")]
async fn an_import_refuses_each_finding_before_its_first_write_and_the_named_option_settles_it() {
    let cluster = Cluster::start(1).await;
    let starling = Starling::of(&cluster);
    for (bucket, content, problem, option, code) in [
        ("repeated", "key,v\na,secret\nb,2\na,3\n", "the first on line 4", "--allow duplicates", 0),
        ("malformed", "key,v\na,1\nsecret\nb,2\n", "1 malformed record", "--allow malformed", 1),
        ("cut", "{\"key\":\"a\"}\n{\"key\":\"secret", "seems truncated", "--allow malformed", 1),
        ("total", "key,v\na,secret\nTotal,7\n", "seems to be a total", "--allow total-row", 0),
        ("escaped", "key,v\na,secret\\\\nline\n", "may begin an escape", "--escape cqlsh", 0),
        ("tabs", "key\tv\na\tsecret\\\"\n", "escape a quote", "--escape none", 0),
        ("scan", FIRST_PAGE, "is truncated", "--allow-incomplete", 0),
    ] {
        let file = starling.file(bucket, content);
        let refused = starling.error(1, &["import", bucket, &file]);
        assert!(text(&refused["message"]).contains(problem) && text(&refused["hint"]).contains(option), "{refused}");
        assert!(!refused.to_string().contains("secret"), "{refused}");
        assert_eq!(starling.run(&["keys", bucket]).text(), "", "{bucket}");

        starling.json(code, &[vec!["import", bucket, &file], option.split(' ').collect()].concat());
        starling.json(0, &["get", bucket, "a"]);
    }
    let pages = [starling.file("1.json", FIRST_PAGE), starling.file("2.json", LAST_PAGE)];
    assert_eq!(starling.json(0, &["import", "pages", &pages[0], &pages[1]])["stored"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_under_the_name_of_a_table_needs_a_type() {
    let cluster = Cluster::start(1).await;
    let starling = Starling::of(&cluster);
    create_table(&cluster.patient_client().await, "orders", &[("key", "S")]).await;
    let file = starling.file("orders.json", LAST_PAGE);
    let refused = starling.error(1, &["import", "orders", &file]);
    assert!(text(&refused["hint"]).contains("--type tables"), "{refused}");
    assert_eq!(starling.run(&["keys", "orders", "--type", "default"]).text(), "");
    assert_eq!(starling.json(0, &["import", "orders", &file, "--type", "default"])["stored"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_writes_no_row_unless_all_times_fit_their_format() {
    let cluster = Cluster::start(1).await;
    let starling = Starling::of(&cluster);
    let file = starling.file("us.csv", "key,at\na,01/02/2026 10:05+01:00\nb,12/31/9999 00:00Z\n");
    let import = ["import", "b", &file, "--value=at", "--allow=malformed", "--field"];
    for (code, field, problem) in
        [(2, "at=time:%m/%d/%Y %H:%m%z", "the minutes are %M"), (1, "at=time:%d/%m/%Y %H:%M%z", "swapped")]
    {
        let refused = starling.error(code, &[&import[..], &[field]].concat());
        assert!(text(&refused["message"]).contains(problem), "{refused}");
    }
    assert_eq!(starling.run(&["keys", "b"]).text(), "");

    starling.json(0, &[&import[..], &["at=time:%m/%d/%Y %H:%M%z"]].concat());
    assert_eq!(starling.run(&["get", "b", "a", "--raw"]).text(), "2026-01-02T09:05:00.000000Z");
    assert_eq!(starling.run(&["get", "b", "b", "--raw"]).text(), "9999-12-31T00:00:00.000000Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_reads_the_numbers_and_dates_of_a_spreadsheet_and_asks_only_for_the_order_of_a_date() {
    let cluster = Cluster::start(1).await;
    let starling = Starling::of(&cluster);
    let file = starling.file("de.csv", "key;price;at\na;1.234,5;01.02.2026 9:05\nb;n/a;30.11.2026\n");
    let import = ["import", "b", &file, "--field=price=number", "--field"];
    let refused = starling.error(1, &[&import[..], &["at=time"]].concat());
    assert!(["line 2", "`time:dmy`"].iter().all(|part| text(&refused["message"]).contains(part)), "{refused}");

    starling.json(0, &[&import[..], &["at=time:dmy"]].concat());
    let stored = |key| starling.run(&["get", "b", key, "--raw"]).json();
    assert_eq!(stored("a"), json!({ "key": "a", "price": 1234.5, "at": "2026-02-01T09:05:00.000000Z" }));
    assert_eq!(stored("b"), json!({ "key": "b", "price": null, "at": "2026-11-30T00:00:00.000000Z" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_does_not_take_its_first_file_for_the_bucket() {
    let starling = Starling::without_cluster();
    for name in ["a.csv", "b.csv", "b"] {
        starling.file(name, "key,v\na,1\n");
    }
    for (line, code) in [("a.csv b.csv", 1), ("a.csv b.csv --allow bucket-name", 0), ("b b.csv", 0), ("b b", 0)] {
        let mut import = starling.command(&["import", "--dry-run"]);
        let output = import.args(line.split(' ')).current_dir(starling.home()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_reports_repeated_keys_and_a_further_key_keeps_them_apart() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    let file = starling.file("readings.csv", READINGS);
    let merged = starling.json(0, &["import", "merged", &file, "--key=device", "--replace", "--allow=duplicates"]);
    assert_eq!((&merged["duplicates"], &merged["first_duplicate_line"]), (&json!(1), &json!(4)));

    let apart = starling.json(0, &["import", "apart", &file, "--key=device", "--key=at", "--value=celsius"]);
    assert_eq!((&apart["stored"], &apart["duplicates"]), (&json!(3), &json!(0)));
    assert_eq!(starling.run(&["get", "apart", "a/2", "--raw"]).text(), "22");

    starling.json(0, &["import", "siblings", &file, "--key=device", "--allow=duplicates"]);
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
        let dry_run = ["import", "b", &file, "--key=device", "--dry-run"];
        let report = starling.json(1, &dry_run);
        assert_eq!(starling.json(failed, &[&dry_run[..], &["--allow=duplicates,malformed"]].concat()), report);
        assert_eq!((&report["duplicates"], &report["failed"]), (&json!(1), &json!(failed)));
        assert_eq!(report["first_keys"][1]["utf8"], "b");
        starling.error(2, &["import", "b", &file, "--key=device", "--dry-run", "--ttl=0s"]);
    }
    assert!(starling.import_progress().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn several_files_are_checked_first_and_imported_as_one() {
    let cluster = Cluster::start(1).await;
    let starling = Starling::of(&cluster);
    let (first, empty) = (starling.file("first.csv", READINGS), starling.file("empty.json", ""));
    let import = ["import", "b", "--key=device", "--key=at", "--value=celsius", "--replace", &first, &empty];
    for bad in
        [format!("{first}.missing"), starling.file("other.json", r#"{"id":1}"#), starling.file("cut.json.gz", "")]
    {
        let refused = starling.error(1, &[&import[..], &[&bad]].concat());
        assert!(text(&refused["message"]).starts_with(&format!("file 3 of 3 ({bad}): ")), "{refused}");
    }
    starling.json(3, &["get", "b", "a/1"]);

    let last = starling.file("last.csv", "celsius;at;device\n30;1;b\n31\n");
    let report = starling.json(1, &[&import[..], &[&last, "--allow=duplicates,malformed"]].concat());
    assert_eq!((&report["file"], &report["files"]), (&json!(first), &json!([first, empty, last])));
    assert_eq!((&report["stored"], &report["complete"]), (&json!(4), &json!(true)));
    assert_eq!((&report["first_duplicate_file"], &report["first_duplicate_line"]), (&json!(last), &json!(2)));
    let failure = &report["failures"][0];
    assert_eq!((&failure["record"], &failure["file"], &failure["line"]), (&json!(5), &json!(last), &json!(3)));
    assert_eq!(starling.run(&["get", "b", "b/1", "--raw"]).text(), "30");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_restores_all_records_of_a_deleted_key_and_none_of_a_replaced_key() {
    let cluster = Cluster::start(1).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    // The key `many` has more records than a key remembers requests.
    let digits: Vec<String> = (0..10).map(|digit| digit.to_string()).collect();
    let file = starling.file("f.csv", &format!("key,v\nfew,1\nmany,{}\nfew,2\nfew,1\n", digits.join("\nmany,")));
    starling.json(0, &["bucket", "overwrite", "latest"]);
    for (name, few, many) in [("siblings", &digits[1..3], &digits[..]), ("latest", &digits[1..2], &digits[9..])] {
        let bucket = client.bucket(name).unwrap();
        for is_repeated in [false, true] {
            if is_repeated {
                starling.json(0, &["delete-all", name, "-y"]);
            }
            starling.json(0, &["import", name, &file, "--value=v", "--allow=duplicates"]);
            assert_eq!(texts(&bucket.get("few").await.unwrap()), few, "{name}");
            assert_eq!(texts(&bucket.get("many").await.unwrap()), many, "{name}");
        }
        bucket.put("few", "newer").context(bucket.get("few").await.unwrap().context()).await.unwrap();
        starling.json(0, &["import", name, &file, "--value=v", "--allow=duplicates"]);
        assert_eq!(texts(&bucket.get("few").await.unwrap()), ["newer"], "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_completes_a_key_that_an_unfinished_run_has_restored_in_part() {
    let cluster = Cluster::start(1).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    // The refused record keeps the import unfinished.
    starling.json(0, &["bucket", "set", "b", "--max-object-size=4KiB"]);
    let file = starling.file("all.csv", &format!("key,v\nk,1\nk,2\nlarge,{}\n", "x".repeat(5000)));
    starling.json(1, &["import", "b", &file, "--value=v", "--allow=duplicates"]);
    starling.json(0, &["delete-all", "b", "-y"]);
    starling.json(0, &["import", "b", &starling.file("first.csv", "key,v\nk,1\n"), "--value=v"]);
    starling.json(1, &["import", "b", &file, "--value=v", "--allow=duplicates", "--restart"]);
    assert_eq!(texts(&client.bucket("b").unwrap().get("k").await.unwrap()), ["1", "2"]);
}
