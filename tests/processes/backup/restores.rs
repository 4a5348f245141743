//! What a restore does to the keys of a running cluster.

use std::time::Duration;

use starling_client::Bucket;
use starling_core::wall::WallTime;
use starling_tests::{Starling, eventually, text};

use super::{Target, contents, counts, run, set, single_node};

const BACKED_UP: [&str; 4] = ["a/changed=old", "a/deleted=old", "a/same=old", "b/changed=old"];

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_live_keys_unless_it_replaces_the_bucket_or_a_prefix() {
    let (_cluster, starling, client) = single_node().await;
    let (target, carts) = (Target::new(&starling, "backups"), client.bucket("carts").unwrap());
    for key in ["a/changed", "a/deleted", "a/same", "b/changed"] {
        set(&carts, key, "old").await;
    }
    let printed = starling.run(&target.backup_args("create", &[])).text();
    let closed = printed.split_once(", closed ").unwrap().1.trim();
    let chosen = target.restore(&["--at", closed, "--dry-run"]);
    assert!(closed.contains(&text(&chosen["closed"])[16..23]), "a rounded time could select a later point: {closed}");
    for key in ["a/added", "a/changed", "b/added", "b/changed"] {
        set(&carts, key, "new").await;
    }
    carts.delete("a/deleted").await.unwrap();
    let damaged = contents(&client, "carts").await;

    assert_eq!(counts(&target.restore(&["--into", "copy"])), "4 created");
    assert_eq!(contents(&client, "copy").await, BACKED_UP);
    assert_eq!(contents(&client, "carts").await, damaged);

    assert_eq!(counts(&target.restore(&[])), "1 created, 1 unchanged, 2 kept");
    assert_eq!(
        contents(&client, "carts").await,
        ["a/added=new", "a/changed=new", "a/deleted=old", "a/same=old", "b/added=new", "b/changed=new"]
    );

    carts.delete("a/deleted").await.unwrap();
    let one_of_each = "1 created, 1 changed, 1 deleted, 1 unchanged";
    assert_eq!(counts(&target.restore(&["--replace", "--prefix", "a/", "--dry-run"])), one_of_each);
    assert_eq!(contents(&client, "carts").await, damaged);
    assert_eq!(counts(&target.restore(&["--replace", "--prefix", "a/"])), one_of_each);
    assert_eq!(
        contents(&client, "carts").await,
        ["a/changed=old", "a/deleted=old", "a/same=old", "b/added=new", "b/changed=new"]
    );
    assert_eq!(counts(&target.restore(&["--replace"])), "1 changed, 1 deleted, 3 unchanged");
    assert_eq!(contents(&client, "carts").await, BACKED_UP);

    // The nodes would ignore this restore if it repeated the request ids of the first one.
    starling.json(0, &["delete-all", "copy", "-y"]);
    assert_eq!(counts(&target.restore(&["--into", "copy"])), "4 created");
    assert_eq!(contents(&client, "copy").await, BACKED_UP);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_has_expired_in_the_backup_is_left_out_and_counted_or_revived() {
    let (_cluster, starling, client) = single_node().await;
    let sessions = client.bucket("sessions").unwrap();
    set(&sessions, "alice", "stays").await;
    let (target, expired_at) = back_up_an_expiring_value(&starling, &sessions).await;
    eventually("the value expires", || async {
        if sessions.get("bob").await.unwrap().is_found() { Err("it is live".to_owned()) } else { Ok(()) }
    })
    .await;

    assert_eq!(counts(&target.restore(&["--into", "late"])), "1 created, 1 expired");
    assert_eq!(contents(&client, "late").await, ["alice=stays"]);

    assert_eq!(counts(&target.restore(&["--into", "revived", "--revive-expired"])), "2 created");
    let revived = client.bucket("revived").unwrap().get("bob").await.unwrap();
    // On a slow machine, the value has expired a second time.
    assert!(revived.expires(0) > Some(expired_at) || revived.is_deleted(), "{revived:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_clusters_backup_is_named_and_no_time_chooses_it_among_several() {
    let ((_old, old, old_client), (_new, new, _)) = tokio::join!(single_node(), single_node());
    let (target, source) = (Target::new(&new, "backups"), old_client.layout().cluster().to_string());
    run(&old, "put users old 1");
    let point = Target { starling: &old, path: target.path.clone() }.create(&[]);
    let report = target.restore(&["--replace"]);
    assert!(report["created"] == 1 && report["cluster"] == source && report["own_cluster"] == false, "{report}");

    target.create(&[]);
    assert!(target.refusal(&["--at", text(&point["closed"])]).contains("several clusters"));
}

/// Tries longer TTLs until the value of `bob` outlives its backup. Also returns when the value expires.
async fn back_up_an_expiring_value<'a>(starling: &'a Starling, sessions: &Bucket) -> (Target<'a>, WallTime) {
    for seconds in [2, 8, 32] {
        let target = Target::new(starling, &format!("backups-{seconds}"));
        let context = sessions.get("bob").await.unwrap().context();
        sessions.put("bob", "expires").context(context).ttl(Duration::from_secs(seconds)).await.unwrap();
        target.create(&[]);
        if let Some(expires) = sessions.get("bob").await.unwrap().expires(0) {
            return (target, expires);
        }
    }
    panic!("each backup took longer than the TTL");
}
