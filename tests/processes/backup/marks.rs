//! The mark of a restore is on a majority of the members.

use std::time::Duration;

use starling_core::name::BucketName;
use starling_proto::control::call;
use starling_tests::Cluster;

use crate::network_partition::wait_seen;

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_cut_off_neither_accepts_a_mark_nor_denies_one() {
    let cluster = Cluster::start_with_relay(3).await;
    let [carts, views]: [BucketName; 2] = ["carts", "views"].map(|name| name.parse().unwrap());
    cluster.cut(&[3]);
    wait_seen(&cluster, &[3], &[1, 2], false).await;
    let alone = cluster.control(3).await.unwrap();
    let refused = alone.try_ask(call::mark_copied(carts.clone()), LIMIT).await.unwrap_err();
    assert!(refused.to_string().contains("reaches no majority"), "{refused}");
    assert_eq!(alone.settings(LIMIT).await.unwrap().restored_at(&carts), None);

    cluster.control(1).await.unwrap().try_ask(call::mark_copied(views.clone()), LIMIT).await.unwrap();
    assert!(alone.try_ask(call::has_mark(views.clone()), LIMIT).await.unwrap_err().is_incomplete());
    let other = cluster.control(2).await.unwrap();
    assert!(other.try_ask(call::has_mark(views), LIMIT).await.unwrap());
    assert!(!other.try_ask(call::has_mark(carts), LIMIT).await.unwrap());
}
