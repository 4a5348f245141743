//! The operator empties the buckets after a restore or an import has failed, and runs the command again.

use starling_tests::{Cluster, PATIENT_NODES, Starling};

use super::{Target, contents, path_in, run, set, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_restore_writes_the_keys_that_were_deleted_after_its_checkpoint() {
    let (_cluster, starling, client) = single_node().await;
    let (target, file) = (Target::new(&starling, "backups"), path_in(&starling, "checkpoint"));
    set(&client.bucket("a").unwrap(), "alice", "apples").await;
    set(&client.bucket("b").unwrap(), "bob", "beans").await;
    target.create(&[]);
    for line in ["delete-all a -y", "delete-all b -y", "bucket set b --max-object-size 1B"] {
        run(&starling, line);
    }
    assert!(target.refusal(&["--checkpoint", &file]).contains("has refused 1 of the values"));

    run(&starling, "delete-all a -y");
    run(&starling, "bucket set b --max-object-size default");
    assert_eq!(target.restore(&["--checkpoint", &file])["resumed"], true);
    assert_eq!([contents(&client, "a").await, contents(&client, "b").await], [["alice=apples"], ["bob=beans"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_restore_keeps_the_point_that_its_relative_time_has_chosen() {
    let (_cluster, starling, client) = single_node().await;
    let (target, carts) = (Target::new(&starling, "backups"), client.bucket("carts").unwrap());
    set(&carts, "alice", "apples").await;
    target.create(&[]);
    let restore = ["--bucket", "carts", "--into", "copy", "--at", "now"];
    run(&starling, "bucket set copy --max-object-size 1B");
    assert!(target.refusal(&restore).contains("has refused 1 of the values"));

    set(&carts, "alice", "beans").await;
    target.create(&[]);
    run(&starling, "bucket set copy --max-object-size default");
    assert_eq!(target.restore(&restore)["resumed"], true);
    assert_eq!(contents(&client, "copy").await, ["alice=apples"]);
}

/// A put of the first run that is still in transit is as invisible to the second run as a key that GC has removed.
#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_restore_repeats_the_puts_of_its_first_run_and_adds_no_sibling() {
    let cluster = Cluster::start_with_flags(1, &[&PATIENT_NODES[..], &["--reap-after", "1s"]].concat()).await;
    let (starling, client) = (Starling::of(&cluster), cluster.patient_client().await);
    let (target, file) = (Target::new(&starling, "backups"), path_in(&starling, "checkpoint"));
    set(&client.bucket("carts").unwrap(), "alice", "figs").await;
    set(&client.bucket("carts").unwrap(), "bob", "beans, beets and blueberries").await;
    target.create(&[]);
    let restore = ["--bucket", "carts", "--into", "copy", "--checkpoint", &file];
    run(&starling, "bucket set copy --max-object-size 20B");
    assert!(target.refusal(&restore).contains("has refused 1 of the values"));
    let copy = client.bucket("copy").unwrap();
    let first_put = copy.get("alice").await.unwrap().context();
    copy.delete("alice").await.unwrap();
    cluster.wait_collected(&[1], &copy, "alice").await;

    run(&starling, "bucket set copy --max-object-size default");
    assert_eq!(target.restore(&restore)["created"], 2);
    copy.put("alice", "milk").context(first_put).await.unwrap();
    assert_eq!(contents(&client, "copy").await[..1], ["alice=milk"], "replacing one put replaces the other too");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_restore_with_replace_writes_a_sibling_that_a_client_has_dropped_since() {
    let (_cluster, starling, client) = single_node().await;
    let (target, file) = (Target::new(&starling, "backups"), path_in(&starling, "checkpoint"));
    let carts = client.bucket("carts").unwrap();
    for (key, value) in [("alice", "figs"), ("alice", "milk"), ("anton", "beans, beets and blueberries")] {
        carts.put(key, value).await.unwrap();
    }
    target.create(&[]);
    let restore = ["--bucket", "carts", "--into", "copy", "--replace", "--prefix", "a", "--checkpoint", &file];
    run(&starling, "bucket set copy --max-object-size 20B");
    assert!(target.refusal(&restore).contains("has refused 1 of the values"));

    run(&starling, "bucket set copy --max-object-size default");
    set(&client.bucket("copy").unwrap(), "alice", "figs").await;
    assert_eq!(target.restore(&restore)["resumed"], true);
    assert_eq!(contents(&client, "copy").await, contents(&client, "carts").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_import_writes_the_keys_that_were_deleted_after_its_checkpoint() {
    let (_cluster, starling, client) = single_node().await;
    let file =
        starling.file("people.jsonl", "{\"key\":1}\n{\"key\":2}\n{\"key\":3,\"name\":\"too long for the limit\"}\n");
    for (bucket, flags) in [("added", &[][..]), ("replaced", &["--replace"])] {
        let import = [&["import", bucket, &file][..], flags].concat();
        run(&starling, &format!("bucket set {bucket} --max-object-size 20B"));
        assert_eq!(starling.json(1, &import)["stored"], 2);

        client.bucket(bucket).unwrap().delete("1").await.unwrap();
        run(&starling, &format!("bucket set {bucket} --max-object-size default"));
        let report = starling.json(0, &import);
        assert_eq!(contents(&client, bucket).await.len(), 3, "{report}");
        assert!(report["skipped"] == 1 && report["stored"] == 2 && report["records"] == 2, "{report}");
    }
}
