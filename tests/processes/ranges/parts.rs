//! Ranges over keys that are made of parts, and writes that follow a range.

use serde_json::{Value, json};
use starling_client::range::Range;
use starling_client::tuple::make_key;
use starling_client::{Action, ErrorKind, Metadata};
use starling_tests::{list, text};

use crate::typed_commands::Cli;

async fn numbers(range: Range) -> Vec<u64> {
    range.await.unwrap().entries.iter().map(|entry| entry.parts::<(String, String, u64)>().unwrap().2).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_select_encoded_keys_and_their_plain_text_is_refused() {
    let (cluster, cli) = Cli::with_nodes(1).await;
    let orders = cluster.patient_client().await.ordered("orders").unwrap();
    for (city, number) in [("New York", 9), ("New York", 10), ("New Yorkshire", 11)] {
        orders.put(make_key(("Globex Inc", city, number)).unwrap(), "v").await.unwrap();
    }
    orders.put(make_key((7, 200)).unwrap(), "v").await.unwrap();
    orders.put("By Hand/1", "v").await.unwrap();
    let globex = || orders.range_of("Globex Inc");
    assert_eq!(numbers(globex().prefix_parts(("New York",))).await, [9, 10]);
    assert_eq!(numbers(globex().prefix_parts(("New York", 10))).await, [10]);
    assert_eq!(numbers(globex().from_parts(("New York", 10)).to_parts(("New Yorkshire",))).await, [10]);
    let last = globex().reverse().limit(1).await.unwrap().entries.remove(0);
    assert_eq!(numbers(globex().to(last.sort_key())).await, [9, 10]);
    assert_eq!(orders.range("By Hand").count().await.unwrap(), 1);
    assert_eq!(orders.range("Nobody Inc").count().await.unwrap(), 0);

    for (range, advice) in [
        (orders.range("Globex Inc"), "Give the group as a part"),
        (orders.range_of("By Hand"), "Give the group as plain text"),
        (globex().prefix("New York"), "Give it as parts"),
        (orders.range_of(7).to("100"), "Give it as a number"),
        (orders.range("By Hand").from_parts((9,)), "Give it as plain text"),
        (globex().prefix(last.key().clone()), "whole key"),
        (globex().to("Globex Inc/New York"), "whole key"),
        (orders.range_of(7).to_parts((7, 5)), "the group"),
        (globex().to_parts(("New York", "10")), "Give it as a number"),
        (globex().to_parts(("New York,10",)), "joins them into one text"),
        (globex().prefix_parts(("New York",)).from_parts((10,)), "must begin with the parts of the prefix"),
    ] {
        for error in [range.clone().count().await.unwrap_err(), range.delete().await.unwrap_err()] {
            assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains(advice), "{error}");
        }
    }
    assert_eq!(orders.keys().await.unwrap().keys.len(), 5);

    orders.create_index("by-group", ["$group"]).await.unwrap();
    let query = |group: &str| orders.query("by-group").equal(group).count();
    assert!(query("Globex Inc").await.unwrap_err().to_string().contains("Query for make_key"));
    assert_eq!(query(&make_key(("Globex Inc",)).unwrap()).await.unwrap().found, 3);
    assert!(orders.keys().prefix("Globex Inc").await.unwrap_err().to_string().contains("Give the prefix as parts"));
    assert_eq!(orders.keys().prefix("By Hand").await.unwrap().keys.len(), 1);
    let refusal = cli.0.error(1, &["delete-all", "orders", "--type", "ordered", "--prefix", "Globex Inc/", "-y"]);
    assert!(refusal.to_string().contains("Globex%20Inc/"), "{refusal}");

    cli.refuses(1, "range orders 7", "--parts");
    cli.refuses(1, "keys orders --type ordered --prefix 7/", "20 digits");
    cli.refuses(2, "delete-range orders 7 --parts --to [7,5] -y", "must not begin with the group");
    assert_eq!(cli.json(0, "range orders 7 --parts --from 100")["count"], 1);
    let route = "/v1/range?type=ordered&bucket=orders&group=Globex%20Inc&from=%5B%22New%20York%22,10%5D";
    cluster.http(1).get(route).await.expect_saying(400, "parts=true");
    assert_eq!(cluster.http(1).get(&format!("{route}&parts=true")).await.expect(200).json()["count"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_for_a_time_in_another_form_than_the_indexed_times_is_refused() {
    let (cluster, _cli) = Cli::with_nodes(1).await;
    let events = cluster.patient_client().await.bucket("events").unwrap();
    let stored = "2026-11-30T00:00:00.000000Z";
    events.put("k", json!({ "at": stored }).to_string()).await.unwrap();
    events.create_index("by-time", ["at"]).await.unwrap();
    let (query, other) = (|| events.query("by-time"), "2026-11-30T00:00:00Z");
    for mistaken in [query().equal(other), query().from(other), query().to(other)] {
        assert!(mistaken.count().await.unwrap_err().to_string().contains("2026-03-10T10:00:00.000000Z"));
    }
    for right in [query().equal(stored), query().from("2026-11-29T00:00:00Z"), query().through(other)] {
        assert_eq!(right.count().await.unwrap().found, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_context_of_an_entry_lets_only_one_worker_claim_a_job() {
    let (cluster, _cli) = Cli::with_nodes(1).await;
    let client = cluster.patient_client().await;
    let jobs = client.ordered_strict("jobs").unwrap();
    jobs.create_index("by-state", ["state"]).await.unwrap();
    let owner = Metadata::new([("meta-owner", "ann")]).unwrap();
    client
        .transaction()
        .action(Action::put_json(&jobs, "mail/1", &json!({ "state": "new" })).metadata(owner))
        .await
        .unwrap();
    let seen = [
        jobs.range("mail").await.unwrap().entries.remove(0),
        jobs.query("by-state").equal("new").await.unwrap().matches.remove(0).entry,
        futures::TryStreamExt::try_concat(jobs.scan().values().ordered(None)).await.unwrap().remove(0),
    ];
    let claim = |state: Option<Value>| json!({ "state": "claimed", "was": state.unwrap()["state"] });
    jobs.update_json("mail/1", claim).await.unwrap();
    for job in seen {
        assert_eq!(job.json::<Value>().unwrap()["state"], "new");
        assert_eq!(job.siblings()[0].metadata.content_type(), "application/json");
        let late = jobs.put_json(job.key().clone(), &json!({})).unwrap().context(job.context()).send().await;
        assert_eq!(late.unwrap_err().kind(), ErrorKind::ConditionNotMet);
    }
    assert_eq!(jobs.get("mail/1").await.unwrap().json().unwrap(), Some(json!({ "state": "claimed", "was": "new" })));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_refuses_a_surprising_order_and_types_repair_it() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let file = cli
        .0
        .file("albums.csv", "band,n,at,price\nAC/DC,9,30/11/2026,9.5\nAC/DC,10,15/12/2026,10\nAC,1,01/01/2026,2\n");
    let import = |code: i32, options: &str| {
        let line = format!("import albums {file} --type ordered --key band {options}");
        let output = cli.0.run(&Vec::from_iter(line.split(' ')));
        assert_eq!(output.code, Some(code), "{}", output.stderr);
        output.stderr
    };
    let refusal = import(1, "--key n --key at");
    for advice in ["--parts", "n=integer", "at=time:", "--allow key-order`"] {
        assert!(refusal.contains(advice), "{refusal}");
    }
    assert_eq!(cli.text(0, "keys albums --type ordered"), "");
    for choice in ["--allow key-order", "--field n=text"] {
        assert_eq!(import(0, &format!("--key n --dry-run {choice}")), "");
    }
    assert_eq!(import(0, "--key at --field at=time:%d/%m/%Y --field price=number"), "");
    let newest = cli.json(0, "range albums AC/DC --parts --reverse");
    assert_eq!(
        (&newest["count"], text(&newest["entries"][0]["key"]["utf8"])),
        (&json!(2), "AC%2FDC/2026-12-15T00:00:00.000000Z")
    );
    cli.refuses(1, "delete-range albums AC/DC --parts --to 2026-12-15T00:00:00Z -y", "six decimals");
    cli.refuses(1, "range albums AC/DC --parts --prefix 2026-12", "a day or a month");
    cli.json(0, "index create albums by-price --field price --type ordered");
    assert_eq!(list(&cli.json(0, "query albums by-price --type ordered --from 3")["entries"]).len(), 2);
}
