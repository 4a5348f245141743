//! `starling index` and `starling query`.

use serde_json::{Value, json};
use starling_tests::{Cluster, PATIENT_NODES, Starling, list, text};

use crate::ranges::cli::Cli;

const ANN: &str = r#"{"id":"ann","zip":"10115","score":-1.5}"#;
const OTHERS: &str = r#"{"id":"bob","zip":"10115","score":7}
{"id":"cy","zip":"20095","score":10}
{"id":"dee"}"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_creates_queries_and_drops_indexes() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let cli = Cli(Starling::of(&cluster));
    an_index_has_the_imports_before_and_after_its_creation(&cli);
    values_and_bounds_select_keys(&cli);
    mistakes_get_hints(&cli);
    indexes_are_listed_and_dropped(&cli);
    a_query_in_another_form_than_the_imported_cells_is_refused(&cli);
}

fn an_index_has_the_imports_before_and_after_its_creation(cli: &Cli) {
    cli.0.file("users.jsonl", &format!("{ANN}\n{OTHERS}\n"));
    assert!(cli.text("index create users by-score --field score").contains("no value is left out"));
    cli.run(0, "import users ~/users.jsonl --key id");
    let created = cli.text("index create users by-zip --field zip --field score");
    assert!(created.contains("left out 1 value:"), "{created}");
    assert!(created.contains("`starling query users by-zip --left-out`"), "{created}");
    let again = cli.json("index create users by-score --field score");
    assert_eq!((&again["changed"], &again["left_out"]), (&json!(false), &json!({"keys": 1, "or_more": false})));
    assert_eq!(cli.text("query users by-score -1.5"), format!("ann\t{ANN}\n"));
}

fn values_and_bounds_select_keys(cli: &Cli) {
    for (query, keys) in [
        ("by-score --from -1 --to 10", "bob\n"),
        ("by-score --from 7 --through 10 --reverse", "cy\nbob\n"),
        ("by-zip 10115 --text", "ann\nbob\n"),
        (r#"by-zip "10115" --from 0"#, "bob\n"),
        ("by-zip --prefix 2", "cy\n"),
        ("by-zip --left-out", "dee\n"),
    ] {
        assert_eq!(cli.text(&format!("query users {query} --keys")), keys, "{query}");
    }
    let first = cli.json("query users by-zip --limit 1");
    assert_eq!(first["entries"][0]["term"], json!(["10115", -1.5]));
    assert!(first["entries"][0]["context"].is_string(), "{first}");
    assert_eq!(cli.text(&format!("query users by-zip --count --cursor={}", text(&first["next"]))), "2\n");
    cli.run(0, "index create users by-id --field id --field score");
    let foreign = cli.run(1, &format!("query users by-id --cursor={}", text(&first["next"])));
    assert!(foreign.stderr.contains("belongs to another query"), "{}", foreign.stderr);
    cli.run(0, "index drop users by-id");
    assert_eq!(cli.json("query users by-zip nowhere")["entries"], json!([]));
}

fn mistakes_get_hints(cli: &Cli) {
    for (code, line, hint) in [
        (1, "query users by-zip 10115", "--text"),
        (1, "query users by-zip --from 1 --to a", "add --text"),
        (1, "query users by-zip --type strict", "use `--type default`"),
        (1, "query users by-name -o json", "`starling index list`"),
        (1, "index create users by-zip --field id", "other fields"),
        (2, "query users by-zip --limit 0", "a number from 1"),
        (2, "index create users by-name", "--field"),
        (2, "query users by-zip x --left-out", "--left-out"),
    ] {
        let output = cli.run(code, line);
        assert!(output.stdout.is_empty() && output.stderr.contains(hint), "{line}: {}", output.stderr);
    }
}

fn a_query_in_another_form_than_the_imported_cells_is_refused(cli: &Cli) {
    cli.0.file("prices.csv", "sku,added,price\nA,2026-11-29,9\nB,2026-11-30,10\nC,2026-12-01,100\n");
    cli.run(0, "import prices ~/prices.csv --key sku --field added=time");
    cli.run(0, "index create prices by-added --field added");
    cli.run(0, "index create prices by-price --field price");
    for (query, remedy) in [
        ("by-added 2026-11-30", "--prefix 2026-03-10"),
        ("by-added --through 2026-11-30 --count", "--prefix 2026-03-10"),
        ("by-added --from 2026", "--text"),
        ("by-price --from 9", "--field NAME=number"),
        ("by-price --from 9 --text", "--field NAME=number"),
        ("by-price --reverse --limit 1", "--field NAME=number"),
    ] {
        let output = cli.run(1, &format!("query prices {query}"));
        assert!(output.stdout.is_empty() && output.stderr.contains(remedy), "{query}: {}", output.stderr);
    }
    for (query, keys) in [
        ("by-added --prefix 2026-11-30", "B\n"),
        ("by-added --from 2026-11-30 --to 2026-12-01", "B\n"),
        ("by-added 2026-11-28", ""),
        ("by-price 10 --text", "B\n"),
        ("by-price --from 9 --text --prefix=", "A\n"),
    ] {
        assert_eq!(cli.text(&format!("query prices {query} --keys")), keys, "{query}");
    }
}

fn indexes_are_listed_and_dropped(cli: &Cli) {
    let names = |line: &str| Vec::from_iter(list(&cli.json(line)["indexes"]).iter().map(|index| index["name"].clone()));
    let riak = cli.json("index create logs riak --type ordered --no-wait");
    assert_eq!((&riak["fields"], &riak["left_out"]), (&json!([]), &Value::Null));
    assert_eq!(names("index list"), ["by-score", "by-zip", "riak"]);
    assert_eq!(cli.text("index drop users by-zip"), "index by-zip of users was dropped\n");
    assert_eq!(cli.text("index drop users by-zip"), "index by-zip of users does not exist\n");
    assert_eq!(names("index list users"), ["by-score"]);
}
