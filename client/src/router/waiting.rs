//! Tells a request that waits for other transactions from a request whose node is silent.
//!
//! A needless second attempt of a transaction stores intents of its own, and a hot key may have forgotten the first
//! attempt. So a late answer is no reason to leave a node. The client pings the node, and stays while it answers anything.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::Router;
use super::send::no_answer_within;
use crate::attempt::AttemptError;

/// If the client itself was paused, the answers are in its sockets. It gets this time to read them.
const SECOND_LOOK: Duration = Duration::from_millis(2);

impl Router {
    /// Ends the attempt once its connection has been silent for `patience`.
    pub(super) async fn fail_on_silence<T>(
        &self,
        address: &str,
        patience: Duration,
        attempt: impl Future<Output = Result<T, AttemptError>>,
    ) -> Result<T, AttemptError> {
        let silence = async {
            self.silence(address, patience).await;
            // A dial has a timeout of its own, whose error says that nothing was sent.
            while self.pool.established(address).is_none() {
                self.silence(address, patience).await;
            }
        };
        tokio::select! {
            biased;
            result = attempt => result,
            () = silence => Err(self.node_failed(address, AttemptError::Unknown(no_answer_within(patience)))),
        }
    }

    /// Returns none if the attempt needs a hedge: its node has been silent for `limit`, or half of the time has passed. A
    /// node that answers pings may still be cut off from its peers.
    pub(super) async fn answer_before_hedge<T>(
        &self,
        address: &str,
        limit: Duration,
        deadline: Instant,
        attempt: impl Future<Output = T>,
    ) -> Option<T> {
        let half = deadline.saturating_duration_since(Instant::now()) / 2;
        tokio::select! {
            biased;
            ended = attempt => Some(ended),
            _ = timeout(half, self.silence(address, limit)) => None,
        }
    }

    /// Returns when the node has sent nothing for `limit`, although it was pinged after half of that time.
    pub(super) async fn silence(&self, address: &str, limit: Duration) {
        let half = SECOND_LOOK.max(limit / 2);
        loop {
            let since = tokio::time::Instant::now();
            let is_alive = || {
                let open = self.pool.established(address);
                open.is_some_and(|open| open.has_answered_since(since) || open.has_transferred_within(limit))
            };
            sleep(half).await;
            if is_alive() {
                continue;
            }
            if timeout(half, self.ping(address, limit)).await.is_err() {
                sleep(SECOND_LOOK).await;
            }
            if !is_alive() {
                return;
            }
        }
    }

    /// Never ends if there is no connection yet.
    async fn ping(&self, address: &str, limit: Duration) {
        let Some(open) = self.pool.established(address) else { return std::future::pending().await };
        open.ping(limit).await;
    }
}
