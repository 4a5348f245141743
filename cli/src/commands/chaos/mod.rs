//! `starling chaos`: injects faults into real nodes under load, and checks the promises.

mod progress;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use clap::{Args, Subcommand};
use starling_admin::blob::Blob;
use starling_admin::names::natural;
use starling_admin::units::millis;
use starling_chaos::outcome::FORMAT;
use starling_chaos::{ChaosError, Experiment, Fault, Finding, Outcome, Stage, Target, Workload};
use starling_core::quorum::Level;
use starling_local::{ClusterView, LocalCluster, LocalError};
use starling_proto::zone_delays::ZoneDelays;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::args::{Global, parse_duration};
use crate::commands::chaos::progress::{Screen, show_event};
use crate::output::{FAILED, Failure, Kind, Out, UNDECIDED, json_line};
use crate::report::chaos::{ChaosReport, FaultScheduleReport, FaultsReport, LEFT_INDEXES, LEFT_TABLE};

const EXAMPLES: &str = "\
Examples:
  starling chaos run                       a minute of all faults on five nodes
  starling chaos run --duration 2m --faults kill,pause,partition --report out
  starling chaos run --seed 7 --dry-run    show the plan
  starling chaos run --local               the nodes of `local up -- --chaos`
  starling chaos run --containers n1,n2,n3
  starling chaos run --round-trip 80ms     one cluster in three regions
  starling chaos run --regions 2           cut, kill and destroy whole regions
  starling chaos run --faults kill,partition --seed 3 -- pytest tests/
  starling chaos list                      the faults and workloads
  starling chaos replay out                the same experiment again

Without --local and --containers, the experiment starts its own nodes and removes them afterwards. In the end it checks that no \
acknowledged write is lost, that deleted values stay deleted, and that replicas are equal. Exit code 1: a promise was broken, \
or acknowledged writes were lost that no promise covers. Exit code 4: there is no verdict.

A command after -- runs until it ends, beside the faults. It finds the cluster in STARLING_URLS (HTTP), STARLING_NODES (the CLI \
and Rust) and AWS_ENDPOINT_URL_DYNAMODB. Exit code 10: the command failed, although no promise was broken.";

/// The exit code if only the user's command has failed.
const COMMAND_FAILED: u8 = 10;

/// The results, for `replay` and `report`.
const REPORT: &str = "report.json";
const PAGE: &str = "index.html";

/// Inject faults into real nodes under load, and check whether promises are kept
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ChaosArgs {
    #[command(subcommand)]
    command: ChaosCommand,
}

#[derive(Debug, Subcommand)]
enum ChaosCommand {
    Run(RunArgs),
    /// List the faults and the workloads
    #[command(after_help = "Examples:\n  starling chaos list")]
    List,
    /// Run an earlier experiment again
    #[command(after_help = "Examples:\n  starling chaos replay out\n  starling chaos replay out --report again")]
    Replay {
        /// The directory of its report
        #[arg(value_name = "REPORT")]
        from: PathBuf,
        /// Write a report of this run to this directory
        #[arg(long, value_name = "DIR")]
        report: Option<PathBuf>,
    },
    /// Show an earlier verdict, and write its HTML report again
    #[command(after_help = "Examples:\n  starling chaos report out")]
    Report {
        /// The directory of the report
        dir: PathBuf,
    },
}

/// Run an experiment: inject faults under load, repair the nodes, and check the data
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
struct RunArgs {
    /// The number of members at the start
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(3..=32))]
    nodes: u16,
    /// Start this many linked clusters of --nodes each. The faults partition, kill and wipe then hit whole regions
    #[arg(long, value_name = "N", conflicts_with_all = ["local", "containers"])]
    regions: Option<usize>,
    /// Put the three zones this far apart, up to 200ms: 80ms, or 10ms,70ms,80ms. The faults kill, pause and partition
    /// are then the default, and hit whole zones
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["local", "containers", "regions"])]
    round_trip: Option<ZoneDelays>,
    /// Use the nodes of `starling local` instead of new nodes; DIR is the directory of that cluster, if it is not the
    /// default
    #[arg(long, value_name = "DIR", num_args = 0..=1, conflicts_with_all = ["nodes", "containers"])]
    local: Option<Option<PathBuf>>,
    /// Use the nodes in these containers on this machine: names, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with = "nodes")]
    containers: Vec<String>,
    /// How long faults are injected, or the time limit of a command [default: 1m, or 1h with a command]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// The faults, separated by commas: `starling chaos list` explains them [default: all; with --local,
    /// --containers or a command, the faults that change neither disks nor the ring]
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    faults: Vec<Fault>,
    /// The workload of the clients: set, register, counter, delete or mixed for plain values; counters, sets or maps
    /// for data types; strict for strict keys and locks; ordered or ordered-strict for ranges and indexes; bank for
    /// transactions; tables for DynamoDB's API
    #[arg(long, value_name = "WORKLOAD", default_value = "mixed")]
    workload: Workload,
    /// Replicas that have to answer a read
    #[arg(long, value_name = "LEVEL", default_value = "quorum")]
    r: Level,
    /// Replicas that have to store a write
    #[arg(long, value_name = "LEVEL", default_value = "quorum")]
    w: Level,
    /// How many of the replicas that answer a read have to be primaries [default: all of them]
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    pr: Level,
    /// How many of the replicas that store a write have to be primaries [default: all of them]
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    pw: Level,
    /// Let fallbacks count in quorums: more requests are answered, but reads can miss acknowledged writes
    #[arg(long, conflicts_with_all = ["pr", "pw"])]
    sloppy: bool,
    /// Keep only the last of concurrent values, by the nodes' clocks, instead of siblings
    #[arg(long)]
    last_write_wins: bool,
    /// Let a network partition cut off clients too; otherwise they reach both sides
    #[arg(long)]
    split_clients: bool,
    /// Requests per second of the experiment's own clients [default: 500, 100 with a command, or 10 with --round-trip]
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: Option<u32>,
    /// The seed of the plan: the same seed injects the same faults [default: random]
    #[arg(id = "plan", long = "seed", value_name = "N")]
    seed: Option<u64>,
    /// Write an HTML report and its data to this directory
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Only show the plan
    #[arg(long, conflicts_with = "report")]
    dry_run: bool,
    /// Your own command, such as a test suite; the faults last until it ends
    #[arg(last = true, value_name = "COMMAND")]
    program: Vec<String>,
}

pub async fn run(args: ChaosArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    if !global.nodes.is_empty() {
        return Err(Failure::usage("an experiment needs a whole cluster, and --node names only a part")
            .hint("use --local or --containers, or let the experiment start its own nodes"));
    }
    run_command(args, out).await.map_err(|failure| match failure.kind {
        // A local failure gets another exit code than 1, because here 1 means a broken promise.
        Kind::Failed => Failure { kind: Kind::Incomplete, ..failure },
        _ => failure,
    })
}

async fn run_command(args: ChaosArgs, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        ChaosCommand::List => out.print(&FaultsReport::all())?,
        ChaosCommand::Run(args) => {
            let experiment = args.experiment().await?;
            experiment.check().map_err(|impossible| Failure::usage(impossible.to_string()))?;
            if args.dry_run {
                starling_chaos::check(&experiment).await.map_err(|error| no_verdict(error, &experiment, None))?;
                out.print(&FaultScheduleReport::new(experiment.seed, experiment.duration(), experiment.plan()))?;
            } else {
                return run_experiment(&experiment, args.report.as_deref(), out).await;
            }
        }
        ChaosCommand::Replay { from, report } => {
            let Outcome { experiment, plan, .. } = read(&from)?;
            if !experiment.program.is_empty() {
                // The report may come from somebody else.
                return Err(Failure::usage("`replay` does not run the command that a report names")
                    .hint(format!("check it, and run it yourself: {}", Blob::of_text(&experiment.command()).line())));
            }
            experiment.check().map_err(|impossible| Failure::usage(impossible.to_string()))?;
            if plan != experiment.plan() {
                out.note(
                    "the report is from another build, which makes another plan from the same seed: the faults differ",
                );
            }
            return run_experiment(&experiment, report.as_deref(), out).await;
        }
        ChaosCommand::Report { dir } => {
            let outcome = read(&dir)?;
            let written = write(&dir, PAGE, starling_chaos::page(&outcome));
            return show_verdict(&outcome, &dir, written, out);
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl RunArgs {
    async fn experiment(&self) -> Result<Experiment, Failure> {
        let (target, nodes) = self.target().await?;
        let has_program = !self.program.is_empty();
        let faults: BTreeSet<Fault> = match (self.faults.as_slice(), self.regions) {
            ([], None) if self.round_trip.is_some() => Fault::OF_ZONES.into(),
            ([], None) => target.default_faults(has_program),
            ([], Some(_)) => Fault::OF_REGIONS.into(),
            (faults, _) => faults.iter().copied().collect(),
        };
        // The workloads use few keys, and a key takes only a few conflicting writes per second across regions.
        let default_rate = match (self.round_trip, has_program) {
            (Some(_), _) => 10,
            (None, true) => 100,
            (None, false) => 500,
        };
        let primaries = |level: Level| if self.sloppy { Level::SLOPPY } else { level };
        Ok(Experiment {
            // A small seed is easy to type.
            seed: self.seed.unwrap_or_else(|| rand::random_range(1..1_000_000)),
            target,
            nodes,
            regions: self.regions,
            round_trip: self.round_trip,
            duration_ms: millis(self.duration.unwrap_or(Duration::from_secs(if has_program { 3600 } else { 60 }))),
            faults,
            workload: self.workload,
            r: self.r.to_string(),
            pr: primaries(self.pr).to_string(),
            w: self.w.to_string(),
            pw: primaries(self.pw).to_string(),
            last_write_wins: self.last_write_wins,
            split_clients: self.split_clients,
            rate: self.rate.unwrap_or(default_rate),
            program: self.program.clone(),
        })
    }

    /// The nodes, and their number.
    async fn target(&self) -> Result<(Target, usize), Failure> {
        if let Some(dir) = &self.local {
            let dir = dir.clone().map_or_else(LocalCluster::default_dir, Ok)?;
            let missing = |error| match error {
                LocalError::NoCluster { dir } => Failure::usage(format!("there is no cluster in {}", dir.display()))
                    .hint("start one that allows faults: `starling local up -- --chaos`"),
                error => Failure { kind: Kind::Usage, ..Failure::from(error) },
            };
            let view = ClusterView::read(&dir).map_err(missing)?;
            if view.certs_dir().is_some() {
                let message = format!(
                    "the cluster in {} is secure: its nodes refuse --chaos, and an experiment does not log in",
                    view.dir().display()
                );
                return Err(Failure::usage(message).hint("without --local, the experiment starts its own nodes"));
            }
            return Ok((Target::Local(view.dir().to_owned()), starling_chaos::local_members(&view).await.len()));
        }
        let mut containers = self.containers.clone();
        containers.sort_by_key(|name| natural(name));
        Ok(match containers.len() {
            0 => (Target::Own, self.nodes.into()),
            nodes => (Target::Containers(containers), nodes),
        })
    }
}

/// A plan numbers its nodes from 1, but a local cluster has gaps after a node has left.
async fn note_numbers(target: &Target, out: &Out) {
    let Target::Local(dir) = target else { return };
    let Ok(view) = ClusterView::read(dir) else { return };
    let members = (1..).map(|number| format!("n{number}")).zip(starling_chaos::local_members(&view).await);
    let others = members.filter(|(planned, name)| planned != name.as_str());
    let others: Vec<String> = others.map(|(planned, name)| format!("its {planned} is {name}")).collect();
    if !others.is_empty() {
        out.warn(format!("the experiment numbers the members from 1: {}", others.join(", ")));
    }
}

async fn run_experiment(experiment: &Experiment, dir: Option<&Path>, out: &Out) -> Result<ExitCode, Failure> {
    note_numbers(&experiment.target, out).await;
    if let Some(dir) = dir {
        // Checks before the run that the report can be written, and that it overwrites no earlier report.
        if let Some(existing) = [REPORT, PAGE].into_iter().find(|name| dir.join(name).exists()) {
            return Err(Failure::usage(format!("{} already holds {existing}", dir.display()))
                .hint("use another directory, or remove this one"));
        }
        let wrong = |failure| Failure { kind: Kind::Usage, ..failure };
        let made =
            fs::create_dir_all(dir).map_err(|error| Failure::io(format_args!("create {}", dir.display()), &error));
        made.and_then(|()| write(dir, PAGE, String::new())).map_err(wrong)?;
        fs::remove_file(dir.join(PAGE)).map_err(|error| Failure::io("remove the test file", &error))?;
    }
    let (stage, interrupted) = (Cell::new(Stage::Starting), Cell::new(false));
    let mut screen = Screen::new(experiment, &interrupted, out);
    let is_redrawn = screen.is_redrawn();
    let mut interrupts = Interrupts::listen().map_err(|error| Failure::io("listen for ctrl-C", &error))?;
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let stopped = async { drop(stopped.await) };
    let outcome = tokio::select! {
        outcome = starling_chaos::run(experiment, stopped, |live| {
            stage.set(live.stage);
            screen.show(live);
        }, |event| show_event(event, out)) => outcome,
        () = wait_for_interrupts(&mut interrupts, stop, &stage, &interrupted, is_redrawn, out) => Err(ChaosError::Interrupted),
    };
    screen.clear()?;
    let outcome = outcome.map_err(|error| no_verdict(error, experiment, screen.bucket()))?;
    let Some(dir) = dir else { return verdict(&outcome, None, out) };
    let written = write(dir, REPORT, json_line(&outcome));
    show_verdict(&outcome, dir, written.and_then(|()| write(dir, PAGE, starling_chaos::page(&outcome))), out)
}

/// `bucket` is given if the cluster has other data too. The keys of the experiment may then still be there.
fn no_verdict(error: ChaosError, experiment: &Experiment, bucket: Option<&str>) -> Failure {
    let once_more = format!("this is no verdict on the promises; to try again: {}", experiment.command());
    let (failure, hint) = match error {
        ChaosError::InvalidExperiment(impossible) => return Failure::usage(impossible.to_string()),
        ChaosError::Interrupted => {
            let nodes = match experiment.target {
                Target::Own => "the nodes were removed",
                Target::Local(_) | Target::Containers(_) => "stopped nodes run again",
            };
            (format!("interrupted: nothing was judged; {nodes}"), None)
        }
        other => (other.to_string(), Some(once_more)),
    };
    let left = bucket.map(|bucket| format!("its keys may still be there: `starling delete-all {bucket}` deletes them"));
    let indexes = (bucket.is_some() && experiment.workload.has_ranges()).then(|| LEFT_INDEXES.to_owned());
    let table = (bucket.is_some() && experiment.workload == Workload::Tables).then(|| LEFT_TABLE.to_owned());
    let hint: Vec<String> = hint.into_iter().chain(left).chain(indexes).chain(table).collect();
    let failure = Failure::new(Kind::Incomplete, failure);
    if hint.is_empty() { failure } else { failure.hint(hint.join("; ")) }
}

/// The signals that end a process.
struct Interrupts([Signal; 3]);

impl Interrupts {
    fn listen() -> io::Result<Interrupts> {
        let [interrupt, terminate, hang_up] =
            [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal);
        Ok(Interrupts([interrupt?, terminate?, hang_up?]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate, hang_up] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hang_up.recv() => {}
        }
    }
}

/// The first ctrl-C ends the faults, and the data is then checked. Returns after the second ctrl-C, or after the first
/// if no fault has been injected yet.
async fn wait_for_interrupts(
    interrupts: &mut Interrupts,
    stop: tokio::sync::oneshot::Sender<()>,
    stage: &Cell<Stage>,
    interrupted: &Cell<bool>,
    is_redrawn: bool,
    out: &Out,
) {
    interrupts.next().await;
    interrupted.set(true);
    let remark = match stage.get() {
        Stage::Starting => return,
        Stage::Running => "interrupted: the faults end, and the data is checked; ctrl-C again ends it at once",
        Stage::Healing | Stage::Judging | Stage::Destroying => {
            "the data is being checked; ctrl-C again ends it without a verdict"
        }
    };
    // A redrawn view already shows this remark.
    if !is_redrawn {
        out.note(remark);
    }
    // If the receiver is gone, the faults have already ended.
    let _ = stop.send(());
    interrupts.next().await;
}

/// A report that cannot be written does not hide the verdict.
fn show_verdict(outcome: &Outcome, dir: &Path, written: Result<(), Failure>, out: &Out) -> Result<ExitCode, Failure> {
    let code = verdict(outcome, written.is_ok().then_some(dir), out)?;
    match (written, outcome.finding()) {
        (Err(failure), Finding::Lost | Finding::Broken | Finding::CommandFailed) => {
            out.fail(&failure);
            Ok(code)
        }
        (written, _) => written.map(|()| code),
    }
}

fn verdict(outcome: &Outcome, dir: Option<&Path>, out: &Out) -> Result<ExitCode, Failure> {
    let page = dir.map(|dir| dir.join(PAGE).display().to_string());
    out.print(&ChaosReport::new(outcome, page))?;
    Ok(match outcome.finding() {
        Finding::Kept => ExitCode::SUCCESS,
        Finding::Lost | Finding::Broken => FAILED.into(),
        Finding::CommandFailed => COMMAND_FAILED.into(),
        Finding::Nothing => UNDECIDED.into(),
    })
}

fn read(dir: &Path) -> Result<Outcome, Failure> {
    let path = dir.join(REPORT);
    let text = fs::read(&path).map_err(|error| {
        let failure = Failure::io(format_args!("read {}", path.display()), &error);
        Failure { kind: Kind::Usage, ..failure }
            .hint("`starling chaos run --report DIR` writes a report to a directory")
    })?;
    let outcome: Outcome = serde_json::from_slice(&text)
        .map_err(|error| Failure::failed(format!("{} is not a report of this build: {error}", path.display())))?;
    if outcome.format != FORMAT {
        let other = format!("{} is in format {}, and this build reads {FORMAT}", path.display(), outcome.format);
        return Err(Failure::failed(other).hint(format!("it was written by starling {}", outcome.build)));
    }
    Ok(outcome)
}

fn write(dir: &Path, name: &str, text: String) -> Result<(), Failure> {
    let path = dir.join(name);
    fs::write(&path, text).map_err(|error| Failure::io(format_args!("write {}", path.display()), &error))
}
