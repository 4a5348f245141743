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

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_makes_only_those_types_overwriting_that_had_asked_for_it() {
    let (_cluster, starling, client) = single_node().await;
    let target = Target::new(&starling, "backups");
    let cases = [("plain", true, false), ("ordered", false, true), ("both", true, true)];
    for (name, plain, ordered) in cases {
        for (of_type, _) in [("default", plain), ("ordered", ordered)].into_iter().filter(|(_, asks)| *asks) {
            run(&starling, &format!("bucket overwrite {name} --type {of_type}"));
            run(&starling, &format!("put {name} g/1 figs --type {of_type}"));
        }
    }
    target.create(&[]);
    for (name, plain, ordered) in cases {
        let copy = format!("copy-of-{name}");
        target.restore(&["--bucket", name, "--into", &copy]);
        assert_eq!(client.bucket(&copy).unwrap().put("g/2", "milk").await.is_ok(), plain, "{name}");
        assert_eq!(client.ordered(&copy).unwrap().put("g/2", "milk").await.is_ok(), ordered, "{name}");
    }

    run(&starling, "put used g/1 figs --type ordered");
    let refusal = starling.error(2, &target.restore_args(&["--bucket", "plain", "--into", "used", "--replace"]));
    assert!(refusal.to_string().contains("--both-types"), "{refusal}");
    assert_eq!(run(&starling, "bucket show used")["siblings"], "keep");
}

async fn put_siblings(client: &Client) {
    for (key, value) in [("figs", "old"), ("figs", "new"), ("plums", "only")] {
        client.bucket("prices").unwrap().put(key, value).await.unwrap();
    }
}
