//! Additions and `transact_with` keep all that the caller did not change.

use std::time::Duration;

use starling_client::{Action, Metadata};
use starling_tests::{Cluster, PATIENT_NODES, texts};

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_a_number_keeps_its_metadata_and_expiry_time() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let client = cluster.patient_client().await;
    let stock = client.strict("stock").unwrap();
    let metadata = Metadata::new([("content-type", "application/ld+json"), ("index-shelf_int", "4")]).unwrap();
    stock.put("figs", "1").metadata(metadata.clone()).ttl(Duration::from_secs(3600)).await.unwrap();
    let expires = stock.get("figs").await.unwrap().expires(0);
    let stored = async || {
        let read = stock.get("figs").await.unwrap();
        (texts(&read).concat(), read.metadata(0), read.expires(0))
    };
    let transact = async |action: Action| {
        let helper = client.transact_with([(&stock, "figs")], |_, actions| {
            actions.push(action.clone());
            Ok(())
        });
        helper.await.unwrap();
    };

    stock.add("figs", 1).await.unwrap();
    stock.update_json("figs", |number: Option<i64>| number.unwrap() + 1).await.unwrap();
    transact(Action::add(&stock, "figs", 1)).await;
    assert_eq!(stored().await, ("4".to_owned(), metadata.clone(), expires));
    transact(Action::put(&stock, "figs", "5")).await;
    transact(Action::put_json(&stock, "figs", &6)).await;
    assert_eq!(stored().await, ("6".to_owned(), metadata, expires));

    transact(Action::put(&stock, "figs", "7").metadata(Metadata::default())).await;
    assert_eq!(stored().await, ("7".to_owned(), Metadata::default(), expires));
    transact(Action::put(&stock, "figs", "8").default_ttl()).await;
    assert_eq!(stored().await, ("8".to_owned(), Metadata::default(), None));

    let compressed = Metadata::new([("content-encoding", "lz4")]).unwrap();
    stock.put("figs", "opaque").metadata(compressed.clone()).await.unwrap();
    transact(Action::put(&stock, "figs", "opaque")).await;
    assert_eq!(stored().await.1, compressed);
    transact(Action::put(&stock, "figs", "plain")).await;
    assert_eq!(stored().await.1, Metadata::default());
}
