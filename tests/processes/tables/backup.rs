//! Backups and restores of tables.

use std::env;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use starling_client::Client;
use starling_core::name::{BucketName, BucketType};
use starling_tests::{Cluster, PATIENT_NODES, Starling, copy_directory, eventually, list, text};

use super::{call, create_table, delete_table, items, put_item};
use crate::ranges::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_creates_a_table_with_its_definition_and_its_items() {
    let (_cluster, cli, client) = single_node().await;
    back_up_shop(&cli, &client).await;
    let restore = "restore ~/backups --bucket orders --into copy";
    let forecast = cli.json(&format!("{restore} --replace --dry-run"));
    assert!(forecast["created"] == 2 && list(&forecast["indexes"]).len() == 2, "{forecast}");
    assert_eq!(call(&client, "ListTables", json!({})).await["TableNames"], json!(["empty", "orders"]));
    assert_eq!(cli.json(restore)["created"], 2);
    assert_has_orders(&client, "copy").await;
    assert_eq!(cli.json(restore)["unchanged"], 2);

    call(&client, "UpdateTable", json!({ "TableName": "copy", "DeletionProtectionEnabled": false })).await;
    put_item(&client, "copy", order("dan", json!({ "N": "4" }))).await;
    assert_eq!(cli.json(&format!("{restore} --replace -y"))["deleted"], 1);
    assert_has_orders(&client, "copy").await;

    put_item(&client, "copy", order("bob", json!({ "N": "4" }))).await;
    assert_fails(&cli, &format!("{restore} --replace -y"), "do not fit a global index");

    assert_fails(&cli, &format!("{restore} --revive-expired"), "its TTL would delete");
    cli.run(0, "restore ~/backups --bucket orders --into revived --revive-expired");
    assert_eq!(ttl_of(&client, "revived").await["TimeToLiveStatus"], "DISABLED");

    create_table(&client, "bare", &[("id", "S"), ("at", "N")]).await;
    assert_fails(&cli, "restore ~/backups --bucket orders --into bare", "only a new table can get a local index");
    assert_eq!(cli.json("restore ~/backups --bucket orders --into bare --no-indexes")["created"], 2);
}

/// If this test fails, change the code, not the fixture.
#[tokio::test(flavor = "multi_thread")]
async fn the_golden_backup_of_tables_is_restored() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/backup-2");
    if env::var_os("UPDATE_GOLDEN").is_some() && !fixture.exists() {
        let (_cluster, cli, client) = single_node().await;
        back_up_shop(&cli, &client).await;
        copy_directory(&cli.0.home().join("backups"), &fixture);
    }
    assert!(fixture.exists(), "the fixture is missing: UPDATE_GOLDEN=1 writes it");
    let (_cluster, cli, client) = single_node().await;
    copy_directory(&fixture, &cli.0.home().join("backups"));
    cli.run(0, "backup verify ~/backups");
    // Release 4 made no whole points.
    assert_eq!(cli.json("restore ~/backups --allow-split")["buckets"], json!(["empty (tables)", "orders (tables)"]));
    assert_has_orders(&client, "orders").await;
    assert!(items(&client, "empty").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn each_point_has_the_table_that_had_the_name_then() {
    let (_cluster, cli, client) = single_node().await;
    cli.run(0, "put carts ann apples");
    let old = table_with_item(&client, "old").await;
    let first = back_up(&cli, "");
    delete_table(&client, "orders").await;
    let new = table_with_item(&client, "new").await;
    let second = back_up(&cli, "");

    cli.run(0, "delete carts ann");
    assert_fails(&cli, &format!("restore ~/backups --at {}", text(&first["closed"])), "another key schema");
    cli.run(3, "get carts ann");

    delete_table(&client, "orders").await;
    assert_eq!(back_up(&cli, "")["buckets"], json!(["carts"]));
    cli.run(0, "backup verify ~/backups");
    for (point, into, item) in [(first, "first", old), (second, "second", new)] {
        cli.run(0, &format!("restore ~/backups --bucket orders --into {into} --at {}", text(&point["closed"])));
        assert_eq!(items(&client, into).await, [item]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_created_again_during_a_point_is_not_mixed_with_the_old_table() {
    let (_cluster, cli, client) = single_node().await;
    let old = table_with_item(&client, "old").await;
    // The rate limit delays the point between the table's definition and its items.
    for bucket in ["first", "second"] {
        client.bucket(bucket).unwrap().put("large", vec![0_u8; 1024]).await.unwrap();
    }
    let running = tokio::task::spawn_blocking(move || (back_up(&cli, " --rate 1KiB"), cli));
    let table = client.bucket_named("orders".parse::<BucketName>().unwrap().with_type(BucketType::Tables));
    eventually("the feed is on", || async {
        table.watch().wait(Duration::ZERO).page().await.map_err(|error| error.to_string())
    })
    .await;
    delete_table(&client, "orders").await;
    table_with_item(&client, "new").await;

    let (point, cli) = running.await.unwrap();
    assert!(list(&point["buckets"]).contains(&json!("second")), "{point}");
    if list(&point["buckets"]).contains(&json!("orders (tables)")) {
        cli.run(0, &format!("restore ~/backups --bucket orders --into copy --at {}", text(&point["closed"])));
        assert_eq!(items(&client, "copy").await, [old]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_several_workers_saves_and_restores_a_whole_table() {
    let (_cluster, cli, client) = single_node().await;
    create_table(&client, "orders", &[("id", "N")]).await;
    create_table(&client, "copy", &[("id", "N")]).await;
    for id in 0..40 {
        put_item(&client, if id < 20 { "orders" } else { "copy" }, json!({ "id": { "N": id.to_string() } })).await;
    }
    let count = client.layout().partitions().get();
    let halves = [(0, count / 2), (count / 2, count)];
    let workers = halves.map(|(first, end)| format!(" --bucket orders --partitions {first}-{}", end - 1));
    assert_eq!(workers.iter().map(|flags| list(&back_up(&cli, flags)["buckets"]).len()).sum::<usize>(), 1);
    cli.run(0, "backup verify ~/backups");
    for flags in &workers {
        cli.run(0, &format!("restore ~/backups --into copy --replace -y{flags}"));
    }
    assert_eq!(items(&client, "copy").await, items(&client, "orders").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_restore_of_a_deleted_table_names_the_last_point_with_the_table() {
    let (_cluster, cli, client) = single_node().await;
    let item = table_with_item(&client, "id").await;
    let at = back_up_and_delete_orders(&cli, &client).await;
    for flags in ["", "", " --full", " --full", " --bucket carts"] {
        // The last point has another scope, so its names need buckets. These plain buckets are empty.
        for bucket in ["orders", "carts"].into_iter().filter(|_| flags.contains("carts")) {
            cli.run(0, &format!("bucket set {bucket} --feed on"));
        }
        back_up(&cli, &format!(" --bucket orders{flags}"));
        for selection in ["", " --bucket orders", " --bucket orders --partitions 0-0"] {
            assert_fails(&cli, &format!("restore ~/backups{selection}"), &at);
        }
        assert!(!cli.text("backup list ~/backups").contains("not known to be complete"));
    }
    cli.run(0, &format!("restore ~/backups --bucket orders {at}"));
    assert_eq!(items(&client, "orders").await, [item]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_restore_of_a_deleted_table_fails_after_its_points_were_pruned() {
    let (_cluster, cli, client) = single_node().await;
    // The backup also has an empty plain bucket with the table's name.
    cli.run(0, "bucket set orders --feed on");
    back_up(&cli, " --bucket orders");
    cli.run(0, "restore ~/backups --bucket orders");
    table_with_item(&client, "id").await;
    back_up_and_delete_orders(&cli, &client).await;
    back_up(&cli, " --full");
    eventually("only the last generation is left", || async {
        cli.run(0, "backup prune ~/backups --keep 1ms");
        let left = list(&cli.json("backup list ~/backups")["generations"]).len();
        if left == 1 { Ok(()) } else { Err(format!("{left} are left")) }
    })
    .await;
    assert_fails(&cli, "restore ~/backups --bucket orders", "has been pruned");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_with_the_name_of_a_deleted_table_is_restored_with_a_note() {
    let (_cluster, cli, client) = single_node().await;
    table_with_item(&client, "id").await;
    cli.run(0, "put orders ann apples");
    let at = back_up_and_delete_orders(&cli, &client).await;
    back_up(&cli, " --bucket orders");
    // One of the two workers finds no key.
    for partitions in ["0-0".to_owned(), format!("1-{}", client.layout().partitions().get() - 1)] {
        let report = cli.json(&format!("restore ~/backups --bucket orders --into copy --partitions {partitions}"));
        assert!(list(&report["notes"]).iter().any(|note| text(note).contains(&at)), "{report}");
    }
    cli.run(0, "get copy ann");
}

async fn single_node() -> (Cluster, Cli, Client) {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (cli, client) = (Cli(Starling::of(&cluster)), cluster.patient_client().await);
    (cluster, cli, client)
}

/// Takes two points. The second point adds TTL, and a global index that the order of `bob` does not fit.
async fn back_up_shop(cli: &Cli, client: &Client) {
    let typed = |name: &str, of: &str| json!({ "AttributeName": name, "AttributeType": of });
    let key = |name: &str, of: &str| json!({ "AttributeName": name, "KeyType": of });
    let capacity = json!({ "ReadCapacityUnits": 5, "WriteCapacityUnits": 7 });
    let table = json!({
        "TableName": "orders",
        "AttributeDefinitions": [typed("id", "S"), typed("at", "N"), typed("day", "S")],
        "KeySchema": [key("id", "HASH"), key("at", "RANGE")],
        "LocalSecondaryIndexes": [{
            "IndexName": "by-day",
            "KeySchema": [key("id", "HASH"), key("day", "RANGE")],
            "Projection": { "ProjectionType": "KEYS_ONLY" },
        }],
        "ProvisionedThroughput": capacity,
        "DeletionProtectionEnabled": true,
        "Tags": [{ "Key": "team", "Value": "shop" }],
    });
    call(client, "CreateTable", table).await;
    create_table(client, "empty", &[("id", "B")]).await;
    put_item(client, "orders", order("bob", json!({ "S": "free" }))).await;
    put_item(client, "orders", order("cy", json!({ "N": "1" }))).await;
    back_up(cli, "");

    put_item(client, "orders", order("ann", json!({ "N": "3" }))).await;
    call(client, "DeleteItem", json!({ "TableName": "orders", "Key": { "id": { "S": "cy" }, "at": { "N": "1" } } }))
        .await;
    let update = json!({
        "TableName": "orders",
        "AttributeDefinitions": [typed("price", "N")],
        "GlobalSecondaryIndexUpdates": [{ "Create": {
            "IndexName": "by-price",
            "KeySchema": [key("price", "HASH")],
            "Projection": { "ProjectionType": "ALL" },
            "ProvisionedThroughput": capacity,
        } }],
    });
    call(client, "UpdateTable", update).await;
    let ttl = json!({ "AttributeName": "until", "Enabled": true });
    call(client, "UpdateTimeToLive", json!({ "TableName": "orders", "TimeToLiveSpecification": ttl })).await;
    assert_eq!(back_up(cli, "")["keys"], 0);
}

async fn assert_has_orders(client: &Client, name: &str) {
    let orders = [order("ann", json!({ "N": "3" })), order("bob", json!({ "S": "free" }))];
    assert_eq!(items(client, name).await, orders);
    let indexed = call(client, "Scan", json!({ "TableName": name, "IndexName": "by-price" })).await;
    assert_eq!(list(&indexed["Items"]), &orders[..1]);
    let table = call(client, "DescribeTable", json!({ "TableName": name })).await["Table"].take();
    assert_eq!(table["LocalSecondaryIndexes"][0]["IndexName"], "by-day");
    assert_eq!(table["ProvisionedThroughput"]["WriteCapacityUnits"], 7);
    assert_eq!(table["DeletionProtectionEnabled"], true);
    let tags = call(client, "ListTagsOfResource", json!({ "ResourceArn": table["TableArn"] })).await;
    assert_eq!(tags["Tags"], json!([{ "Key": "team", "Value": "shop" }]));
    assert_eq!(ttl_of(client, name).await["AttributeName"], "until");
}

fn order(id: &str, price: Value) -> Value {
    json!({ "id": { "S": id }, "at": { "N": "1" }, "price": price })
}

async fn ttl_of(client: &Client, table: &str) -> Value {
    call(client, "DescribeTimeToLive", json!({ "TableName": table })).await["TimeToLiveDescription"].take()
}

/// Creates the table `orders` with this partition key, and returns its only item.
async fn table_with_item(client: &Client, key: &str) -> Value {
    let item = json!({ key: { "S": key } });
    create_table(client, "orders", &[(key, "S")]).await;
    put_item(client, "orders", item.clone()).await;
    item
}

/// Returns the flag that chooses the last point with the table.
async fn back_up_and_delete_orders(cli: &Cli, client: &Client) -> String {
    let points = cli.text("backup create ~/backups --bucket orders -o json");
    let last: Value = serde_json::from_str(points.lines().last().unwrap()).unwrap();
    delete_table(client, "orders").await;
    format!("--at {}", text(&last["closed"]))
}

/// Returns the first point. Each flag follows a space.
fn back_up(cli: &Cli, flags: &str) -> Value {
    let lines = cli.text(&format!("backup create ~/backups -o json{flags}"));
    serde_json::from_str(lines.lines().next().unwrap()).unwrap()
}

fn assert_fails(cli: &Cli, line: &str, reason: &str) {
    let message = cli.run(1, line).stderr;
    assert!(message.contains(reason), "{message}");
}
