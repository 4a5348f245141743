//! Keeps the faults of a node up to date.
//!
//! A node loses its faults when it restarts, and it cannot receive any while it is paused. So a task resends the faults
//! periodically.

use std::sync::Arc;
use std::time::Duration;

use starling_client::{ClientError, ControlClient};
use starling_proto::control::InjectedFaults;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::address_book::AddressBook;
use crate::test_cluster::REQUEST_TIMEOUT;

/// How often the faults are resent. A node drops its faults after ten seconds without a renewal.
const REPEAT_INTERVAL: Duration = Duration::from_millis(500);

/// The faults of one node.
pub struct FaultSync {
    wanted: watch::Sender<InjectedFaults>,
    /// The faults that the node has confirmed.
    applied: watch::Receiver<InjectedFaults>,
}

impl FaultSync {
    /// `tasks` runs the task that sends the faults.
    pub fn start(tasks: &mut JoinSet<()>, network: Arc<AddressBook>, address: String) -> FaultSync {
        let (wanted, wanted_receiver) = watch::channel(InjectedFaults::default());
        let (applied_sender, applied) = watch::channel(InjectedFaults::default());
        tasks.spawn(send_repeatedly(network, address, wanted_receiver, applied_sender));
        FaultSync { wanted, applied }
    }

    /// Changes the faults. A running node applies them at once.
    pub fn update(&self, change: impl FnOnce(&mut InjectedFaults)) {
        self.wanted.send_modify(change);
    }

    /// The faults that the node should have, also while it is down.
    pub fn wanted(&self) -> InjectedFaults {
        self.wanted.borrow().clone()
    }

    pub fn subscribe(&self) -> watch::Receiver<InjectedFaults> {
        self.wanted.subscribe()
    }

    pub fn applied(&self) -> InjectedFaults {
        self.applied.borrow().clone()
    }

    pub fn is_up_to_date(&self) -> bool {
        *self.applied.borrow() == *self.wanted.borrow()
    }
}

async fn send_repeatedly(
    network: Arc<AddressBook>,
    address: String,
    mut wanted: watch::Receiver<InjectedFaults>,
    applied: watch::Sender<InjectedFaults>,
) {
    loop {
        if let Ok(control) = ControlClient::connect_over(&*network, &address).await {
            loop {
                let faults = wanted.borrow_and_update().clone();
                match control.inject_faults(Some(faults.clone()), REQUEST_TIMEOUT).await {
                    Ok(_) => drop(applied.send_replace(faults)),
                    // The node runs without `--chaos`, so it will never accept faults.
                    Err(ClientError::Invalid(_)) => return,
                    Err(_) => break,
                }
                tokio::select! {
                    changed = wanted.changed() => if changed.is_err() { return },
                    () = tokio::time::sleep(REPEAT_INTERVAL) => {}
                }
            }
        }
        applied.send_replace(InjectedFaults::default());
        tokio::time::sleep(REPEAT_INTERVAL).await;
    }
}
