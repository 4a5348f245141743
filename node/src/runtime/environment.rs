//! The environment of a node: the network, names, the clock, and threads that may block.
//!
//! In production these are TCP, the system's resolver and clock, and tokio's thread pool. The simulator replaces them. Timeouts
//! use tokio's time, which the simulator controls as well.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::wall::WallTime;
use starling_proto::names::{Resolver, SystemResolver};
use starling_proto::network::{Network, Tcp};
use tokio::sync::oneshot;

use crate::runtime::chaos::Chaos;

#[derive(Clone)]
pub struct Environment {
    /// Opens connections to other nodes.
    pub network: Arc<dyn Network>,
    pub wall: Arc<dyn WallClock>,
    pub blocking: Arc<dyn Blocking>,
    /// Finds the addresses of other nodes that advertise a name.
    pub resolver: Arc<dyn Resolver>,
    /// The fault injector, if the node was started with `--chaos`.
    pub chaos: Option<Arc<Chaos>>,
}

impl Environment {
    /// TCP, the system's clock and resolver, and tokio's thread pool.
    pub fn production() -> Environment {
        let (network, wall, blocking) = (Arc::new(Tcp), Arc::new(SystemClock), Arc::new(BlockingThreads));
        Environment { network, wall, blocking, resolver: Arc::new(SystemResolver), chaos: None }
    }

    /// Runs blocking work on a blocking thread, and returns its result.
    ///
    /// # Errors
    /// [`Unfinished`] if the work panicked.
    pub async fn block<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Unfinished> {
        let (done, result) = oneshot::channel();
        // The caller may have gone.
        self.blocking.run(Box::new(move || drop(done.send(work())))).await?;
        result.await.map_err(|_dropped| Unfinished("it was never started".to_owned()))
    }
}

/// The wall clock. Timestamps of writes come from it, and nodes compare their readings to detect clock skew.
pub trait WallClock: Send + Sync + 'static {
    fn now(&self) -> WallTime;
}

#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now(&self) -> WallTime {
        WallTime(0).after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO))
    }
}

/// Work that blocks on the disk.
pub type Work = Box<dyn FnOnce() + Send>;

/// Work that did not finish.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unfinished(pub String);

/// Runs work that blocks on the disk.
pub trait Blocking: Send + Sync + 'static {
    /// Returns when the work is done. If the future is dropped earlier, the work may still be done, or may never start.
    fn run(&self, work: Work) -> BoxFuture<'_, Result<(), Unfinished>>;
}

/// tokio's thread pool. The runtime limits its size.
#[derive(Debug, Clone, Copy, Default)]
pub struct BlockingThreads;

impl Blocking for BlockingThreads {
    fn run(&self, work: Work) -> BoxFuture<'_, Result<(), Unfinished>> {
        let running = tokio::task::spawn_blocking(work);
        async { running.await.map_err(|panic| Unfinished(panic.to_string())) }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_in_blocking_work_is_an_error_and_later_work_still_runs() {
        let environment = Environment::production();
        let panicked = environment.block(|| panic!("a test asked for this panic")).await;
        assert!(matches!(panicked, Err(Unfinished(reason)) if reason.contains("a test asked for this panic")));
        assert_eq!(environment.block(|| 7).await, Ok(7));
    }
}
