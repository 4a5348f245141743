//! Whole restore points have each transaction completely or not at all.

mod names;
mod outages;
mod points;
mod splits;
mod stops;
mod workers;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};
use starling_client::{Action, Client};
use starling_tests::{Cluster, Starling, eventually, list, rate_limit, text};
use tokio::task::JoinSet;

use super::{Target, single_node};
use crate::tables::{create_table, increment, items};

const ACCOUNTS: usize = 12;
/// Each name is a strict bucket and a table. Each transfer takes from one of them and gives to the other.
const BANKS: [&str; 2] = ["east", "west"];

/// Transfers that keep the total of the strict buckets at 0, and that of the tables too. They end with the drop.
struct Transfers {
    committed: Arc<AtomicU64>,
    _clients: JoinSet<()>,
}

/// A cluster into which points are restored.
struct Auditor {
    _cluster: Cluster,
    starling: Starling,
    client: Client,
}

impl Transfers {
    async fn start(client: &Client) -> Transfers {
        for bank in BANKS {
            create_table(client, bank, &[("id", "S")]).await;
        }
        let committed = Arc::new(AtomicU64::new(0));
        let mut clients = JoinSet::new();
        for (of_tables, stride) in [(false, 1), (true, 1), (false, 5), (true, 5)] {
            let client = client.clone();
            let committed = Arc::clone(&committed);
            clients.spawn(async move {
                let mut pace = rate_limit();
                for round in 0..usize::MAX {
                    pace.tick().await;
                    let has_committed = transfer(&client, of_tables, round % ACCOUNTS, round * stride % ACCOUNTS).await;
                    committed.fetch_add(has_committed.into(), Ordering::Relaxed);
                }
            });
        }
        let transfers = Transfers { committed, _clients: clients };
        transfers.wait_for_more().await;
        transfers
    }

    async fn wait_for_more(&self) {
        let wanted = self.committed.load(Ordering::Relaxed) + 20;
        eventually("transfers commit", || async {
            let committed = self.committed.load(Ordering::Relaxed);
            if committed >= wanted { Ok(()) } else { Err(format!("{committed} of {wanted}")) }
        })
        .await;
    }
}

impl Auditor {
    async fn start() -> Auditor {
        let (_cluster, starling, client) = single_node().await;
        Auditor { _cluster, starling, client }
    }

    fn restore(&self, target: &Target<'_>, flags: &[&str]) -> Value {
        self.starling.json(0, &target.restore_args(&[flags, &["--replace"]].concat()))
    }

    /// Restores a point that has to be whole.
    async fn audit(&self, target: &Target<'_>, flags: &[&str]) -> Value {
        let report = self.restore(target, flags);
        assert_eq!(report["whole"], true, "{report}");
        let balances = self.balances().await;
        assert!(balances.iter().flatten().any(|balance| *balance != 0), "{report}");
        assert_eq!(balances.each_ref().map(|of| of.iter().sum::<i64>()), [0, 0], "{balances:?} in {report}");
        report
    }

    /// The balances in the strict buckets, and those in the tables.
    async fn balances(&self) -> [Vec<i64>; 2] {
        let mut balances = [Vec::new(), Vec::new()];
        for bank in BANKS {
            let bucket = self.client.strict(bank).unwrap();
            let found =
                self.client.snapshot((0..ACCOUNTS).map(|account| (&bucket, account.to_string()))).await.unwrap();
            let values = found.iter().flat_map(|found| found.values());
            balances[0].extend(values.map(|value| str::from_utf8(value).unwrap().parse::<i64>().unwrap()));
            let items = items(&self.client, bank).await;
            balances[1].extend(items.iter().map(|item| text(&item["n"]["N"]).parse::<i64>().unwrap()));
        }
        balances
    }
}

async fn transfer(client: &Client, of_tables: bool, from: usize, to: usize) -> bool {
    let sides = [(BANKS[0], from.to_string(), -1), (BANKS[1], to.to_string(), 1)];
    if !of_tables {
        let actions = sides.map(|(bank, account, by)| Action::add(&client.strict(bank).unwrap(), account, by));
        return client.transaction().actions(actions).await.is_ok();
    }
    let updates = sides.map(|(bank, account, by)| {
        let mut update = increment(bank, &account);
        update["ExpressionAttributeValues"][":one"]["N"] = json!(by.to_string());
        json!({ "Update": update })
    });
    client.dynamodb("TransactWriteItems", &json!({ "TransactItems": updates })).await.is_ok()
}

/// The sum over all running nodes.
async fn counter(cluster: &Cluster, name: &str) -> u64 {
    let mut sum = 0;
    for index in cluster.running() {
        sum += cluster.status(index).await.unwrap().counters[name];
    }
    sum
}

fn last_whole(target: &Target<'_>) -> Value {
    list(&target.starling.json(0, &target.backup_args("list", &[]))["clusters"])[0]["last_whole"].clone()
}
