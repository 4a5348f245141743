//! Every kind of read shows an acknowledged transaction, although its intents are resolved in the background.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::TryStreamExt as _;
use starling_client::scan::Entry;
use starling_client::watch::{Event, Watch};
use starling_client::{Action, Bucket, Client};
use starling_tests::{Starling, eventually, short_or_soak};

use super::{balances, start, transfer};
use crate::ranges::cli::Cli;

type Contents = BTreeMap<Bytes, Bytes>;

#[tokio::test(flavor = "multi_thread")]
async fn all_reads_the_feed_and_a_backup_show_acknowledged_transactions_and_no_failed_ones() {
    let (cluster, client) = start().await;
    let (cli, bucket) = (Cli(Starling::of(&cluster)), client.ordered_strict("b").unwrap());
    cli.run(0, "bucket set b --type ordered-strict --feed on");
    bucket.create_index("i", ["round"]).await.unwrap();
    let mut feed = bucket.watch();
    feed.page().await.unwrap();
    let mut expected = Contents::new();
    for round in 0..short_or_soak(6_i64, 40) {
        // Each round creates two keys, deletes one, and replaces the others. So the count changes too.
        let value = Bytes::from(format!(r#"{{"round":{round}}}"#));
        expected = (round + 1..2 * round + 9).map(|number| (key(number), value.clone())).collect();
        let puts = expected.keys().map(|key| Action::put(&bucket, key.clone(), value.clone()));
        // With a name, every key gets an intent.
        let named = client.transaction().name(round.to_string());
        named.actions(puts).action(Action::delete(&bucket, key(round))).await.unwrap();
        let failing = [Action::put(&bucket, "g/never", value), Action::check(&bucket, "z/missing").if_exists()];
        let (failed, ()) =
            tokio::join!(client.transaction().actions(failing).send(), assert_reads_show(&bucket, &expected, round));
        assert_eq!(failed.unwrap_err().failed_action().unwrap().index, 1);
    }
    let point = cli.json("backup create ~/backups");
    assert_eq!(point["buckets"], serde_json::json!(["b (ordered-strict)"]), "`$transactions` is left out");
    wait_until_feed_shows(&feed, &expected).await;
    cli.run(0, "restore ~/backups --bucket b --into copy");
    assert_eq!(contents(client.ordered_strict("copy").unwrap().range("g").await.unwrap().entries), expected);
    a_name_outlasts_the_restore_that_undoes_its_transaction(&cli, &client, &bucket).await;
}

async fn a_name_outlasts_the_restore_that_undoes_its_transaction(cli: &Cli, client: &Client, bucket: &Bucket) {
    let pay = |name: &str| transfer(client, bucket, 0, 1).name(name);
    pay("undone").await.unwrap();
    cli.run(0, "restore ~/backups --replace -y --allow-partial");
    let error = pay("undone").await.unwrap_err();
    assert_eq!(error.code(), Some("request_forgotten"), "{error}");
    assert_eq!(balances(client, bucket, 2).await.unwrap(), [0, 0]);
    assert!(!pay("replayed").await.unwrap().repeated);
    assert_eq!(balances(client, bucket, 2).await.unwrap(), [-1, 1]);
}

/// The reads run at once, so that each of them can meet the intents.
async fn assert_reads_show(bucket: &Bucket, expected: &Contents, round: i64) {
    let (created, value) = expected.last_key_value().unwrap();
    let keys = BTreeSet::from_iter(expected.keys());
    tokio::join!(
        async { assert_eq!(bucket.get(created.clone()).await.unwrap().values().next(), Some(value)) },
        async { assert!(!bucket.get(key(round)).await.unwrap().is_found()) },
        async { assert_eq!(contents(bucket.range("g").await.unwrap().entries), *expected) },
        async { assert_eq!(bucket.range("g").count().await.unwrap(), keys.len() as u64) },
        async {
            let page = bucket.range("g").keys_only().await.unwrap();
            assert_eq!(BTreeSet::from_iter(page.entries.iter().map(Entry::key)), keys);
        },
        async {
            let matches = bucket.query("i").equal(round).await.unwrap().matches;
            assert_eq!(contents(matches.into_iter().map(|found| found.entry)), *expected);
        },
        async { assert_eq!(bucket.query("i").equal(round - 1).count().await.unwrap().found, 0) },
        async {
            let pages: Vec<_> = bucket.scan().values().pages().try_collect().await.unwrap();
            assert_eq!(contents(pages.into_iter().flat_map(|page| page.entries)), *expected);
        },
        async {
            // A page can end early, when its time is over.
            let mut page = bucket.keys().await.unwrap();
            let mut listed = page.keys;
            while let Some(last) = page.next {
                page = bucket.keys().after(last).await.unwrap();
                listed.extend(page.keys);
            }
            assert_eq!(BTreeSet::from_iter(&listed), keys);
        },
    );
}

async fn wait_until_feed_shows(feed: &Watch, expected: &Contents) {
    let consumer = tokio::sync::Mutex::new((feed.clone(), Contents::new()));
    eventually("the feed has shown all transactions", || async {
        let mut consumer = consumer.lock().await;
        let (feed, seen) = &mut *consumer;
        for event in feed.page().await.unwrap().events {
            let Event::Change(entry) = event else { panic!("{event:?}") };
            seen.remove(entry.key());
            seen.extend(entry.values().map(|value| (entry.key().clone(), value.clone())));
            assert!(!seen.contains_key(&Bytes::from("g/never")));
        }
        if *seen == *expected { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

fn key(number: i64) -> Bytes {
    format!("g/{number:03}").into()
}

fn contents(entries: impl IntoIterator<Item = Entry>) -> Contents {
    entries.into_iter().map(|entry| (entry.key().clone(), entry.siblings()[0].value.clone())).collect()
}
