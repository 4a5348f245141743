//! Counters, sets, maps and overwriting buckets in the CLI.

use serde_json::{Value, json};
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually, text};

/// The CLI, for commands whose words have no spaces.
pub struct Cli(pub Starling);

impl Cli {
    pub async fn with_nodes(nodes: usize) -> (Cluster, Cli) {
        let cluster = Cluster::start_with_flags(nodes, &PATIENT_NODES).await;
        let cli = Cli(Starling::of(&cluster));
        (cluster, cli)
    }

    pub fn json(&self, code: i32, line: &str) -> Value {
        self.0.json(code, &words(line))
    }

    pub fn value(&self, line: &str) -> Value {
        self.json(0, line)["value"].take()
    }

    pub fn text(&self, code: i32, line: &str) -> String {
        let output = self.0.run(&words(line));
        assert_eq!(output.code, Some(code), "{line}: {}", output.stderr);
        output.text()
    }

    pub fn refuses(&self, code: i32, line: &str, expected: &str) {
        let error = self.0.error(code, &words(line)).to_string();
        assert!(error.contains(expected), "{line}: {error}");
    }

    /// A hint is left out if the cluster is slow.
    pub async fn hints(&self, line: &str, expected: &str) {
        eventually(line, || async {
            let notes = self.0.run(&words(line)).stderr;
            if notes.contains(expected) { Ok(()) } else { Err(notes) }
        })
        .await;
    }

    /// Returns the path of the export.
    pub fn export(&self, bucket: &str, bucket_type: &str) -> String {
        self.0.file(&format!("{bucket_type}.jsonl"), &self.text(0, &format!("export {bucket} --type {bucket_type}")))
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ttl_that_could_mean_minutes_or_months_is_refused() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.refuses(2, "sets add carts alice figs --ttl 30M", "write `m` for minutes");
    cli.json(0, "sets add carts alice figs --ttl 30months");
}

#[tokio::test(flavor = "multi_thread")]
async fn bidirectional_overrides_do_not_reach_the_terminal() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let shown = cli.text(0, "maps update files alice --set name=a\u{202e}fdp.exe");
    assert!(shown.contains("202e") && !shown.contains('\u{202e}'), "{shown:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipe_gets_only_the_value() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "put carts alice {\"figs\":3}\r --ttl 1h");
    assert_eq!(cli.text(0, "get carts alice"), "{\"figs\":3}\r\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipe_gets_siblings_only_on_request() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "put carts alice figs");
    cli.json(0, "put carts alice milk");
    assert_eq!(cli.text(1, "get carts alice"), "");
    cli.hints("get carts alice", "`--explain` or `-o json`").await;
    let explained = cli.text(0, "get carts alice --explain");
    assert!(explained.contains("figs") && explained.contains("milk"), "{explained}");
}

#[tokio::test(flavor = "multi_thread")]
async fn counters_sets_and_maps_are_changed_read_and_deleted() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    assert_eq!(cli.text(0, "counters add views home --ttl 1h"), "1\n");
    let read = cli.json(0, "counters get views home --r all");
    let added = cli.json(0, "counters add views home -5 --ttl 2h --w all");
    assert_eq!((&added["value"], text(&added["expires_at"])), (&json!(-4), text(&read["expires_at"])));
    assert_eq!(added["ttl_ignored"], true);
    let extended = cli.json(0, "counters add views home 0 --ttl 2h --extend-ttl");
    assert!(text(&extended["expires_at"]) > text(&read["expires_at"]) && extended.get("ttl_ignored").is_none());
    assert_eq!(cli.json(0, "counters add views home 0 --ttl 1m --extend-ttl")["ttl_ignored"], true);
    cli.refuses(1, "counters add views home --extend-ttl", "no TTL to extend by");
    cli.json(0, "sets add tags kept figs");
    cli.refuses(1, "sets add tags kept milk --ttl 1h --extend-ttl", "created without a TTL");
    cli.json(0, &format!("counters delete views home --context={}", text(&read["context"])));
    assert_eq!(cli.text(0, "counters get views home"), "-5\n", "an unseen increment survives");
    cli.refuses(1, &format!("counters add views home {}", i64::MIN), "64 bits");
    cli.refuses(2, "counters add views home 1.5", "NUMBER");
    cli.json(0, "counters delete views home");
    assert_eq!(cli.text(3, "counters get views home"), "");

    let seen = cli.json(0, "sets add tags post rust databases");
    assert_eq!(cli.text(0, "sets add tags post -1"), "-1\ndatabases\nrust\n");
    let remove = format!("sets remove tags post rust -1 --context={}", text(&seen["context"]));
    assert_eq!(cli.value(&remove), json!(["-1", "databases"]));
    assert_eq!(cli.value("sets remove tags post -1 databases absent"), json!([]));
    assert_eq!(cli.json(3, "sets get tags post")["found"], false);

    cli.json(0, "maps update carts alice --add milk=1 --add figs=3 --enable gift --add-to tags=a --add-to tags=b");
    let changes = "--add figs=-1 --set coupon=X=1 --remove milk --disable gift --enable paid --remove-from tags=a";
    let cart = json!({ "figs_counter": 2, "coupon_register": "X=1", "paid_flag": true, "tags_set": ["b"] });
    assert_eq!(cli.value(&format!("maps update carts alice {changes}")), cart);
    cli.refuses(2, "maps update carts alice", "--add");
    cli.refuses(2, "maps update carts alice --add figs", "such as figs=2");
    assert_eq!(cli.value("maps get carts alice"), cart);
    cli.json(0, "maps delete carts alice");
    cli.json(3, "maps get carts alice");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_increment_with_an_unknown_outcome_gets_no_advice_to_repeat_it() {
    let (mut cluster, cli) = Cli::with_nodes(3).await;
    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    let unknown = cli.0.error(4, &words("counters add views home 1 --w all --pw quorum"));
    assert!(unknown["kind"] == "increment_unknown" && unknown["request"].is_null(), "{unknown}");
    assert!(
        text(&unknown["hint"]).ends_with("may count it twice") && !unknown.to_string().contains("safe"),
        "{unknown}"
    );
    cli.refuses(4, "sets add tags post rust --w all --pw quorum", "safe to run the same command again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_with_a_type_reaches_only_that_type_and_a_miss_names_the_others() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "counters add views home 5");
    cli.hints("get views home --type default", "`starling counters get views home`").await;
    cli.hints("keys views --type default", "use `--type counters`").await;
    cli.hints("export views --type default", "need their own export with `--type counters`").await;
    cli.hints("bucket set views --ttl never", "use `--type counters`").await;
    cli.refuses(1, "delete views home", "use `--type counters`");
    cli.hints("delete views home --type default", "`starling counters get views home`").await;
    cli.hints("buckets", "other types have 1 bucket: views (counters)").await;
    assert_eq!(cli.text(0, "buckets --type counters"), "views\n");
    cli.json(0, "put views plain text");
    cli.hints("sets get views plain", "`starling get views plain`").await;
    assert_eq!(cli.text(0, "keys views --type counters"), "home\n");

    let located = cli.json(0, "locate views home --type counters");
    assert!(located["bucket_type"] == "counters" && located["replicas"][0]["holds"] == "copy", "{located}");
    cli.refuses(2, "bucket set views --type counters --replicas 1", "do not apply to counters");
    cli.refuses(2, "bucket set views --type maps --siblings keep", "do not apply to maps");
    assert_eq!(cli.json(0, "bucket set views --type counters --feed on")["feed"], true);
    assert_eq!(cli.json(0, "bucket show views")["feed"], false);
    let listed = cli.text(0, "bucket list");
    assert!(
        listed.lines().any(|row| row.split_whitespace().take(2).eq(["views", "counters"]) && row.ends_with("feed=on"))
    );
    assert!(cli.text(0, "watch views --type counters --from start --until-caught-up").contains("changed\thome\t5\n"));

    assert_eq!(cli.json(0, "delete-all views --type counters -y")["deleted"], 1);
    assert_eq!([cli.text(0, "keys views --type counters"), cli.text(0, "keys views")], ["", "plain\n"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_is_imported_only_as_its_own_type() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    for (of, update) in
        [("counters", "add b k -5"), ("sets", "add b k x y"), ("maps", "update b k --add n=2 --set r=x --enable f")]
    {
        let (value, file) = (cli.value(&format!("{of} {update} --ttl 1h")), cli.export("b", of));
        for wrong in ["", if of == "sets" { " --type maps" } else { " --type sets" }] {
            cli.refuses(2, &format!("import copy {file}{wrong}"), &format!("use `--type {of}`"));
        }
        assert_eq!(cli.json(0, &format!("import copy {file} --type {of}"))["stored"], 1);
        assert_eq!(cli.json(0, &format!("import copy {file} --type {of} --verify"))["matching"], 1);
        let copy = cli.json(0, &format!("{of} get copy k"));
        assert!(copy["value"] == value && copy["expires_at"].is_string(), "{copy}");
    }
    let damaged = cli.text(0, "export b --type counters").replacen("counters", "count", 1);
    cli.refuses(2, &format!("import copy {} --type counters", cli.0.file("damaged.jsonl", &damaged)), "is damaged");
    cli.json(0, "put b k 5");
    cli.refuses(
        2,
        &format!("import copy {} --type counters", cli.export("b", "default")),
        "is not an export of counters",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_never_adds_to_a_counter() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "counters add views home 5");
    let import = format!("import views {} --type counters", cli.export("views", "counters"));
    let check = |code: i32, flags: &str, counted_as: &str, total: i64| {
        let report = cli.json(code, &format!("{import}{flags}"));
        assert_eq!((&report[counted_as], cli.value("counters get views home")), (&json!(1), json!(total)), "{report}");
    };
    // The second round must not be taken for a repetition of the first one.
    for _ in 0..2 {
        check(0, "", "unchanged", 5);
        cli.json(0, "counters add views home 2");
        check(0, "", "kept", 7);
        check(1, " --verify", "different", 7);
        check(0, " --replace", "stored", 5);
        cli.json(0, "counters delete views home");
        check(0, "", "stored", 5);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn siblings_name_both_ways_out_and_one_command_makes_the_bucket_overwrite() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "put sessions bob one");
    let second = cli.text(0, "put sessions bob two");
    for way in ["--resolve", "`starling bucket overwrite sessions`"] {
        assert!(second.contains(way), "{second}");
        cli.hints("get sessions bob --raw", way).await;
    }
    let overwrite = "bucket overwrite sessions --ttl 30m";
    assert_eq!(cli.text(0, overwrite), "bucket sessions is now last-write-wins, with a TTL of 30m\n");
    assert_eq!(cli.json(0, overwrite)["changed"], false);
    assert_eq!(cli.json(0, "bucket overwrite sessions")["changed"], false);
    assert!(cli.json(0, "put sessions bob three")["expires_at"].is_string());
    assert_eq!(cli.text(0, "get sessions bob --raw"), "three");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_names_a_full_set_and_does_not_advise_to_resolve_it() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "bucket set tags --type sets --max-object-size 4KiB");
    cli.json(0, &format!("sets add tags post {}", "a".repeat(3000)));
    cli.refuses(1, &format!("sets add tags post {}", "b".repeat(3000)), "over the limit");
    let doctor = cli.0.run(&["doctor"]).text();
    for expected in ["bucket tags (sets) has refused 1 write", "a key is full", "`starling sets get tags post`"] {
        assert!(doctor.contains(expected) && !doctor.contains("--resolve"), "{doctor}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_notices_an_extended_ttl_of_an_equal_value() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "sets add copies alice figs --ttl 1h");
    cli.json(0, "sets add carts alice figs --ttl 1h");
    cli.json(0, "sets add carts alice figs --ttl 30d --extend-ttl");
    let import = format!("import copies {} --type sets", cli.export("carts", "sets"));
    assert_eq!(cli.json(1, &format!("{import} --verify"))["different"], 1);
    assert_eq!(cli.json(0, &format!("{import} --replace"))["stored"], 1);
    let expiry = |bucket| text(&cli.json(0, &format!("sets get {bucket} alice"))["expires_at"]).to_owned();
    cli.json(0, "sets add later alice figs --ttl 29d");
    assert!(expiry("copies") > expiry("later"));
}

#[tokio::test(flavor = "multi_thread")]
async fn get_and_delete_with_a_type_act_like_the_commands_of_that_type() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(0, "put b k plain --type default");
    let node = cli.json(0, "status")["nodes"][0]["node"].take();
    for (name, write, raw) in [
        ("counters", "counters add b k 5", "5"),
        ("sets", "sets add b k a", r#"["a"]"#),
        ("maps", "maps update b k --add figs=2", r#"{"figs_counter":2}"#),
        ("strict", "put b k v --type strict", "v"),
    ] {
        cli.json(0, write);
        let get = format!("get b k --type {name}");
        assert_eq!(cli.json(0, &get), cli.json(0, &format!("{name} get b k")));
        assert_eq!(cli.text(0, &format!("{get} --raw")), raw);
        assert_eq!(cli.text(0, &format!("{get} --raw --replica {}", text(&node))), raw);
        assert_eq!(cli.json(0, &format!("delete b k --type {name}"))["bucket_type"], name);
        assert_eq!(cli.json(3, &get)["found"], false);
    }
    assert_eq!(cli.text(0, "get b k --raw"), "plain");
}
