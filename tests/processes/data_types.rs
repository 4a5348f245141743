//! Counters, sets and maps on real nodes, while nodes die and the network splits.

use std::fmt::Debug;
use std::future::IntoFuture as _;
use std::time::Duration;

use futures::future::join_all;
use starling_client::datatype::{Map, Mergeable, TypedBucket};
use starling_client::{BucketType, Client, ControlClient, ErrorKind};
use starling_core::datatype::{ONLY_FIELD, Update, UpdateAttempt};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_proto::control::InjectedFaults;
use starling_proto::data::{Expiry, GetRequest, PutRequest};
use starling_tests::{Cluster, PATIENT_NODES, eventually, level, short_or_soak};

use crate::network_partition::wait_seen;

const KEY: &str = "k";

fn key_in<T: Mergeable>(bucket: &TypedBucket<T>) -> ObjectKey {
    ObjectKey::new(bucket.as_bucket().name().clone(), KEY).unwrap()
}

fn first_primary<T: Mergeable>(cluster: &Cluster, client: &Client, bucket: &TypedBucket<T>) -> usize {
    cluster.index_of(client, client.layout().primaries_of(&key_in(bucket))[0])
}

async fn wait_for<T: Mergeable + PartialEq + Debug>(bucket: &TypedBucket<T>, expected: T) {
    eventually("a read of all replicas has the value", || async {
        let read = bucket.get(KEY).r(level("all")).await.map_err(|error| error.to_string())?;
        if read.value == expected { Ok(()) } else { Err(format!("{:?}", read.value)) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sixty_four_clients_increment_one_key_and_each_increment_returns_another_value() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let (views, each) = (cluster.patient_client().await.counters("views").unwrap(), short_or_soak(20, 2000));
    let client = async |_| {
        let mut returned = Vec::new();
        for _ in 0..each {
            returned.extend(views.add(KEY, 1).await.unwrap().value);
        }
        returned
    };
    let mut returned = join_all((0..64).map(client)).await.concat();
    returned.sort_unstable();
    assert_eq!(returned, Vec::from_iter(1..=64 * each));
    assert_eq!(views.get(KEY).await.unwrap().value, 64 * each);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_increment_whose_coordinator_dies_is_confirmed_by_another_node_or_is_unknown() {
    let mut cluster = Cluster::start_with_flags(3, &[&PATIENT_NODES[..], &["--chaos"]].concat()).await;
    let client = cluster.patient_client().await;
    let views = client.counters("views").unwrap();
    let first = first_primary(&cluster, &client, &views);
    views.add(KEY, 0).w(level("all")).await.unwrap();
    let hangs = InjectedFaults { slow_disk: Duration::from_secs(60), ..InjectedFaults::default() };
    let control = ControlClient::connect(cluster.address(first)).await.unwrap();
    control.inject_faults(Some(hangs), Duration::from_secs(30)).await.unwrap();

    // The first increment reaches the peers while its sync hangs. The second increment waits behind that sync.
    let sent = tokio::spawn(views.add(KEY, 1).into_future());
    eventually("both peers have the first increment", || async {
        for peer in (1..=3).filter(|peer| *peer != first) {
            let own = cluster.direct(peer).await.try_get(GetRequest::of_own_copy(key_in(&views))).await.unwrap();
            own.ok().filter(|own| own.siblings[0].value == "1").ok_or(format!("n{peer} lacks it"))?;
        }
        Ok(())
    })
    .await;
    let queued = tokio::spawn(views.add(KEY, 10).into_future());
    eventually("the coordinator has the second increment", || async {
        let writes = cluster.status(first).await?.counters["writes_coordinated"];
        if writes == 3 { Ok(()) } else { Err(format!("{writes} writes")) }
    })
    .await;
    cluster.kill(first);

    assert_eq!(sent.await.unwrap().unwrap().value, Some(1));
    assert_eq!(queued.await.unwrap().unwrap_err().kind(), ErrorKind::IncrementUnknown);
    cluster.restart(first).await;
    wait_for(&views, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_of_a_partition_update_a_map_and_a_removal_spares_what_it_has_not_seen() {
    let cluster = Cluster::start_with_relay(3).await;
    let carts = cluster.patient_client().await.maps("carts").unwrap();
    carts.update(KEY).add("figs", 5).add("milk", 1).add_to("tags", ["gift", "old"]).w(level("all")).await.unwrap();
    cluster.cut(&[1]);
    wait_seen(&cluster, &[1], &[2, 3], false).await;
    wait_seen(&cluster, &[2, 3], &[1], false).await;

    let [alone, others] = [cluster.client_reaching(&[1]).await, cluster.client_reaching(&[2, 3]).await];
    let update_at = |side: &Client| side.maps("carts").unwrap().update(KEY).timeout(Duration::from_secs(30));
    update_at(&alone).remove("figs").remove("milk").remove("tags").r(level("one")).w(level("one")).await.unwrap();
    update_at(&others).add("figs", 2).add_to("tags", ["gift"]).await.unwrap();
    cluster.heal();
    wait_for(&carts, Map::from_json(br#"{"figs_counter":2,"tags_set":["gift"]}"#).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_an_addition_removes_that_element_and_keeps_the_others() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let client = cluster.patient_client().await;
    let tags = client.sets("tags").unwrap();
    let first = first_primary(&cluster, &client, &tags);
    cluster.kill(first);
    let added = tags.add(KEY, ["a", "b"]).await.unwrap();
    cluster.restart(first).await;

    let mut update = Update::default();
    update.remove_element(ONLY_FIELD, "a");
    let mut put = PutRequest::new(key_in(&tags), Value::live(update.encode()), RequestId(1));
    put.context = added.stored.context().map(|context| context.as_bytes().clone());
    put.options.update = Some(UpdateAttempt::Apply);
    let reply = eventually("the restarted node coordinates the removal", || async {
        let answer = cluster.try_direct(first).await?.try_put(put.clone()).await;
        answer.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    });
    assert_eq!(reply.await.options.updated.unwrap(), r#"["b"]"#);
    wait_for(&tags, ["b".to_owned()].into()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_the_creation_of_a_set_keeps_its_ttl() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let client = cluster.patient_client().await;
    let visits = client.sets("visits").unwrap();
    let first = first_primary(&cluster, &client, &visits);
    cluster.kill(first);
    let created = visits.add(KEY, ["a"]).ttl(Duration::from_secs(3600)).await.unwrap();
    cluster.restart(first).await;
    let peers: Vec<usize> = (1..=3).filter(|peer| *peer != first).collect();
    wait_seen(&cluster, &[first], &peers, true).await;

    let update = cluster.patient_client().await.sets("visits").unwrap().add(KEY, ["b"]).await.unwrap();
    assert_eq!((update.stored.expiry(), update.value.unwrap().len()), (created.stored.expiry(), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_read_a_majority_does_not_treat_a_set_as_new() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let client = cluster.patient_client().await;
    let visits = client.sets("visits").unwrap();
    let first = first_primary(&cluster, &client, &visits);
    cluster.kill(first);
    let created = visits.add(KEY, ["a"]).ttl(Duration::from_secs(3600)).await.unwrap();
    cluster.restart(first).await;
    let peers: Vec<usize> = (1..=3).filter(|peer| *peer != first).collect();
    wait_seen(&cluster, &[first], &peers, true).await;
    let visits = cluster.patient_client().await.sets("visits").unwrap();

    peers.iter().for_each(|peer| cluster.pause(*peer));
    visits.add(KEY, ["b"]).timeout(Duration::from_secs(2)).await.unwrap_err();
    peers.iter().for_each(|peer| cluster.resume(*peer));
    let read = eventually("all nodes answer", || async {
        visits.as_bucket().get(KEY).r(level("all")).await.map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(read.expires(0).map(Expiry::At), Some(created.stored.expiry()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extended_cart_outlives_its_first_expiry_and_a_kill_of_all_nodes() {
    let mut cluster = Cluster::start(1).await;
    let carts = cluster.patient_client().await.maps("carts").unwrap();
    let extended = eventually("the cart is extended before it expires", || async {
        carts.delete(KEY).await.unwrap();
        for key in [KEY, "idle"] {
            carts.update(key).set("figs", "3").ttl(Duration::from_secs(2)).await.unwrap();
        }
        let extended = carts.update(KEY).set("milk", "1").ttl(Duration::from_secs(3600)).extend_ttl().await.unwrap();
        Some(extended).filter(|it| it.value.as_ref().unwrap().registers.len() == 2).ok_or("too late".to_owned())
    })
    .await;
    assert!(!extended.ttl_ignored);
    cluster.kill(1);
    cluster.restart(1).await;
    eventually("only the idle cart has expired", || async {
        let keys = carts.as_bucket().keys().await.map_err(|error| error.to_string())?.keys;
        if keys == [KEY] { Ok(()) } else { Err(format!("{keys:?}")) }
    })
    .await;
    let read = carts.get(KEY).await.unwrap();
    assert_eq!(read.fetched.expires(0).map(Expiry::At), Some(extended.stored.expiry()));
    assert_eq!(Some(read.value), extended.value);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_begins_at_zero_after_its_expiry_and_after_tombstone_gc() {
    let cluster = Cluster::start_with_flags(3, &["--reap-after", "1s"]).await;
    let client = cluster.patient_client().await;
    let views = client.counters("views").unwrap();
    views.add(KEY, 5).ttl(Duration::from_secs(1)).await.unwrap();
    wait_for(&views, 0).await;

    let created = views.add(KEY, 1).ttl(Duration::from_secs(3600)).w(level("all")).await.unwrap();
    let next = views.add(KEY, 1).ttl(Duration::from_secs(1)).await.unwrap();
    assert!(matches!(created.stored.expiry(), Expiry::At(_)));
    assert_eq!((next.value, next.stored.expiry()), (Some(2), created.stored.expiry()));
    assert_eq!(views.as_bucket().keys().await.unwrap().keys, [KEY]);
    assert_eq!(client.buckets().await.unwrap(), []);

    views.delete(KEY).await.unwrap();
    cluster.wait_collected(&[1, 2, 3], views.as_bucket(), KEY).await;
    // Until the round has ended, a write still builds on the clock of the removed tombstone (R11).
    let leader = cluster.control(first_primary(&cluster, &client, &views)).await.unwrap();
    eventually("the round of tombstone GC ends", || async {
        let rounds = leader.tombstones(Duration::from_secs(30)).await.map_err(|error| error.to_string())?.rounds;
        if rounds.is_empty() { Ok(()) } else { Err(format!("{rounds:?}")) }
    })
    .await;
    assert_eq!(client.buckets_of(BucketType::Counters).await.unwrap(), []);
    assert_eq!(views.add(KEY, 3).await.unwrap().value, Some(3));
    let stale = views.delete(KEY).context(next.stored.context()).send().await.unwrap_err();
    assert_eq!((stale.kind(), stale.code()), (ErrorKind::Invalid, Some("stale_context")));
}
