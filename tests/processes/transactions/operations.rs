//! What an operator sees of transactions: the removal of names, stuck intents, and the report of `reopen-strict`.

use std::time::Duration;

use serde_json::json;
use starling_admin::units::wall_time;
use starling_client::transaction::Action;
use starling_core::name::ObjectKey;
use starling_core::transaction::{AttemptId, Owner, Step};
use starling_proto::call_within;
use starling_proto::calls::client;
use starling_proto::hello::{Class, Hello, NodeIdentity};
use starling_proto::network::dial;
use starling_proto::peer::{PeerClient, PeerServiceRequest, PeerServiceResponse};
use starling_proto::strict::{Command, Propose};
use starling_tests::{Cluster, Starling, eventually, list};

use crate::typed_commands::Cli;

const WITHIN: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
async fn a_name_is_removed_after_its_ttl_while_a_deleted_key_waits_for_the_expiry_margin() {
    // A single node cannot compare its clock with the clock of a peer.
    tokio::join!(remove_a_name(1), remove_a_name(2));
}

async fn remove_a_name(nodes: usize) {
    let flags = ["--transaction-name-ttl", "10s", "--reap-after", "4s", "--anti-entropy-interval", "1s"];
    let cluster = Cluster::builder(nodes).partitions(16).flags(&flags).start().await;
    let client = cluster.patient_client().await;
    let stock = client.strict("stock").unwrap();
    stock.add("tea", 1).await.unwrap();
    stock.delete("tea").await.unwrap();
    let deliver = || client.transaction().name("delivery").action(Action::add(&stock, "figs", 1));
    deliver().await.unwrap();
    for index in 1..=nodes {
        wait_for_metric(&cluster, index, "starling_tombstones_reaped_total", 1.0).await;
    }
    deliver().await.unwrap();
    assert_eq!(stock.add("figs", 1).await.unwrap(), 3, "the name was free again");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_intent_whose_home_is_closed_is_reported_until_the_reopening_lists_and_frees_it() {
    let mut cluster = Cluster::builder(5).partitions(16).start().await;
    let (cli, client) = (Cli(Starling::of(&cluster)), cluster.patient_client().await);
    let accounts = client.strict("accounts").unwrap();
    let key = |name: &str| ObjectKey::new(accounts.name().clone(), name.to_owned()).unwrap();
    let primaries = |name: &str| {
        let nodes = client.layout().preference_list(&key(name));
        Vec::from_iter(nodes.primaries().iter().map(|node| cluster.index_of(&client, *node)))
    };
    let lost = primaries("home")[..2].to_vec();
    let stays_open = |name: &str| !lost.iter().all(|index| primaries(name).contains(index));
    let held = (0..100).map(|number| format!("a{number}")).find(|name| stays_open(name)).unwrap();
    let holder = primaries(&held).into_iter().find(|index| !lost.contains(index)).unwrap();
    accounts.add("home", 5).await.unwrap();
    for index in &lost {
        cluster.kill(*index);
        cluster.wipe(*index);
    }
    lost.iter().for_each(|index| cluster.launch(*index));
    for index in &lost {
        cluster.wait_rebuilt(*index).await;
    }

    abandon_intent(&cluster, lost[0], holder, key(&held), key("home")).await;
    wait_for_metric(&cluster, holder, "starling_transaction_stuck_keys", 1.0).await;
    assert!(cluster.http(holder).metric("starling_transaction_stuck_age_seconds").await >= 60.0);
    eventually("the doctor reports the intent", || async {
        let doctor = cli.0.run(&["doctor"]).text();
        doctor.contains("cannot finish the transactions on 1 of").then_some(()).ok_or(doctor)
    })
    .await;
    cli.hints("cluster reopen-strict", "home, in a closed partition").await;

    let id = cluster.status(holder).await.unwrap().cluster.unwrap();
    let report = cli.json(0, &format!("cluster reopen-strict --cluster {id}"))["transactions"].take();
    assert_eq!((list(&report["unfinished"]).len(), &report["more"]), (1, &json!(false)), "{report}");
    let listed = |key: &str, closed: bool| json!({"bucket": "accounts", "bucket_type": "strict", "key": {"utf8": key}, "closed": closed});
    assert_eq!(report["unfinished"][0]["keys"], json!([listed(&held, false), listed("home", true)]));
    wait_for_metric(&cluster, holder, "starling_transaction_stuck_keys", 0.0).await;
    assert_eq!(accounts.add(held, 1).await.unwrap(), 1);
}

/// Stands in for a coordinator that died two minutes ago, after its first step. A kill cannot be timed that exactly.
pub(super) async fn abandon_intent(
    cluster: &Cluster,
    coordinator: usize,
    proposer: usize,
    key: ObjectKey,
    home: ObjectKey,
) {
    let status = cluster.status(coordinator).await.unwrap();
    let attempt = AttemptId { date: wall_time().before(Duration::from_secs(120)), nonce: 1 };
    let step = Box::new(Step::Hold(Owner { attempt, home, coordinator: status.node, adds_values: false }));
    let propose = Propose { key, command: Command::Step { step, may_wait: false } };
    let from = Some(NodeIdentity { node: status.node, name: status.name, run: status.run });
    let hello = Hello { from, ..Hello::of_client(Class::Peer, status.cluster) };
    let stream = dial(&*cluster.network(), cluster.address(proposer), &hello, WITHIN).await.unwrap().0;
    let (caller, calls) = client::open::<PeerServiceRequest, PeerServiceResponse>(stream, Class::Peer);
    tokio::spawn(calls);
    let peer = PeerClient::from(caller);
    eventually("the key has the intent", || async {
        let reply = peer.strict_propose(call_within(WITHIN), propose.clone().into()).await;
        reply.map_err(|error| error.to_string())?.body.map(drop).map_err(|error| error.to_string())
    })
    .await;
}

async fn wait_for_metric(cluster: &Cluster, index: usize, name: &str, expected: f64) {
    eventually(name, || async {
        let value = cluster.http(index).metric(name).await;
        if value == expected { Ok(()) } else { Err(value.to_string()) }
    })
    .await;
}
