//! Backups and restores of the definitions of indexes.

use std::fs;

use serde_json::{Value, json};
use starling_tests::{Cluster, Starling, list, text};

use crate::ranges::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_creates_the_indexes_of_its_backup() {
    let cluster = Cluster::start_secure(1).await;
    let cli = Cli(Starling::of(&cluster));
    cli.run(0, r#"put users ann {"age":30}"#);
    let first = generation_of_backup(&cli);
    cli.run(0, "index create users by-age --field age");
    assert_eq!(generation_of_backup(&cli), first);

    assert_eq!(cli.json("restore ~/backups --into copy --dry-run")["indexes"], json!(["by-age of copy"]));
    assert_eq!(cli.json("restore ~/backups --into copy")["indexes"], json!(["by-age of copy"]));
    assert_eq!(cli.text("query copy by-age 30 --keys"), "ann\n");
    a_conflict_is_refused_before_any_key_is_written(&cli);
    only_a_missing_index_needs_the_permission_for_settings(&cli);

    // This bucket has no keys. It is also the first ordered bucket, which older builds must not prune.
    cli.run(0, "index create logs riak --type ordered");
    let second = generation_of_backup(&cli);
    assert!(formats(&cli, &first).iter().all(|format| *format == 1) && formats(&cli, &second).contains(&2));
    cli.run(0, "index drop logs riak --type ordered");
    assert_eq!(cli.json("restore ~/backups --bucket logs")["indexes"], json!(["riak of logs (ordered)"]));
    assert_eq!(list(&cli.json("index list logs --type ordered")["indexes"])[0]["built"], true);
}

fn a_conflict_is_refused_before_any_key_is_written(cli: &Cli) {
    cli.run(0, "index create other by-age --field years");
    let refusal = cli.run(1, "restore ~/backups --into other").stderr;
    assert!(refusal.contains("by-age of other, because it exists with other fields"), "{refusal}");
    assert_eq!(cli.json("restore ~/backups --into other --no-indexes")["created"], 1);
}

fn only_a_missing_index_needs_the_permission_for_settings(cli: &Cli) {
    cli.run(0, "role set data read:* list:* write:*");
    cli.run(0, "user add app --role data");
    cli.run(0, "token create app --lifetime 1h --file ~/token");
    let restore = "restore ~/backups --into theirs --token-file ~/token";
    let refusal = cli.run(7, restore).stderr;
    assert!(refusal.contains("by-age of theirs needs the permission `settings`"), "{refusal}");
    cli.run(0, "index create theirs by-age --field age");
    assert_eq!(cli.json(restore)["created"], 1);
}

/// Takes a backup. The command prints a line for each of its points.
fn generation_of_backup(cli: &Cli) -> String {
    let lines = cli.text("backup create ~/backups -o json");
    let point: Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
    text(&point["generation"]).to_owned()
}

/// The format of each manifest of a generation.
fn formats(cli: &Cli, generation: &str) -> Vec<u64> {
    let files = fs::read_dir(cli.0.home().join("backups").join(generation)).unwrap().map(|file| file.unwrap().path());
    let manifests = files.filter(|file| file.is_file()).map(|file| fs::read(file).unwrap());
    manifests.map(|json| serde_json::from_slice::<Value>(&json).unwrap()["format"].as_u64().unwrap()).collect()
}
