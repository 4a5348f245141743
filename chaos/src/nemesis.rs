//! Injects the planned faults. Faults of one [`FaultKind`] follow each other, while faults of different kinds overlap.
//!
//! A fault that cannot be injected is logged and not repeated.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use starling_core::change::Change;
use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_proto::control::{InjectedFaults, LinkFault, LostTraffic};
use starling_recorder::Recorder;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use crate::ChaosError;
use crate::disk_loss::{DiskLossGate, DiskLossPermit};
use crate::experiment::Workload;
use crate::fault::FaultKind;
use crate::healing::HEALING_LIMIT;
use crate::injection::{InjectionLog, TOO_LATE};
use crate::plan::{Action, FaultSchedule, NodeNumber, Step};
use crate::test_cluster::{ProcessState, TestCluster};

/// The running fault tasks, one for each [`FaultKind`].
pub struct Nemesis {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Nemesis {
    pub fn start(
        plan: &FaultSchedule,
        cluster: &Arc<TestCluster>,
        recorder: &Recorder,
        log: &InjectionLog,
        workload: Workload,
    ) -> Nemesis {
        // The definitions of indexes are strict keys too.
        let has_strict_keys = workload.is_strict() || workload.has_ranges();
        let (stop, stopped) = watch::channel(false);
        let disk_loss = DiskLossGate::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(watch_recovery(disk_loss.clone(), Arc::clone(cluster), has_strict_keys, stopped.clone()));
        for kind in FaultKind::ALL {
            let injector = Injector {
                cluster: Arc::clone(cluster),
                recorder: recorder.clone(),
                log: log.clone(),
                disk_loss: disk_loss.clone(),
                stopped: stopped.clone(),
            };
            let steps = plan.steps.iter().cloned().enumerate().filter(|(_, step)| step.action.fault().kind() == kind);
            tasks.spawn(injector.run(steps.collect()));
        }
        Nemesis { stop, tasks }
    }

    /// Ends active faults and starts no new ones.
    pub fn request_stop(&self) {
        self.stop.send_replace(true);
    }

    /// Waits for actions that must be completed, such as a change of the ring.
    ///
    /// # Errors
    /// [`ChaosError::Panicked`].
    pub async fn join(mut self) -> Result<(), ChaosError> {
        while let Some(result) = self.tasks.join_next().await {
            result?;
        }
        Ok(())
    }
}

async fn watch_recovery(
    disk_loss: DiskLossGate,
    cluster: Arc<TestCluster>,
    has_strict_keys: bool,
    mut stopped: watch::Receiver<bool>,
) {
    tokio::select! {
        () = disk_loss.watch_recovery(&cluster, has_strict_keys) => {}
        _ = stopped.wait_for(|is_stopped| *is_stopped) => {}
    }
}

/// Injects the faults of one kind.
struct Injector {
    cluster: Arc<TestCluster>,
    recorder: Recorder,
    log: InjectionLog,
    disk_loss: DiskLossGate,
    stopped: watch::Receiver<bool>,
}

impl Injector {
    async fn run(mut self, steps: Vec<(usize, Step)>) {
        for (number, step) in steps {
            let (from, until) = (Duration::from_millis(step.from_ms), Duration::from_millis(step.until_ms));
            self.wait_until(from).await;
            let permit = self.prepare(&step.action, until).await;
            if *self.stopped.borrow() {
                return;
            }
            // Ring changes are carried out late rather than not at all, because later steps depend on them.
            let is_late = self.log.elapsed() >= until && step.action.fault().kind() != FaultKind::Ring;
            let problem = match permit {
                Err(error) => Some(error.to_string()),
                Ok(_) if is_late => Some(TOO_LATE.to_owned()),
                Ok(permit) => {
                    self.inject(number, &step.action, permit, until).await.err().map(|error| error.to_string())
                }
            };
            if let Some(problem) = problem {
                self.log.note_problem(number, problem);
            }
        }
    }

    /// Waits until this time of the experiment, or until it is stopped.
    async fn wait_until(&mut self, elapsed: Duration) {
        tokio::select! {
            () = sleep_until(self.log.instant(elapsed).into()) => {}
            _ = self.stopped.wait_for(|is_stopped| *is_stopped) => {}
        }
    }

    /// Checks that the nodes have joined, and waits for permission if the action destroys a disk.
    ///
    /// # Errors
    /// [`ChaosError::NotJoined`]; [`ChaosError::PreviousDiskNotRecovered`] if no permission is granted by `until`.
    async fn prepare(&mut self, action: &Action, until: Duration) -> Result<Option<DiskLossPermit>, ChaosError> {
        let has_joined = |node: &NodeNumber| self.cluster.process(*node) != ProcessState::Absent;
        if !matches!(action, Action::Join { .. } | Action::Partition { .. }) && !action.nodes().iter().all(has_joined) {
            return Err(ChaosError::NotJoined);
        }
        let (node, until) = match action {
            Action::Wipe { node } => (*node, until),
            // A replacement waits longer for permission, because later steps need the new node.
            Action::Replace { node, .. } => (*node, until + HEALING_LIMIT),
            _ => return Ok(None),
        };
        let (cluster, disk_loss) = (Arc::clone(&self.cluster), self.disk_loss.clone());
        tokio::select! {
            permit = disk_loss.acquire(&cluster, node) => permit.map(Some),
            () = self.wait_until(until) => Err(ChaosError::PreviousDiskNotRecovered),
        }
    }

    async fn inject(
        &mut self,
        step: usize,
        action: &Action,
        permit: Option<DiskLossPermit>,
        until: Duration,
    ) -> Result<(), ChaosError> {
        self.log.note_start(step);
        let result = self.carry_out(action, permit, until).await;
        match result {
            Err(ChaosError::NotInjected) => self.log.withdraw_start(step),
            _ => self.log.note_end(step),
        }
        result
    }

    /// Carries out the action from start to end, including the recovery of the node.
    async fn carry_out(
        &mut self,
        action: &Action,
        permit: Option<DiskLossPermit>,
        until: Duration,
    ) -> Result<(), ChaosError> {
        let cluster = Arc::clone(&self.cluster);
        match action {
            Action::Kill { .. } | Action::KillZone { .. } => {
                try_join_all(action.nodes().into_iter().map(|node| cluster.kill(node))).await?;
                self.wait_until(until).await;
                try_join_all(action.nodes().into_iter().map(|node| cluster.start(node))).await.map(drop)
            }
            Action::Pause { .. } | Action::PauseZone { .. } => {
                try_join_all(action.nodes().into_iter().map(|node| cluster.pause(node))).await?;
                self.wait_until(until).await;
                try_join_all(action.nodes().into_iter().map(|node| cluster.resume(node))).await.map(drop)
            }
            Action::Wipe { node } => {
                self.lose_disk(*node, permit, Recorder::replaced_disk).await?;
                cluster.start(*node).await?;
                cluster.wait_until_rebuilt(*node).await
            }
            Action::Partition { side } => {
                let others: Vec<NodeNumber> = cluster.numbers().filter(|number| !side.contains(number)).collect();
                let pairs = || side.iter().flat_map(|one| others.iter().map(|other| (*one, *other)));
                let set = |is_active| pairs().for_each(|(one, other)| cluster.cut_link(one, other, is_active));
                self.inject_into_nodes(&cluster.numbers().collect::<Vec<_>>(), until, set).await
            }
            Action::Delay { node, ms } => {
                self.degrade_links(*node, until, LinkFault { delay: Duration::from_millis(*ms), loss: 0 }).await
            }
            Action::Loss { node, of_thousand } => {
                self.degrade_links(*node, until, LinkFault { delay: Duration::ZERO, loss: *of_thousand }).await
            }
            Action::Silence { node, one_way } => {
                let lost = if *one_way { LostTraffic::Answers } else { LostTraffic::All };
                cluster.silence_connections(*node, lost).await?;
                // An empty link fault adds no delay. It only marks the links as faulty in the report.
                self.degrade_links(*node, until, LinkFault::default()).await
            }
            Action::DiskFull { node } => {
                self.inject_into_node(*node, until, |faults, is_active| faults.disk_full = is_active).await
            }
            Action::SlowDisk { node, ms } => {
                let delay = Duration::from_millis(*ms);
                let set = |faults: &mut InjectedFaults, is_active| {
                    faults.slow_disk = if is_active { delay } else { Duration::ZERO }
                };
                self.inject_into_node(*node, until, set).await
            }
            Action::Clock { node, ms } => {
                let set = |faults: &mut InjectedFaults, is_active| faults.clock_ms = if is_active { *ms } else { 0 };
                self.inject_into_node(*node, until, set).await
            }
            Action::Join { node } => {
                cluster.start(*node).await?;
                self.join(*node, Vec::new()).await
            }
            Action::Leave { node } => {
                let name = cluster.name(*node).clone();
                let has_left = |layout: &Layout| layout.member_named(&name).is_none();
                cluster.change_ring(&[Change::Leave(name.clone())], has_left).await?;
                cluster.wait_until_empty(*node).await?;
                cluster.kill(*node).await?;
                cluster.set_absent(*node);
                Ok(())
            }
            Action::Replace { node, by } => {
                self.lose_disk(*node, permit, Recorder::lost_disk).await?;
                cluster.set_absent(*node);
                cluster.start(*by).await?;
                self.join(*by, vec![Change::Remove(cluster.name(*node).clone())]).await
            }
            Action::Repair { node } => cluster.repair(*node).await.map(drop),
            Action::CutRegion { .. } | Action::KillRegion { .. } | Action::DestroyRegion { .. } => {
                unreachable!("the plan of one cluster has no faults of regions")
            }
        }
    }

    async fn degrade_links(&mut self, node: NodeNumber, until: Duration, way: LinkFault) -> Result<(), ChaosError> {
        let cluster = Arc::clone(&self.cluster);
        let set = |is_active: bool| cluster.degrade_links(node, is_active.then_some(way));
        self.inject_into_nodes(&cluster.numbers().collect::<Vec<_>>(), until, set).await
    }

    async fn inject_into_node(
        &mut self,
        node: NodeNumber,
        until: Duration,
        set: impl Fn(&mut InjectedFaults, bool),
    ) -> Result<(), ChaosError> {
        let cluster = Arc::clone(&self.cluster);
        let set = |is_active| cluster.update_faults(node, |faults| set(faults, is_active));
        self.inject_into_nodes(&[node], until, set).await
    }

    /// Sets the fault, waits until its planned end, and removes it.
    ///
    /// # Errors
    /// If the nodes have not applied the fault by its planned end: [`ChaosError::NotInjected`] for a single node, and
    /// [`ChaosError::TimedOut`] for several, of which some may have applied it.
    async fn inject_into_nodes(
        &mut self,
        nodes: &[NodeNumber],
        until: Duration,
        set: impl Fn(bool),
    ) -> Result<(), ChaosError> {
        let cluster = Arc::clone(&self.cluster);
        set(true);
        let was_applied = tokio::select! {
            () = cluster.wait_until_applied(nodes) => true,
            () = self.wait_until(until) => *self.stopped.borrow(),
        };
        self.wait_until(until).await;
        set(false);
        match nodes {
            _ if was_applied => Ok(()),
            [_] => Err(ChaosError::NotInjected),
            _ => Err(ChaosError::TimedOut("all affected nodes had applied the fault".to_owned())),
        }
    }

    async fn lose_disk(
        &self,
        node: NodeNumber,
        permit: Option<DiskLossPermit>,
        record: fn(&Recorder, NodeId),
    ) -> Result<(), ChaosError> {
        let permit = permit.expect("`prepare` waits for a permit if the action costs a disk");
        self.cluster.kill(node).await?;
        let result = self.cluster.wipe(node).await;
        // Record the loss even after an error, because some data may already be gone.
        record(&self.recorder, permit.node_id);
        permit.disk_was_lost(&self.recorder);
        result
    }

    async fn join(&self, node: NodeNumber, other_changes: Vec<Change>) -> Result<(), ChaosError> {
        let name = self.cluster.name(node).clone();
        let mut changes = vec![Change::Join { name: name.clone(), weight: 1 }];
        changes.extend(other_changes);
        self.cluster.change_ring(&changes, |layout| layout.member_named(&name).is_some()).await
    }
}
