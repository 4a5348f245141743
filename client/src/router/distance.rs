//! Measures the [distance](starling_core::distance) of a node whose answers have all been slow. No request waits for this.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use starling_core::distance::PING_INTERVAL;
use starling_core::options::NoOptions;
use starling_proto::call_within;
use starling_proto::liveness::SILENCE;

use super::Router;
use crate::connection::{OpenConnection, lock};

impl Router {
    /// Measures a node that has answered the probe from the time `sent`, unless its distance is known. A distant node may
    /// lose every race against a hedge, so no request would ever measure it.
    pub(super) async fn measure_after_probe(self: &Arc<Self>, address: &str, sent: Instant) {
        let Some(connection) = self.pool.established(address).as_ref().map(Arc::downgrade) else { return };
        lock(&self.nodes).note_call(address, sent, Instant::now());
        if lock(&self.nodes).begin_pings(address) {
            measure_distance(Arc::downgrade(self), address.to_owned(), connection).await;
        }
    }
}

/// Ends after a few pings, after a failure, or when the client is dropped.
pub(super) async fn measure_distance(router: Weak<Router>, address: String, connection: Weak<OpenConnection>) {
    loop {
        tokio::time::sleep(PING_INTERVAL).await;
        let took = ping(&connection).await;
        if !router.upgrade().is_some_and(|router| lock(&router.nodes).note_ping(&address, took, Instant::now())) {
            return;
        }
    }
}

async fn ping(connection: &Weak<OpenConnection>) -> Option<Duration> {
    let connection = connection.upgrade()?;
    let _permit = connection.in_flight.try_acquire().ok()?;
    let sent = Instant::now();
    connection.layout(call_within(SILENCE), NoOptions {}).await.is_ok().then(|| sent.elapsed())
}
