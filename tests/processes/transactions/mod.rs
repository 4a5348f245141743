//! Transactions over strict keys.

mod actions;
mod cli;
mod contention;
mod faults;
mod http;
mod operations;
mod timeouts;
mod updates;
mod users;
mod visibility;

use starling_client::{Action, Bucket, Client, Fetched, Transaction};
use starling_tests::{Cluster, PATIENT_NODES};

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::builder(3).partitions(8).flags(&PATIENT_NODES).start().await;
    let client = cluster.patient_client().await;
    (cluster, client)
}

/// The keys of accounts are their numbers.
fn transfer(client: &Client, bank: &Bucket, from: usize, to: usize) -> Transaction {
    client.transaction().actions([Action::add(bank, from.to_string(), -1), Action::add(bank, to.to_string(), 1)])
}

fn add_to_all(client: &Client, bank: &Bucket, accounts: usize, by: i64) -> Transaction {
    client.transaction().actions((0..accounts).map(|account| Action::add(bank, account.to_string(), by)))
}

async fn balances(client: &Client, bank: &Bucket, accounts: usize) -> Result<Vec<i64>, String> {
    let read = client.snapshot((0..accounts).map(|account| (bank, account.to_string()))).await;
    Ok(read.map_err(|error| error.to_string())?.iter().map(number).collect())
}

/// A missing key counts as 0.
fn number(read: &Fetched) -> i64 {
    read.values().next().map_or(0, |value| str::from_utf8(value).unwrap().parse().unwrap())
}
