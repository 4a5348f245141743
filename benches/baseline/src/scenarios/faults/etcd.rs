//! The reference for the faults: etcd, whose leader is frozen.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use starling_load::{Operation, Store, StoreError};
use tokio::time::{Instant, sleep, timeout};

use super::tails::Trial;
use super::{around_fault, keys};
use crate::args::RunArgs;
use crate::failed_parts::FailedParts;
use crate::measure::ready_peer;
use crate::process::send_signal;
use crate::systems::{Etcd, EtcdClient, Name, System, failed};

const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// A request fails if no attempt has succeeded within this time.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// The clients use only the followers, so they lose no time in finding a member that works.
struct Followers<'a>(&'a Etcd);

struct RetryingClient(EtcdClient);

/// None if no trial has a result.
pub async fn combined_trials(args: &RunArgs, rate: u32, data: &Path, parts: &FailedParts) -> Option<Trial> {
    let mut trials = Vec::new();
    for _ in 0..args.load.rounds {
        trials.extend(parts.check("a trial of etcd", trial(args, rate, data).await).flatten());
    }
    Trial::of_rounds(&trials)
}

/// None if etcd is not installed.
async fn trial(args: &RunArgs, rate: u32, data: &Path) -> anyhow::Result<Option<Trial>> {
    let (keys, dir) = (keys(args), tempfile::tempdir_in(data)?);
    let Some(etcd) = ready_peer::<Etcd>(dir.path(), keys, args.load.values()).await? else { return Ok(None) };
    let freeze = async { send_signal(etcd.leader_pid(), Signal::STOP) };
    around_fault(&Followers(&etcd), "etcd, leader frozen".to_owned(), keys, rate, freeze).await.map(Some)
}

impl System for Followers<'_> {
    const NAME: Name = Name::Etcd;
    type Client = RetryingClient;

    fn pids(&self) -> Vec<u32> {
        self.0.pids()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<RetryingClient>> {
        Ok(self.0.followers().await?.into_iter().cycle().take(count).map(RetryingClient).collect())
    }
}

impl Store for RetryingClient {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.repeat(Operation::Get, key).await
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.repeat(Operation::Put, key).await
    }
}

impl RetryingClient {
    async fn repeat(&mut self, operation: Operation, key: u64) -> Result<(), StoreError<()>> {
        let deadline = Instant::now() + REQUEST_LIMIT;
        loop {
            let attempt =
                async { if operation == Operation::Get { self.0.get(key).await } else { self.0.put(key).await } };
            let result = timeout(Etcd::PATIENCE, attempt).await.unwrap_or_else(|elapsed| Err(failed(elapsed)));
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
