//! The CLI imports, exports and watches tables.

use std::fs;
use std::process::Stdio;

use serde_json::{Value, json};
use starling_tests::{Cluster, Starling, blocking, eventually, text};

use super::{call, create_table, delete_table, items, put_item};

const KEY: [(&str, &str); 2] = [("user", "S"), ("number", "N")];

fn key(number: i32) -> Value {
    json!({ "user": { "S": "a/b" }, "number": { "N": number.to_string() } })
}

fn order(number: i32, fruit: &str) -> Value {
    let mut item = key(number);
    item["fruit"] = json!({ "S": fruit });
    item
}

fn lines(items: &[Value]) -> String {
    items.iter().map(|item| json!({ "Item": item }).to_string() + "\n").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exported_table_is_imported_only_if_its_manifest_counts_the_same_items() {
    let cluster = Cluster::start(3).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_str().unwrap();
    fs::create_dir(format!("{dir}/data")).unwrap();
    let (full, empty) = (format!("{dir}/data/full.json.gz"), format!("{dir}/data/empty.json.gz"));
    starling.error(1, &["export", "orders", &full, "--type=tables"]);
    assert_eq!(fs::read_dir(format!("{dir}/data")).unwrap().count(), 0, "a failed export leaves no file");

    create_table(&client, "orders", &KEY).await;
    create_table(&client, "copy", &KEY).await;
    for number in -1..2 {
        put_item(&client, "orders", order(number, "figs\n")).await;
    }
    assert_eq!(starling.json(0, &["export", "orders", &full, "--type=tables", "--compress=gzip"])["keys"], 3);
    assert_eq!(starling.json(0, &["export", "copy", &empty, "--type=tables", "--compress=gzip"])["keys"], 0);
    let write_manifests = |count: u64| {
        let summary = json!({ "itemCount": count, "outputFormat": "DYNAMODB_JSON" });
        let files = [(0, &empty), (count, &full)]
            .map(|(count, file)| json!({ "itemCount": count, "dataFileS3Key": file }).to_string());
        fs::write(format!("{dir}/manifest-summary.json"), summary.to_string()).unwrap();
        fs::write(format!("{dir}/manifest-files.json"), files.join("\n")).unwrap();
    };
    write_manifests(4);
    let refused = starling.error(1, &["import", "copy", dir, "--type=tables"]);
    assert!(text(&refused["message"]).contains("counts 4 items"), "{refused}");
    assert!(items(&client, "copy").await.is_empty());

    write_manifests(3);
    starling.json(0, &["import", "copy", dir, "--type=tables"]);
    starling.json(0, &["import", "copy", dir, "--type=tables", "--verify"]);
    assert_eq!(items(&client, "copy").await, items(&client, "orders").await);
    starling.json(0, &["delete-all", "copy", "--type=tables", "-y"]);
    assert!(items(&client, "copy").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_reports_malformed_items_and_replaces_items_only_on_request() {
    let cluster = Cluster::start(3).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    create_table(&client, "orders", &KEY).await;
    let first = starling.file("first.json", &lines(&[order(1, "figs"), json!({ "user": { "S": "no sort key" } })]));
    let report = starling.json(1, &["import", "orders", &first, "--type=tables", "--allow=malformed"]);
    assert_eq!(report["failures"][0]["line"], 2);

    let second = starling.file("second.json", &lines(&[order(1, "plums")]));
    assert_eq!(starling.json(0, &["import", "orders", &second, "--type=tables"])["kept"], 1);
    assert_eq!(items(&client, "orders").await, [order(1, "figs")]);
    starling.json(0, &["import", "orders", &second, "--type=tables", "--replace"]);
    assert_eq!(items(&client, "orders").await, [order(1, "plums")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_and_watch_point_to_a_table_with_the_name_of_the_bucket() {
    let cluster = Cluster::start(3).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    create_table(&client, "orders", &KEY).await;
    let (file, dir) = (starling.file("items.json", &lines(&[order(1, "figs")])), tempfile::tempdir().unwrap());
    let assert_hint = |line: &[&str]| {
        let printed = starling.run(line).stderr;
        assert!(printed.contains("`--type tables`"), "{printed}");
    };
    assert_hint(&["import", "orders", &file]);
    assert_hint(&["import", "orders", &file, "--key=Item.user"]);
    assert_hint(&["import", "orders", dir.path().to_str().unwrap()]);
    assert_hint(&["watch", "orders", "--until-caught-up"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_prints_items_and_the_key_attributes_of_deleted_items() {
    let cluster = Cluster::start(3).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    create_table(&client, "orders", &KEY).await;
    starling.json(0, &["bucket", "set", "orders", "--type=tables", "--feed=on"]);
    let dir = tempfile::tempdir().unwrap();
    let cursor = format!("--cursor-file={}/cursor", dir.path().display());
    let last_change = || {
        let watch =
            ["watch", "orders", "--type=tables", "--from=start", "--until-caught-up", "-ojson", "--exec=cat", &cursor];
        let printed = String::from_utf8(starling.run(&watch).stdout).unwrap();
        let mut events = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        events.rfind(|event| event["type"] == "change").unwrap()
    };
    put_item(&client, "orders", order(7, "figs")).await;
    assert_eq!(last_change()["item"], order(7, "figs"));
    call(&client, "DeleteItem", json!({ "TableName": "orders", "Key": key(7) })).await;
    let deleted = last_change();
    assert_eq!((&deleted["key_attributes"], deleted.get("item")), (&key(7), None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_watch_shows_the_key_of_a_table_that_was_created_again() {
    let cluster = Cluster::start(1).await;
    let client = cluster.patient_client().await;
    let starling = Starling::of(&cluster);
    create_table(&client, "orders", &KEY).await;
    starling.json(0, &["bucket", "set", "orders", "--type=tables", "--feed=on"]);
    // The command holds the watch at its first page, until the file `held` is removed.
    let held = starling.home().join("held");
    let exec = format!(
        "--exec=cd {}; cat; [ -e began ] || touch began held; while [ -e held ]; do sleep 0.05; done",
        starling.home().display()
    );
    let cursor = format!("--cursor-file={}/cursor", starling.home().display());
    let watch = ["watch", "orders", "--type=tables", "--from=start", "--until-caught-up", "-ojson", &exec, &cursor];
    let watch = starling.command(&watch).stdout(Stdio::piped()).spawn().unwrap();
    eventually("the watch has its first page", || async { held.exists().then_some(()).ok_or(String::new()) }).await;

    delete_table(&client, "orders").await;
    create_table(&client, "orders", &[("id", "S")]).await;
    let item = json!({ "id": { "S": "17" } });
    put_item(&client, "orders", item.clone()).await;
    fs::remove_file(held).unwrap();
    let printed = String::from_utf8(blocking(|| watch.wait_with_output()).unwrap().stdout).unwrap();
    let mut events = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert_eq!(events.rfind(|event| event["type"] == "change").expect(&printed)["key_attributes"], item);
}
