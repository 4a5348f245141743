//! Strict keys in the CLI and the client.

use std::time::Duration;

use futures::future::try_join_all;
use starling_client::{BucketType, ClientError, ErrorKind};
use starling_tests::{Cluster, eventually, text};

use super::read;
use crate::typed_commands::Cli;

#[tokio::test(flavor = "multi_thread")]
async fn puts_and_deletes_obey_their_conditions() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let first = cli.json(0, "strict put names bob one --if-absent --ttl 1h");
    cli.refuses(6, "strict put names bob two --if-absent", "`starling strict get`");
    let again = format!("strict put names bob one --if-absent --ttl 1h --request {}", text(&first["request"]));
    assert_eq!(cli.json(0, &again)["repeated"], true);
    let old = format!("--if-context={}", text(&first["context"]));
    cli.json(0, &format!("strict put names bob two --keep-ttl {old}"));
    assert_eq!(cli.json(0, "strict get names bob")["siblings"][0]["expires_at"], text(&first["expires_at"]));
    cli.refuses(6, &format!("strict put names bob three {old}"), "condition_not_met");
    cli.refuses(6, &format!("strict delete names bob {old}"), "condition_not_met");
    cli.json(0, "strict put names bob four");
    assert_eq!(cli.text(0, "strict get names bob --raw --stale"), "four");
    cli.hints("get names bob --type default", "`starling strict get names bob`").await;
    let current = cli.json(0, "strict get names bob");
    cli.json(0, &format!("strict delete names bob --if-context={}", text(&current["context"])));
    cli.json(3, "strict get names bob");
    cli.json(0, "strict put names bob five --if-absent");
    cli.refuses(2, "strict put names bob", "VALUE");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_context_of_a_missing_key_lets_only_one_writer_create_it() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let missing = cli.json(3, "strict get names bob");
    assert_eq!(missing["deleted"], false);
    let create = format!("strict put names bob one --if-context={}", text(&missing["context"]));
    cli.json(0, &create);
    cli.refuses(6, &create, "condition_not_met");
    cli.refuses(2, "strict put names bob two --context=", "the context is empty");
    cli.refuses(2, "strict delete names bob --if-context=", "the context is empty");
    assert_eq!(cli.text(0, "strict get names bob --raw"), "one");
    assert!(cli.text(0, "strict delete names nobody").starts_with("deleted or already missing"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_write_names_the_missing_majority() {
    let (mut cluster, cli) = Cli::with_nodes(3).await;
    cli.json(0, "strict put names bob one");
    cluster.kill(2);
    cluster.kill(3);
    cli.hints("strict put names bob two", "nothing was done: no majority").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_addition_counts_once_and_stays_within_its_bounds() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let first = cli.json(0, "strict add stock figs 5");
    assert_eq!(cli.text(0, "strict add stock figs -3 --min 0"), "2\n");
    assert_eq!(cli.value(&format!("strict add stock figs 5 --request {}", text(&first["request"]))), 5);
    for refused in ["-3 --min 0", "1 --max 2", &i64::MAX.to_string()] {
        cli.refuses(6, &format!("strict add stock figs {refused}"), "out_of_bounds");
    }
    cli.refuses(6, "strict add stock figs -3 --min 0", "(min 0) for");
    assert_eq!(cli.text(0, "strict get stock figs --raw"), "2");
    let add = || cli.json(0, "strict add calls alice --ttl 1h")["ttl_ignored"].as_bool();
    assert_eq!([add(), add()], [None, Some(true)]);
    cli.refuses(2, "strict add stock figs --min 5 --max 2", "lower bound");
    cli.json(0, "strict put stock figs many");
    cli.refuses(1, "strict add stock figs", "refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_updates_and_bulk_conditions_are_exact() {
    let cluster = Cluster::start(3).await;
    let bucket = cluster.patient_client().await.strict("b").unwrap();
    let append = |_| bucket.update("k", |old| "x".repeat(old.map_or(0, |old| old.len()) + 1));
    try_join_all((0..12).map(append)).await.unwrap();
    assert_eq!(read(&bucket, "k").await, ["x".repeat(12)]);

    let claim = || bucket.put_many((0..40).map(|key| (key.to_string(), "v"))).each(|put| put.if_absent());
    let (one, other) = tokio::join!(claim(), claim());
    for pair in one.into_iter().zip(other) {
        let is_exclusive = matches!(
            pair,
            (Ok(_), Err(ClientError::ConditionNotMet(_))) | (Err(ClientError::ConditionNotMet(_)), Ok(_))
        );
        assert!(is_exclusive, "{pair:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_and_deleted_keys_are_collected_and_can_be_created_again() {
    let cluster = Cluster::start_with_flags(3, &["--reap-after", "1s", "--expiry-margin", "1s"]).await;
    let client = cluster.patient_client().await;
    let bucket = client.strict("b").unwrap();
    bucket.add("expired", 5).ttl(Duration::from_secs(1)).await.unwrap();
    let old = bucket.put("deleted", "1").await.unwrap().context();
    bucket.delete("deleted").if_unchanged(old.clone()).await.unwrap();
    eventually("GC removes both keys", || async {
        let left = client.buckets_of(BucketType::Strict).await.map_err(|error| error.to_string())?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
    assert_eq!(bucket.add("expired", 1).await.unwrap(), 1);
    bucket.put("deleted", "1").if_absent().await.unwrap();
    assert_eq!(bucket.put("deleted", "2").context(old).send().await.unwrap_err().kind(), ErrorKind::ConditionNotMet);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_strict_bucket_is_listed_watched_and_emptied() {
    let (_cluster, cli) = Cli::with_nodes(3).await;
    assert_eq!(cli.json(0, "bucket set b --type strict --feed on")["siblings"], "none");
    let set = cli.text(0, "bucket set b --type strict --w all");
    assert!(set.contains("`w` has no effect, because keys of this type always need a majority"), "{set}");
    let file = cli.0.file("rows.csv", "key,name\na,figs\nb,milk\n");
    assert_eq!(cli.json(0, &format!("import b {file} --type strict"))["stored"], 2);
    assert_eq!(cli.text(0, "keys b --type strict"), "a\nb\n");
    assert_eq!(cli.json(0, "locate b a --type strict")["mode"], "strict");
    // A replica that stored a key during the scan would add a second event for that key.
    for (node, key) in ["n1", "n2", "n3"].into_iter().flat_map(|node| [(node, "a"), (node, "b")]) {
        eventually("each replica has the key", || async {
            let copy = cli.0.run(&["get", "b", key, "--type", "strict", "--raw", "--replica", node]);
            if copy.code == Some(0) { Ok(()) } else { Err(copy.stderr) }
        })
        .await;
    }
    let watch =
        format!("watch b --type strict --until-caught-up --exec cat --cursor-file {}/cursor", cli.0.home().display());
    assert_eq!(cli.text(0, &format!("{watch} --from start")).matches("changed\t").count(), 2);
    cli.json(0, "strict add b c 7");
    cli.json(0, "strict delete b a");
    let changes = cli.text(0, &watch);
    assert!(changes.contains("changed\tc\t7\n") && changes.contains("deleted\ta"), "{changes}");
    assert_eq!(cli.json(0, "delete-all b --type strict -y")["deleted"], 2);
    assert_eq!(cli.text(0, "keys b --type strict"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_and_a_restore_replace_a_value_only_on_request() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let target = cli.0.home().join("backups").display().to_string();
    cli.json(0, "strict add stock figs 5");
    cli.json(0, &format!("backup create {target}"));
    let import = (format!("import stock {} --type strict", cli.export("stock", "strict")), "stored", "stored");
    let restore = (format!("restore {target} -y"), "changed", "created");
    // The second round must not be taken for a repetition of the first one.
    for (command, changed, created) in [&import, &import, &restore, &restore] {
        let check = |flags: &str, counted_as: &str, value: &str| {
            assert_eq!(cli.json(0, &format!("{command}{flags}"))[counted_as], 1, "{command}: {counted_as}");
            assert_eq!(cli.text(0, "strict get stock figs --raw"), value);
        };
        check("", "unchanged", "5");
        cli.json(0, "strict add stock figs 2");
        check("", "kept", "7");
        check(" --replace", changed, "5");
        cli.json(0, "strict delete stock figs");
        check("", created, "5");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_neither_restored_nor_imported_and_their_tokens_still_rise() {
    let ((_old_cluster, old), (_new_cluster, new)) = (Cli::with_nodes(1).await, Cli::with_nodes(1).await);
    let target = old.0.home().join("backups").display().to_string();
    old.json(0, "bucket set locks --type locks --feed on");
    let before = old.json(0, "lock acquire job --duration 1h")["token"].as_u64().unwrap();
    for _ in 0..2 {
        old.json(0, "strict add stock figs 5");
        assert_eq!(old.json(0, &format!("backup create {target}"))["buckets"], serde_json::json!(["stock (strict)"]));
    }
    new.json(0, &format!("restore {target} -y"));
    assert_eq!(new.value("strict add stock figs 1"), 11);
    new.refuses(2, &format!("import locks {} --type locks", old.export("locks", "locks")), "cannot be imported");
    assert!(new.json(0, "lock acquire job --wait 0s")["token"].as_u64().unwrap() > before);
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_additions_and_locks_need_the_permissions_to_read_and_to_write() {
    let cluster = Cluster::start_secure(1).await;
    let root = cluster.patient_client().await.strict("b").unwrap();
    for (user, grants) in [("reader", &["read:b"][..]), ("writer", &["write:b"]), ("both", &["read:b", "write:b"])] {
        cluster.add_user(user, grants, None).await;
        let client = cluster.client_of(user).await.with_timeout(Duration::from_secs(60));
        let (bucket, context) = (client.strict("b").unwrap(), root.put("k", "1").await.unwrap().context());
        let errors = [
            bucket.put("k", "2").context(context).send().await.err(),
            bucket.put(user, "2").if_absent().send().await.err(),
            bucket.add("k", 1).await.err(),
            client.locks("b").unwrap().lock("k").await.err(),
        ];
        assert_eq!(
            errors.map(|error| Some(error?.kind())),
            [(user != "both").then_some(ErrorKind::Denied); 4],
            "{user}"
        );
        assert_eq!(bucket.put("k", "3").await.is_ok(), user != "reader");
        assert_eq!(bucket.get("k").await.is_ok(), user != "writer");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_context_is_a_condition_for_put_and_delete_with_the_strict_type() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let first = cli.json(0, "put names bob one --type strict --if-absent");
    let old = text(&first["context"]);
    cli.json(0, &format!("put names bob two --type strict --if-context={old}"));
    for write in ["put names bob three --if-context", "put names bob three --context", "delete names bob --context"] {
        cli.refuses(6, &format!("{write}={old} --type strict"), "`starling strict get`");
    }
    assert_eq!(cli.text(0, "strict get names bob --raw"), "two");
}
