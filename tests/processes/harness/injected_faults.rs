//! Faults that nodes inject themselves: wrong clocks, and cut links.

use std::time::Duration;

use starling_proto::control::InjectedFaults;
use tokio::task::JoinHandle;

use crate::{Cluster, eventually};

const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the faults are renewed. A node drops its faults after ten seconds without a renewal.
const CONFIRM_EVERY: Duration = Duration::from_secs(2);

/// A guard that renews a node's faults. They end a few seconds after the guard is dropped.
pub struct KeptFaults(JoinHandle<()>);

impl Drop for KeptFaults {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Cluster {
    /// Sets the clock of a node ahead. The node must run with `--chaos`. This first waits until the node has compared
    /// its clock with its peers, if it has any.
    pub async fn set_clock_ahead(&self, index: usize, by: Duration) -> KeptFaults {
        let control = self.control(index).await.unwrap();
        eventually("the node has compared its clock with its peers'", || async {
            let metrics = control.metrics(CALL_TIMEOUT).await.map_err(|error| error.to_string())?;
            let knows_enough = metrics.clock.is_some() || self.size() == 1;
            if knows_enough { Ok(()) } else { Err("it knows too few of them".to_owned()) }
        })
        .await;
        let clock_ms = i64::try_from(by.as_millis()).unwrap();
        self.keep_faulty(index, InjectedFaults { clock_ms, ..InjectedFaults::default() }).await
    }

    /// Drops all traffic between each of these pairs of nodes, which must run with `--chaos`.
    pub async fn cut_pairs(&self, pairs: &[[usize; 2]]) -> Vec<KeptFaults> {
        let mut kept = Vec::new();
        for index in 1..=self.size() {
            let others = pairs.iter().filter(|pair| pair.contains(&index)).flatten().filter(|other| **other != index);
            let cut_from = others.map(|other| self.address(*other).to_owned()).collect();
            kept.push(self.keep_faulty(index, InjectedFaults { cut_from, ..InjectedFaults::default() }).await);
        }
        kept
    }

    async fn keep_faulty(&self, index: usize, faults: InjectedFaults) -> KeptFaults {
        let control = self.control(index).await.unwrap();
        control.inject_faults(Some(faults.clone()), CALL_TIMEOUT).await.unwrap();
        KeptFaults(tokio::spawn(async move {
            loop {
                tokio::time::sleep(CONFIRM_EVERY).await;
                control.inject_faults(Some(faults.clone()), CALL_TIMEOUT).await.unwrap();
            }
        }))
    }
}
