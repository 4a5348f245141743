//! This node's access to [other regions](starling_core::region). The coordinator, tombstone GC and `services/regions/`
//! share it.
//!
//! `remote.rs` keeps a connection and a ticket, `shipping.rs` sends objects, and `survey.rs` asks about tombstones.
//! `members.rs` has the calls within this region.

pub mod members;
mod pacer;
pub mod packing;
mod remote;
mod shipping;
pub mod survey;

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use starling_core::clock::Clock;
use starling_core::name::ObjectKey;
use starling_core::report::Failure;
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

    /// Sends a write ahead of the change log, and waits until `wanted` other regions have stored it.
    ///
    /// # Errors
    /// Why the regions that lack the write have not stored it by the deadline.
    pub async fn await_stored(&self, version: Version, wanted: usize, deadline: Instant) -> Result<(), Vec<String>> {
        let (remotes, mut stored, mut reasons) = (self.all(), 0, Vec::new());
        let mut sends = FuturesUnordered::new();
        for remote in remotes.iter() {
            sends.push(send_until(remote, &version, deadline));
        }
        while stored < wanted {
            match sends.next().await {
                Some(Ok(())) => stored += 1,
                Some(Err(reason)) => reasons.push(reason),
                None => return Err(reasons),
            }
        }
        Ok(())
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
async fn send_until(remote: &Remote, version: &Version, deadline: Instant) -> Result<(), String> {
    let mut reason = "no answer in time".to_owned();
    while let Ok(sent) = tokio::time::timeout_at(deadline.into(), remote.send(std::slice::from_ref(version))).await {
        reason = match sent.map(|outcomes| outcomes[0]) {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(undelivered)) => undelivered.to_string(),
            Err(failure) => failure.to_string(),
        };
        let is_down = remote.session(Purpose::Replication).is_err_and(|why| !matches!(why, LinkFailure::Connecting));
        if is_down || Instant::now() + RETRY_INTERVAL >= deadline {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Err(format!("{}: {reason}", remote.name))
}
