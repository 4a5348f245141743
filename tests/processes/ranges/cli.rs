//! `starling range` and `starling delete-range`, and the other commands with ordered buckets.

use std::fs;

use serde_json::{Value, json};
use starling_tests::{Cluster, CommandOutput, PATIENT_NODES, Starling, list, text};

/// Runs commands whose words have no spaces. A word like `~/name` is a file in the CLI's home.
pub(crate) struct Cli(pub Starling);

impl Cli {
    pub fn run(&self, code: i32, line: &str) -> CommandOutput {
        let home = format!("{}/", self.0.home().display());
        let words: Vec<String> = line.split(' ').map(|word| word.replace("~/", &home)).collect();
        let output = self.0.run(&Vec::from_iter(words.iter().map(String::as_str)));
        assert_eq!(output.code, Some(code), "{line}: {}", output.stderr);
        output
    }

    pub fn text(&self, line: &str) -> String {
        self.run(0, line).text()
    }

    pub fn json(&self, line: &str) -> Value {
        self.run(0, &format!("{line} -o json")).json()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_reads_and_deletes_ranges() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let (cli, client) = (Cli(Starling::of(&cluster)), cluster.patient_client().await);
    bounds_and_cursors_select_keys(&cli);
    a_line_has_all_siblings_with_escapes(&cli);
    an_empty_range_names_the_type_that_has_the_group(&cli);
    super::fill(&client.ordered("many").unwrap(), 0..1_010, "all").await;
    several_pages_are_one_result(&cli);

    cluster.kill(3);
    let failed = cli.run(4, "delete-range many g -y --pw all --to 1007 -o json").json();
    assert_eq!((&failed["deleted"], list(&failed["failures"]).len()), (&json!(0), 2));
    assert_eq!(cli.run(4, "range many g --pr all -o json").text(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_other_commands_serve_both_ordered_types() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let cli = Cli(Starling::of(&cluster));
    cli.0.file("rows.csv", "device,at,celsius\na,2,22\nb,1,21\na,1,20\n");
    cli.0.file("rows.jsonl", "{\"device\":\"a\",\"at\":3,\"celsius\":\"23\"}\n");
    let columns = "--key device --key at --value celsius";
    let (two, three) = ("a/1\t20\na/2\t22\n", "a/1\t20\na/2\t22\na/3\t23\n");
    for (old, new) in [("default", "ordered"), ("strict", "ordered-strict")] {
        cli.run(0, &format!("import rows ~/rows.csv {columns} --type {new}"));
        cli.run(0, &format!("import rows ~/rows.jsonl {columns} --type {new}"));
        assert_eq!(cli.text(&format!("keys rows --type {new}")), "a/1\na/2\na/3\nb/1\n");
        assert_eq!(cli.text(&format!("buckets --type {new}")), "rows\n");
        let partition = |key: &str| cli.json(&format!("locate rows {key} --type {new}"))["partition"].as_u64().unwrap();
        assert_eq!(partition("a/1"), partition("a/2"));

        cli.run(0, &format!("import rows ~/rows.csv {columns} --type {old}"));
        for (source, into, expected) in [(old, "migrated", two), (new, "copy", three)] {
            cli.run(0, &format!("export rows ~/{source}.jsonl --type {source}"));
            cli.run(0, &format!("import {into} ~/{source}.jsonl --type {new}"));
            assert_eq!(cli.text(&format!("range {into} a --type {new}")), expected, "from {source}");
        }
    }
    for (flags, code) in [("--type ordered", 1), ("--type ordered --key at --dry-run", 0), ("--dry-run", 0)] {
        let notes = cli.run(code, &format!("import loose ~/rows.jsonl --key device {flags}")).stderr;
        assert_eq!(notes.contains("1 record without a `/`"), code == 1, "{flags}: {notes}");
    }
    cli.run(2, "import wrong ~/default.jsonl --type ordered-strict");
    cli.run(2, "import wrong ~/ordered.jsonl");

    cli.run(0, "backup create ~/backups --bucket rows");
    for of in ["ordered", "ordered-strict"] {
        cli.run(0, &format!("delete rows a/1 --type {of}"));
        assert_eq!(cli.text(&format!("delete-range rows a -y --type {of}")), "deleted 2 keys\n");
        assert_eq!(cli.text(&format!("keys rows --type {of}")), "b/1\n");
    }
    assert_eq!(cli.json("restore ~/backups -y")["created"], 6);
    for of in ["ordered", "ordered-strict"] {
        assert_eq!(cli.text(&format!("range rows a --type {of}")), three);
    }
    the_strict_commands_take_a_type(&cli);
    an_ordered_bucket_can_overwrite(&cli);
    workload_e_finds_its_ranges(&cli);
}

fn bounds_and_cursors_select_keys(cli: &Cli) {
    cli.run(0, "put readings device-7/2026-12-30T10:00:00Z 21.5 --type ordered --ttl 30d");
    cli.run(0, "put readings device-7/2026-12-31 22 --type ordered");
    cli.run(0, "put readings device-70/2026-12-30 0 --type ordered");
    let (first, last) = ("device-7/2026-12-30T10:00:00Z\t21.5\n", "device-7/2026-12-31\t22\n");
    assert_eq!(cli.text("range readings device-7 --from 2026-12-30 --to 2026-12-31"), first);
    assert_eq!(cli.text("range readings device-7 --reverse --limit 20"), [last, first].concat());
    assert_eq!(cli.text("range readings device-7 --prefix 2026-12-31 --keys"), "device-7/2026-12-31\n");
    assert!(cli.json("range readings device-7")["entries"][0]["siblings"][0]["expires_at"].is_string());

    let hint = cli.run(0, "range readings device-7 --reverse --limit 1").stderr;
    let cursor = hint.split_whitespace().find(|word| word.starts_with("--cursor=")).expect(&hint);
    assert_eq!(cli.text(&format!("range readings device-7 --reverse {cursor}")), first);
}

fn a_line_has_all_siblings_with_escapes(cli: &Cli) {
    fs::write(cli.0.home().join("binary"), b"\xff\t").unwrap();
    cli.run(0, "put odd g/1 --file ~/binary --type ordered");
    cli.run(0, "put odd g/1 text --type ordered");
    let line = cli.text("range odd g");
    assert!(["g/1\t\\xff\\t\ttext\n", "g/1\ttext\t\\xff\\t\n"].contains(&line.as_str()), "{line}");
    let entry = cli.json("range odd g")["entries"][0].take();
    assert!(list(&entry["siblings"]).iter().any(|sibling| sibling["value"]["base64"].is_string()), "{entry}");
    cli.run(0, &format!("put odd g/1 resolved --type ordered --context={}", text(&entry["context"])));
    assert_eq!(cli.text("range odd g"), "g/1\tresolved\n");
}

fn an_empty_range_names_the_type_that_has_the_group(cli: &Cli) {
    cli.run(0, "put plain g/1 x");
    for (line, hint) in [
        ("range plain g", "its type has no ranges"),
        ("range readings device-7 --type ordered-strict", "use `--type ordered`"),
    ] {
        let output = cli.run(0, line);
        assert!(output.stdout.is_empty() && output.stderr.contains(hint), "{line}: {}", output.stderr);
    }
    assert!(cli.run(1, "range readings device-7 --prefix device-7/2026").stderr.contains("leave out the group"));
    assert_eq!(cli.json("range plain g")["entries"], json!([]));
}

fn several_pages_are_one_result(cli: &Cli) {
    let all = cli.json("range many g");
    assert_eq!((list(&all["entries"]).len(), &all["count"], &all["next"]), (1_010, &json!(1_010), &Value::Null));
    assert!(cli.run(2, "delete-range many g").stderr.contains("no terminal"));
    assert_eq!(cli.text("delete-range many g --from 1009 --dry-run"), "1 key would be deleted\n  g/1009\n");
    assert_eq!(cli.text("range many g --count"), "1010\n");
    assert_eq!(cli.json("delete-range many g --to 1005 -y --w all")["deleted"], 1_005);
    assert_eq!(cli.text("range many g --limit 1"), "g/1005\t1005\n");
}

fn the_strict_commands_take_a_type(cli: &Cli) {
    cli.run(0, "strict put stock shop/figs 5 --if-absent --type ordered-strict");
    cli.run(6, "put stock shop/figs 9 --if-absent --type ordered-strict");
    assert_eq!(cli.text("strict add stock shop/figs -2 --type ordered-strict"), "3\n");
    assert_eq!(cli.text("strict get stock shop/figs --raw --type ordered-strict"), "3");
    cli.run(3, "strict get stock shop/figs --type strict");
    cli.run(0, "strict delete stock shop/figs --type ordered-strict");
    cli.run(3, "get stock shop/figs --type ordered-strict");
}

fn an_ordered_bucket_can_overwrite(cli: &Cli) {
    cli.run(0, "bucket overwrite latest --type ordered --ttl 1h");
    cli.run(0, "put latest g/1 old --type ordered");
    assert!(cli.json("put latest g/1 new --type ordered")["expires_at"].is_string());
    assert_eq!(cli.text("range latest g"), "g/1\tnew\n");
}

fn workload_e_finds_its_ranges(cli: &Cli) {
    let report = cli.json("bench --workload e --keys 20 --clients 2 --rate 100 --warm-up 0s --duration 300ms");
    let ranges = list(&report["operations"]).iter().find(|each| each["operation"] == "range").unwrap();
    assert!(ranges["count"] != 0 && report["not_found"] == 0 && list(&report["errors"]).is_empty(), "{report}");
}
