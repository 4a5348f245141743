//! The operator empties the buckets after a restore or an import has failed, and runs the command again.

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
