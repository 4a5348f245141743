//! Nodes of c5a66c9 cannot decode the extension of a TTL, so they must never get one.

use std::time::Duration;

use starling_tests::{Cluster, eventually, previous_release};

use crate::regions::{drained, link, wait_for_links};

#[tokio::test(flavor = "multi_thread")]
async fn an_extended_key_waits_until_all_nodes_of_a_linked_region_are_upgraded() {
    let Some(previous_release) = previous_release() else { return };
    let builder = |nodes| Cluster::builder(nodes).partitions(8);
    let (eu, mut us) = tokio::join!(builder(1).start(), builder(2).program(previous_release).start());
    let extend = async |region: &Cluster| {
        let carts = region.patient_client().await.sets("carts").unwrap();
        carts.add("alice", ["figs"]).ttl(Duration::from_secs(3600)).extend_ttl().await
    };
    extend(&eu).await.unwrap();
    link(&eu, "us", &us).await;
    link(&us, "eu", &eu).await;
    wait_for_links(&eu, "the link is connected", |link| link.round_trip.is_some()).await;
    let refused = extend(&eu).await.unwrap_err().to_string();
    assert!(refused.contains("the region us runs a release that cannot extend"), "{refused}");

    us.set_build(None);
    us.stop(1);
    us.restart(1).await;
    eventually("the gateway is current", || async { extend(&eu).await.map_err(|error| error.to_string()) }).await;
    wait_for_links(&eu, "the gateway has refused the key", |link| link.set_aside > 0).await;
    let path = "/types/counters/buckets/views/datatypes/home?ttl=1h&extend_ttl=true";
    us.http(1).send("POST", path, &[], "1").await.expect_saying(409, "n2 runs a release that cannot extend");
    us.http(2).send("POST", path, &[], "1").await.expect(400);

    us.stop(2);
    us.restart(2).await;
    tokio::join!(drained(&eu), drained(&us));
    let expiry_in = async |region: &Cluster| {
        region.patient_client().await.sets("carts").unwrap().get("alice").await.unwrap().fetched.expires(0).unwrap()
    };
    assert_eq!(expiry_in(&us).await, expiry_in(&eu).await);
}
