//! This node's access to [other regions](starling_core::region). The coordinator, tombstone GC and `services/regions/`
//! share it.
//!
//! `remote.rs` keeps a connection and a ticket, `shipping.rs` sends objects, and `survey.rs` asks about tombstones.
//! `connection.rs` and `bandwidth.rs` decide when a call is sent, and `upload.rs` splits a large object.
//! `members.rs` has the calls within this region, and `rollbacks.rs` stops a region that has gone back to snapshots.

mod bandwidth;
mod connection;
pub mod members;
pub mod packing;
mod remote;
mod rollbacks;
mod shipping;
pub mod survey;
mod upload;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use starling_core::clock::Clock;
use starling_core::name::ObjectKey;
use starling_core::report::Failure;
use starling_core::wall::WallTime;
use starling_proto::region::RegionError;
use starling_storage::StoreError;

pub use self::remote::Remote;
pub use self::shipping::{Outcome, Purpose};
use crate::cluster::standing::NotServing;

/// The pause before a write that a client waits for is sent again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A key, and a clock that its shipped object has to cover.
pub type Version = (ObjectKey, Clock);

/// Why a link cannot be used now.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LinkFailure {
    #[error("not connected yet")]
    Connecting,
    #[error("{0}")]
    Connection(String),
    #[error(transparent)]
    Refused(#[from] RegionError),
    #[error("the link is paused")]
    Paused,
    #[error("this node reaches too few members of its own region to know that it is still a member")]
    Isolated,
    #[error(transparent)]
    RolledBack(#[from] rollbacks::Rollback),
    #[error("this node {0}")]
    Local(Failure),
}

/// The regions that are linked now.
#[derive(Default)]
pub struct Remotes(ArcSwap<Vec<Arc<Remote>>>);

impl Remotes {
    pub fn all(&self) -> Arc<Vec<Arc<Remote>>> {
        self.0.load_full()
    }

    pub fn replace(&self, remotes: Vec<Arc<Remote>>) {
        self.0.store(Arc::new(remotes));
    }

    /// A time by which the acknowledged writes of all other regions are known to have arrived. The call starts a check in
    /// the background, so that later calls get a later time.
    pub fn arrived_by(&self) -> WallTime {
        let remotes = self.all();
        remotes.iter().for_each(|remote| remote.wants_drain.notify_one());
        WallTime(remotes.iter().map(|remote| remote.arrived_by.load(Ordering::Relaxed)).min().unwrap_or_default())
    }

    /// Sends writes ahead of the change log, and waits until `missing[i]` other regions have stored `versions[i]`.
    /// If too few regions store a write by the deadline, its error says why each region has failed.
    pub async fn await_stored(
        &self,
        versions: &[Version],
        mut missing: Vec<usize>,
        deadline: Instant,
    ) -> Vec<Result<(), String>> {
        let (remotes, mut reasons) = (self.all(), vec![Vec::new(); versions.len()]);
        let mut sends = FuturesUnordered::new();
        for remote in remotes.iter() {
            sends.push(async move { (&remote.name, send_until(remote, versions, deadline).await) });
        }
        while missing.iter().any(|regions| *regions > 0)
            && let Some((region, results)) = sends.next().await
        {
            for (at, result) in results.into_iter().enumerate() {
                match result {
                    Ok(()) => missing[at] = missing[at].saturating_sub(1),
                    Err(reason) => reasons[at].push(format!("{region}: {reason}")),
                }
            }
        }
        missing
            .into_iter()
            .zip(reasons)
            .map(|(left, why)| if left == 0 { Ok(()) } else { Err(why.join("; ")) })
            .collect()
    }
}

impl From<NotServing> for LinkFailure {
    fn from(not: NotServing) -> LinkFailure {
        LinkFailure::Local(not.into())
    }
}

impl From<StoreError> for LinkFailure {
    fn from(error: StoreError) -> LinkFailure {
        LinkFailure::Local(crate::local_store::store_failure(error))
    }
}

/// Gives up at once if the link is down. Otherwise an outage would fill this node with waiting requests.
async fn send_until(remote: &Remote, versions: &[Version], deadline: Instant) -> Vec<Result<(), String>> {
    let mut results = vec![Err("no answer in time".to_owned()); versions.len()];
    let mut left: Vec<usize> = (0..versions.len()).collect();
    loop {
        let unsent: Vec<Version> = left.iter().map(|at| versions[*at].clone()).collect();
        let Ok(sent) = tokio::time::timeout_at(deadline.into(), remote.send(Purpose::Awaited, &unsent)).await else {
            return results;
        };
        for (position, at) in left.iter().enumerate() {
            results[*at] = match &sent {
                Ok(outcomes) => outcomes[position].map_err(|undelivered| undelivered.to_string()),
                Err(failure) => Err(failure.to_string()),
            };
        }
        left.retain(|at| results[*at].is_err());
        let is_down = remote.session(Purpose::Replication).is_err_and(|why| !matches!(why, LinkFailure::Connecting));
        if left.is_empty() || is_down || Instant::now() + RETRY_INTERVAL >= deadline {
            return results;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
