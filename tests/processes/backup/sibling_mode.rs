//! A bucket with siblings becomes last-write-wins, which hides values without any write.

use std::time::Duration;

use futures::TryStreamExt as _;
use starling_client::Client;
use starling_client::watch::Event;
use starling_tests::text;

use super::{Target, contents, counts, run, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_and_the_next_backup_drop_the_values_that_a_new_sibling_mode_hides() {
    let (_cluster, starling, client) = single_node().await;
    let (target, prices) = (Target::new(&starling, "backups"), client.bucket("prices").unwrap());
    put_siblings(&client).await;
    target.create(&[]);
    let mut pages = prices.watch().wait(Duration::ZERO).pages();
    let cursor = pages.try_next().await.unwrap().unwrap().cursor;
    let next_events = async || {
        prices.watch().after(cursor.clone()).wait(Duration::ZERO).pages().try_next().await.unwrap().unwrap().events
    };
    run(&starling, "bucket overwrite other");
    assert!(next_events().await.is_empty());
    run(&starling, "bucket overwrite prices");
    assert!(matches!(next_events().await[..], [Event::Reset]));

    target.create(&[]);
    assert_eq!(counts(&target.restore(&["--replace"])), "2 unchanged");
    target.restore(&["--bucket", "prices", "--into", "copy"]);
    assert_eq!(contents(&client, "copy").await, ["figs=new", "plums=only"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_restore_nor_an_import_chooses_among_saved_siblings() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    put_siblings(&client).await;
    target.create(&[]);
    let file = starling.file("prices.jsonl", &starling.run(&["export", "prices"]).text());
    run(&starling, "bucket overwrite prices");

    assert_eq!(counts(&target.restore(&["--replace", "--prefix", "f"])), "1 unchanged");
    assert!(text(&starling.error(1, &["import", "prices", &file])["message"]).contains("has siblings"));
    assert_eq!(contents(&client, "prices").await, ["figs=new", "plums=only"]);

    run(&starling, "delete-all prices -y");
    assert!(target.restore(&["--dry-run"])["notes"].to_string().contains("will fail for 1 key"));
    assert!(target.refusal(&[]).contains("but not 1 key of prices"));
    assert_eq!(contents(&client, "prices").await, ["plums=only"]);
    target.restore(&["--replace"]);
    assert_eq!(contents(&client, "prices").await, ["figs=new", "figs=old", "plums=only"]);
}

async fn put_siblings(client: &Client) {
    for (key, value) in [("figs", "old"), ("figs", "new"), ("plums", "only")] {
        client.bucket("prices").unwrap().put(key, value).await.unwrap();
    }
}
