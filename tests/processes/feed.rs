//! Every acknowledged write reaches the consumers of the change feed, although nodes and consumers are killed and the ring changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::Path;
use std::process::Child;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use serde_json::Value;
use starling_client::scan::Entry;
use starling_client::watch::{Cursor, Event, Watch};
use starling_client::{Bucket, ErrorKind};
use starling_core::change::Change;
use starling_proto::call_within;
use starling_proto::data::spawn_client;
use starling_proto::feed::{FEED_OFF, FeedRequest};
use starling_proto::hello::{Class, Hello};
use starling_proto::network::{Tcp, dial};
use starling_tests::{Cluster, PATIENT_NODES, Starling, blocking, eventually, level, text, texts};
use tokio::time::{sleep, timeout};

/// Only a hang takes this long.
const WAIT: Duration = Duration::from_secs(90);
/// The pause between two rounds of the load.
const PACE: Duration = Duration::from_millis(25);

/// The keys of a bucket with their values.
type Contents = BTreeMap<Bytes, BTreeSet<Bytes>>;

fn key(n: usize) -> String {
    format!("k{n}")
}

fn turn_feed_on(starling: &Starling, bucket: &str) {
    assert_eq!(starling.json(0, &["bucket", "set", bucket, "--feed", "on"])["feed"], true);
}

async fn put_all(bucket: &Bucket, keys: impl IntoIterator<Item = String>) {
    for key in keys {
        bucket.put(key, "apples").w(level("all")).await.unwrap();
    }
}

fn contents(entry: &Entry) -> (Bytes, BTreeSet<Bytes>) {
    (entry.key().clone(), entry.values().cloned().collect())
}

/// Keeps `copy` up to date, until the task is aborted.
async fn keep_copy(watch: Watch, copy: Arc<Mutex<Contents>>) {
    let (mut pages, mut unconfirmed) = (watch.pages(), BTreeSet::<Bytes>::new());
    while let Some(page) = pages.try_next().await.unwrap() {
        let mut copy = copy.lock().unwrap();
        for event in page.events {
            match event {
                Event::Reset => unconfirmed = copy.keys().cloned().collect(),
                Event::Scanned => copy.retain(|key, _| !unconfirmed.contains(key)),
                Event::Change(entry) => {
                    unconfirmed.remove(entry.key());
                    copy.remove(entry.key());
                    copy.extend((!entry.is_deleted()).then(|| contents(&entry)));
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

/// Each round writes a new key, so that no later event hides a lost one. It also replaces or deletes an older key.
async fn write_until_aborted(bucket: Bucket, first: usize, acknowledged: Arc<AtomicUsize>) {
    for n in first..usize::MAX {
        if bucket.put(key(n), format!("v{n}")).await.is_ok() {
            acknowledged.fetch_add(1, Ordering::Relaxed);
        }
        let older = key(n - first / 2);
        match n % 3 {
            0 => drop(bucket.delete(older).await),
            1 => {
                let context = bucket.get(older.clone()).await.ok().and_then(|read| read.context());
                drop(bucket.put(older, format!("v{n}")).context(context).await);
            }
            _ => {}
        }
        sleep(PACE).await;
    }
}

async fn wait_for_writes(acknowledged: &AtomicUsize) {
    let due = acknowledged.load(Ordering::Relaxed) + 20;
    eventually("the writes continue", || async move {
        let count = acknowledged.load(Ordering::Relaxed);
        if count >= due { Ok(()) } else { Err(format!("{count} of {due}")) }
    })
    .await;
}

/// The last event of each key, up to the first page that is caught up.
async fn catch_up(watch: Watch) -> BTreeMap<Bytes, Entry> {
    let (mut pages, mut changes) = (watch.wait(Duration::from_millis(100)).pages(), BTreeMap::new());
    let read = async {
        while let Some(page) = pages.try_next().await.unwrap() {
            for event in page.events {
                let Event::Change(entry) = event else { panic!("no scan is needed: {event:?}") };
                changes.insert(entry.key().clone(), entry);
            }
            if page.is_caught_up {
                break;
            }
        }
    };
    timeout(WAIT, read).await.expect("the consumer catches up");
    changes
}

/// A cursor for the future changes of the bucket `carts`, from this node.
async fn cursor_from(cluster: &Cluster, index: usize) -> Cursor {
    let (stream, welcome) =
        dial(&Tcp, cluster.address(index), &Hello::of_client(Class::Data, None), WAIT).await.unwrap();
    let (node, calls) = spawn_client(stream, welcome.protocol);
    tokio::spawn(calls);
    let page = node.feed(call_within(WAIT), FeedRequest::new("carts".parse().unwrap())).await.unwrap().unwrap();
    Cursor::from(page.cursor)
}

async fn wait_for_problem(cluster: &Cluster, name: &str) {
    eventually("the node logs its problem", || async move {
        if cluster.log_of(1).contains(name) { Ok(()) } else { Err(format!("its log lacks {name}")) }
    })
    .await;
}

/// The keys of the changes that `watch -o json` has printed. The last line may be incomplete.
fn printed_keys(output: &str) -> BTreeSet<String> {
    let lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter(|line| line["type"] == "change").map(|line| text(&line["key"]["utf8"]).to_owned()).collect()
}

/// Dropping this kills the process with SIGKILL.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_consumer_equals_the_cluster_after_a_crash_a_join_and_a_leave() {
    let mut cluster = Cluster::start_with_spares(3, 4).await;
    let carts = cluster.client().await.bucket("carts").unwrap();
    // Only the scan can find these keys.
    put_all(&carts, (0..40).map(key)).await;
    turn_feed_on(&Starling::of_node(&cluster, 1), "carts");
    let (copy, acknowledged) = (Arc::<Mutex<Contents>>::default(), Arc::<AtomicUsize>::default());
    let load = tokio::spawn(write_until_aborted(carts.clone(), 40, Arc::clone(&acknowledged)));
    let consumer = tokio::spawn(keep_copy(carts.watch().with_scan().limit(10), Arc::clone(&copy)));

    wait_for_writes(&acknowledged).await;
    cluster.kill(2);
    wait_for_writes(&acknowledged).await;
    cluster.restart(2).await;
    let version = cluster.change(1, vec![Change::Join { name: Cluster::name(4), weight: 1 }]).await;
    cluster.mark_joined(4);
    cluster.wait_settled(3, version).await;
    wait_for_writes(&acknowledged).await;
    let version = cluster.change(3, vec![Change::Leave(Cluster::name(1))]).await;
    cluster.wait_settled(3, version).await;
    cluster.mark_left(1);
    wait_for_writes(&acknowledged).await;
    load.abort();

    eventually("the copy equals the cluster", || async {
        assert!(!consumer.is_finished(), "the consumer has failed");
        let scan = carts.scan().values().ordered(None);
        let entries: Vec<Entry> = scan.try_concat().await.map_err(|error| error.to_string())?;
        let (stored, copy): (Contents, Contents) =
            (entries.iter().map(contents).collect(), copy.lock().unwrap().clone());
        let differing: Vec<&Bytes> =
            stored.keys().chain(copy.keys()).filter(|key| stored.get(*key) != copy.get(*key)).collect();
        if differing.is_empty() { Ok(()) } else { Err(format!("these keys differ: {differing:?}")) }
    })
    .await;
    consumer.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn cursors_outlive_all_nodes_and_tombstone_gc_and_consumers_share_a_bucket_by_partitions() {
    let early_gc = ["--reap-after", "3s", "--anti-entropy-interval", "1s"];
    let mut cluster = Cluster::start_with_flags(3, &[early_gc, PATIENT_NODES].concat()).await;
    let client = cluster.client().await;
    let carts = client.bucket("carts").unwrap();
    turn_feed_on(&Starling::of_node(&cluster, 1), "carts");
    let cursor = cursor_from(&cluster, 1).await;
    let (mut low, mut high) = (carts.watch().partitions(0..=31), carts.watch().partitions(32..=63));
    for half in [&mut low, &mut high] {
        assert!(half.page().await.unwrap().events.is_empty());
    }
    put_all(&carts, (0..30).map(key)).await;
    carts.delete("k0").w(level("all")).await.unwrap();
    cluster.wait_collected(&[1, 2, 3], &carts, "k0").await;

    cluster.kill_all();
    cluster.restart_all().await;
    cluster.kill(1);
    let changes = catch_up(carts.watch().after(cursor)).await;
    let all: BTreeSet<Bytes> = (0..30).map(|n| Bytes::from(key(n))).collect();
    assert_eq!(changes.keys().cloned().collect::<BTreeSet<_>>(), all);
    let deleted: Vec<&Entry> = changes.values().filter(|entry| entry.is_deleted()).collect();
    assert!(matches!(deleted[..], [entry] if entry.key() == "k0" && entry.context().is_none()), "{deleted:?}");

    let (low, high) = (catch_up(low).await, catch_up(high).await);
    assert!(!low.is_empty() && !high.is_empty());
    for key in &all {
        assert_ne!(low.contains_key(key), high.contains_key(key), "{key:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_that_is_off_a_foreign_cursor_and_an_expired_cursor_each_get_their_own_error() {
    let cluster = Cluster::start_with_flags(1, &[&["--feed-log-size", "4KiB"][..], &PATIENT_NODES].concat()).await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    let (carts, orders) = (client.bucket("carts").unwrap(), client.bucket("orders").unwrap());
    assert_eq!(carts.watch().page().await.unwrap_err().code(), Some(FEED_OFF));
    let off = starling.error(1, &["watch", "carts"]);
    assert!(text(&off["message"]).contains("starling bucket set carts --feed on"), "{off}");

    turn_feed_on(&starling, "carts");
    turn_feed_on(&starling, "orders");
    let cursor = carts.watch().page().await.unwrap().cursor;
    let file = starling.file("carts.cursor", cursor.as_str());
    assert_eq!(orders.watch().after(cursor.clone()).page().await.unwrap_err().kind(), ErrorKind::Invalid);
    let foreign = starling.error(1, &["watch", "orders", "--cursor-file", &file, "--exec", "cat"]);
    assert!(
        text(&foreign["message"]).contains("another bucket") && text(&foreign["hint"]).contains(&file),
        "{foreign}"
    );

    // The log needs more than twice its size for these keys.
    put_all(&carts, (0..80).map(|n| format!("{n:0>120}"))).await;
    wait_for_problem(&cluster, "feed_log_short").await;
    eventually("the log is trimmed past the cursor", || async {
        let page = carts.watch().after(cursor.clone()).limit(1).page().await;
        let kind = page.err().map(|error| error.kind());
        if kind == Some(ErrorKind::CursorExpired) { Ok(()) } else { Err(format!("{kind:?}")) }
    })
    .await;
    let expired = starling.error(8, &["watch", "carts", "--from", "start", "--cursor-file", &file, "--exec", "cat"]);
    assert!(expired["kind"] == "cursor_expired" && text(&expired["hint"]).contains(&file), "{expired}");
    assert_eq!(fs::read_to_string(&file).unwrap(), cursor.as_str());
    wait_for_problem(&cluster, "feed_cursor_expired").await;
    let report = starling.run(&["doctor", "-o", "json"]).text();
    assert!(report.contains("has reached `feed_log_size`") && report.contains("refused an expired cursor"), "{report}");

    assert_eq!(starling.json(0, &["bucket", "set", "carts", "--feed", "off"])["feed"], false);
    assert_eq!(carts.watch().page().await.unwrap_err().code(), Some(FEED_OFF));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cli_resumes_from_its_cursor_file_after_it_was_killed() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let (starling, carts) = (Starling::of(&cluster), cluster.patient_client().await.bucket("carts").unwrap());
    turn_feed_on(&starling, "carts");
    put_all(&carts, [key(0)]).await;
    let (file, output) = (starling.home().join("carts.cursor"), starling.home().join("events"));
    let args = ["watch", "carts", "--from", "start", "--cursor-file", file.to_str().unwrap(), "-o", "json"];
    let printed = |path: &Path| printed_keys(&fs::read_to_string(path).unwrap());

    let watching = Process(starling.command(&args).stdout(File::create(&output).unwrap()).spawn().unwrap());
    // The second key comes in a later page than the first, so the cursor of the first key's page has been saved by then.
    for n in [1, 2] {
        put_all(&carts, [key(n)]).await;
        eventually("the change is printed", || async {
            if printed(&output).contains(&key(n)) { Ok(()) } else { Err(format!("{:?}", printed(&output))) }
        })
        .await;
    }
    put_all(&carts, (3..20).map(key)).await;
    drop(watching);
    put_all(&carts, (20..30).map(key)).await;
    // Taking a cursor waits until the change log has all acknowledged writes.
    carts.watch().page().await.unwrap();

    let before = printed(&output);
    let mut resume = starling.command(&[&args[..], &["--until-caught-up"]].concat());
    assert!(blocking(|| resume.stdout(File::create(&output).unwrap()).status().unwrap()).success());
    let resumed = fs::read_to_string(&output).unwrap();
    assert!(!resumed.contains(r#""type":"reset""#), "the file overrides --from: {resumed}");
    assert_eq!(&before | &printed_keys(&resumed), (0..30).map(key).collect::<BTreeSet<_>>());
    let last: Value = serde_json::from_str(resumed.lines().last().unwrap()).unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap().trim(), text(&last["cursor"]));

    let scanned = starling.run(&["watch", "carts", "--prefix", "k29", "--from", "start", "--until-caught-up"]);
    assert_eq!(scanned.text(), "reset\nchanged\tk29\tapples\nscanned\n", "{}", scanned.stderr);
    assert!(scanned.stderr.starts_with("watching carts"), "{}", scanned.stderr);

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let saved = fs::read(&file).unwrap();
    put_all(&carts, [key(30)]).await;
    let unread =
        starling.command(&["watch", "carts", "--from", "start", "-o", "json"]).stdout(writer).output().unwrap();
    assert!(unread.status.success() && unread.stderr.is_empty(), "a closed pipe ends the command quietly: {unread:?}");
    let piped = starling.error(2, &["watch", "carts", "--cursor-file", file.to_str().unwrap(), "--until-caught-up"]);
    assert!(text(&piped["hint"]).contains("--exec"), "{piped}");
    assert_eq!(fs::read(&file).unwrap(), saved, "the cursor does not pass events that nobody has read");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scan_of_a_feed_stores_a_value_on_a_majority_before_it_shows_the_value() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let client = cluster.patient_client().await;
    let carts = client.bucket("carts").unwrap();
    turn_feed_on(&Starling::of_node(&cluster, 1), "carts");
    cluster.kill_noticed(&[2, 3]).await;
    carts.put("alice", "figs").w(level("one")).await.unwrap();
    cluster.restart(2).await;

    let mut pages = carts.watch().with_scan().pages();
    let is_change = |event: &Event| matches!(event, Event::Change(_));
    let read = async { while !pages.try_next().await.unwrap().unwrap().events.iter().any(is_change) {} };
    timeout(WAIT, read).await.unwrap();
    assert_eq!(texts(&cluster.own_copy(&client, 2, "carts", "alice").await.unwrap()), ["figs"]);
}
