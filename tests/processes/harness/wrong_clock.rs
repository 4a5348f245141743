//! A node whose clock is wrong.

use std::time::Duration;

use starling_proto::control::InjectedFaults;
use tokio::task::JoinHandle;

use crate::{Cluster, eventually};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A node ends faults that are not confirmed for ten seconds.
const CONFIRM_EVERY: Duration = Duration::from_secs(2);

/// The clock of a node is wrong until this is dropped, and for some seconds after that.
pub struct WrongClock(JoinHandle<()>);

impl Drop for WrongClock {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Cluster {
    /// Sets the clock of a node ahead. The node has to be started with `--chaos`, and to know the clocks of its peers if
    /// it has any.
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
