//! `cluster force-remove`: after the permanent loss of a majority, the survivors continue as a new cluster with all data that
//! any of them has.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use starling_checker::Assertion::{AcknowledgedWriteLost, HintsLeft, ReplicasDiffer};
use starling_client::{Client, ControlClient};
use starling_core::change::Change;
use starling_core::ids::ClusterId;
use starling_core::layout::LayoutVersion;
use starling_core::quorum::Level;
use starling_proto::control::ForceRemove;
use starling_tests::{
    Bucket, Cluster, Recorder, Starling, blocking, eventually, level, list, short_or_soak, text, texts,
};

use crate::network_partition::wait_seen;

const SURVIVORS: [usize; 2] = [1, 2];
const LOST: [usize; 3] = [3, 4, 5];
/// The deadline of one forced removal.
const FORCE_TIMEOUT: Duration = Duration::from_secs(20);

fn key(n: usize) -> String {
    format!("k{n:04}")
}

async fn cluster_id(cluster: &Cluster, index: usize) -> ClusterId {
    cluster.status(index).await.unwrap().cluster.unwrap()
}

fn force_remove_args<'a>(names: &[&'a str], flags: &[&'a str]) -> Vec<&'a str> {
    [&["cluster", "force-remove"], names, flags].concat()
}

/// Whether a survivor is a primary of the key.
fn survives(cluster: &Cluster, client: &Client, key: &str) -> bool {
    cluster.primaries(client, "carts", key).iter().any(|index| SURVIVORS.contains(index))
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_forced_removal_the_survivors_serve_all_data_that_any_of_them_has() {
    let mut cluster = Cluster::start_with_spares(5, 6).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let carts = client.bucket("carts").unwrap();
    let keys: Vec<String> = (0..short_or_soak(300, 3000)).map(key).collect();
    for key in &keys {
        carts.put(key.clone(), "apples").w(level("all")).pw(level("all")).await.unwrap();
    }
    // A hint on a survivor would save a key whose primaries are all lost.
    cluster.wait_hints_drained().await;
    let read_before = carts.get(keys[0].clone()).await.unwrap();
    let surviving_keys: BTreeSet<&String> = keys.iter().filter(|key| survives(&cluster, &client, key)).collect();
    let before = cluster_id(&cluster, 1).await;
    for index in LOST {
        cluster.kill(index);
    }
    wait_seen(&cluster, &SURVIVORS, &LOST, false).await;

    // Without a majority the layout cannot change, but sloppy requests are still served.
    starling.json(0, &["cluster", "remove", "n3", "n4", "n5"]);
    let loss = starling.error(1, &["cluster", "commit", "-y"]);
    assert!(
        text(&loss["message"]).contains("their data is lost") && text(&loss["hint"]).contains("--accept-data-loss")
    );
    let waits = starling.error(4, &["cluster", "commit", "--accept-data-loss"]);
    assert!(text(&waits["message"]).contains("3 of 5 members, and 2 answer; silent: n3, n4, n5"), "{waits}");
    starling.json(0, &["cluster", "unstage"]);
    carts.put("without a majority", "pears").sloppy().await.unwrap();

    let incomplete = starling.error(1, &force_remove_args(&["n3", "n4"], &[]));
    assert!(
        text(&incomplete["message"]).contains("all remaining members have to agree, and n5 cannot be reached"),
        "{incomplete}"
    );
    let alive = starling.error(1, &force_remove_args(&["n2", "n3", "n4", "n5"], &[]));
    assert!(text(&alive["message"]).contains("n2 may be alive"), "{alive}");
    let all = ["n3", "n4", "n5"];
    let shown = starling.run(&force_remove_args(&all, &["-o", "json"]));
    assert_eq!(shown.code, Some(1), "{}", shown.stderr);
    assert!(shown.stderr.contains(&format!("force-remove n3 n4 n5 --cluster {before}")), "{}", shown.stderr);
    let lost = client.layout().partitions().all().filter(|partition| {
        let layout = client.layout();
        layout.primaries(*partition, layout.replicas()).all(|node| LOST.contains(&cluster.index_of(&client, node)))
    });
    let shown = shown.json();
    assert_eq!((&shown["lost_partitions"], &shown["gives_up"]), (&lost.count().into(), &all.as_slice().into()));
    let other = starling.error(1, &force_remove_args(&all, &["--cluster", "00000000000000ff"]));
    assert!(text(&other["message"]).contains(&format!("this is cluster {before}")), "{other}");
    assert_eq!(
        list(&starling.json(0, &["cluster", "history"])["entries"]).len(),
        1,
        "the refused commands have changed nothing"
    );

    // n2 is killed right after it has agreed. It may not know yet that all survivors have agreed.
    let done = starling.json(0, &force_remove_args(&all, &["--cluster", &before.to_string()]));
    cluster.kill(2);
    assert_eq!((&done["version"], text(&done["cluster_before"])), (&2.into(), before.to_string().as_str()));
    let after: ClusterId = text(&done["cluster"]).parse().unwrap();
    assert_ne!(after, before);
    cluster.restart(2).await;
    for index in SURVIVORS {
        cluster.wait_settled(index, LayoutVersion(2)).await;
        assert_eq!(cluster_id(&cluster, index).await, after);
    }
    // An operator who has missed the answer repeats the command and gets the same answer.
    let again = starling.json(0, &force_remove_args(&all, &["--cluster", &before.to_string()]));
    assert_eq!((&again["version"], &again["cluster"]), (&done["version"], &done["cluster"]));
    let fewer = starling.error(1, &force_remove_args(&["n3", "n4"], &["--cluster", &before.to_string()]));
    assert!(text(&fewer["message"]).contains(&format!("this is cluster {after}")), "{fewer}");
    assert_eq!(text(&starling.json(0, &["cluster", "status"])["cluster"]), after.to_string());

    // Every key that either survivor had is now on both. A client from before the removal still works.
    let fresh = Client::connect(SURVIVORS.map(|index| cluster.address(index))).await.unwrap();
    for key in &keys {
        let read = fresh.bucket("carts").unwrap().get(key.clone()).r(level("all")).await.unwrap();
        assert_eq!(read.is_found(), surviving_keys.contains(key), "{key}");
    }
    let written = carts.put(keys[0].clone(), "plums").context(read_before.context()).await.unwrap();
    assert_eq!(written.siblings(), 1, "contexts from before are still valid");
    assert_eq!(texts(&carts.get("without a majority").await.unwrap()), ["pears"]);
    for key in surviving_keys.iter().take(50) {
        // The client has to reconnect to n2, which was killed.
        assert!(carts.get((*key).clone()).await.unwrap().is_found(), "{key}");
    }
    eventually("the client from before learns the new cluster id", || async {
        carts.get("without a majority").await.map_err(|error| error.to_string())?;
        let known = client.layout().cluster();
        if known == after { Ok(()) } else { Err(format!("it still knows {known}")) }
    })
    .await;

    // A removed node that comes back is refused, and its error says what to do.
    cluster.launch(3);
    let reason = cluster.wait_excluded(3).await;
    assert!(reason.contains("was removed") && reason.contains("empty data directory"), "{reason}");
    assert!(reason.contains(&after.to_string()), "{reason}");
    cluster.kill(3);

    // A majority of the survivors can change the layout again.
    starling.json(0, &["cluster", "join", "n6"]);
    assert_eq!(starling.json(0, &["cluster", "commit", "--wait"])["version"], 3);
    let history = starling.json(0, &["cluster", "history"]);
    let decrees: Vec<&str> = list(&history["entries"]).iter().map(|entry| text(&entry["decree"])).collect();
    assert_eq!(decrees, ["begin", "force", "switch", "end", "begin", "switch", "end"]);
    for index in [1, 2, 6] {
        cluster.verify(index).await;
    }
}

/// One of the two survivors is killed again and again while they agree.
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_removal_that_was_interrupted_is_finished_by_the_same_command() {
    const MAX_DELAY_US: u64 = 1500;
    let mut cluster = Cluster::start(5).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let carts = client.bucket("carts").unwrap();
    let keys: Vec<String> = (0..100).map(key).collect();
    for key in &keys {
        carts.put(key.clone(), "apples").w(level("all")).pw(level("all")).await.unwrap();
    }
    let surviving_keys: Vec<&String> = keys.iter().filter(|key| survives(&cluster, &client, key)).collect();
    let before = cluster_id(&cluster, 1).await;
    for index in LOST {
        cluster.kill(index);
    }
    wait_seen(&cluster, &SURVIVORS, &LOST, false).await;

    // Each attempt kills the node that coordinates it. The last attempt kills the other node, which restarts before the
    // deadline.
    let (mut unfinished, attempts) = (0, short_or_soak(5, 40));
    for attempt in 0..attempts {
        let coordinator = SURVIVORS[attempt % 2];
        let killed = if attempt + 1 < attempts { coordinator } else { SURVIVORS[(attempt + 1) % 2] };
        let control = ControlClient::connect(cluster.address(coordinator)).await.unwrap();
        let request = ForceRemove { dead: LOST.map(Cluster::name).into(), cluster: before };
        let forced = tokio::spawn(async move { control.force(request, FORCE_TIMEOUT).await });
        let delay = Duration::from_micros(RandomState::new().hash_one(attempt) % MAX_DELAY_US);
        // Sleep on the thread, because tokio's timers are too coarse for delays of microseconds.
        blocking(|| std::thread::sleep(delay));
        cluster.kill(killed);
        cluster.restart(killed).await;
        unfinished += usize::from(forced.await.unwrap().is_err());
        wait_seen(&cluster, &SURVIVORS, &LOST, false).await;
    }
    println!("{unfinished} of {attempts} attempts were interrupted before their answer");

    let done = starling.json(0, &force_remove_args(&["n3", "n4", "n5"], &["--cluster", &before.to_string(), "--wait"]));
    assert_eq!((&done["version"], &done["settled"]), (&2.into(), &true.into()));
    for index in SURVIVORS {
        assert_eq!(cluster_id(&cluster, index).await.to_string(), text(&done["cluster"]));
    }
    let history = starling.json(0, &["cluster", "history"]);
    let decrees: Vec<&str> = list(&history["entries"]).iter().map(|entry| text(&entry["decree"])).collect();
    assert_eq!(decrees, ["begin", "force", "switch", "end"]);
    for key in surviving_keys {
        assert_eq!(texts(&carts.get(key.clone()).r(level("all")).await.unwrap()), ["apples"], "{key}");
    }
}

/// One node is joining and another is leaving.
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_removal_is_possible_during_a_layout_change() {
    let mut cluster = Cluster::start_with_spares_and_flags(5, 6, &["--handoff-rate", "64KiB"]).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let carts = client.bucket("carts").unwrap();
    let (keys, value): (Vec<String>, _) = ((0..300).map(key).collect(), "a".repeat(1024));
    for key in &keys {
        carts.put(key.clone(), value.clone()).w(level("all")).pw(level("all")).await.unwrap();
    }
    // A hint for a lost node could stay on n2 until after n2 has left.
    cluster.wait_hints_drained().await;
    let surviving_keys: BTreeSet<&String> = keys.iter().filter(|key| survives(&cluster, &client, key)).collect();
    let changes = vec![Change::Join { name: Cluster::name(6), weight: 1 }, Change::Leave(Cluster::name(2))];
    cluster.change(1, changes).await;
    for index in LOST {
        cluster.kill(index);
    }
    wait_seen(&cluster, &[1, 2, 6], &LOST, false).await;
    // Wait for n6, which may not know yet that it is joining.
    cluster.wait_serving(6).await;
    let entries = starling.json(0, &["cluster", "history"]);
    assert_eq!(list(&entries["entries"]).len(), 2, "the change has already settled: {entries}");

    let id = cluster_id(&cluster, 1).await.to_string();
    let done = starling.json(0, &force_remove_args(&["n3", "n4", "n5"], &["--cluster", &id, "--wait"]));
    assert_eq!((&done["version"], &done["settled"]), (&3.into(), &true.into()));
    let carts = Client::connect([cluster.address(1), cluster.address(6)]).await.unwrap().bucket("carts").unwrap();
    // Check only the keys that must survive. Other keys may exist too, if n6 had already copied them from a lost node.
    for key in surviving_keys {
        assert!(carts.get(key.clone()).r(level("all")).await.unwrap().is_found(), "{key}");
    }
    for index in [1, 6] {
        cluster.verify(index).await;
    }
    assert_eq!(cluster.verify(2).await, 0, "a node that has left holds nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_members_can_be_removed_by_force() {
    let mut cluster = Cluster::start(2).await;
    let (starling, client) = (Starling::of(&cluster), cluster.client().await);
    let carts = client.bucket("carts").unwrap();
    for n in 0..100 {
        carts.put(key(n), "apples").await.unwrap();
    }
    let refused = starling.error(1, &["cluster", "force-remove", "n2"]);
    assert!(text(&refused["message"]).contains("n2 may be alive"), "{refused}");
    cluster.kill(2);
    wait_seen(&cluster, &[1], &[2], false).await;
    let id = cluster_id(&cluster, 1).await.to_string();
    let done = starling.json(0, &["cluster", "force-remove", "n2", "--cluster", &id, "--wait"]);
    assert_eq!(done["settled"], true);
    cluster.kill(1);
    cluster.restart(1).await;
    let alone = Client::connect([cluster.address(1)]).await.unwrap().bucket("carts").unwrap();
    for n in 0..100 {
        assert_eq!(texts(&alone.get(key(n)).await.unwrap()), ["apples"]);
        alone.put(key(n), "pears").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_removal_that_would_fill_a_disk_is_done_only_on_request() {
    let mut cluster = Cluster::start(4).await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    for n in 0..20 {
        carts.put(key(n), "apples").w(level("all")).await.unwrap();
    }
    let id = cluster_id(&cluster, 1).await.to_string();
    cluster.kill_all();
    cluster.set_flags(&["--disk-reserve", "1000TiB"]);
    cluster.launch(1);
    let starling = Starling::of_node(&cluster, 1);
    let lost = ["n2", "n3", "n4"];
    let shown = eventually("the plan has the disk space of n1", || async {
        let shown = starling.run(&force_remove_args(&lost, &[]));
        if shown.text().contains("n1 would receive") { Ok(shown) } else { Err(shown.text()) }
    })
    .await;
    assert!(shown.stderr.contains("--allow-full-disk"), "{}", shown.stderr);

    let refusal = starling.error(1, &force_remove_args(&lost, &["--cluster", &id]));
    assert!(text(&refusal["message"]).contains("has room for only"), "{refusal}");
    assert!(text(&refusal["hint"]).contains("--allow-full-disk"), "{refusal}");
    assert_eq!(cluster_id(&cluster, 1).await.to_string(), id);

    let done = starling.json(0, &force_remove_args(&lost, &["--cluster", &id, "--allow-full-disk"]));
    let again = starling.json(0, &force_remove_args(&lost, &["--cluster", &id]));
    assert_eq!(again["cluster"], done["cluster"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_removal_is_refused_while_a_majority_is_alive() {
    let mut cluster = Cluster::start(3).await;
    let starling = Starling::of(&cluster);
    cluster.kill(3);
    wait_seen(&cluster, &SURVIVORS, &[3], false).await;
    let refused = starling.error(1, &["cluster", "force-remove", "n3"]);
    assert!(text(&refused["message"]).contains("`starling cluster remove`"), "{refused}");
}

async fn write(bucket: &Bucket, prefix: &str, count: usize) {
    for n in 0..count {
        bucket.put(format!("{prefix}{n}"), prefix.to_owned()).pw(Level::SLOPPY).await.unwrap();
    }
}

async fn remove_by_force(cluster: &Cluster, through: usize, names: &[&str]) -> LayoutVersion {
    let id = cluster_id(cluster, through).await.to_string();
    let node = ["--node", cluster.address(through), "--cluster", &id];
    let done = Starling::of(cluster).json(0, &force_remove_args(names, &node));
    LayoutVersion(done["version"].as_u64().unwrap())
}

/// The removed nodes were alive behind a network partition, and have changed their layout before they hear of the removal.
#[tokio::test(flavor = "multi_thread")]
async fn removed_nodes_that_have_changed_their_own_layout_stay_a_separate_cluster() {
    let mut cluster = Cluster::start_with_relay(5).await;
    let recorder = Recorder::default();
    let before = cluster_id(&cluster, 1).await;
    let [here, there] = [cluster.client_reaching(&SURVIVORS).await, cluster.client_reaching(&LOST).await];
    let keys = short_or_soak(50, 500);
    cluster.cut(&SURVIVORS);
    wait_seen(&cluster, &SURVIVORS, &LOST, false).await;
    wait_seen(&cluster, &LOST, &SURVIVORS, false).await;
    let (here, there) = (recorder.session(&here).bucket("carts"), there.bucket("carts").unwrap());
    write(&here, "here", keys).await;
    let version = remove_by_force(&cluster, 1, &["n3", "n4", "n5"]).await;
    for index in SURVIVORS {
        cluster.wait_settled(index, version).await;
    }
    // This change cannot settle, because it waits for the nodes on the other side.
    let theirs = cluster.change(3, vec![Change::Weigh { name: Cluster::name(3), weight: 2 }]).await;
    for index in LOST {
        let cluster = &cluster;
        eventually("reads use the layout", || async move {
            let read = cluster.status(index).await?.layout;
            if read >= Some(theirs) { Ok(()) } else { Err(format!("n{index} reads with {read:?}")) }
        })
        .await;
    }
    there.put("there", "theirs").sloppy().await.unwrap();
    write(&here, "later", keys).await;

    cluster.heal();
    wait_seen(&cluster, &SURVIVORS, &LOST, true).await;
    wait_seen(&cluster, &LOST, &SURVIVORS, true).await;
    // The sides see each other, and refuse each other's layout log.
    eventually("a removed node refuses the log of the survivors", || {
        let logs = LOST.map(|index| cluster.log_of(index)).concat();
        async move { logs.contains("belongs to another log").then_some(()).ok_or("not yet".to_owned()) }
    })
    .await;
    for (side, other) in [(&SURVIVORS[..], &LOST[..]), (&LOST[..], &SURVIVORS[..])] {
        for index in side {
            let status = cluster.status(*index).await.unwrap();
            assert_eq!(status.cluster == Some(before), side.len() == 3, "n{index}");
            let connected = status.connected.len();
            assert!(connected < side.len(), "n{index} has {connected} peers, some of them in {other:?}");
        }
    }
    // Most primaries of the key can be on the other side, so one copy has to be enough.
    there.put("after", "theirs").w(level("one")).await.unwrap();
    assert!(
        there.get("later0").r(level("one")).await.unwrap().siblings().is_empty(),
        "the write went to the other cluster"
    );
    for key in ["there", "after"] {
        assert_eq!(texts(&here.get(key).r(level("all")).await.unwrap()), Vec::<String>::new(), "{key}");
    }
    for index in LOST {
        cluster.kill(index);
        cluster.mark_left(index);
    }
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer, HintsLeft]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_nodes_that_come_back_stop_serving() {
    let cluster = Cluster::start_with_relay(3).await;
    cluster.cut(&[1]);
    wait_seen(&cluster, &[1], &[2, 3], false).await;
    let version = remove_by_force(&cluster, 1, &["n2", "n3"]).await;
    cluster.wait_settled(1, version).await;
    cluster.heal();
    for index in [2, 3] {
        let reason = cluster.wait_excluded(index).await;
        assert!(reason.contains("was removed"), "{reason}");
    }
    let alone = Client::connect([cluster.address(1)]).await.unwrap();
    alone.bucket("carts").unwrap().put("k", "v").await.unwrap();
}
