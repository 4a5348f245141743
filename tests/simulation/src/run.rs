//! One run: create the cluster, inject faults while clients work, heal everything, and check the result.
//! [`Simulation::run`] has these steps in order.
//!
//! In a run with regions, each region is a [`Simulation`] and takes the same steps (`regions.rs`).

mod backups;
mod cluster_setup;
mod consumers;
mod convergence;
mod faults;
mod final_checks;
mod indexes;
mod late_attempts;
mod missed_settings;
mod operator;
mod regions;
mod restored_copies;
mod ring_changes;
mod scale;
mod settings_sync;
mod strict;
mod supervision;
mod tables;
mod timeline;
mod transactions;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use starling_core::change::Change;
use starling_core::name::BucketName;
use starling_core::settings::Registers;
use starling_proto::control::SettingsChange;
use starling_proto::zone_delays::ZoneDelays;
use starling_storage::MemoryDisk;

use crate::kernel::host::Process;
use crate::kernel::network::{HostId, Network, NetworkHandle};
use crate::kernel::rng::{self, rng_for};
use crate::kernel::time::{self, SimTime, TICK};
use crate::name_service::NameService;
use crate::names::{DirectoryNames, Names};
use crate::observer::{MessageObserver, RegionObservers};
use crate::panics;
use crate::scale::TrafficCounter;
use crate::scenario::Scenario;
use crate::server::Server;
use crate::transcript::Transcript;
use crate::verdict::{Evidence, RunOutcome, Verdict};
use crate::witness::{Invariant, Ledger, RollbackDetection, Witness};
use crate::workload::{
    self, ConsumerCopy, IndexClient, OperationLog, StrictClient, StrictLog, TypedClient, TypedContexts, TypedLog,
    WorkloadClient,
};

pub use cluster_setup::buckets;
use operator::OperatorState;
use supervision::Supervision;

/// Operations that are still running this long after the load count as hanging.
const LAST_OPERATIONS: Duration = Duration::from_secs(30);
/// A task of the operator counts as hanging after this time. The final checks send hundreds of requests one after another.
const OPERATOR_TASK: Duration = Duration::from_secs(60);

/// A cluster with its clients, its operator and the faults that are injected.
pub struct Simulation {
    scenario: Arc<Scenario>,
    names: Arc<Names>,
    now: SimTime,
    network: Network,
    name_service: NameService,
    servers: Vec<Server>,
    supervision: Vec<Supervision>,
    clients: Vec<Process>,
    /// The copy of each bucket's consumer.
    consumers: BTreeMap<&'static str, ConsumerCopy>,
    operator: Option<Process>,
    operator_state: OperatorState,
    shared: Arc<Mutex<SharedState>>,
    operations: OperationLog,
    typed_log: TypedLog,
    typed_contexts: TypedContexts,
    strict_log: StrictLog,
    bank_log: workload::BankLog,
    witness: Arc<Mutex<Witness>>,
    transcript: Transcript,
    traffic: Option<TrafficCounter>,
    /// The next event is the last element.
    schedule: Vec<FaultEvent>,
    /// Indexes in `scenario.faults`.
    active_faults: BTreeSet<usize>,
    /// The names of the faults that had an effect, with one entry for each injection.
    injected: Vec<&'static str>,
    /// Copies of disks that will be restored later, with the time of the copy.
    disk_copies: BTreeMap<usize, (SimTime, MemoryDisk)>,
    disk_losses: BTreeMap<usize, Vec<DiskLoss>>,
    /// Members that are lost for good. At the end of the run, their machines start as new nodes.
    dead_members: BTreeSet<usize>,
    final_checks_passed: bool,
    /// The other regions. They advance with each tick of this region, and their own lists are empty.
    others: Vec<Simulation>,
    on_violation: Option<Box<dyn Fn(Invariant)>>,
}

/// What watches and prints one cluster.
struct Watchers {
    names: Arc<Names>,
    witness: Arc<Mutex<Witness>>,
    transcript: Transcript,
    /// Only the traffic of a large cluster is counted.
    traffic: Option<TrafficCounter>,
}

/// Shared with the tasks of the clients and the operator.
#[derive(Default)]
struct SharedState {
    cluster_created: Option<Result<(), String>>,
    /// Ring changes that the operator still has to propose, in this order.
    ring_changes: VecDeque<Vec<Change>>,
    /// Setting changes that the operator still has to send, each with the node to send it to.
    setting_changes: VecDeque<(HostId, SettingsChange)>,
    /// Each change with the node that has acknowledged it.
    acknowledged_settings: Vec<(HostId, BucketName, Registers)>,
    /// Set if the operator has undone settings since the last change was sent. That change may be undone too.
    are_settings_undone: bool,
    settings_sync: Option<settings_sync::SyncCall>,
    finished_clients: usize,
    /// Whether every read of the latest round succeeded.
    all_keys_read: bool,
    /// The result of [`Simulation::run_operator`].
    operator_result: Option<Result<(), String>>,
}

/// The start or end of an injected fault.
struct FaultEvent {
    at: SimTime,
    is_start: bool,
    /// Index in `scenario.faults`.
    fault: usize,
}

/// A disk was replaced by a new one or by an old copy of itself.
#[derive(Debug, Clone, Copy)]
pub struct DiskLoss {
    pub at: SimTime,
    /// Writes after this time are lost. Zero for a new disk.
    pub rolled_back_to: SimTime,
    pub is_new: bool,
    /// Whether other nodes can notice the loss.
    pub detection: RollbackDetection,
}

impl Watchers {
    fn of_each(scenarios: &[Scenario], transcript: &Transcript) -> Vec<Watchers> {
        let directories = DirectoryNames::default();
        let names: Vec<Arc<Names>> =
            scenarios.iter().map(|scenario| Arc::new(Names::new(scenario, Arc::clone(&directories)))).collect();
        let ledger = Arc::new(Mutex::new(Ledger::new(Arc::clone(&names[0]))));
        let each = scenarios.iter().zip(names).map(|(scenario, names)| {
            let transcript = transcript.of_region(scenario.region_number());
            let witness = Witness::new(Arc::clone(&names), Arc::clone(&ledger), scenario, transcript.clone());
            let traffic = scenario.is_large().then(|| TrafficCounter::new(scenario.nodes));
            Watchers { names, witness: Arc::new(Mutex::new(witness)), transcript, traffic }
        });
        each.collect()
    }

    fn observer(&self) -> MessageObserver {
        MessageObserver::new(
            Arc::clone(&self.names),
            Arc::clone(&self.witness),
            self.transcript.clone(),
            self.traffic.clone(),
        )
    }
}

impl Simulation {
    /// Takes the scenario of a single cluster, or one scenario for each region.
    pub fn new(scenarios: &[Scenario], transcript: &Transcript) -> Simulation {
        let first = &scenarios[0];
        panics::install_hook();
        rng::seed_system_rng(first.seed);
        time::start_simulation();
        let (watchers, rng) = (Watchers::of_each(scenarios, transcript), rng_for(first.seed, "network"));
        let networks = match &first.region {
            None => vec![Network::new(first.host_count(), rng, Box::new(watchers[0].observer()))],
            Some(region) => {
                let observers = RegionObservers::new(watchers.iter().map(Watchers::observer).collect());
                Network::of_regions(scenarios.len(), region.wan, rng, Box::new(observers))
            }
        };
        let contexts = TypedContexts::default();
        let mut clusters = scenarios.iter().zip(watchers).zip(networks).map(|((scenario, watchers), network)| {
            Simulation::of_cluster(scenario.clone(), watchers, network, Arc::clone(&contexts))
        });
        let mut simulation = clusters.next().expect("a run has a cluster");
        simulation.others = clusters.collect();
        simulation
    }

    /// Puts each host, also each client, into the region of its zone. No excuse for a failed request knows of this.
    pub fn stretch(&self, delays: ZoneDelays) {
        self.network.set_zone_delays(delays);
    }

    fn of_cluster(
        scenario: Scenario,
        watchers: Watchers,
        network: Network,
        typed_contexts: TypedContexts,
    ) -> Simulation {
        let Watchers { names, witness, transcript, traffic } = watchers;
        network.set_default_quality(scenario.link_quality);
        let name_service = NameService::default();
        let server =
            |index| Server::new(HostId(index), names.identity(HostId(index)).clone(), &scenario, &name_service);
        let mut simulation = Simulation {
            now: SimTime::default(),
            servers: (0..scenario.nodes).map(server).collect(),
            supervision: vec![Supervision::default(); scenario.nodes],
            clients: Vec::new(),
            consumers: BTreeMap::new(),
            operator: None,
            operator_state: OperatorState::default(),
            shared: Arc::default(),
            operations: OperationLog::default(),
            typed_log: TypedLog::default(),
            typed_contexts,
            strict_log: StrictLog::default(),
            bank_log: Default::default(),
            schedule: schedule(&scenario),
            active_faults: BTreeSet::new(),
            injected: Vec::new(),
            disk_copies: BTreeMap::new(),
            disk_losses: BTreeMap::new(),
            dead_members: BTreeSet::new(),
            final_checks_passed: false,
            others: Vec::new(),
            on_violation: None,
            scenario: Arc::new(scenario),
            names,
            network,
            name_service,
            witness,
            transcript,
            traffic,
        };
        for index in 0..simulation.servers.len() {
            simulation.observe_disk(index);
            simulation.start(index);
        }
        simulation
    }

    /// Calls `report` after each tick, once the witness has seen a violation.
    pub fn on_violation(&mut self, report: impl Fn(Invariant) + 'static) {
        self.on_violation = Some(Box::new(report));
    }

    pub fn run(mut self) -> Verdict {
        self.in_all_regions(Simulation::start_creating_cluster);
        if let Some(failure) = self.region_by_region(|region| region.wait_for_cluster().err()) {
            return self.finish(Some(failure));
        }
        self.in_all_regions(Simulation::start_operator);
        self.in_all_regions(Simulation::start_clients);
        self.run_until(self.scenario.load_end());
        self.in_all_regions(Simulation::heal);
        let failure = self
            .region_by_region(Simulation::wait_for_clients)
            .or_else(|| self.region_by_region(Simulation::wait_for_ring_changes))
            .or_else(|| self.finish_actions())
            .or_else(|| self.accept_lost_disks())
            .or_else(|| self.wait_for_convergence())
            .or_else(|| self.check_strict_keys())
            .or_else(|| self.region_by_region(Simulation::create_missing_indexes))
            .or_else(|| self.region_by_region(Simulation::read_until_converged))
            .or_else(|| self.region_by_region(Simulation::check_indexes))
            .or_else(|| self.region_by_region(Simulation::run_final_checks))
            .or_else(|| self.wait_for_handoff())
            .or_else(|| self.check_consumers())
            .or_else(|| self.send_late_attempt())
            .or_else(|| self.disturb_open_cut())
            .or_else(|| self.abandon_commit())
            .or_else(|| self.restore_from_copies())
            .or_else(|| self.roll_back_to_staggered_snapshots())
            .or_else(|| self.write_after_missed_setting());
        self.finish(failure)
    }

    fn start_clients(&mut self) {
        for client in 0..self.scenario.active_clients {
            let network = self.network.attach_process(self.scenario.client_host(client));
            let (scenario, operations) = (Arc::clone(&self.scenario), self.operations.clone());
            let (transcript, shared) = (self.transcript.clone(), Arc::clone(&self.shared));
            let process = Process::start(format!("c{}", client + 1));
            if client == 0 && self.scenario.has_consumers() {
                self.start_consumers(&process, &network);
            }
            let typed = (!scenario.typed_keys().is_empty()).then(|| {
                let (scenario, log, transcript) = (Arc::clone(&scenario), self.typed_log.clone(), transcript.clone());
                let contexts = Arc::clone(&self.typed_contexts);
                process.spawn(TypedClient { number: client, scenario, log, contexts, transcript }.run(network.clone()))
            });
            let strict = scenario.has_strict_client(client).then(|| {
                let (scenario, log, transcript) = (Arc::clone(&scenario), self.strict_log.clone(), transcript.clone());
                process
                    .spawn(StrictClient { number: client, scenario, network: network.clone(), log, transcript }.run())
            });
            let indexes = workload::has_indexes().then(|| {
                let (scenario, transcript) = (Arc::clone(&scenario), transcript.clone());
                process.spawn(IndexClient { number: client, scenario, transcript }.run(network.clone()))
            });
            let bank = (client == 0 && workload::has_backups()).then(|| {
                let (scenario, log, transcript) = (Arc::clone(&scenario), self.bank_log.clone(), transcript.clone());
                process.spawn(workload::Bank { scenario, network: network.clone(), log, transcript }.run())
            });
            process.spawn(async move {
                if client < scenario.plain_clients()
                    && let Some(client) =
                        WorkloadClient::connect(client, scenario, network, operations, transcript).await
                {
                    client.run().await;
                }
                for task in typed.or(strict).into_iter().chain(indexes).chain(bank) {
                    // The run reports a panic of the task.
                    drop(task.await);
                }
                lock(&shared).finished_clients += 1;
            });
            self.clients.push(process);
        }
    }

    fn run_until(&mut self, end: SimTime) {
        while self.now < end {
            self.tick();
        }
    }

    /// Advances the network and all processes by one tick.
    fn tick(&mut self) {
        self.in_all_regions(Simulation::apply_schedule);
        self.share_goals();
        self.network.deliver(self.now);
        self.in_all_regions(Simulation::run_processes);
        time::advance_to(self.now);
        self.in_all_regions(|region| (0..region.servers.len()).for_each(|index| region.supervise(index)));
        self.in_all_regions(Simulation::update_timeline);
        self.in_all_regions(Simulation::check_settings_sync);
        self.check_claims();
        let violated = |region: &Simulation| lock(&region.witness).violations.first().map(|first| first.invariant);
        if let Some(report) = &self.on_violation
            && let Some(invariant) = self.regions().find_map(violated)
        {
            report(invariant);
        }
    }

    fn apply_schedule(&mut self) {
        while let Some(event) = self.schedule.pop_if(|event| event.at <= self.now) {
            if event.is_start { self.start_fault(event.fault) } else { self.end_fault(event.fault) }
        }
    }

    fn run_processes(&mut self) {
        let (begin, end) = (self.now, self.now + TICK);
        for server in &mut self.servers {
            server.run_until(begin, end, self.network.is_idle(server.host, begin));
        }
        for (client, process) in self.clients.iter_mut().enumerate() {
            process.run_until(begin, end, self.network.is_idle(self.scenario.client_host(client), begin));
        }
        if let Some(operator) = &mut self.operator {
            operator.run_until(begin, end, self.network.is_idle(self.scenario.operator_host(), begin));
        }
        self.now = end;
    }

    /// Ends all faults that are not permanent, and starts every node that is down, except dead members.
    fn heal(&mut self) {
        while let Some(event) = self.schedule.pop() {
            if !self.scenario.faults[event.fault].fault.is_permanent() {
                self.end_fault(event.fault);
            }
        }
        self.transcript.note("fault", "everything is healed");
        for index in 0..self.servers.len() {
            self.supervision[index].paused = 0;
            self.servers[index].pause(false);
            self.supervision[index].down = usize::from(self.dead_members.contains(&index));
            self.start_unless_down(index);
        }
    }

    fn wait_for_clients(&mut self) -> Option<String> {
        let limit = self.now + LAST_OPERATIONS;
        while lock(&self.shared).finished_clients < self.scenario.active_clients {
            if self.now >= limit {
                return Some("a client's operation does not end".to_owned());
            }
            self.tick();
        }
        self.add_used_strict_keys();
        None
    }

    /// Runs the simulation until the operator has done a task. Returns the task's failure.
    fn run_operator<F>(&mut self, what: &str, task: impl FnOnce(NetworkHandle) -> F) -> Option<String>
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        self.transcript.note("op", what);
        let (task, shared) = (task(self.restart_operator()), Arc::clone(&self.shared));
        self.operator.insert(Process::start("op")).spawn(async move {
            let result = task.await;
            lock(&shared).operator_result = Some(result);
        });
        let limit = self.now + OPERATOR_TASK;
        while self.now < limit {
            self.tick();
            if let Some(result) = lock(&self.shared).operator_result.take() {
                return result.err();
            }
        }
        Some(format!("the operator {what}, and gets no answer"))
    }

    /// Ends the operator's process and connects a new one.
    fn restart_operator(&mut self) -> NetworkHandle {
        self.network.end_process(self.scenario.operator_host());
        self.operator = None;
        self.network.attach_process(self.scenario.operator_host())
    }

    fn finish(mut self, failure: Option<String>) -> Verdict {
        let mut outcomes = vec![self.shut_down(failure)];
        outcomes.extend(self.others.iter_mut().map(|other| other.shut_down(None)));
        // Count panics last, because a process can also panic while it is dropped.
        for panic in panics::recorded() {
            lock(&self.witness).report_violation(Invariant::Liveness, panic);
        }
        let evidence = self.regions().zip(outcomes).map(|(region, outcome)| Evidence {
            scenario: &region.scenario,
            names: &region.names,
            witness: lock(&region.witness),
            done: region.operations.all(),
            outcome,
        });
        let evidence: Vec<Evidence<'_>> = evidence.collect();
        Verdict::of(&evidence, &self.transcript)
    }

    fn shut_down(&mut self, failure: Option<String>) -> RunOutcome {
        self.check_serializability();
        self.check_whole_points();
        let (typed, strict) = (self.typed_log.take(), self.strict_log.take());
        for failure in failure.into_iter().chain(self.serves_from_lost_disk()) {
            lock(&self.witness).report_violation(Invariant::Liveness, failure);
        }
        let away: BTreeSet<usize> = (0..self.servers.len()).filter(|index| self.is_away(*index)).collect();
        (self.servers, self.clients, self.operator) = (Vec::new(), Vec::new(), None);
        RunOutcome {
            lost_disks: std::mem::take(&mut self.disk_losses),
            away,
            typed_operations: typed.operations,
            typed_requests: typed.requests,
            strict,
            injected_faults: std::mem::take(&mut self.injected),
            final_checks_passed: self.final_checks_passed,
            ended: self.now,
        }
    }
}

/// The starts and ends of all planned faults, sorted so that the earliest event is the last element.
fn schedule(scenario: &Scenario) -> Vec<FaultEvent> {
    let events = scenario.faults.iter().enumerate().flat_map(|(fault, scheduled)| {
        scheduled.active_intervals().into_iter().flat_map(move |(start, end)| {
            let event = |after, is_start| FaultEvent { at: scheduled.start + after, is_start, fault };
            [event(start, true), event(end, false)]
        })
    });
    let mut schedule: Vec<FaultEvent> = events.collect();
    schedule.sort_by_key(|event| Reverse((event.at, !event.is_start, event.fault)));
    schedule
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
