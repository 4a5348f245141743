//! Buckets of different types can have the same name. No command or call changes the bucket that was not meant.

use starling_client::ErrorKind;
use starling_tests::{Cluster, Starling, previous_release, texts};

use crate::typed_commands::Cli;

/// The check of a missing `--type` is skipped if it takes a quarter of the timeout.
fn patient(line: &str) -> String {
    format!("{line} --timeout 2m")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_without_a_type_fails_if_only_another_type_has_keys_and_a_read_uses_that_type() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "strict put orders ann/1 figs --type ordered-strict");
    for line in [
        "transact --put stock figs 1 --put orders bob/1 tea",
        "snapshot --get orders ann/1",
        "strict put orders bob/1 tea",
        "strict add orders bob/1",
        "strict delete orders ann/1",
        "put orders bob/1 tea",
        "delete-all orders -y",
        "bucket drop orders -y",
        "export orders",
        "index create orders by-n --field n",
        "index drop orders by-n",
    ] {
        cli.refuses(1, &patient(line), "`--type ordered-strict`");
    }
    let file =
        cli.0.file("put.json", r#"{"actions":[{"action":"put","bucket":"orders","key":"bob/1","value":"tea"}]}"#);
    cli.refuses(1, &patient(&format!("transact --file {file}")), "ordered-strict");
    assert_eq!(cli.text(0, "buckets --type strict"), "");

    assert_eq!(cli.text(0, &patient("keys orders")), "ann/1\n");
    for read in ["get orders ann/1 --raw", "strict get orders ann/1 --raw"] {
        assert_eq!(cli.text(0, &patient(read)), "figs");
    }

    // A bucket with keys needs no `--type`.
    cli.json(0, "transact --put orders bob tea --type strict");
    cli.json(0, &patient("transact --put orders cy rye"));
    cli.refuses(1, &patient("keys orders"), "`--type strict` or `--type ordered-strict`");
    cli.refuses(2, "index create users by-name --field last,first", "--literal-commas");
}

#[tokio::test(flavor = "multi_thread")]
async fn overwriting_is_refused_while_the_bucket_that_shares_the_mode_has_keys() {
    let (cluster, cli) = Cli::with_nodes(1).await;
    let (client, http) = (cluster.patient_client().await, cluster.http(1));
    for line in ["put orders ann figs", "put orders ann milk", "put logs g/1 x --type ordered"] {
        cli.json(0, line);
    }
    let refused = client.ordered("orders").unwrap().ensure_overwriting(None).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Invalid);
    for line in [
        "bucket overwrite orders --type ordered",
        "bucket overwrite logs",
        "bucket set logs --siblings last-write-wins",
    ] {
        cli.refuses(1, line, "--both-types");
    }
    http.put("/v1/buckets/orders/overwriting?type=ordered", "").await.expect_saying(400, "both_types=true");
    http.put("/buckets/logs/props", r#"{"props":{"allow_mult":false}}"#).await.expect_saying(409, "both_types=true");
    let orders = client.bucket("orders").unwrap();
    assert_eq!(texts(&orders.get("ann").await.unwrap()).len(), 2);

    assert_eq!(cli.json(0, "bucket overwrite orders --type ordered --both-types")["changed"], true);
    assert_eq!(texts(&orders.get("ann").await.unwrap()), ["milk"]);
    orders.put("ann", "tea").await.unwrap();
    http.put("/v1/buckets/logs/overwriting?both_types=true", "").await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_bucket_beside_an_overwriting_ordered_bucket_takes_values_only_after_it_has_accepted_the_mode() {
    let (cluster, cli) = Cli::with_nodes(3).await;
    let client = cluster.patient_client().await;
    let (plain, ordered) = (client.bucket("orders").unwrap(), client.ordered("orders").unwrap());
    assert!(ordered.ensure_overwriting(None).await.unwrap());
    ordered.put("ann/1", "figs").await.unwrap();
    for index in 1..=3 {
        cluster.http(index).put("/buckets/orders/keys/ann", "figs").await.expect_saying(400, "bucket overwrite orders");
    }
    assert!(plain.put_many([("ann", "figs")]).await.into_result().is_err());

    assert_eq!(cli.json(0, "bucket overwrite orders --type default")["changed"], true);
    assert!(!ordered.ensure_overwriting(None).await.unwrap());
    for index in 1..=3 {
        cluster.http(index).put("/buckets/orders/keys/ann", "figs").await.expect(204);
    }

    // Riak's clients accept the mode through the properties.
    client.ordered("logs").unwrap().ensure_overwriting(None).await.unwrap();
    cluster.http(1).put("/buckets/logs/props", r#"{"props":{"last_write_wins":true}}"#).await.expect(204);
    cluster.http(2).put("/buckets/logs/keys/ann", "figs").await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_bucket_beside_an_overwriting_plain_bucket_takes_values_only_after_it_has_accepted_the_mode() {
    let (cluster, cli) = Cli::with_nodes(1).await;
    let client = cluster.patient_client().await;
    cli.text(0, "bucket set staged --siblings last-write-wins");
    cli.text(0, "cluster commit -y --wait");
    cluster.http(1).put("/buckets/props/props", r#"{"props":{"last_write_wins":true}}"#).await.expect(204);
    cli.json(0, "bucket overwrite command");
    for name in ["staged", "command", "props"] {
        assert!(!client.bucket(name).unwrap().ensure_overwriting(None).await.unwrap());
        let put = format!("put {name} ann/1 figs --type ordered");
        cli.refuses(1, &put, &format!("bucket overwrite {name} --type ordered"));
        assert!(client.ordered(name).unwrap().ensure_overwriting(None).await.unwrap());
        cli.json(0, &put);
        client.bucket(name).unwrap().put("ann", "figs").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn init_makes_only_the_plain_bucket_overwriting() {
    let cluster = Cluster::start_uninitialised(3).await;
    let starling = Starling::of(&cluster);
    let init = ["cluster", "init", "--members", "n1,n2,n3", "--bucket", "cache:lww"];
    starling.json(0, &init);
    let ordered = "/types/ordered/buckets/cache/keys/g%2F1";
    for index in 1..=3 {
        cluster.http(index).put(ordered, "figs").await.expect_saying(400, "bucket overwrite cache --type ordered");
        cluster.http(index).put("/buckets/cache/keys/ann", "figs").await.expect(204);
    }
    starling.json(0, &["bucket", "overwrite", "cache", "--type", "ordered"]);
    starling.json(0, &init);
    cluster.http(1).put(ordered, "figs").await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn during_an_upgrade_a_bucket_can_accept_the_mode_of_its_namesake_through_a_node_of_0_1_5() {
    let Some(previous_release) = previous_release() else { return };
    let mut cluster = Cluster::start_build(3, previous_release).await;
    cluster.stop(1);
    cluster.set_flags(&["--allow-downgrade", "on"]);
    cluster.restart(1).await;
    let ensure = async |node, query: &str| {
        cluster.http(node).put(&format!("/v1/buckets/orders/overwriting{query}"), "").await.expect(204);
    };
    ensure(1, "?type=ordered").await;
    ensure(2, "").await;
    cluster.http(1).put("/buckets/orders/keys/ann", "figs").await.expect(204);
}
