//! A scan returns what a majority of the replicas has, whichever node coordinates it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use starling_client::scan::{Entry, Scan};
use starling_client::{Bucket, ErrorKind};
use starling_proto::call_within;
use starling_proto::data::{RequestError, spawn_client};
use starling_proto::hello::{Class, Hello};
use starling_proto::network::{Tcp, dial};
use starling_proto::scan::{ScanContents, ScanRequest};
use starling_tests::{Cluster, Starling, level, list, short_or_soak, text};

const WAIT: Duration = Duration::from_secs(30);

/// Keys with their sorted values.
type Contents = Vec<(Bytes, Vec<Bytes>)>;

fn contents<'a>(key: &Bytes, values: impl Iterator<Item = &'a Bytes>) -> (Bytes, Vec<Bytes>) {
    (key.clone(), BTreeSet::from_iter(values.cloned()).into_iter().collect())
}

fn of_entries(entries: &[Entry]) -> Contents {
    entries.iter().map(|entry| contents(entry.key(), entry.values())).collect()
}

fn sorted(mut contents: Contents) -> Contents {
    contents.sort();
    contents
}

/// Writes the keys `k00000` and so on, and returns what a scan should find.
async fn fill(bucket: &Bucket, keys: usize, w: &str) -> Contents {
    let entries = (0..keys).map(|key| (Bytes::from(format!("k{key:05}")), Bytes::from(format!("value of {key}"))));
    let stored = bucket.put_many(entries.clone()).each(|put| put.w(level(w))).await;
    stored.into_iter().for_each(|stored| drop(stored.unwrap()));
    entries.map(|(key, value)| (key, vec![value])).collect()
}

async fn ordered(scan: Scan, after: Option<Bytes>) -> Vec<Entry> {
    scan.ordered(after).try_concat().await.unwrap()
}

/// The values of the bucket `carts`, with one node as the coordinator of all pages.
async fn scan_at(cluster: &Cluster, index: usize) -> Result<Contents, RequestError> {
    let (stream, welcome) =
        dial(&Tcp, cluster.address(index), &Hello::of_client(Class::Data, None), WAIT).await.unwrap();
    let (node, calls) = spawn_client(stream, welcome.protocol);
    tokio::spawn(calls);
    let values = ScanContents { values: true, ..ScanContents::default() };
    let (mut scan, mut found) =
        (ScanRequest { contents: values, ..ScanRequest::new("carts".parse().unwrap()) }, Vec::new());
    loop {
        let page = node.scan(call_within(WAIT), scan.clone()).await.unwrap()?;
        let entries = page.entries.iter();
        found.extend(entries.map(|entry| contents(&entry.key, entry.siblings.iter().map(|sibling| &sibling.value))));
        match page.next {
            Some(next) => scan.from = next,
            None => return Ok(sorted(found)),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_nodes_return_every_key_once_in_either_order_and_a_scan_resumes() {
    let cluster = Cluster::start(5).await;
    let client = cluster.patient_client().await;
    let (carts, last) = (client.bucket("carts").unwrap(), client.layout().partitions().all().last().unwrap().0);
    let mut all = fill(&carts, 300, "default").await;
    // These values are larger than a page of the ordered scan. Without `pw`, a scan could miss a write that only one
    // primary and a fallback have.
    for (key, values) in all.iter_mut().step_by(100) {
        values.push(vec![b'z'; 600_000].into());
        carts.put(key.clone(), values[1].clone()).pw(level("quorum")).await.unwrap();
    }
    let (deleted, _) = all.remove(7);
    carts.delete(deleted.clone()).pw(level("quorum")).await.unwrap();
    let scan = || carts.scan().values();

    assert!(of_entries(&ordered(scan(), None).await) == all);
    assert!(of_entries(&ordered(scan().prefix("k002").limit(1), Some("k00249".into())).await) == all[249..]);
    assert!(scan_at(&cluster, 1).await.unwrap() == all, "a node fetches the values of other partitions");

    let first = scan().partitions(0..=19).limit(20).page().await.unwrap();
    let cursor = first.next.unwrap().to_string().parse().unwrap();
    let mut found = of_entries(&first.entries);
    for rest in [scan().partitions(0..=19).after(cursor), scan().partitions(20..=last)] {
        let pages: Vec<_> = rest.pages().try_collect().await.unwrap();
        found.extend(pages.iter().flat_map(|page| of_entries(&page.entries)));
    }
    assert!(sorted(found) == all);
    assert_eq!(scan().partitions(0..=last + 1).page().await.unwrap_err().kind(), ErrorKind::Invalid);

    let entries = ordered(carts.scan().prefix("k0000").clocks().tombstones(), None).await;
    let dead: Vec<&Bytes> = entries.iter().filter(|entry| entry.is_deleted()).map(Entry::key).collect();
    assert_eq!((entries.len(), dead), (10, vec![&deleted]));
    let siblings = &entries[0];
    assert_eq!(siblings.clock(), Some(carts.get("k00000").await.unwrap().clock()));
    carts.put("k00000", "merged").context(siblings.context()).pw(level("all")).await.unwrap();
    assert_eq!(carts.get("k00000").await.unwrap().siblings().len(), 1, "a scanned context replaces all siblings");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_writes_returns_them_or_refuses() {
    let flags = ["--handoff-rate", "1", "--anti-entropy-interval", "1day"];
    let mut cluster = Cluster::start_with_flags(3, &flags).await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    let mut all = fill(&carts, 40, "all").await;
    assert_eq!(scan_at(&cluster, 3).await.unwrap(), all);

    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    carts.delete(all.remove(0).0).await.unwrap();
    carts.put(all[0].0.clone(), "new").context(carts.get(all[0].0.clone()).await.unwrap().context()).await.unwrap();
    all[0].1 = vec!["new".into()];
    carts.put(all[1].0.clone(), "with a sibling").await.unwrap();
    all[1].1.push("with a sibling".into());
    carts.put("last", "figs").await.unwrap();
    all.push(("last".into(), vec!["figs".into()]));
    assert_eq!(scan_at(&cluster, 1).await.unwrap(), all, "two of three are a majority");

    cluster.restart(3).await;
    assert_eq!(scan_at(&cluster, 3).await.unwrap(), all);
    cluster.kill(1);
    assert_eq!(scan_at(&cluster, 3).await.unwrap(), all);
    cluster.kill(2);
    let refused = scan_at(&cluster, 3).await.unwrap_err();
    assert!(matches!(refused, RequestError::Incomplete(_)), "{refused}");
}

/// Two of three primaries have missed the writes, and the third is down. Only the fallback has the keys.
#[tokio::test(flavor = "multi_thread")]
async fn a_scan_contains_values_that_a_fallback_has_not_handed_off_yet() {
    let flags = ["--handoff-rate", "1", "--anti-entropy-interval", "1day"];
    let mut cluster = Cluster::start_with_flags(4, &flags).await;
    let client = cluster.patient_client().await;
    let has_these_primaries = |key: &String| !cluster.primaries(&client, "carts", key).contains(&1);
    let keys: Vec<String> = (0..).map(|n| format!("k{n:05}")).filter(has_these_primaries).take(20).collect();
    for index in [3, 4] {
        cluster.kill(index);
        cluster.wait_noticed_dead(index).await;
    }
    let (carts, value) = (client.bucket("carts").unwrap(), Bytes::from("apples, ".repeat(100)));
    for key in &keys {
        carts.put(key.clone(), value.clone()).sloppy().await.unwrap();
    }
    for index in [3, 4] {
        cluster.restart(index).await;
    }
    cluster.kill(2);

    let all: Contents = keys.into_iter().map(|key| (key.into(), vec![value.clone()])).collect();
    for index in [1, 3] {
        assert_eq!(scan_at(&cluster, index).await.unwrap(), all, "scanned by n{index}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_of_keys_ends_at_its_limit_and_says_where_to_continue() {
    let cluster = Cluster::start(1).await;
    // `keys` scans only after its first page, and only if the limit allows more than 10,000 further keys.
    let (stored, limit) = (short_or_soak(1_010, 11_010), 11_005);
    fill(&cluster.patient_client().await.bucket("carts").unwrap(), stored, "default").await;
    let listed = Starling::of(&cluster).json(0, &["keys", "carts", "--limit", &limit.to_string()]);
    let keys: Vec<&str> = list(&listed["keys"]).iter().map(|key| text(&key["utf8"])).collect();
    assert!(keys == (0..stored.min(limit)).map(|key| format!("k{key:05}")).collect::<Vec<_>>());
    assert_eq!(listed["next"]["utf8"].as_str(), (stored > limit).then_some("k11004"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_may_not_read_can_delete_all_keys() {
    let cluster = Cluster::start_secure(1).await;
    let root = Starling::of(&cluster);
    fill(&cluster.patient_client().await.bucket("carts").unwrap(), 3, "default").await;
    cluster.add_user("alice", &["list:carts", "write:carts"], None).await;
    root.json(0, &["certs", "client", "alice"]);
    assert_eq!(root.json(0, &["delete-all", "carts", "-y", "--user", "alice"])["deleted"], 3);
    assert_eq!(root.run(&["keys", "carts"]).text(), "");
}
