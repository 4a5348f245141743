//! Conditional writes: of several concurrent writers, at most one is acknowledged. During some failures a loser stays stored.

use std::time::Duration;

use bytes::Bytes;
use starling_checker::Assertion::{self, AcknowledgedWriteLost, FailedWriteVisible, ReplicasDiffer};
use starling_client::{ClientError, ErrorKind, Metadata, Stored};
use starling_core::condition::Condition;
use starling_core::ids::RequestId;
use starling_proto::data::RequestError;
use starling_tests::{
    Bucket, Cluster, PATIENT_NODES, Recorder, Session, eventually, level, put_request, short_or_soak, texts,
};

const REQUIRED: [Assertion; 3] = [AcknowledgedWriteLost, FailedWriteVisible, ReplicasDiffer];

/// Whether a conditional write succeeded. Returns false if its condition was not met.
///
/// # Panics
///
/// On any other error.
fn succeeded(outcome: Result<Stored, ClientError>, condition: Condition) -> bool {
    match outcome {
        Ok(_) => true,
        Err(ClientError::ConditionNotMet(not_met)) if not_met.condition == condition => false,
        Err(error) => panic!("{error}"),
    }
}

/// Starts nodes with long timeouts. If nodes gave up on a slow first primary, two primaries could each store a write, and
/// the loser would not get a plain refusal.
async fn start_patient(nodes: usize) -> Cluster {
    Cluster::start_with_flags(nodes, &PATIENT_NODES).await
}

#[tokio::test(flavor = "multi_thread")]
async fn of_concurrent_writes_if_absent_exactly_one_succeeds() {
    let mut cluster = start_patient(5).await;
    let client = cluster.patient_client().await;
    let recorder = Recorder::default();
    let sessions: Vec<Session> = (0..10).map(|_| recorder.session(&client)).collect();
    for round in 0..short_or_soak(20, 500) {
        let name = format!("name {round}");
        let puts = sessions.iter().enumerate().map(|(number, session)| {
            let request = RequestId((round * 10 + number) as u128 + 1);
            let put = put_request("names", &name, &format!("client {number}"), request);
            session.put_if_at(cluster.address(number % 5 + 1), put, Some(Condition::Absent))
        });
        let mut winners = Vec::new();
        for (number, outcome) in futures::future::join_all(puts).await.into_iter().enumerate() {
            match outcome {
                Ok(_) => winners.push(number),
                Err(RequestError::ConditionNotMet(not_met)) => assert_eq!(not_met.condition, Condition::Absent),
                Err(error) => panic!("{error}"),
            }
        }
        let [winner] = winners[..] else { panic!("expected one winner of {name}, got {winners:?}") };
        let read = client.bucket("names").unwrap().get(name).await.unwrap();
        assert_eq!(texts(&read), [format!("client {winner}")]);
    }
    recorder.judge_without_read_repair(&mut cluster, &REQUIRED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_incremented_with_if_unchanged_loses_no_increment() {
    const CLIENTS: usize = 4;
    let each = short_or_soak(15, 200);
    let mut cluster = start_patient(5).await;
    let recorder = Recorder::default();
    let increment = |counters: Bucket, client: usize| async move {
        let (mut increments, mut attempts) = (0, 0);
        while increments < each {
            attempts += 1;
            let read = counters.get("visits").await.unwrap();
            let before = texts(&read).first().map_or(0, |text| number_in(text));
            // Each value is unique, because the checker identifies writes by their values.
            let next = format!("{} by client {client} in attempt {attempts}", before + 1);
            let written = counters.put("visits", next).if_unchanged(read.context()).await;
            increments += usize::from(succeeded(written, Condition::Unchanged));
        }
    };
    let mut clients = Vec::new();
    for client in 0..CLIENTS {
        clients.push(increment(recorder.session(&cluster.patient_client().await).bucket("counters"), client));
    }
    futures::future::join_all(clients).await;
    let counters = cluster.client().await.bucket("counters").unwrap();
    let [total] = &texts(&counters.get("visits").await.unwrap())[..] else { panic!("the counter has siblings") };
    assert_eq!(number_in(total), CLIENTS * each);
    recorder.judge_without_read_repair(&mut cluster, &REQUIRED).await;
}

fn number_in(text: &str) -> usize {
    text.split(' ').next().unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_or_expired_value_counts_as_absent_and_as_changed() {
    let cluster = start_patient(3).await;
    let client = cluster.patient_client().await;
    let names = client.bucket("names").unwrap();
    let created = names.put("alice", "1").if_unchanged(None).await.unwrap();
    assert!(!succeeded(names.put("alice", "2").if_absent().await, Condition::Absent));
    assert!(!succeeded(names.put("alice", "2").if_unchanged(None).await, Condition::Unchanged));
    names.put("alice", "2").if_unchanged(created.context()).await.unwrap();
    assert!(!succeeded(names.put("alice", "3").if_unchanged(created.context()).await, Condition::Unchanged));

    let before = names.get("alice").await.unwrap();
    names.delete("alice").await.unwrap();
    assert!(!succeeded(names.put("alice", "3").if_unchanged(before.context()).await, Condition::Unchanged));
    names.put("alice", "3").if_absent().await.unwrap();
    assert_eq!(texts(&names.get("alice").await.unwrap()), ["3"]);

    names.put("bob", "1").ttl(Duration::from_millis(50)).await.unwrap();
    eventually("the value expires", || async {
        let read = names.get("bob").await.unwrap();
        if read.is_found() { Err("it is still visible".to_owned()) } else { Ok(()) }
    })
    .await;
    names.put("bob", "2").ttl(Duration::from_secs(3600)).if_absent().await.unwrap();
    let read = names.get("bob").await.unwrap();
    assert_eq!(texts(&read), ["2"]);
    assert!(read.expires(0).is_some(), "a conditional write keeps its time to live");
    assert!(!succeeded(names.put("bob", "3").if_absent().await, Condition::Absent));
}

#[tokio::test(flavor = "multi_thread")]
async fn conditional_writes_work_while_the_first_primary_is_down() {
    let mut cluster = Cluster::start(5).await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    let request = RequestId(7);
    let before = recorder.session(&client).bucket("names");
    before.put("alice", "1").request(request).pw(level("all")).if_absent().await.unwrap();
    let first = cluster.primaries(&client, "names", "alice")[0];
    cluster.kill(first);
    // A new client has no connection to the dead node, so none of its attempts can have reached that node.
    let names = recorder.session(&cluster.patient_client().await).bucket("names");
    assert!(!succeeded(names.put("alice", "2").if_absent().await, Condition::Absent));
    let repeated = names.put("alice", "1").request(request).if_absent().await.unwrap();
    assert!(repeated.was_repeated());
    let read = names.get("alice").await.unwrap();
    names.put("alice", "3").if_unchanged(read.context()).await.unwrap();
    cluster.restart(first).await;
    recorder.judge_without_read_repair(&mut cluster, &REQUIRED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_first_primary_is_not_bypassed() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.patient_client().await;
    let first = cluster.primaries(&client, "names", "alice")[0];
    // With the limit that is set here, the first primary is overloaded and rejects the write below.
    cluster.stop(first);
    cluster.set_flags(&["--max-request-bytes", "1KiB", "--max-value-size", "1000B"]);
    cluster.restart(first).await;
    let other = cluster.direct(first % 3 + 1).await;
    let put = |request| put_request("names", "alice", &"x".repeat(4096), RequestId(request));
    let refused = other.put_if(put(1), Condition::Absent).await.unwrap_err();
    assert!(matches!(refused, RequestError::Overloaded { .. }), "{refused}");
    assert!(!client.bucket("names").unwrap().get("alice").await.unwrap().is_found());
    other.put(put(2)).await.unwrap();
}

/// One of the three primaries is cut off from all other nodes.
#[tokio::test(flavor = "multi_thread")]
async fn with_w_one_each_side_of_a_partition_can_succeed_and_both_writes_are_kept() {
    let mut cluster = Cluster::start_with_relay(5).await;
    let client = cluster.client().await;
    let minority = cluster.primaries(&client, "names", "alice")[0];
    let majority: Vec<usize> = (1..=5).filter(|index| *index != minority).collect();
    let recorder = Recorder::default();
    cluster.cut(&[minority]);
    let minority_names = recorder.session(&cluster.client_reaching(&[minority]).await).bucket("names");
    let majority_names = recorder.session(&cluster.client_reaching(&majority).await).bucket("names");

    minority_names.put("alice", "0").if_absent().await.expect_err("the minority has no read quorum");
    minority_names.put("alice", "1").if_absent().r(level("one")).w(level("one")).await.unwrap();
    majority_names.put("alice", "2").if_absent().await.unwrap();
    cluster.heal();
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    assert_eq!(texts(&majority_names.get("alice").await.unwrap()), ["1", "2"]);
}

/// The first two primaries cannot reach each other, so each of them coordinates the writes that it gets.
#[tokio::test(flavor = "multi_thread")]
async fn of_two_writers_across_a_broken_link_at_most_one_is_acknowledged() {
    let cluster = Cluster::start_with_flags(3, &["--chaos"]).await;
    let client = cluster.client().await;
    let names = (0..).map(|number| format!("name{number}"));
    let mut names = names.filter(|name| cluster.primaries(&client, "names", name)[..2] == [1, 2]);
    let claim = async |index: usize, name: &str, delay: Duration| {
        tokio::time::sleep(delay).await;
        let path = format!("/buckets/names/keys/{name}");
        cluster.http(index).send("PUT", &path, &[("If-None-Match", "*")], format!("user {index}")).await.status
    };
    let compete = async |name: String, delay: Duration| {
        let statuses = <[u16; 2]>::from(tokio::join!(claim(1, &name, delay), claim(2, &name, Duration::ZERO)));
        assert!(statuses.iter().all(|status| [204, 409, 412, 503].contains(status)), "{name}: {statuses:?}");
        assert_ne!(statuses, [204, 204], "both users have got {name}");
        statuses.contains(&204)
    };
    let _cut = cluster.cut_pairs(&[[1, 2]]).await;
    // n2 reads, waits for n1 in vain, and then coordinates. The delays put n1's writes before, into and after that wait.
    let first_claims = (0..12).zip(&mut names).map(|(step, name)| compete(name, Duration::from_millis(250) * step));
    let mut has_winner = futures::future::join_all(first_claims).await;
    for name in names.take(short_or_soak(3, 100)) {
        has_winner.push(compete(name, Duration::ZERO).await);
    }
    assert!(has_winner.contains(&true), "no claim has succeeded");
}

/// The loser's first attempt is stored on one primary only, while the other two acknowledge a rival.
#[tokio::test(flavor = "multi_thread")]
async fn a_retry_does_not_turn_the_loser_of_a_condition_into_a_winner() {
    let cluster = Cluster::start_with_relay(3).await;
    let primaries = cluster.primaries(&cluster.client().await, "names", "alice");
    let (first, others) = primaries.split_at(1);
    cluster.cut(first);
    let alone = cluster.client_reaching(first).await.bucket("names").unwrap();
    let majority = cluster.client_reaching(others).await.bucket("names").unwrap();
    let loser = alone.put("alice", "loser").if_absent().r(level("one")).w(level("one")).await.unwrap().request();
    majority.put("alice", "winner").if_absent().timeout(Duration::from_secs(30)).await.unwrap();
    cluster.heal();
    let names = cluster.patient_client().await.bucket("names").unwrap();
    eventually("all primaries have both writes", || async {
        names.get("alice").r(level("all")).wait_for_repair(true).await.map_err(|error| error.to_string())
    })
    .await;

    let retried = names.put("alice", "loser").if_absent().request(loser).send().await.unwrap_err();
    assert_eq!(retried.kind(), ErrorKind::ConcurrentWrite, "{retried}");
    assert_eq!(texts(&names.get("alice").await.unwrap()), ["loser", "winner"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn contending_update_loops_in_a_healthy_cluster_end_with_definite_results() {
    const CLIENTS: usize = 6;
    let each = short_or_soak(20, 500);
    let cluster = start_patient(5).await;
    let count = async |_| {
        let counters = cluster.patient_client().await.bucket("counters").unwrap();
        for _ in 0..each {
            let next = |old: Option<&Bytes>| old.map_or(0, |old| number_in(str::from_utf8(old).unwrap())) + 1;
            counters.update("visits", |old| next(old).to_string()).await.unwrap();
        }
    };
    futures::future::join_all((0..CLIENTS).map(count)).await;
    let total = cluster.client().await.bucket("counters").unwrap().get("visits").await.unwrap();
    assert_eq!(texts(&total), [(CLIENTS * each).to_string()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_updates_of_a_plain_key_all_count() {
    let cluster = start_patient(3).await;
    let client = cluster.patient_client().await;
    let bucket = client.bucket("b").unwrap();
    let append = |_| bucket.update("k", |old| "x".repeat(old.map_or(0, |old| old.len()) + 1));
    futures::future::try_join_all((0..8).map(append)).await.unwrap();
    assert_eq!(texts(&bucket.get("k").await.unwrap()), ["x".repeat(8)]);

    let (counters, locks) = (client.counters("b").unwrap(), client.locks("b").unwrap());
    for other in [counters.as_bucket(), locks.as_bucket()] {
        assert_eq!(other.update("k", |_| "1").await.unwrap_err().kind(), ErrorKind::Invalid);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_replaces_siblings_only_if_its_function_gets_all_of_them() {
    let cluster = start_patient(1).await;
    let bucket = cluster.patient_client().await.bucket("b").unwrap();
    let older = Metadata::new([
        ("content-type", "text/csv"),
        ("index-city_bin", "Bern, Chur"),
        ("meta-a", "1"),
        ("meta-b", "1"),
    ])
    .unwrap();
    bucket.put("k", "figs").metadata(older).ttl(Duration::from_secs(7200)).await.unwrap();
    let expires = bucket.get("k").await.unwrap().expires(0);
    let newer = Metadata::new([("index-city_bin", "Chur, Zug"), ("meta-b", "2")]).unwrap();
    bucket.put("k", "milk").metadata(newer).ttl(Duration::from_secs(3600)).await.unwrap();
    assert_eq!(bucket.update("k", |_| "tea").await.unwrap_err().kind(), ErrorKind::UnresolvedSiblings);

    bucket.update_siblings("k", |read| texts(read).join(",")).await.unwrap();
    bucket.update("k", |old| old.unwrap().to_ascii_uppercase()).await.unwrap();
    let read = bucket.get("k").await.unwrap();
    assert_eq!(texts(&read), ["FIGS,MILK"]);
    let merged = [("index-city_bin", "Bern, Chur, Zug"), ("meta-a", "1"), ("meta-b", "2")];
    assert_eq!(read.metadata(0), Metadata::new(merged).unwrap());
    assert_eq!(read.expires(0), expires);
}
