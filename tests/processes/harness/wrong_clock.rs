//! A node whose clock is wrong.

use std::time::Duration;

use starling_proto::control::InjectedFaults;
use tokio::task::JoinHandle;

use crate::{Cluster, eventually};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the fault is renewed. A node drops its faults after ten seconds without a renewal.
const CONFIRM_EVERY: Duration = Duration::from_secs(2);

/// A guard that keeps a node's clock wrong. The fault ends a few seconds after the guard is dropped.
pub struct WrongClock(JoinHandle<()>);

impl Drop for WrongClock {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Cluster {
    /// Sets the clock of a node ahead. The node must run with `--chaos`. This first waits until the node has compared
    /// its clock with its peers, if it has any.
    pub async fn set_clock_ahead(&self, index: usize, by: Duration) -> WrongClock {
        let control = self.control(index).await.unwrap();
        eventually("the node has compared its clock with its peers'", || async {
            let metrics = control.metrics(CALL_TIMEOUT).await.map_err(|error| error.to_string())?;
            let knows_enough = metrics.clock.is_some() || self.size() == 1;
            if knows_enough { Ok(()) } else { Err("it knows too few of them".to_owned()) }
        })
        .await;
        let clock_ms = i64::try_from(by.as_millis()).unwrap();
        let wrong = InjectedFaults { clock_ms, ..InjectedFaults::default() };
        control.inject_faults(Some(wrong.clone()), CALL_TIMEOUT).await.unwrap();
        WrongClock(tokio::spawn(async move {
            loop {
                tokio::time::sleep(CONFIRM_EVERY).await;
                control.inject_faults(Some(wrong.clone()), CALL_TIMEOUT).await.unwrap();
            }
        }))
    }
}
