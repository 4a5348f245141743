//! Waits out an outage of the cluster. A backup or a restore can take hours, and should outlast the restart of some nodes.

use std::time::{Duration, Instant};

use starling_client::Error;

/// How long the cluster may fail without a success in between.
pub(crate) const LONGEST_OUTAGE: Duration = Duration::from_secs(5 * 60);
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(crate) struct Outage {
    since: Option<Instant>,
}

impl Outage {
    /// Pauses before the next attempt.
    ///
    /// # Errors
    /// `error`, if no retry can fix it or the outage has lasted too long.
    pub async fn wait(&mut self, error: Error) -> Result<(), Error> {
        if !error.kind().is_temporary() || self.since.get_or_insert_with(Instant::now).elapsed() > LONGEST_OUTAGE {
            return Err(error);
        }
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }
}

/// Repeats an attempt until it succeeds, or [`Outage::wait`] gives up.
pub(crate) async fn retry_during_outages<T, F: Future<Output = Result<T, Error>>>(
    attempt: impl Fn() -> F,
) -> Result<T, Error> {
    let mut outage = Outage::default();
    loop {
        match attempt().await {
            Ok(answer) => return Ok(answer),
            Err(error) => outage.wait(error).await?,
        }
    }
}
