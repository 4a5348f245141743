//! `starling sql`, and statements in the shell.

use std::fs::File;
use std::io::Write as _;

use serde_json::{Value, json};
use starling_tests::{Cluster, PATIENT_NODES, Starling, blocking, eventually, list};

use super::{call, create_table, put_item};
use crate::command_line::run_in_terminal;

const GUIDE: &str = include_str!("../../../docs/guide/partiql.md");
const ORDERS: [(&str, &str); 2] = [("customer", "S"), ("id", "N")];

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_guide_print_what_it_shows() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let starling = Starling::of(&cluster);
    create_table(&cluster.patient_client().await, "orders", &ORDERS).await;
    let blocks = GUIDE.split("```console").skip(1).map(|rest| rest.split_once("\n```").unwrap().0);
    let steps = Vec::from_iter(blocks.flat_map(|block| block.split("\n$ starling sql \"").skip(1)));
    assert!(steps.len() >= 7);
    for step in steps {
        let (line, shown) = step.split_once('\n').unwrap();
        let (statement, flags) = line.rsplit_once('"').unwrap();
        let output = starling.run(&Vec::from_iter(["sql", statement].into_iter().chain(flags.split_whitespace())));
        let (warnings, notes): (Vec<_>, Vec<_>) = output.stderr.lines().partition(|line| line.starts_with("note:"));
        let rows = output.text();
        let printed = Vec::from_iter(warnings.into_iter().chain(rows.lines()).chain(notes));
        assert_eq!((output.code, printed.join("\n").as_str()), (Some(0), shown), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_read_all_pages_and_fail_with_the_exit_codes_of_other_commands() {
    let mut cluster = Cluster::builder(3).partitions(8).flags(&PATIENT_NODES).start().await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    create_table(&client, "orders", &ORDERS).await;
    for id in 1..=12 {
        let note = "x".repeat(300_000);
        put_item(
            &client,
            "orders",
            json!({ "customer": { "S": "ann" }, "id": { "N": id.to_string() }, "note": { "S": note } }),
        )
        .await;
    }
    cluster.kill(3);

    let newest = "SELECT id FROM orders WHERE customer = 'ann' ORDER BY id DESC";
    let all = starling.json(0, &["sql", newest]);
    assert_eq!((ids(&all), &all["truncated"]), (Vec::from_iter((1..=12).rev()), &json!(false)));
    let some = starling.json(0, &["sql", "SELECT id FROM orders WHERE id > 9", "--limit", "2"]);
    assert_eq!((ids(&some), &some["truncated"], &some["operation"]), (vec![10, 11], &json!(true), &json!("Scan")));
    let by_parameter = "SELECT id FROM orders WHERE customer = ?";
    assert_eq!(starling.json(0, &["sql", by_parameter, "--param", "x' OR customer = 'ann"])["count"], 0);
    let of_list =
        starling.json(0, &["sql", "SELECT id FROM orders WHERE customer = 'ann' AND id IN ?", "--param", "[3,2]"]);
    assert_eq!(ids(&of_list), [2, 3]);

    for (code, statement, message) in [
        (6, "INSERT INTO orders VALUE {'customer': 'ann', 'id': 1}", "an item with this key exists"),
        (6, "UPDATE orders SET total = 1 WHERE customer = 'bob' AND id = 1", "no item meets"),
        (2, "SELECT * FROM orders\nWHERE id ! 1", "(line 2, column 10)\n  WHERE id ! 1\n           ^"),
        (1, "DELETE FROM orders WHERE customer = 'ann'", "one item by customer and id"),
        (
            2,
            "DELETE FROM orders WHERE customer = 'ann' AND id = 1 AND state <> \"paid\"",
            "a string takes single quotes",
        ),
        (2, "SELECT orders.id FROM orders WHERE customer = 'bob'", "and not the table"),
        (1, "SELECT * FROM nothing", "there is no table nothing"),
    ] {
        let output = starling.run(&["sql", statement]);
        assert!(output.code == Some(code) && output.stderr.contains(message), "{:?}: {}", output.code, output.stderr);
    }
    assert_eq!(starling.json(0, &["sql", newest]), all);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_shell_runs_and_completes_statements_and_keys_have_their_real_values() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let starling = Starling::of(&cluster);
    let client = cluster.patient_client().await;
    create_table(&client, "orders", &ORDERS).await;
    let index = json!({ "Create": {
        "IndexName": "by-state",
        "KeySchema": [{ "AttributeName": "state", "KeyType": "HASH" }],
        "Projection": { "ProjectionType": "ALL" },
    } });
    let update = json!({
        "TableName": "orders",
        "AttributeDefinitions": [{ "AttributeName": "state", "AttributeType": "S" }],
        "GlobalSecondaryIndexUpdates": [index],
    });
    call(&client, "UpdateTable", update).await;

    let script = "insert into orders value {'customer': 'ann', 'id': 11, 'state': 'it''s open'}\n\
                  use orders\nkeys\nget ann/11\n";
    let script = File::open(starling.file("script", script)).unwrap();
    let output = blocking(|| starling.command(&["shell"]).stdin(script).output().unwrap());
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.starts_with("ann/11\n{") && printed.contains("it's open"), "{output:?}");
    assert_eq!(starling.json(0, &["keys", "orders", "--type", "tables"])["keys"], json!([{ "utf8": "ann/P13111" }]));
    assert!(starling.run(&["get", "orders", "ann/12", "--type", "tables"]).stderr.contains("/ann/12: not found"));
    assert!(starling.run(&["locate", "orders", "ann/11", "--type", "tables"]).text().contains("/ann/11\n"));
    let delete_all = ["delete-all", "orders", "--type", "tables", "--dry-run", "--prefix"];
    assert!(starling.run(&[&delete_all[..], &["ann/"]].concat()).text().contains("ann/11\n"));
    assert_eq!(starling.run(&[&delete_all[..], &["ann/11"]].concat()).code, Some(2));
    starling.json(0, &["sql", "INSERT INTO orders VALUE {'customer': 'AC/DC', 'id': 7}"]);
    let listed = starling.run(&["keys", "orders", "--type", "tables", "--prefix", "'AC/DC'/"]).text();
    assert_eq!(listed, "'AC/DC'/7\n");
    starling.json(0, &["get", "orders", listed.trim_end(), "--type", "tables"]);
    eventually("the item is among the busiest keys", || async {
        starling.json(0, &["sql", "SELECT * FROM orders WHERE customer = 'ann' AND id = 11"]);
        let report = starling.run(&["report", "busiest-keys"]).text();
        if report.contains(" ann/11 ") { Ok(()) } else { Err(report) }
    })
    .await;

    let (mut keyboard, screen, mut shell) = run_in_terminal(starling.command(&["shell"]));
    for (typed, expected) in [("", "starling> "), ("SELECT * FROM or\t.b\t", "FROM orders.\"by-state\"")] {
        keyboard.write_all(typed.as_bytes()).unwrap();
        eventually("the terminal shows the text", || async {
            let screen = screen.lock().unwrap().clone();
            if screen.contains(expected) { Ok(()) } else { Err(screen) }
        })
        .await;
    }
    keyboard.write_all(b"\x15exit\r").unwrap();
    assert!(blocking(|| shell.wait().unwrap()).success());
}

fn ids(report: &Value) -> Vec<u64> {
    list(&report["items"]).iter().map(|item| item["id"].as_u64().unwrap()).collect()
}
