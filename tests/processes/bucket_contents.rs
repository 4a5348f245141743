//! `bucket list`, `bucket drop` and `use`: seeing and removing what a cluster holds.

use std::fs::File;

use serde_json::{Value, json};
use starling_tests::{Cluster, Starling, eventually, level, list, short_or_soak};

use crate::tables::create_table;
use crate::typed_commands::Cli;

/// The summary of a bucket, once the overview has it with this many keys.
async fn summary(cli: &Cli, name: &str, bucket_type: Option<&str>, keys: u64) -> Value {
    eventually("the overview has the bucket", || async {
        let overview = cli.json(0, "bucket list")["overview"].take();
        let is_it =
            |it: &&Value| it["bucket"] == name && it["bucket_type"] == json!(bucket_type) && it["size"]["keys"] == keys;
        list(&overview["buckets"]).iter().find(is_it).cloned().ok_or_else(|| overview.to_string())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_has_every_type_with_its_indexes_settings_and_backup() {
    let (cluster, cli) = Cli::with_nodes(1).await;
    assert_eq!(cli.json(0, "bucket list")["overview"]["buckets"], json!([]));
    for line in [
        "put orders k v",
        "counters add orders k 1",
        "index create orders by-n --field n --type ordered",
        "bucket set cache --ttl 30m",
    ] {
        cli.json(0, line);
    }
    create_table(&cluster.patient_client().await, "orders", &[("id", "N")]).await;
    cli.json(0, &format!("backup create {} --bucket orders", cli.0.home().join("backup").display()));
    assert!(summary(&cli, "orders", None, 1).await["backed_up_at"].is_string());
    assert_eq!(summary(&cli, "orders", Some("counters"), 1).await["siblings"], "merge");
    assert_eq!(summary(&cli, "orders", Some("ordered"), 0).await["indexes"], json!(["by-n"]));
    summary(&cli, "orders", Some("tables"), 0).await;
    let cache = summary(&cli, "cache", None, 0).await;
    assert_eq!((&cache["settings"], &cache["backed_up_at"]), (&json!(["ttl=30m"]), &Value::Null));
    assert_eq!(cluster.http(1).metric(r#"starling_bucket_keys{bucket="orders",type="counters"}"#).await, 1.0);
    cli.hints("buckets --type sets", "orders (counters)").await;
    cli.hints("bucket show ordres", "has neither keys nor rules").await;
    assert_eq!(cli.0.run(&["bucket", "show", "orders"]).stderr, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drop_removes_one_type_completely_and_can_be_repeated() {
    let (cluster, cli) = Cli::with_nodes(1).await;
    let (client, keys) = (cluster.patient_client().await, short_or_soak(2_000_u64, 200_000));
    cli.json(0, "bucket overwrite orders --ttl 1h --both-types");
    let orders = client.bucket("orders").unwrap();
    orders
        .put_many((0..keys).map(|n| (n.to_string(), r#"{"n":1}"#)))
        .await
        .into_iter()
        .for_each(|put| drop(put.unwrap()));
    for line in
        ["index create orders by-n --field n", "put orders g/k v --type ordered", "put orders k v --type strict"]
    {
        cli.json(0, line);
    }
    create_table(&client, "orders", &[("id", "N")]).await;
    cli.refuses(2, "bucket drop orders", "-y");
    cli.json(0, "bucket overwrite unused");
    assert_eq!(cli.text(0, "bucket drop unused --type ordered -y"), "nothing to drop in unused (ordered)\n");
    assert_eq!(cli.json(0, "bucket show unused")["own_rules"], true);
    let removed = |keys: u64, indexes: &[&str], settings: &[&str]| json!({ "bucket": "orders", "deleted": keys, "table": false, "indexes": indexes, "settings": settings, "rules": false, "complete": true });
    assert_eq!(cli.json(0, "bucket drop orders -y"), removed(keys, &["by-n"], &["ttl"]));
    assert_eq!(cli.json(0, "bucket drop orders -y"), removed(0, &[], &[]));
    assert_eq!(
        cli.json(0, "bucket show orders")["siblings"],
        "last-write-wins",
        "the ordered bucket still needs the rules"
    );
    assert_eq!(cli.json(0, "bucket drop orders --type ordered -y")["rules"], true);
    cli.hints("bucket show orders", "has neither keys nor rules").await;
    assert_eq!(cli.json(0, "bucket drop orders -y"), removed(0, &[], &[]));
    for existed in [true, false] {
        assert_eq!(cli.json(0, "bucket drop orders --type tables -y")["table"], existed);
    }
    assert_eq!(client.dynamodb("ListTables", &json!({})).await.unwrap()["TableNames"], json!([]));
    assert_eq!(cli.json(0, "get orders k --type strict")["found"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn drops_in_a_row_wait_until_their_rules_are_gone() {
    let (_cluster, cli) = Cli::with_nodes(3).await;
    let names = ["one", "two", "three"];
    names.iter().for_each(|name| drop(cli.json(0, &format!("bucket overwrite {name}"))));
    for name in names {
        assert_eq!(cli.json(0, &format!("bucket drop {name} -y"))["rules"], true);
    }
    assert_eq!(cli.json(0, "bucket show three")["own_rules"], false);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drop_beside_an_unreachable_member_warns_of_weak_writes() {
    let (mut cluster, cli) = Cli::with_nodes(3).await;
    cli.json(0, "put carts k v --w all");
    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    let output = cli.0.run(&["bucket", "drop", "carts", "-y"]);
    assert!(output.code == Some(0) && output.stderr.contains("writes with `w=one`"), "{}", output.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drop_that_may_have_missed_keys_says_so_and_keeps_the_settings() {
    // Of four nodes in three zones, n1 and n4 share a zone.
    let mut cluster = Cluster::start(4).await;
    let cli = Cli(Starling::of_node(&cluster, 2));
    cli.json(0, "bucket set carts --max-siblings 9 --sloppy on");
    cluster.patient_client().await.bucket("carts").unwrap().put("k", "v").w(level("all")).await.unwrap();
    for node in [1, 4] {
        cluster.kill(node);
        cluster.wait_noticed_dead(node).await;
    }
    let output = cli.0.run(&["bucket", "drop", "carts", "-y"]);
    assert!(output.code == Some(4) && output.stderr.contains("keys may be left"), "{}", output.stderr);
    assert!(output.text().starts_with("partly dropped"), "{}", output.text());
    for node in [1, 4] {
        cluster.restart(node).await;
    }
    let settings = eventually("the drop completes", || async {
        let output = cli.0.run(&["bucket", "drop", "carts", "-y", "-o", "json"]);
        if output.code == Some(0) { Ok(output.json()["settings"].take()) } else { Err(output.stderr) }
    });
    assert_eq!(settings.await, json!(["max_siblings", "pr", "pw"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn use_finds_the_type_of_a_bucket_and_refuses_to_guess() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    for line in ["put jobs mail/1 old --type ordered-strict", "put twice k v", "counters add twice k 1"] {
        cli.json(0, line);
    }
    let shell = |script: &str| {
        let script = File::open(cli.0.file("script", script)).unwrap();
        let output = cli.0.command(&["shell"]).stdin(script).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let (code, printed) =
        shell("use jobs\nput mail/2 new\nrange mail\nuse twice --type counters\ncounters add k 6\nuse\nget twice k\n");
    assert!(code == Some(0) && printed.contains("mail/1\told\nmail/2\tnew\n7\nv"), "{printed}");
    for (script, expected) in [
        ("use twice\n", "default, counters"),
        ("use nothing\n", "no bucket named nothing"),
        ("use jobs\ndelete twice k\n", "because of `use jobs`"),
    ] {
        let (code, printed) = shell(script);
        assert!(code != Some(0) && printed.contains(expected), "{printed}");
    }
}
