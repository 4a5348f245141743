//! If one worker of a restore has to refuse, all workers refuse before their first write.

use std::fs;

use starling_tests::text;

use crate::backup::{Target, contents, run, single_node};

const HALVES: [&str; 2] = ["0-31", "32-63"];
/// Enough keys that each half has some.
const KEYS: usize = 12;

#[tokio::test(flavor = "multi_thread")]
async fn no_worker_writes_if_one_worker_would_keep_a_part_of_a_transaction() {
    let (_old_cluster, old, _) = single_node().await;
    for key in 0..KEYS {
        run(&old, &format!("transact --add bank {key} 5"));
    }
    let backup = Target::new(&old, "backups");
    let point = backup.create(&[]);

    let (_new_cluster, new, _) = single_node().await;
    run(&new, "strict put bank 0 7");
    let target = Target { starling: &new, path: backup.path.clone() };
    for half in HALVES {
        let refusal = target.refusal(&["--at", text(&point["closed"]), "--partitions", half]);
        assert!(refusal.contains("write 11 strict keys, and keep 1 strict key"), "{refusal}");
    }

    run(&new, "strict delete bank 0");
    let created = HALVES.map(|half| target.restore(&["--at", text(&point["closed"]), "--partitions", half]));
    assert_eq!(created.iter().map(|report| report["created"].as_u64().unwrap()).sum::<u64>(), KEYS as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_writes_nothing_if_the_files_of_another_worker_are_missing_or_damaged() {
    let (_cluster, starling, client) = single_node().await;
    for key in 0..KEYS {
        run(&starling, &format!("put carts {key} apples"));
    }
    let target = Target::new(&starling, "backups");
    let first_worker = ["--into", "copy", "--partitions", HALVES[0]];
    target.create(&["--partitions", HALVES[0]]);
    assert!(target.refusal(&first_worker).contains("`--check-own-partitions`"));

    let second = target.create(&["--partitions", HALVES[1]]);
    let mut files = target.files();
    files.retain(|file| file.to_string_lossy().contains(text(&second["generation"])));
    let manifest = files.iter().find(|file| file.extension().is_some()).unwrap();
    let manifest: serde_json::Value = serde_json::from_slice(&fs::read(manifest).unwrap()).unwrap();
    let scan =
        files.iter().find(|file| file.ends_with(text(&manifest["buckets"]["carts"]["scan"][0]["name"]))).unwrap();
    let mut bytes = fs::read(scan).unwrap();
    bytes[0] ^= 1;
    fs::write(scan, bytes).unwrap();
    assert!(target.refusal(&first_worker).contains("is damaged"));
    assert!(contents(&client, "copy").await.is_empty());

    assert_ne!(target.restore(&[&first_worker[..], &["--check-own-partitions"]].concat())["created"], 0);
}
