//! Ends all faults, and waits until the nodes have recovered.

use std::time::{Duration, Instant};

use starling_client::ClientError;
use starling_core::change::Change;
use starling_core::layout::Layout;
use starling_proto::conditions::ChaosMode;
use starling_proto::control::{InjectedFaults, NodeStanding, NodeStatus, RepairProgress, RepairScope};
use starling_recorder::retry_until;

use crate::ChaosError;
use crate::plan::NodeNumber;
use crate::test_cluster::{ProcessState, REQUEST_TIMEOUT, TestCluster, lock};

/// Timeout for each step of the cluster's own recovery, once all nodes are running.
pub const HEALING_LIMIT: Duration = Duration::from_secs(120);
pub const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The data that a node must still copy before it counts in all reads. A smaller backlog compares as less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Backlog {
    Partitions(u64),
    /// The node does not serve yet, so the amount is not known.
    Unknown,
}

impl Backlog {
    pub const NONE: Backlog = Backlog::Partitions(0);

    pub fn of(status: &NodeStatus) -> Backlog {
        match status.standing {
            NodeStanding::Serving => Backlog::Partitions(status.conditions().rebuilding_partitions),
            NodeStanding::Uninitialised
            | NodeStanding::Excluded(_)
            | NodeStanding::Failed(_)
            | NodeStanding::Stopping
            | NodeStanding::Left => Backlog::Unknown,
        }
    }

    fn plus(self, other: Backlog) -> Backlog {
        match (self, other) {
            (Backlog::Partitions(one), Backlog::Partitions(two)) => Backlog::Partitions(one + two),
            (Backlog::Unknown, _) | (_, Backlog::Unknown) => Backlog::Unknown,
        }
    }
}

impl TestCluster {
    /// Ends all faults, starts and resumes nodes, and waits until the cluster has recovered. `exited` are nodes that have exited on
    /// their own.
    pub async fn heal(&self, exited: &[NodeNumber]) -> Result<(), ChaosError> {
        for number in self.numbers() {
            self.update_faults(number, |faults| *faults = InjectedFaults::default());
            match self.process(number) {
                _ if exited.contains(&number) => self.start(number).await?,
                ProcessState::Absent | ProcessState::Running => {}
                ProcessState::Paused => self.resume(number).await?,
                ProcessState::Killed => self.start(number).await?,
            }
        }
        self.remove_lost_members().await?;
        for number in self.running() {
            self.wait_until(&format!("{number} had ended its faults"), || async {
                Ok(self.status(number).await?.conditions().chaos != ChaosMode::HasFaults)
            })
            .await?;
        }
        self.wait_until_settled(self.newest_version().await).await?;
        self.wait_until_healthy().await?;
        let layout = self.wait_for_layout().await?;
        for number in self.running() {
            if layout.member_named(self.name(number)).is_none() {
                self.wait_until_empty(number).await?;
            }
        }
        Ok(())
    }

    /// Removes members that are gone for good but are still in the layout, because their replacement failed.
    async fn remove_lost_members(&self) -> Result<(), ChaosError> {
        let layout = self.wait_for_layout().await?;
        let is_lost = |number: &NodeNumber| {
            self.process(*number) == ProcessState::Absent && layout.member_named(self.name(*number)).is_some()
        };
        for name in self.numbers().filter(is_lost).map(|number| self.name(number)) {
            self.change_ring(&[Change::Remove(name.clone())], |layout| layout.member_named(name).is_none()).await?;
        }
        Ok(())
    }

    async fn wait_for_layout(&self) -> Result<Layout, ChaosError> {
        let layout = retry_until(Instant::now() + HEALING_LIMIT, || self.layout()).await;
        layout.map_err(|error| ChaosError::TimedOut(format!("a node returned the layout ({error})")))
    }

    /// Waits until every member serves requests, is connected to all others, and has all its data.
    pub async fn wait_until_healthy(&self) -> Result<(), ChaosError> {
        self.wait_for_backlog("all members served requests and had all their data", || async {
            let layout = self.layout().await?;
            let backlog = |status: &NodeStatus| {
                let is_connected = status.connected.len() + 1 >= layout.members().len();
                if is_connected { Backlog::of(status) } else { Backlog::Unknown }
            };
            Ok(self.statuses(&layout).await?.iter().map(backlog).fold(Backlog::NONE, Backlog::plus))
        })
        .await
    }

    /// The status of each member.
    async fn statuses(&self, layout: &Layout) -> Result<Vec<NodeStatus>, ClientError> {
        let members = self.numbers().filter(|number| layout.member_named(self.name(*number)).is_some());
        futures::future::try_join_all(members.map(|member| self.status(member))).await
    }

    /// Repairs an existing cluster's own data, which the recorder does not check because it knows only the experiment's
    /// keys. Returns whether the repair was complete.
    pub async fn restore_other_data(&self) -> Result<bool, ChaosError> {
        if lock(&self.backend).is_own() {
            return Ok(true);
        }
        let statuses = self.statuses(&self.layout().await?).await?;
        let is_complete = |status: &NodeStatus| {
            Backlog::of(status) == Backlog::NONE && status.hints.iter().all(|hints| hints.count == 0)
        };
        if !statuses.iter().all(is_complete) {
            return Ok(false);
        }
        // If a lost disk held hints, no node knows that a write is missing. Only a full repair finds such a write.
        let members = self.numbers().filter(|number| self.process(*number) != ProcessState::Absent);
        let repairs = futures::future::try_join_all(members.map(|member| self.repair(member))).await?;
        Ok(repairs.iter().all(|repair| repair.failed.is_empty()))
    }

    /// Waits until a node that has left the ring holds no more data.
    pub async fn wait_until_empty(&self, number: NodeNumber) -> Result<(), ChaosError> {
        self.wait_until(&format!("{number} had handed over its data after it left"), || async {
            Ok(self.control(number).await?.transfers(REQUEST_TIMEOUT).await?.held == 0)
        })
        .await
    }

    /// Waits until a node with a new disk has copied all its data.
    pub async fn wait_until_rebuilt(&self, number: NodeNumber) -> Result<(), ChaosError> {
        let what = format!("{number} had copied all its data to the new disk");
        self.wait_for_backlog(&what, || async { Ok(Backlog::of(&self.status(number).await?)) }).await
    }

    /// Compares all data of a node with its peers, and waits for the result.
    pub async fn repair(&self, number: NodeNumber) -> Result<RepairProgress, ChaosError> {
        let deadline = Instant::now() + HEALING_LIMIT;
        // A node that restarts forgets the repair, so it is started again.
        let repair = retry_until(deadline, || async {
            let control = self.control(number).await?;
            let repair = control.repair(RepairScope { bucket: None, partition: None }, REQUEST_TIMEOUT).await?;
            while Instant::now() < deadline {
                match control.repair_progress(repair, REQUEST_TIMEOUT).await? {
                    Some(progress) if progress.is_over => return Ok(progress),
                    Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
                    None => break,
                }
            }
            Err(ChaosError::TimedOut(format!("{number} had compared all its data")))
        });
        repair.await
    }

    /// `what` completes the sentence "timed out before …".
    pub(crate) async fn wait_until<F>(&self, what: &str, is_true: impl Fn() -> F) -> Result<(), ChaosError>
    where
        F: Future<Output = Result<bool, ClientError>>,
    {
        let result = retry_until(Instant::now() + HEALING_LIMIT, || async {
            match is_true().await {
                Ok(true) => Ok(()),
                Ok(false) => Err("not yet".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        });
        result.await.map_err(|reason| ChaosError::TimedOut(format!("{what} ({reason})")))
    }

    /// Waits until nothing is left to copy. The timeout restarts whenever the backlog shrinks, because there may be
    /// much data.
    async fn wait_for_backlog<F>(&self, what: &str, backlog: impl Fn() -> F) -> Result<(), ChaosError>
    where
        F: Future<Output = Result<Backlog, ClientError>>,
    {
        let mut least = Backlog::Unknown;
        while least != Backlog::NONE {
            let before = least;
            let progress = retry_until(Instant::now() + HEALING_LIMIT, || async {
                match backlog().await {
                    Ok(now) if now < before => Ok(now),
                    Ok(_) => Err("no progress".to_owned()),
                    Err(error) => Err(error.to_string()),
                }
            });
            least = progress.await.map_err(|reason| ChaosError::TimedOut(format!("{what} ({reason})")))?;
        }
        Ok(())
    }
}
