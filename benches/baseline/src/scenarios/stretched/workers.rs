//! Clients that send one kind of request from one region, each for its own keys.

use std::time::Duration;

use anyhow::anyhow;
use futures::future::try_join_all;
use serde_json::json;
use starling_client::{Action, Client};
use starling_load::Store;
use starling_proto::zone_delays::ZoneDelays;

use crate::systems::{BUCKET, EtcdClient, OPENING_BALANCE, Outcome, StretchedCluster, Teller as _, failed, key_name};

/// The workers of one region.
pub const WORKERS: u64 = 4;
/// A worker uses its pairs of accounts in turn, so that no transfer waits for the cleanup of the transfer before it.
const PAIRS: u64 = 4;
/// Opening the accounts of one region takes this many requests.
pub const ACCOUNTS: u64 = WORKERS * 2 * PAIRS;
/// In this time, nodes and clients measure their distances.
const WARM_UP: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Request {
    Read,
    Write,
    Transfer,
    NamedTransfer,
    PutItem,
}

/// A system's client in one region.
pub trait Sender: Clone + Send + Sync + 'static {
    /// Only transfers use the second account.
    fn send(&mut self, request: Request, accounts: [u64; 2]) -> impl Future<Output = Outcome> + Send;
}

/// Sends `request` in place of each get and put, whatever their keys are.
pub struct Worker<S> {
    sender: S,
    request: Request,
    first_account: u64,
    sent: u64,
}

impl Request {
    pub fn text(self) -> &'static str {
        match self {
            Request::Read => "read",
            Request::Write => "write",
            Request::Transfer => "transfer",
            Request::NamedTransfer => "named transfer",
            Request::PutItem => "`PutItem`",
        }
    }
}

/// Starts a cluster that has a table, and whose clients have found their nearest nodes.
pub async fn warm_cluster(delays: ZoneDelays) -> anyhow::Result<StretchedCluster> {
    let stretched = StretchedCluster::start(delays).await?;
    let table = json!({
        "TableName": BUCKET,
        "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "N" }],
    });
    stretched.clients[0].dynamodb("CreateTable", &table).await?;
    let warm_up = async |client: &Client| {
        let (bucket, began) = (client.strict(BUCKET)?, std::time::Instant::now());
        while began.elapsed() < WARM_UP {
            bucket.get(rand::random::<u64>().to_string()).await?;
        }
        anyhow::Ok(())
    };
    try_join_all(stretched.clients.iter().map(warm_up)).await?;
    Ok(stretched)
}

/// The workers of a region, with open accounts that no other region and no other request uses.
pub async fn workers<S: Sender>(sender: &S, region: usize, request: Request) -> anyhow::Result<Vec<Worker<S>>> {
    let group = (region as u64) << 8 | request as u64;
    let first_accounts = (0..WORKERS).map(|worker| (group * WORKERS + worker) * 2 * PAIRS);
    let open = async |account| sender.clone().send(Request::Write, [account; 2]).await;
    let accounts = first_accounts.clone().flat_map(|first| first..first + 2 * PAIRS);
    try_join_all(accounts.map(open)).await.map_err(|error| anyhow!(error.message))?;
    Ok(first_accounts.map(|first_account| Worker { sender: sender.clone(), request, first_account, sent: 0 }).collect())
}

impl<S: Sender> Store for Worker<S> {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Outcome {
        self.put(key).await
    }

    async fn put(&mut self, _key: u64) -> Outcome {
        self.sent += 1;
        let account = self.first_account + 2 * (self.sent % PAIRS);
        self.sender.send(self.request, [account, account + 1]).await
    }
}

impl Sender for Client {
    async fn send(&mut self, request: Request, [from, to]: [u64; 2]) -> Outcome {
        let bucket = self.strict(BUCKET).map_err(failed)?;
        let transfer = || {
            let actions = [Action::add(&bucket, key_name(from), -1).min(0), Action::add(&bucket, key_name(to), 1)];
            self.transaction().actions(actions)
        };
        match request {
            Request::Read => bucket.get(key_name(from)).await.map(drop).map_err(failed),
            Request::Write => bucket.put(key_name(from), OPENING_BALANCE.to_string()).await.map(drop).map_err(failed),
            Request::Transfer => transfer().await.map(drop).map_err(failed),
            Request::NamedTransfer => {
                transfer().name(rand::random::<u128>().to_string()).await.map(drop).map_err(failed)
            }
            Request::PutItem => {
                let put = json!({ "TableName": BUCKET, "Item": { "id": { "N": from.to_string() } } });
                self.dynamodb("PutItem", &put).await.map(drop).map_err(failed)
            }
        }
    }
}

impl Sender for EtcdClient {
    async fn send(&mut self, request: Request, [from, to]: [u64; 2]) -> Outcome {
        match request {
            Request::Read => self.get(from).await,
            Request::Write => self.overwrite(&key_name(from), OPENING_BALANCE.to_string().as_bytes()).await,
            Request::Transfer => self.transfer(from, to).await,
            Request::NamedTransfer | Request::PutItem => Err(failed("etcd has no such request")),
        }
    }
}
