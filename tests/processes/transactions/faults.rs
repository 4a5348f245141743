//! Transactions while nodes fail, join or fill up.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::join_all;
use starling_client::{Action, Bucket, Client};
use starling_core::change::Change;
use starling_core::token::Partition;
use starling_proto::control::call;
use starling_tests::{Cluster, PATIENT_NODES, eventually, short_or_soak};

use super::{add_to_all, balances, transfer};

const ACCOUNTS: usize = 4;
const PARTITIONS: u16 = 8;

/// Clients that move money, and the balances that their acknowledged transfers add up to.
struct Bank {
    client: Client,
    bucket: Bucket,
    expected: RefCell<[i64; ACCOUNTS]>,
    rounds: Cell<usize>,
    /// The address of the node that has coordinated the last transfer.
    coordinator: RefCell<String>,
    is_closed: Cell<bool>,
}

impl Bank {
    fn new(client: Client) -> Bank {
        let (expected, rounds, coordinator, is_closed) = Default::default();
        Bank { bucket: client.strict("bank").unwrap(), client, expected, rounds, coordinator, is_closed }
    }

    /// The transfers of a round wait for each other, so that fast rivals cannot push out the receipt of a slow transfer.
    async fn run(&self) {
        while !self.is_closed.get() {
            let audit = eventually("a snapshot is answered", || balances(&self.client, &self.bucket, ACCOUNTS));
            let transfers = [(0, 1), (1, 0), (0, 2), (2, 3), (3, 1)].map(|(from, to)| self.transfer_once(from, to));
            let (seen, _) = tokio::join!(audit, join_all(transfers));
            assert_eq!(seen.iter().sum::<i64>(), 0, "{seen:?}");
            self.rounds.set(self.rounds.get() + 1);
        }
    }

    /// Repeats the transfer until it is answered: by its name if it pays into account 1, and otherwise by its id.
    async fn transfer_once(&self, from: usize, to: usize) {
        let id = Cell::new(None);
        let committed = eventually("the transfer is answered", || async {
            let unnamed = transfer(&self.client, &self.bucket, from, to);
            let attempt = match id.get() {
                _ if to == 1 => unnamed.name(format!("{from} in round {}", self.rounds.get())),
                Some(id) => unnamed.request(id),
                None => unnamed,
            };
            id.set(Some(attempt.request_id()));
            attempt.await.map_err(|error| error.to_string())
        })
        .await;
        *self.coordinator.borrow_mut() = committed.via;
        let mut expected = self.expected.borrow_mut();
        expected[from] -= 1;
        expected[to] += 1;
    }

    /// Waits for further rounds, and returns a node that coordinates transfers.
    async fn progress(&self, cluster: &Cluster) -> usize {
        let goal = self.rounds.get() + short_or_soak(3, 200);
        eventually("transfers continue", || async {
            (self.rounds.get() >= goal).then_some(()).ok_or_else(String::new)
        })
        .await;
        1 + cluster.addresses().iter().position(|address| *address == *self.coordinator.borrow()).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_transfer_counts_once_while_the_ring_changes_and_coordinators_freeze_and_die() {
    let mut cluster = Cluster::builder(4).members(3).partitions(PARTITIONS.into()).start().await;
    let bank = Bank::new(cluster.client().await);
    let faults = async {
        let frozen = bank.progress(&cluster).await;
        cluster.pause(frozen);
        bank.progress(&cluster).await;
        cluster.resume(frozen);
        cluster.wait_noticed_alive(frozen).await;
        let version = cluster.change(1, vec![Change::Join { name: Cluster::name(4), weight: 1 }]).await;
        cluster.mark_joined(4);
        cluster.wait_settled(1, version).await;
        let killed = bank.progress(&cluster).await;
        cluster.kill(killed);
        bank.progress(&cluster).await;
        bank.is_closed.set(true);
    };
    tokio::join!(bank.run(), faults);
    let (client, expected) = (cluster.patient_client().await, bank.expected.take());
    wait_until_finished(&cluster).await;
    assert_eq!(balances(&client, &bank.bucket, ACCOUNTS).await.unwrap(), expected);
}

/// A reserve larger than any disk makes the disk full.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_takes_transactions_that_only_delete_and_leaves_the_keys_and_names_of_others_free() {
    let mut cluster = Cluster::builder(1).partitions(PARTITIONS.into()).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    let bank = client.strict("bank").unwrap();
    // The node may be killed before it has resolved these intents.
    add_to_all(&client, &bank, 50, 5).await.unwrap();
    restart_with(&mut cluster, &["--disk-reserve", "1000TiB"]).await;
    assert_eq!(balances(&client, &bank, 50).await.unwrap(), [5; 50]);
    // The client repeats a refused request until its deadline.
    eventually("the transfer is refused", || async {
        let refused = transfer(&client, &bank, 0, 1).name("t").timeout(Duration::from_millis(500)).await;
        let error = refused.unwrap_err().to_string();
        if error.contains("disk full") { Ok(()) } else { Err(error) }
    })
    .await;
    wait_until_finished(&cluster).await;
    bank.delete("0").await.unwrap();
    let delete = |keys: [&'static str; 2]| client.transaction().actions(keys.map(|key| Action::delete(&bank, key)));
    delete(["2", "3"]).await.unwrap();
    delete(["4", "5"]).action(Action::check(&bank, "1").if_exists()).name("deletes").await.unwrap();
    let mixed = delete(["6", "7"]).action(Action::put(&bank, "8", "9"));
    mixed.timeout(Duration::from_millis(200)).await.unwrap_err();
    wait_until_finished(&cluster).await;

    restart_with(&mut cluster, &[]).await;
    assert_eq!(balances(&client, &bank, 9).await.unwrap(), [0, 5, 0, 0, 0, 0, 5, 5, 5]);
    assert!(!transfer(&client, &bank, 0, 1).name("t").await.unwrap().repeated);
}

async fn restart_with(cluster: &mut Cluster, flags: &[&str]) {
    cluster.set_flags(&[&PATIENT_NODES[..], flags].concat());
    cluster.kill(1);
    cluster.restart(1).await;
}

async fn wait_until_finished(cluster: &Cluster) {
    for index in cluster.running() {
        eventually("the node has no intent and no open commit", || async {
            let asked = call::unfinished_transactions((0..PARTITIONS).map(Partition).collect());
            let left = cluster.control(index).await.unwrap().try_ask(asked, Duration::from_secs(60)).await.unwrap();
            if left.parts.is_empty() { Ok(()) } else { Err(format!("n{index} has {left:?}")) }
        })
        .await;
    }
}
