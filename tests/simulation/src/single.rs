//! Runs one seed. A process cannot switch back from simulated time, so each further run needs a process of its own.

use std::ops::RangeInclusive;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use rand::RngExt as _;
use starling_core::fault::{self, Fault};

use crate::arguments::{Reduction, SingleRun, Trace};
use crate::kernel::rng::rng_for;
use crate::logs::Logs;
use crate::names;
use crate::run::Simulation;
use crate::scenario::Scenario;
use crate::summary::Summary;
use crate::transcript::{KeyFilter, Transcript, Verbosity};
use crate::workload::{self, Sloppiness};

/// The deliberate faults that only counters, sets and maps can reveal.
const FAULTS_OF_DATA_TYPES: [Fault; 9] = [
    Fault::UpdateWithoutRead,
    Fault::DropExpiredAtOnce,
    Fault::RepeatIncrement,
    Fault::RepeatAddition,
    Fault::RemoveUnseen,
    Fault::RemoveOnlyHeld,
    Fault::RemoveWithoutRead,
    Fault::ForgetReset,
    Fault::SendSeveralDotsEarly,
];

/// The deliberate faults that only strict keys and locks can reveal.
const FAULTS_OF_STRICT_KEYS: [Fault; 16] = [
    Fault::TrustOmittedTombstones,
    Fault::MajorityInOneLayout,
    Fault::BallotWithoutEpoch,
    Fault::RestartEpochs,
    Fault::ForgetPromisesAtRestart,
    Fault::CountCopyAsVote,
    Fault::ForgetReceipts,
    Fault::CollectUnchosen,
    Fault::ForgetCollectedBallot,
    Fault::PrepareAcrossGc,
    Fault::VoteWhileRebuilding,
    Fault::DamagedIsAbsent,
    Fault::NeverClose,
    Fault::TakeLockEarly,
    Fault::DropReplacedEntries,
    // Plain keys can reveal this fault too, but strict keys have outdated index entries far more often.
    Fault::UncheckedCandidate,
];

/// The deliberate faults that only regions can reveal.
const FAULTS_OF_REGIONS: [Fault; 12] = [
    Fault::DrainBeforeShipped,
    Fault::WithholdDueTombstone,
    Fault::ShipAnyCopy,
    Fault::ShipAfterRemoval,
    Fault::IgnoreTicket,
    Fault::GcWithoutSurvey,
    Fault::SurveyOfQuorum,
    Fault::SurveyOnce,
    Fault::SurveyWithoutFence,
    Fault::CopyDueTombstone,
    Fault::NeverWaitForRegions,
    Fault::ShipAfterRollback,
];

/// The deliberate faults that only the operator's actions can reveal.
const FAULTS_OF_OPERATOR: [Fault; 7] = [
    Fault::EmptySeveralOldCopies,
    Fault::FeedIgnoresMode,
    Fault::ConfirmRunFromDisk,
    Fault::TrustEndedHistories,
    Fault::IgnoreCommitCount,
    Fault::IgnoreRunOfPosition,
    Fault::ShipAfterRollback,
];

/// The deliberate faults that only ordered buckets can reveal.
const FAULTS_OF_RANGES: [Fault; 7] = [
    Fault::IncompletePageAccepted,
    Fault::DeleteRangeFromQuorum,
    Fault::TrustOmittedTombstones,
    Fault::ShortRead,
    Fault::RangeFromOneCopy,
    Fault::DeleteChangedObject,
    Fault::RangeIgnoresIntent,
];

/// The deliberate faults that only secondary indexes can reveal.
const FAULTS_OF_INDEXES: [Fault; 5] = [
    Fault::DropNamedKey,
    Fault::CountUnbuiltIndex,
    Fault::UncheckedCandidate,
    Fault::DropReplacedEntries,
    Fault::UnindexedIntent,
];

/// The deliberate faults that show only, or far sooner, if fallbacks count.
const FAULTS_OF_SLOPPY_QUORUMS: [Fault; 6] = [
    Fault::FeedForgetsDeparted,
    Fault::CountFallbackNotFound,
    Fault::DropNamedKey,
    Fault::DeleteRangeFromQuorum,
    Fault::NoOwnCounter,
    Fault::DropMarkerUnseen,
];

/// The deliberate faults that only transactions can reveal.
const FAULTS_OF_TRANSACTIONS: RangeInclusive<Fault> = Fault::CheckWithoutIntent..=Fault::NeverSweep;

/// The deliberate faults that only tables can reveal.
const FAULTS_OF_TABLES: RangeInclusive<Fault> = Fault::DateRetryOnArrival..=Fault::VouchAfterCrash;

/// The deliberate faults that only whole restore points can reveal.
const FAULTS_OF_CUTS: RangeInclusive<Fault> = Fault::CutIgnoresIntents..=Fault::CutAcrossEpochs;

/// Returns whether the run has passed.
///
/// # Errors
/// If `--key` names a key that the run does not use.
pub fn run(arguments: &SingleRun) -> anyhow::Result<bool> {
    if let Some(fault) = arguments.fault {
        fault::switch_on(fault);
    }
    workload::set_ordered(arguments.is_ordered());
    workload::set_indexes(arguments.has_indexes());
    workload::set_transactions(arguments.has_transactions());
    workload::set_backups(arguments.has_backups());
    workload::set_tables(arguments.has_tables());
    workload::set_sloppiness(arguments.sloppiness());
    let scenarios = scenarios(arguments);
    let transcript = Transcript::new(verbosity(arguments), key_filter(arguments, &scenarios[0])?);
    if !arguments.json {
        scenarios.iter().for_each(|scenario| print!("{}", scenario.describe()));
        if workload::has_sloppy_buckets() {
            println!("  the buckets are sloppy");
        }
        if let Some(fault) = arguments.fault {
            println!("  deliberate fault: {fault}. {}", fault.mistake());
        }
    }
    if transcript.is_printed() {
        tracing::subscriber::set_global_default(Logs(transcript.clone())).expect("there is no other subscriber");
    }
    let mut simulation = Simulation::new(&scenarios, &transcript);
    if arguments.stretched {
        let delays = if rng_for(arguments.seed, "distances").random_bool(0.5) { "80ms" } else { "10ms,70ms,80ms" };
        simulation.stretch(delays.parse()?);
        if !arguments.json {
            println!("  round trips between the zones: {delays}");
        }
    }
    if arguments.until_violation {
        let seed = arguments.seed;
        simulation.on_violation(move |invariant| {
            print_json(&Summary::violated(seed, invariant));
            std::process::exit(1)
        });
    }
    let verdict = if arguments.has_tables() { simulation.run_tables() } else { simulation.run() };
    if arguments.json {
        print_json(&Summary::of(&scenarios, &verdict));
    } else {
        println!("\n{verdict}");
        println!(
            "{:.1} s simulated, {} checks by the witness, fingerprint {}",
            verdict.simulated.as_secs_f64(),
            verdict.witness_checks,
            verdict.fingerprint
        );
    }
    Ok(verdict.passed())
}

fn print_json(summary: &Summary) {
    println!("{}", serde_json::to_string(summary).expect("a summary is plain data"));
}

/// One scenario for each cluster.
fn scenarios(arguments: &SingleRun) -> Vec<Scenario> {
    let mut drawn = if arguments.has_regions() {
        Scenario::of_regions(arguments.seed)
    } else {
        vec![Scenario::from_seed(arguments.seed, arguments.is_strict())]
    };
    if arguments.has_operator() {
        Scenario::add_operator(&mut drawn);
    }
    if arguments.has_data_types() {
        drawn.iter_mut().for_each(|scenario| scenario.keys.extend(workload::typed_keys(arguments.seed)));
    }
    drawn.into_iter().map(|scenario| reduced(scenario, &arguments.reduction)).collect()
}

fn verbosity(arguments: &SingleRun) -> Verbosity {
    match arguments.trace {
        None => Verbosity::Silent,
        Some(Trace::Main) => Verbosity::Main,
        Some(Trace::All) => Verbosity::All,
    }
}

fn key_filter(arguments: &SingleRun, scenario: &Scenario) -> anyhow::Result<Option<KeyFilter>> {
    let Some(key) = arguments.key.clone() else { return Ok(None) };
    anyhow::ensure!(arguments.trace.is_some(), "--key selects lines of the transcript: add --trace (TRACE=1)");
    let keys: Vec<String> = scenario.keys.iter().map(names::key).collect();
    anyhow::ensure!(keys.contains(&key), "this run has no key {key}; it has {}", keys.join(" "));
    // The final checks use a bucket of their own.
    let others = keys.into_iter().chain(["exam/".to_owned()]).filter(|other| *other != key).collect();
    Ok(Some(KeyFilter { key, others }))
}

pub fn reduced(mut scenario: Scenario, reduction: &Reduction) -> Scenario {
    if let Some(only) = &reduction.only_faults {
        scenario.faults.retain(|scheduled| only.contains(&scheduled.number));
    }
    scenario.active_clients = reduction.clients.unwrap_or(scenario.clients).min(scenario.clients);
    scenario.active_operations = reduction.operations.unwrap_or(scenario.operations).min(scenario.operations);
    scenario
}

impl Reduction {
    pub fn flags(&self) -> Vec<String> {
        let list = |numbers: &[usize]| numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let faults = self.only_faults.as_ref().map(|only| match only.as_slice() {
            [] => "--only-faults".to_owned(),
            only => format!("--only-faults={}", list(only)),
        });
        let clients = self.clients.map(|clients| format!("--clients={clients}"));
        let operations = self.operations.map(|operations| format!("--operations={operations}"));
        faults.into_iter().chain(clients).chain(operations).collect()
    }
}

impl SingleRun {
    pub fn of(seed: u64, fault: Option<Fault>) -> SingleRun {
        SingleRun {
            seed,
            trace: None,
            key: None,
            fault,
            data_types: None,
            strict: None,
            regions: false,
            ordered: false,
            indexes: false,
            transactions: false,
            backups: false,
            tables: false,
            stretched: false,
            sloppy: false,
            operator: None,
            reduction: Reduction::default(),
            json: false,
            until_violation: false,
        }
    }

    pub fn has_regions(&self) -> bool {
        self.regions || self.fault.is_some_and(|fault| FAULTS_OF_REGIONS.contains(&fault))
    }

    pub fn is_ordered(&self) -> bool {
        self.ordered
            || self.fault.is_some_and(|fault| FAULTS_OF_RANGES.contains(&fault))
            || (self.has_transactions() && rng_for(self.seed, "ranges of transactions").random_bool(0.7))
    }

    pub fn has_indexes(&self) -> bool {
        self.indexes
            || self.fault.is_some_and(|fault| FAULTS_OF_INDEXES.contains(&fault))
            || (self.has_transactions() && rng_for(self.seed, "indexes of transactions").random_bool(0.5))
    }

    pub fn is_sloppy(&self) -> bool {
        self.sloppy || self.fault.is_some_and(|fault| FAULTS_OF_SLOPPY_QUORUMS.contains(&fault))
    }

    fn sloppiness(&self) -> Sloppiness {
        match (self.is_sloppy(), rng_for(self.seed, "sloppy buckets").random_bool(0.6)) {
            (false, _) => Sloppiness::FewRequests,
            (true, false) => Sloppiness::ManyRequests,
            (true, true) => Sloppiness::Buckets,
        }
    }

    pub fn has_transactions(&self) -> bool {
        self.transactions
            || self.has_backups()
            || self.fault.is_some_and(|fault| FAULTS_OF_TRANSACTIONS.contains(&fault))
    }

    pub fn has_backups(&self) -> bool {
        self.backups || self.fault.is_some_and(|fault| FAULTS_OF_CUTS.contains(&fault))
    }

    pub fn has_tables(&self) -> bool {
        self.tables || self.fault.is_some_and(|fault| FAULTS_OF_TABLES.contains(&fault))
    }

    pub fn is_strict(&self) -> bool {
        if self.has_transactions() {
            return true;
        }
        if self.has_regions() || self.has_tables() || self.operator == Some(true) {
            return false;
        }
        let for_fault = self.fault.map(|fault| FAULTS_OF_STRICT_KEYS.contains(&fault));
        self.strict
            .or(for_fault)
            .unwrap_or_else(|| self.data_types.is_none() && rng_for(self.seed, "strict").random_ratio(1, 8))
    }

    pub fn has_operator(&self) -> bool {
        let for_fault = self.fault.map(|fault| FAULTS_OF_OPERATOR.contains(&fault));
        !self.is_strict()
            && !self.has_tables()
            && self.operator.or(for_fault).unwrap_or_else(|| rng_for(self.seed, "operator").random_ratio(1, 5))
    }

    pub fn has_data_types(&self) -> bool {
        let for_fault = self.fault.map(|fault| FAULTS_OF_DATA_TYPES.contains(&fault));
        !self.is_strict()
            && !self.has_tables()
            && self.data_types.or(for_fault).unwrap_or_else(|| rng_for(self.seed, "data types").random_bool(0.5))
    }

    pub fn flags(&self) -> Vec<String> {
        let fault = self.fault.map(|fault| format!("--fault={fault}"));
        let all = [
            format!("--seed={}", self.seed),
            format!("--data-types={}", self.has_data_types()),
            format!("--strict={}", self.is_strict()),
            format!("--operator={}", self.has_operator()),
        ]
        .into_iter()
        .chain(self.regions.then(|| "--regions".to_owned()))
        .chain(self.ordered.then(|| "--ordered".to_owned()))
        .chain(self.indexes.then(|| "--indexes".to_owned()))
        .chain(self.transactions.then(|| "--transactions".to_owned()))
        .chain(self.backups.then(|| "--backups".to_owned()))
        .chain(self.tables.then(|| "--tables".to_owned()))
        .chain(self.stretched.then(|| "--stretched".to_owned()))
        .chain(self.sloppy.then(|| "--sloppy".to_owned()))
        .chain(fault);
        all.chain(self.reduction.flags()).collect()
    }

    /// # Errors
    /// If the process cannot be started. If it crashes, the summary says so.
    pub fn run_in_subprocess(&self) -> anyhow::Result<Summary> {
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let output = Command::new(program)
            .arg("run")
            .arg("--json")
            .args(self.until_violation.then_some("--until-violation"))
            .args(self.flags())
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .output()
            .context("cannot start a run")?;
        let last_line = String::from_utf8_lossy(&output.stdout).lines().last().unwrap_or_default().to_owned();
        Ok(serde_json::from_str(&last_line).unwrap_or_else(|_| {
            let errors = String::from_utf8_lossy(&output.stderr);
            let panic = errors.lines().find(|line| line.contains("panicked")).unwrap_or("no output");
            Summary::crashed(self.seed, &format!("crash: {panic}"))
        }))
    }
}
