//! Bulk operations: export and import, listings, `delete-all`, and many keys in one call.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use starling_client::{Bucket, ClientError, Stored};
use starling_proto::data::RequestError;
use starling_tests::{Cluster, PATIENT_NODES, Starling, eventually, list, text, texts};

/// Enough keys that an export exceeds the limit of its file's size.
const MANY: usize = 2_000;

fn unwrap_all(outcomes: impl IntoIterator<Item = Result<Stored, ClientError>>) {
    outcomes.into_iter().for_each(|outcome| drop(outcome.unwrap()));
}

async fn fill(bucket: &Bucket, keys: usize) {
    unwrap_all(bucket.put_many((0..keys).map(|key| (format!("k{key:05}"), format!("value of {key}")))).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_with_a_node_down_restores_siblings_expiry_times_and_binary_values() {
    let mut cluster = Cluster::start(5).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    let carts = client.bucket("carts").unwrap();
    for cart in ["beans", "broccoli", "peas"] {
        carts.put("bob", cart).await.unwrap();
    }
    carts.put("alice", "3 apples").await.unwrap();
    carts.put(Bytes::from_static(b"\xff\x00"), Bytes::from_static(b"\x00\n\xfe")).await.unwrap();
    carts.put("carol", "corn").ttl(Duration::from_secs(3_600)).await.unwrap();
    carts.put("gone", "figs").await.unwrap();
    carts.delete("gone").await.unwrap();
    cluster.wait_hints_drained().await;
    cluster.kill(2);

    let file = starling.file("carts.jsonl", "");
    fs::remove_file(&file).unwrap();
    let exported = starling.json(0, &["export", "carts", &file]);
    assert_eq!(
        (&exported["keys"], &exported["values"], exported["resumed_after"].is_null()),
        (&4.into(), &6.into(), true)
    );
    let refused = starling.error(2, &["export", "carts", &file]);
    assert!(text(&refused["message"]).contains("exists already"), "{refused}");
    let printed = starling.run(&["export", "carts"]);
    assert_eq!(printed.stdout, fs::read(&file).unwrap(), "standard output gets the same bytes");
    assert_eq!(
        starling.run(&["export", "carts", "--r", "quorum"]).stdout,
        printed.stdout,
        "gets find what a scan finds"
    );

    let imported = starling.json(0, &["import", "copies", &file]);
    assert_eq!(
        (&imported["stored"], &imported["failed"], &imported["with_siblings"]),
        (&6.into(), &0.into(), &0.into())
    );
    let again = starling.json(0, &["import", "copies", &file]);
    assert_eq!((&again["stored"], &again["repeated"]), (&0.into(), &6.into()), "an import can be repeated");
    assert_eq!(starling.json(0, &["import", "copies", &file, "--verify"])["matching"], 6);
    let copies = client.bucket("copies").unwrap();
    assert_eq!(texts(&copies.get("bob").await.unwrap()), ["beans", "broccoli", "peas"]);
    let raw = copies.get(Bytes::from_static(b"\xff\x00")).await.unwrap();
    assert_eq!(raw.siblings()[0].value.as_ref(), b"\x00\n\xfe");
    let (original, copy) = (carts.get("carol").await.unwrap(), copies.get("carol").await.unwrap());
    let difference = original.expires(0).unwrap().0.abs_diff(copy.expires(0).unwrap().0);
    assert!(difference < 60_000, "the expiry times differ by {difference} ms");
    assert!(copies.get("alice").await.unwrap().expires(0).is_none());

    // A deleted bucket can be restored.
    assert_eq!(starling.json(0, &["delete-all", "copies", "-y"])["deleted"], 4);
    let restored = starling.json(0, &["import", "copies", &file]);
    assert_eq!((&restored["stored"], &restored["repeated"]), (&6.into(), &0.into()), "{restored}");
    assert_eq!(texts(&copies.get("bob").await.unwrap()), ["beans", "broccoli", "peas"]);

    let refused = starling.error(2, &["import", "copies", &file, "--replace"]);
    assert!(text(&refused["message"]).contains("overwrite the one before"), "{refused}");
    let whole = fs::read_to_string(&file).unwrap();
    let cut = starling.file("cut.jsonl", whole.rsplit_once("{\"end\"").unwrap().0);
    let refused = starling.error(1, &["import", "copies", &cut]);
    assert!(text(&refused["message"]).contains("is truncated"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_from_a_machine_whose_clock_is_a_day_behind_restores_expiry_times() {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    let cluster = Cluster::start_with_flags(1, &["--chaos"]).await;
    let (client, starling) = (cluster.client().await, Starling::of(&cluster));
    let _ahead_of_this_machine = cluster.set_clock_ahead(1, DAY).await;
    let carts = client.bucket("carts").unwrap();
    carts.put("alice", "3 apples").ttl(DAY).await.unwrap();

    let exported = String::from_utf8(starling.run(&["export", "carts"]).stdout).unwrap();
    let file = starling.file("carts.jsonl", &exported);
    assert_eq!(starling.json(0, &["import", "copies", &file])["stored"], 1);
    let copy = client.bucket("copies").unwrap().get("alice").await.unwrap();
    let difference = carts.get("alice").await.unwrap().expires(0).unwrap().0.abs_diff(copy.expires(0).unwrap().0);
    assert!(difference < 60_000, "the expiry times differ by {difference} ms");
}

/// Two of three primaries have missed the writes, and the third is down. Only the fallbacks have the keys.
#[tokio::test(flavor = "multi_thread")]
async fn a_listing_contains_keys_that_fallbacks_have_not_handed_off_yet() {
    let flags = ["--handoff-rate", "1", "--anti-entropy-interval", "1day"];
    let mut cluster = Cluster::start_with_flags(5, &flags).await;
    let client = cluster.patient_client().await;
    let keys = (0..).map(|n| format!("k{n:05}"));
    let has_these_primaries =
        |key: &String| BTreeSet::from_iter(cluster.primaries(&client, "carts", key)) == BTreeSet::from([3, 4, 5]);
    let keys: Vec<String> = keys.filter(has_these_primaries).take(20).collect();
    for index in [4, 5] {
        cluster.kill(index);
        cluster.wait_noticed_dead(index).await;
    }
    let refused = cluster.direct(1).await.keys("carts".parse().unwrap()).await.unwrap_err();
    assert!(matches!(refused, RequestError::Incomplete(_)), "{refused}");
    let carts = client.bucket("carts").unwrap().sloppy();
    unwrap_all(carts.put_many(keys.iter().map(|key| (key.clone(), "apples, ".repeat(100)))).await);
    for index in [4, 5] {
        cluster.restart(index).await;
    }
    cluster.kill(3);

    for index in [1, 2, 4, 5] {
        let listed = cluster.direct(index).await.keys("carts".parse().unwrap()).await.unwrap();
        assert_eq!(listed, keys, "listed by n{index}");
    }
}

/// Two of three primaries have missed the writes, and the third is down. The fallback with the hints has just started.
#[tokio::test(flavor = "multi_thread")]
async fn a_listing_is_complete_or_refused_while_a_fallback_with_hints_restarts() {
    let flags = ["--handoff-rate", "1", "--anti-entropy-interval", "1day"];
    let mut cluster = Cluster::start_with_flags(4, &flags).await;
    let client = cluster.patient_client().await;
    let has_these_primaries =
        |key: &String| BTreeSet::from_iter(cluster.primaries(&client, "carts", key)) == BTreeSet::from([2, 3, 4]);
    let keys: Vec<String> = (0..).map(|n| format!("k{n:05}")).filter(has_these_primaries).take(20).collect();
    for index in 1..=4 {
        Starling::of_node(&cluster, index).json(0, &["bucket", "set", "carts", "--sloppy", "on"]);
    }
    for index in [3, 4] {
        cluster.kill(index);
        cluster.wait_noticed_dead(index).await;
    }
    let carts = client.bucket("carts").unwrap().sloppy();
    unwrap_all(carts.put_many(keys.iter().map(|key| (key.clone(), "apples, ".repeat(100)))).await);
    for index in [3, 4] {
        cluster.restart(index).await;
    }
    for index in [1, 2] {
        cluster.kill(index);
        cluster.wait_noticed_dead(index).await;
    }

    cluster.launch(1);
    let fallback = cluster.id_of(&client, 1);
    eventually("n3 is connected to n1", || async {
        let connected = cluster.status(3).await?.connected;
        if connected.contains(&fallback) { Ok(()) } else { Err(format!("{connected:?}")) }
    })
    .await;
    let direct = cluster.direct(3).await;
    eventually("gossip sees n1 alive", || async {
        match direct.keys("carts".parse().unwrap()).await {
            Ok(listed) => assert_eq!(listed, keys),
            Err(refused) => assert!(matches!(refused, RequestError::Incomplete(_)), "{refused}"),
        }
        if cluster.sees_alive(3, 1).await? { Ok(()) } else { Err("n1 is not alive yet".to_owned()) }
    })
    .await;
    assert_eq!(direct.keys("carts".parse().unwrap()).await.unwrap(), keys);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_export_resumes_and_contains_every_key_once() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    fill(&cluster.patient_client().await.bucket("many").unwrap(), MANY).await;
    let file = starling.file("many.jsonl", "");
    fs::remove_file(&file).unwrap();
    let partial = format!("{file}.partial");

    // The kernel kills the export in the middle of a line, when the file reaches 64 blocks.
    let export = starling.command(&["export", "many", &file]);
    let mut limited = Command::new("sh");
    limited.args(["-c", "ulimit -c 0 && ulimit -f 64 && exec \"$@\"", "sh"]);
    limited.arg(export.get_program()).args(export.get_args());
    for (name, value) in export.get_envs() {
        match value {
            Some(value) => limited.env(name, value),
            None => limited.env_remove(name),
        };
    }
    let killed = limited.output().unwrap();
    assert!(!killed.status.success() && fs::metadata(&partial).unwrap().len() > 10_000, "{killed:?}");
    assert!(!fs::exists(&file).unwrap(), "an incomplete export has another name");

    let other = starling.error(1, &["export", "many", &file, "--prefix", "k0"]);
    assert!(text(&other["message"]).contains("of bucket many, with the prefix ''"), "{other}");
    let exported = starling.json(0, &["export", "many", &file]);
    assert_eq!((&exported["keys"], &exported["values"]), (&MANY.into(), &MANY.into()));
    assert!(!exported["resumed_after"].is_null(), "the export did not resume: {exported}");
    let lines = fs::read_to_string(&file).unwrap();
    let lines: Vec<serde_json::Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let keys: Vec<&str> = lines.iter().filter_map(|line| line["entry"]["key"]["utf8"].as_str()).collect();
    let expected: Vec<String> = (0..MANY).map(|key| format!("k{key:05}")).collect();
    assert_eq!(keys, expected);
    assert!(!fs::exists(partial).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_export_resumes_and_is_imported_only_if_it_is_whole() {
    let cluster = Cluster::start(1).await;
    let starling = Starling::of(&cluster);
    fill(&cluster.patient_client().await.bucket("b").unwrap(), 10).await;
    let named = format!("{}/named.gz", starling.home().display());
    starling.json(0, &["export", "b", &named]);
    assert!(fs::read(named).unwrap().starts_with(b"\x1f\x8b"), "the file's name chooses the compression");
    let plain = starling.run(&["export", "b"]).text();
    for (format, magic) in [("gzip", b"\x1f\x8b"), ("zstd", b"\x28\xb5")] {
        let partial = starling.file(&format!("{format}.partial"), &plain[..plain.len() / 2]);
        let file = partial.strip_suffix(".partial").unwrap();
        let report = starling.json(0, &["export", "b", file, "--compress", format]);
        assert!(!report["resumed_after"].is_null() && !fs::exists(&partial).unwrap(), "{report}");
        assert_eq!(report["bytes"], fs::metadata(file).unwrap().len());
        for bytes in [fs::read(file).unwrap(), starling.run(&["export", "b", "--compress", format]).stdout] {
            assert!(bytes.starts_with(magic));
            fs::write(file, &bytes).unwrap();
            assert_eq!(starling.json(0, &["import", "b", file, "--verify"])["matching"], 10);
            fs::write(file, &bytes[..bytes.len() - 1]).unwrap();
            starling.error(1, &["import", "b", file]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_all_deletes_exactly_the_keys_with_the_prefix() {
    let mut cluster = Cluster::start(5).await;
    let (client, starling) = (cluster.patient_client().await, Starling::of(&cluster));
    let many = client.bucket("many").unwrap();
    fill(&many, 2_500).await;
    cluster.wait_hints_drained().await;
    cluster.kill(3);
    let dry = starling.json(0, &["delete-all", "many", "--prefix", "k00", "--dry-run"]);
    assert_eq!((&dry["found"], &dry["deleted"], list(&dry["keys"]).len()), (&1_000.into(), &0.into(), 1_000));
    let refused = starling.error(2, &["delete-all", "many", "--prefix", "k00"]);
    assert!(text(&refused["hint"]).contains("-y"), "without a terminal it cannot ask for confirmation: {refused}");
    let done = starling.json(0, &["delete-all", "many", "--prefix", "k00", "-y"]);
    assert_eq!((&done["found"], &done["deleted"], list(&done["failures"]).len()), (&1_000.into(), &1_000.into(), 0));
    let left = starling.run(&["keys", "many"]).text();
    let expected: Vec<String> = (1_000..2_500).map(|key| format!("k{key:05}")).collect();
    assert_eq!(left.lines().collect::<Vec<_>>(), expected);
    assert_eq!(starling.json(0, &["delete-all", "many", "--prefix", "k00", "-y"])["found"], 0);
    assert_eq!(starling.json(0, &["delete-all", "many", "-y"])["deleted"], 1_500);
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_all_counts_the_deletes_that_were_in_flight_when_it_gave_up() {
    let mut cluster = Cluster::start_with_flags(5, &PATIENT_NODES).await;
    let (client, starling) = (cluster.patient_client().await, Starling::of(&cluster));
    fill(&client.bucket("many").unwrap(), 500).await;
    cluster.wait_hints_drained().await;
    cluster.kill(3);
    let report = starling.json(4, &["delete-all", "many", "-y", "--pw", "all"]);
    let left = starling.run(&["keys", "many"]).text();
    let gone = (0..500).map(|key| format!("k{key:05}")).filter(|key| !left.contains(key));
    let acknowledged = gone.filter(|key| !cluster.primaries(&client, "many", key).contains(&3)).count();
    assert_eq!((&report["deleted"], list(&report["failures"]).len()), (&acknowledged.into(), 20));
    assert!(!left.is_empty(), "no delete begins after the last failure");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_keeps_the_default_read_quorum_of_its_bucket() {
    let cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    fill(&cluster.patient_client().await.bucket("many").unwrap(), 3).await;
    let scans_after_an_export = async || {
        assert_eq!(starling.run(&["export", "many"]).text().matches("value of").count(), 3);
        let scans = r#"starling_requests_total{consistency="default",outcome="ok",protocol="native",verb="scan"}"#;
        join_all((1..=3).map(|index| cluster.http(index).metric(scans))).await.into_iter().sum::<f64>()
    };
    let scans = scans_after_an_export().await;
    for index in 1..=3 {
        Starling::of_node(&cluster, index).json(0, &["bucket", "set", "many", "--r", "all"]);
    }
    assert!(scans > 0.0 && scans_after_an_export().await == scans, "the second export uses gets");
}

#[tokio::test(flavor = "multi_thread")]
async fn put_many_and_get_many_return_an_outcome_for_each_key() {
    let cluster = Cluster::start(3).await;
    let bucket = cluster.client().await.bucket("many").unwrap();
    let entries = [("a", "1"), ("b", "2"), ("", "no key"), ("a", "3")];
    let outcomes = bucket.put_many(entries).at_once(4).await;
    let stored: Vec<Option<usize>> = outcomes.iter().map(|stored| Some(stored.as_ref().ok()?.siblings())).collect();
    assert_eq!(stored, [Some(1), Some(1), None, Some(2)], "writes of one key keep their order");
    assert!(matches!(outcomes[2], Err(ClientError::Invalid(_))));
    let read = bucket.get_many(["b", "nobody", "a"]).await;
    let read: Vec<Vec<String>> = read.into_iter().map(|read| texts(&read.unwrap())).collect();
    assert_eq!(read, [vec!["2".to_owned()], vec![], vec!["1".to_owned(), "3".to_owned()]]);
}
