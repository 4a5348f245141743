//! `starling transact` and `starling snapshot`.

use std::fs::File;

use serde_json::Value;
use starling_tests::text;

use crate::typed_commands::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_commits_all_actions_or_none_and_at_most_once() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    check_failures(&cli);
    check_wrong_arguments(&cli);
    check_repetitions(&cli);
    check_used_names(&cli);
    check_contexts(&cli);
    check_files(&cli);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_fails_if_a_restore_may_have_undone_its_commit() {
    let (cluster, cli) = Cli::with_nodes(1).await;
    let target = cli.0.home().join("backups").display().to_string();
    cli.json(0, "transact --add stock figs 5");
    cli.json(0, &format!("backup create {target}"));
    // Each restore counts, and not only the first.
    for name in ["monday", "tuesday"] {
        let sale = format!("transact --name {name} --add stock figs -2");
        cli.json(0, &sale);
        assert_eq!(cli.json(0, &sale)["repeated"], true);
        let id = [("Idempotency-Key", name)];
        let add = || cluster.http(1).send("POST", "/v1/add?bucket=stock&key=figs&by=1", &id, "");
        add().await.expect(200);
        add().await.expect(200);
        cli.json(0, &format!("restore {target} --replace -y"));
        add().await.expect_saying(409, "before a restore");
        cli.refuses(4, &sale, "before a restore");
        assert_eq!(cli.text(0, "strict get stock figs --raw"), "5");
    }
    let sale = r#"{"name": "monday", "actions": [{"action": "add", "bucket": "stock", "key": "figs", "by": -2}]}"#;
    let refused = cluster.http(1).send("POST", "/v1/transact", &[], sale).await.expect_saying(409, "before a restore");
    assert_eq!(refused.header("X-Starling-Error"), "request_forgotten");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_applies_no_restored_transaction_again() {
    let ((_old, in_old), (_new, in_new)) = tokio::join!(Cli::with_nodes(1), Cli::with_nodes(1));
    let target = in_old.0.home().join("backups").display().to_string();
    let delivery = |name: &str| format!("transact --name {name} --add stock figs 5");
    let sale = "transact --name sale --add stock figs -7 --min 0";
    in_old.refuses(6, sale, "out of bounds");
    // The first point scans the names, and the later points read their feed.
    for name in ["monday", "tuesday", "wednesday"] {
        in_old.json(0, &delivery(name));
        in_old.json(0, &format!("backup create {target}"));
    }
    in_old.json(0, &delivery("thursday"));

    in_new.json(0, &format!("restore {target}"));
    for name in ["monday", "tuesday", "wednesday"] {
        in_new.refuses(4, &delivery(name), "before a restore");
    }
    in_new.refuses(6, sale, "out of bounds");
    assert_eq!(in_new.json(0, &delivery("thursday"))["repeated"], false);
    assert_eq!(in_new.text(0, "strict get stock figs --raw"), "20");
}

fn check_failures(cli: &Cli) {
    assert_eq!(cli.text(0, "transact --add stock figs 5 --put stock tea many"), "committed 2 actions\n");
    for (code, kind, action, cause) in [
        (6, "out_of_bounds", "--add stock figs -6 --min 0", "figs: the sum would be out of bounds (--min 0)"),
        (6, "condition_not_met", "--delete stock figs --if-absent", "figs: the key has a value"),
        (6, "condition_not_met", "--check stock milk --if-exists", "milk: the key has no value"),
        (6, "out_of_bounds", "--add stock fgis -1 --min 0", "fgis: the sum would be out of bounds"),
        (6, "condition_not_met", "--add stock fgis -1 --min 0 --if-exists", "fgis: the key has no value"),
        (1, "refused", "--add stock tea 1", "tea: the key's value is not"),
    ] {
        let error = error_of(cli, code, &format!("transact --put orders bob/1 figs --type ordered-strict {action}"));
        assert_eq!((text(&error["kind"]), error["action"].as_u64()), (kind, Some(1)), "{error}");
        assert!(text(&error["message"]).starts_with("action 2 has failed"), "{error}");
        assert!(text(&error["message"]).contains(cause), "{error}");
    }
    let read = cli.text(0, "snapshot --get stock figs --get orders bob/1 --type ordered-strict");
    assert_eq!(read, "stock\tfigs\t5\norders\tbob/1\t\t(not found)\n");
}

fn check_wrong_arguments(cli: &Cli) {
    cli.refuses(2, "transact --add stock figs 1 --delete stock figs", "actions 1 and 2 have the same key");
    cli.refuses(2, "transact --add stock figs 1 --min 5 --max 2", "lower bound");
    cli.refuses(2, "transact --add stock figs 1 --name=", "needs 1 to 256 bytes");
    cli.refuses(2, "snapshot --get stock figs --get stock figs", "keys 1 and 2 are the same key");
    let file = cli.0.file("check.json", r#"{"actions":[{"action":"check","bucket":"stock","key":"figs"}]}"#);
    cli.refuses(2, &format!("transact --file {file}"), "needs a condition");
}

fn check_repetitions(cli: &Cli) {
    let transfer = "transact --add accounts alice -5 --add accounts bob 5";
    let first = cli.json(0, transfer);
    assert_eq!(cli.json(0, &format!("{transfer} --request {}", text(&first["request"])))["repeated"], true);
    let named = format!("{transfer} --name rent");
    cli.json(0, &named);
    assert_eq!(cli.text(0, &named), "committed 2 actions in an earlier attempt\n");
    let error = error_of(cli, 1, "transact --name rent --delete accounts bob");
    assert_eq!((text(&error["kind"]), error["committed"].as_bool()), ("name_in_use", Some(true)));
    assert!(text(&error["hint"]).contains("applied twice"), "{error}");
    let read = cli.text(0, "snapshot --get accounts bob --get accounts alice");
    assert_eq!(read, "accounts\tbob\t10\naccounts\talice\t-10\n");
}

fn check_used_names(cli: &Cli) {
    cli.refuses(6, "transact --name loan --add loans bob -1 --min 0", "the name is now used up");
    cli.json(0, "transact --add loans bob 1");
    cli.refuses(6, "transact --name loan --add loans bob -1 --min 0", "the stored answer of an earlier request");
    cli.refuses(1, "transact --name loan --add loans bob 1", "try again with a new name");
    let undated = "transact --request 00000000000000000000000000000007 --add loans bob";
    cli.json(0, &format!("{undated} 1"));
    cli.refuses(1, &format!("{undated} 2"), "has committed under this request id");
}

fn check_contexts(cli: &Cli) {
    cli.json(0, "strict put names old alice");
    let read = cli.json(0, "snapshot --get names old --get names new");
    let [old, new] = [0_usize, 1].map(|index| text(&read["results"][index]["context"]));
    let delete = format!("--delete names old --if-context={old}");
    let put = format!("--put names new alice --if-context={new}");
    cli.json(0, &format!("transact {delete} {put}"));
    for stale in [delete, put] {
        cli.refuses(6, &format!("transact {stale}"), "condition_not_met");
        cli.refuses(6, &format!("transact {stale}"), "has changed since the read");
    }
    assert_eq!(cli.json(0, "snapshot --get names old")["results"][0].get("deleted"), None);
    assert_eq!(
        cli.text(0, "snapshot --get names old --get names new"),
        "names\told\t\t(not found)\nnames\tnew\talice\n"
    );
}

fn check_files(cli: &Cli) {
    let add = r#"{"action":"add","bucket":"visits","key":"home","by":1,"max":9}"#;
    let json = format!("\u{feff}{{\"name\":\"visit\",\"actions\":[\r\n{add}\r\n]}}\r\n");
    let file = cli.0.file("visit.json", &json);
    cli.json(0, &format!("transact --file {file}"));
    let piped = cli.0.command(&["transact", "--file", "-"]).stdin(File::open(&file).unwrap()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&piped.stdout), "committed 1 action in an earlier attempt\n", "{piped:?}");
    cli.refuses(2, &format!("transact --file {file} --name other"), "--name differs");
    cli.refuses(2, &format!("transact --file {file} --if-absent"), "cannot be used with --file");
    let misspelt = cli.0.file("misspelt.json", &json.replace("max", "most"));
    cli.refuses(2, &format!("transact --file {misspelt}"), "line 2, column");
    let huge = cli.0.file("huge.json", "");
    File::create(&huge).unwrap().set_len(32 << 20).unwrap();
    cli.refuses(1, &format!("transact --file {huge}"), "the limit for a request");
    assert_eq!(cli.text(0, "strict get visits home --raw"), "1");
}

fn error_of(cli: &Cli, code: i32, line: &str) -> Value {
    cli.0.error(code, &line.split(' ').collect::<Vec<_>>())
}
