//! Restoring a cold backup of a whole cluster. The copies refuse to serve as the old cluster, and continue as a new
//! cluster once an operator confirms it.

use std::path::PathBuf;

use starling_proto::control::NodeStanding;
use starling_tests::{Cluster, Starling, eventually, level, list, text, texts};

use crate::disk_failures::{restore_directory, save_directory};

const NODES: usize = 5;
const KEYS: usize = 200;

#[tokio::test(flavor = "multi_thread")]
async fn copies_that_were_made_one_after_another_continue_as_a_new_cluster_with_all_their_data() {
    let cluster = Cluster::start(NODES).await;
    let events = cluster.patient_client().await.ordered("events").unwrap();
    events.put("g/1", r#"{"colour":"red"}"#).w(level("all")).pw(level("all")).await.unwrap();
    events.create_index("i", ["colour"]).await.unwrap();

    let cluster = restore_copies_of(cluster).await;
    let events = cluster.patient_client().await.ordered("events").unwrap();
    assert_eq!(events.range("g").r(level("all")).count().await.unwrap(), 1);
    // `wait_for_index` would fail, because the catalog's partition is closed.
    let red = eventually("the copies have built the index again", || async {
        events.query("i").equal("red").count().await.map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(red.found, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_secure_cluster_continue_with_their_users() {
    let cluster = Cluster::start_secure(NODES).await;
    cluster.add_user("alice", &["read:carts"], None).await;
    let cluster = restore_copies_of(cluster).await;
    let carts = cluster.client_of("alice").await.bucket("carts").unwrap();
    assert_eq!(texts(&carts.get("k1").await.unwrap()), ["apples"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_copy_is_not_removed_if_its_partitions_would_fill_a_disk() {
    let mut cluster = Cluster::start(NODES).await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    let mut saved: Vec<PathBuf> = Vec::new();
    for index in 1..NODES {
        saved.push(save_directory(&mut cluster, index).await);
        for n in 0..20 {
            carts.put(format!("after {index}, {n}"), "pears").w(level("all")).pw(level("all")).await.unwrap();
        }
    }
    let id = cluster.status(1).await.unwrap().cluster.unwrap().to_string();
    cluster.kill_all();
    cluster.set_flags(&["--disk-reserve", "1000TiB"]);
    for (index, saved) in (1..).zip(&saved) {
        restore_directory(&cluster, index, saved);
        cluster.launch(index);
    }
    let starling = Starling::of_node(&cluster, 1);
    let restore = ["cluster", "restore-copies", "--without", "n5", "--cluster", &id];
    let refusal = eventually("the command knows the disk space of the copies", || async {
        let refusal = starling.run(&restore).stderr;
        if refusal.contains("has room for only") { Ok(refusal) } else { Err(refusal) }
    })
    .await;
    assert!(refusal.contains("--allow-full-disk"), "{refusal}");

    // The option skips only the estimate. Each node still needs room for a second copy of its own data.
    let allowed = [&restore[..], &["--allow-full-disk"]].concat();
    eventually("the nodes check their own disks", || async {
        let refusal = starling.run(&allowed).stderr;
        if refusal.contains("not every copy is ready") { Ok(()) } else { Err(refusal) }
    })
    .await;
}

async fn restore_copies_of(mut cluster: Cluster) -> Cluster {
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let carts = client.bucket("carts").unwrap();
    for n in 0..KEYS {
        carts.put(format!("k{n}"), "apples").w(level("all")).pw(level("all")).await.unwrap();
    }
    starling.json(0, &["bucket", "set", "carts", "--max-siblings", "7"]);
    let mut saved: Vec<PathBuf> = Vec::new();
    let mut kept = Vec::new();
    for index in 1..=NODES {
        saved.push(save_directory(&mut cluster, index).await);
        // A key is certain to be in the backup only if one of its primaries is backed up after this write.
        for n in 0..5 {
            let key = format!("after {index}, {n}");
            carts.put(key.clone(), "pears").w(level("all")).pw(level("all")).await.unwrap();
            if cluster.primaries(&client, "carts", &key).into_iter().any(|primary| primary > index) {
                kept.push(key);
            }
        }
    }
    let before = cluster.status(1).await.unwrap();
    cluster.kill_all();
    for (index, saved) in (1..).zip(&saved) {
        restore_directory(&cluster, index, saved);
        cluster.launch(index);
    }
    eventually("all copies but the last are refused", || async {
        let mut refused = 0;
        for index in 1..=NODES {
            let standing = cluster.status(index).await?.standing;
            refused += usize::from(matches!(standing, NodeStanding::Excluded(reason) if reason.contains("old copy")));
        }
        if refused == NODES - 1 { Ok(()) } else { Err(format!("{refused} are refused")) }
    })
    .await;

    // Every message recommends the same command, which does nothing unless the operator confirms it.
    let id = before.cluster.unwrap().to_string();
    let doctor = starling.json(1, &["doctor"]);
    let advice = |finding: &serde_json::Value| {
        finding["advice"].as_str().is_some_and(|advice| advice.contains("restore-copies"))
    };
    assert!(list(&doctor["findings"]).iter().any(advice), "{doctor}");
    let refused =
        Starling::of_node(&cluster, 5).error(1, &["cluster", "force-remove", "n1", "n2", "n3", "--cluster", &id]);
    assert!(text(&refused["message"]).contains("`starling cluster restore-copies`"), "{refused}");
    let asks = starling.error(1, &["cluster", "restore-copies"]);
    assert!(text(&asks["hint"]).contains(&format!("restore-copies --cluster {id}")), "{asks}");
    let other = starling.error(1, &["cluster", "restore-copies", "--cluster", "00000000000000ff"]);
    assert!(text(&other["message"]).contains(&format!("this is cluster {id}")), "{other}");

    let restored = starling.json(0, &["cluster", "restore-copies", "--cluster", &id]);
    let new_id = text(&restored["cluster"]);
    assert_ne!(new_id, id);
    assert_eq!(list(&restored["members"]).len(), NODES);
    for index in 1..=NODES {
        eventually("every copy is in the new cluster", || async {
            let cluster_id = cluster.status(index).await?.cluster.map(|cluster| cluster.to_string());
            if cluster_id.as_deref() == Some(new_id) { Ok(()) } else { Err(format!("n{index} is in {cluster_id:?}")) }
        })
        .await;
    }
    for index in 1..=NODES {
        cluster.wait_rebuilt(index).await;
    }
    assert_ne!(cluster.status(1).await.unwrap().run.directory, before.run.directory);

    let carts = cluster.client().await.bucket("carts").unwrap();
    for n in 0..KEYS {
        assert_eq!(texts(&carts.get(format!("k{n}")).r(level("all")).await.unwrap()), ["apples"], "k{n}");
    }
    assert!(!kept.is_empty());
    for key in kept {
        assert_eq!(texts(&carts.get(key.clone()).r(level("all")).await.unwrap()), ["pears"], "{key}");
    }
    carts.put("k0", "plums").await.unwrap();
    let settings = starling.json(0, &["bucket", "show", "carts"]).to_string();
    assert!(settings.contains("\"7\""), "{settings}");
    let again = starling.error(1, &["cluster", "restore-copies", "--cluster", new_id]);
    assert!(text(&again["message"]).contains("5 of 5 members serve"), "{again}");
    for index in 1..=NODES {
        cluster.verify(index).await;
    }
    cluster
}
