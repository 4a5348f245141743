//! Data moves between nodes in bulk.

use futures::{StreamExt, stream};
use starling_client::Bucket;
use starling_core::name::ObjectKey;
use starling_tests::{Cluster, eventually, level};

const VALUE_BYTES: usize = 4096;

/// The keys are in four partitions, and each partition takes several pages. Each peer lacks a few acknowledged writes, so
/// the pages of one peer are not enough (R8).
#[tokio::test(flavor = "multi_thread")]
async fn a_rebuild_copies_pages_and_survives_kills_of_the_receiver_and_of_a_source() {
    // The rate is so low that the rebuild takes five seconds. Without anti-entropy, only the rebuild copies data.
    let flags = ["--handoff-rate", "256KiB", "--anti-entropy-interval", "1day"];
    let mut cluster = Cluster::start_with_flags(3, &flags).await;
    let client = cluster.patient_client().await;
    let (carts, layout) = (client.bucket("carts").unwrap(), client.layout());
    let partition = |key: &String| layout.partition_of(&ObjectKey::new("carts".parse().unwrap(), key.clone()).unwrap());
    let keys: Vec<String> = (0..).map(|n| format!("k{n}")).filter(|key| partition(key).0 < 4).take(320).collect();
    put_all(&carts, &keys[20..], "all").await;
    for (down, missed) in [(1, &keys[..10]), (2, &keys[10..20])] {
        cluster.kill(down);
        cluster.wait_noticed_dead(down).await;
        put_all(&carts, missed, "2").await;
        cluster.restart(down).await;
    }

    cluster.kill(3);
    cluster.wipe(3);
    cluster.launch(3);
    wait_filled(&cluster, 20).await;
    cluster.kill(3);
    cluster.launch(3);
    let filled = wait_filled(&cluster, 1).await;
    cluster.kill(1);
    wait_filled(&cluster, filled + 40).await;
    assert!(cluster.status(3).await.unwrap().counters["filling_partitions"] > 0, "the rebuild has to wait for n1");
    cluster.restart(1).await;
    cluster.wait_rebuilt(3).await;

    let found = cluster.status(3).await.unwrap().counters["differences_found"];
    assert!(found < keys.len() as u64 / 2, "{found} keys were found by hash trees instead of being copied in pages");
    for key in &keys {
        let copy = cluster.own_copy(&client, 3, "carts", key).await.unwrap();
        assert!(copy.values().eq([&value_of(key)]), "n3 lacks {key}");
    }
    cluster.verify(3).await;
}

fn value_of(key: &str) -> String {
    format!("{key:>VALUE_BYTES$}")
}

async fn put_all(bucket: &Bucket, keys: &[String], w: &str) {
    let put = |key: &String| bucket.put(key.clone(), value_of(key)).w(level(w)).into_future();
    stream::iter(keys).map(put).buffer_unordered(32).for_each(async |stored| drop(stored.unwrap())).await;
}

/// Waits until n3 has copied at least this many objects since its start, and returns their number.
async fn wait_filled(cluster: &Cluster, least: u64) -> u64 {
    eventually("the rebuild continues", || async {
        let filled = cluster.status(3).await?.counters["objects_filled"];
        if filled >= least { Ok(filled) } else { Err(format!("{filled} of {least} objects")) }
    })
    .await
}
