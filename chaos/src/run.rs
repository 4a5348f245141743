//! Runs an experiment from start to verdict.

use std::collections::BTreeSet;
use std::str::FromStr as _;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::future::OptionFuture;
use starling_client::{ControlClient, Error};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::settings::AnySetting;
use starling_proto::build_id;
use starling_proto::control::SettingsChange;
use starling_recorder::{Convergence, RangeWorkload, Recorder, StrictWorkload, VerdictError, retry_until};
use tokio::time::{MissedTickBehavior, interval, sleep_until};

use crate::bank::Bank;
use crate::experiment::{Experiment, Levels, Target, Workload};
use crate::healing::HEALING_LIMIT;
use crate::injection::InjectionLog;
use crate::load::{Load, LoadOptions, keys, strict_options};
use crate::metrics::{Metrics, SecondStats};
use crate::monitor::Monitor;
use crate::nemesis::Nemesis;
use crate::outcome::{FORMAT, Judgement, Outcome, Sample};
use crate::plan::{FaultSchedule, NodeNumber};
use crate::program::{Event, Program};
use crate::tables::TableWorkload;
use crate::test_cluster::{BUCKET, TestCluster};
use crate::{ChaosError, preflight};

/// The progress of an experiment, for a live display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    pub stage: Stage,
    pub elapsed: Duration,
    /// Nodes by their [`NodeTimeline::label`](crate::outcome::NodeTimeline::label).
    pub nodes: Vec<(String, Sample)>,
    /// Descriptions of the active faults.
    pub active_faults: Vec<String>,
    /// Descriptions of the faults that have started since the last report.
    pub new_faults: Vec<String>,
    /// Requests in the last complete second.
    pub latest: SecondStats,
    /// The bucket of the experiment in an existing cluster, as arguments of the CLI. Its keys stay there if the experiment
    /// is aborted.
    pub bucket: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Starting,
    Running,
    /// All faults have ended, and replicas converge.
    Healing,
    /// Every key is read on every node.
    Judging,
    /// One of several regions is destroyed under load.
    Destroying,
}

impl Progress {
    pub(crate) fn at(stage: Stage) -> Progress {
        Progress {
            stage,
            elapsed: Duration::ZERO,
            nodes: Vec::new(),
            active_faults: Vec::new(),
            new_faults: Vec::new(),
            latest: SecondStats::default(),
            bucket: None,
        }
    }
}

/// Checks the options and the existing nodes. Changes nothing on the nodes.
///
/// # Errors
/// [`ChaosError::InvalidExperiment`].
pub async fn check(experiment: &Experiment) -> Result<(), ChaosError> {
    experiment.check()?;
    preflight::check(experiment, &experiment.plan()).await
}

/// Runs an experiment until its duration has passed, its program has ended or `stop` completes. Calls `show` each second, and
/// `show_event` for the program. Leaves existing nodes as they were found, even if the future is dropped.
///
/// # Errors
/// [`ChaosError`] if there is no verdict. A broken promise is not an error.
pub async fn run(
    experiment: &Experiment,
    stop: impl Future<Output = ()>,
    mut show: impl FnMut(Progress),
    mut show_event: impl FnMut(&Event),
) -> Result<Outcome, ChaosError> {
    experiment.check()?;
    if let Some(regions) = experiment.regions {
        return Box::pin(crate::regions::run(experiment, regions, stop, show)).await;
    }
    let plan = experiment.plan();
    let mut stop = std::pin::pin!(stop);
    show(Progress::at(Stage::Starting));
    let cluster = tokio::select! {
        cluster = TestCluster::prepare(experiment, &plan) => Arc::new(cluster?),
        () = &mut stop => return Err(ChaosError::Interrupted),
    };
    let _release = cluster.release_on_drop();
    let run = Run::new(experiment, &plan, &cluster).await?;
    let load = run.start_load().await?;
    let mut monitor = run.monitor().await?;
    // Report `Running` before the first fault, because ctrl-C during `Starting` ends the experiment without a verdict.
    show(run.progress(Stage::Running));
    let mut program = match &experiment.program[..] {
        [] => None,
        words => Some(Program::start(words, &cluster, &plan, run.injection_log.clone()).await?),
    };
    let nemesis = Nemesis::start(&plan, &cluster, &run.recorder, &run.injection_log, experiment.workload);
    let interrupted = tokio::select! {
        () = run.monitor_until_end(&mut monitor, &mut show) => false,
        () = Box::pin(run.back_up()) => unreachable!("the backup runs until the experiment ends"),
        Some(()) = OptionFuture::from(program.as_mut().map(|program| program.follow(&mut show_event))) => false,
        () = &mut stop => true,
    };

    let program = OptionFuture::from(program.map(|program| program.finish(&mut show_event))).await;
    nemesis.request_stop();
    show(run.progress(Stage::Healing));
    load.stop().await;
    // Read the metrics before healing, so that the report ends when the load ends.
    let (seconds, strict, unanswered) = (run.metrics.seconds(), run.metrics.strict(), run.metrics.unanswered());
    nemesis.join().await?;
    if !interrupted && program.is_none() {
        run.injection_log.note_missed_steps();
    }
    let judgement = run.judge(&mut show).await?;
    let left_behind = run.clean_up(&judgement).await;
    let Monitor { timelines: node_timelines, forecasts, .. } = monitor;
    Ok(Outcome {
        format: FORMAT,
        build: build_id().to_owned(),
        began_at: run.started_at,
        experiment: experiment.clone(),
        injections: run.injection_log.entries(),
        plan: plan.clone(),
        interrupted,
        seconds,
        strict,
        unanswered,
        forecasts,
        node_timelines,
        lags: Vec::new(),
        destruction: None,
        kept: (!judgement.is_clean()).then(|| cluster.keep_data()),
        left_behind,
        program,
        judgement,
    })
}

/// A running experiment.
struct Run<'a> {
    experiment: &'a Experiment,
    plan: &'a FaultSchedule,
    cluster: &'a TestCluster,
    levels: Levels,
    recorder: Recorder,
    ranges: Option<Arc<RangeWorkload>>,
    bank: Option<Arc<Bank>>,
    tables: Option<Arc<TableWorkload>>,
    metrics: Arc<Metrics>,
    injection_log: InjectionLog,
    bucket: BucketName,
    started: Instant,
    /// Seconds since 1970.
    started_at: u64,
}

impl<'a> Run<'a> {
    async fn new(
        experiment: &'a Experiment,
        plan: &'a FaultSchedule,
        cluster: &'a Arc<TestCluster>,
    ) -> Result<Run<'a>, ChaosError> {
        let recorder = Recorder::default();
        let started_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let is_own = experiment.target == Target::Own;
        if !is_own {
            // Existing nodes may have a short `reap_after`, so tombstone GC may run during the experiment.
            recorder.allow_tombstone_gc();
        }
        // In an existing cluster, use a new bucket each time. Otherwise the checker would report the values of an
        // earlier experiment as written by nobody.
        let bucket = if is_own { BUCKET.to_owned() } else { format!("{BUCKET}-{started_at}") };
        if experiment.workload == Workload::Strict {
            recorder.add_strict_workload(strict_options(bucket.clone()));
        }
        let bucket = BucketName::from_str(&bucket).expect("letters and digits are a name");
        let bucket = bucket.with_type(experiment.workload.bucket_type());
        let ranges = if experiment.workload.has_ranges() {
            let client = cluster.client().await?;
            Some(Arc::new(Box::pin(RangeWorkload::create(&client, bucket.clone(), &recorder)).await?))
        } else {
            None
        };
        let bank = if experiment.workload == Workload::Bank {
            let client = cluster.client().await?;
            Some(Arc::new(Box::pin(Bank::open(&client, bucket.clone())).await?))
        } else {
            None
        };
        let tables = if experiment.workload == Workload::Tables {
            let create = TableWorkload::create(Arc::clone(cluster), recorder.clone(), bucket.as_str().to_owned());
            Some(Arc::new(Box::pin(create).await?))
        } else {
            None
        };
        let started = Instant::now();
        Ok(Run {
            experiment,
            plan,
            cluster,
            levels: experiment.levels()?,
            recorder,
            metrics: Arc::new(Metrics::new(started)),
            injection_log: InjectionLog::new(plan, started),
            bucket,
            ranges,
            bank,
            tables,
            started,
            started_at,
        })
    }

    /// See [`LoadOptions::colocated_with`].
    fn colocated_with(&self) -> Vec<NodeNumber> {
        let members = (1..=self.plan.nodes).map(NodeNumber);
        if self.experiment.split_clients { members.collect() } else { Vec::new() }
    }

    async fn start_load(&self) -> Result<Load, ChaosError> {
        let options = LoadOptions {
            bucket: self.bucket.clone(),
            workload: self.experiment.workload,
            levels: self.levels,
            regions: 1,
            rate: self.experiment.rate,
            colocated_with: self.colocated_with(),
            ranges: self.ranges.clone(),
            bank: self.bank.clone(),
            tables: self.tables.clone(),
            metrics: Arc::clone(&self.metrics),
        };
        Ok(Load::start(self.cluster, &self.recorder, options).await?)
    }

    async fn monitor(&self) -> Result<Monitor<'a>, ChaosError> {
        let keys = match (self.recorder.strict_workload(), &self.bank) {
            // Only nodes know the partition of an item, so the forecast for a table uses a sample of the ring.
            (Some(strict), _) if self.tables.is_none() => strict.present_keys(),
            (_, Some(bank)) => bank.keys(),
            (_, None) => keys(&self.bucket, self.experiment.workload),
        };
        Ok(Monitor::new(self.cluster, self.cluster.ring().await?, keys, self.levels, self.colocated_with()))
    }

    /// Never returns.
    async fn back_up(&self) {
        if let Some(bank) = &self.bank {
            bank.backup.follow(self.cluster).await;
        }
        std::future::pending().await
    }

    /// Samples the nodes each second until the duration of the experiment has passed.
    async fn monitor_until_end(&self, monitor: &mut Monitor<'_>, show: &mut impl FnMut(Progress)) {
        let mut seconds = interval(Duration::from_secs(1));
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let end = self.started + self.experiment.duration();
        let mut reported = BTreeSet::new();
        loop {
            tokio::select! {
                () = sleep_until(end.into()) => return,
                _ = seconds.tick() => {}
            }
            let nodes = monitor.sample(|| self.injection_log.second()).await;
            let new_faults = self.injection_log.new_faults(self.plan, &mut reported);
            let active_faults = self.injection_log.active_faults(self.plan);
            show(Progress { nodes, active_faults, new_faults, ..self.progress(Stage::Running) });
        }
    }

    fn progress(&self, stage: Stage) -> Progress {
        let bucket = (self.experiment.target != Target::Own).then(|| self.bucket.as_arguments());
        Progress { elapsed: self.started.elapsed(), latest: self.metrics.latest(), bucket, ..Progress::at(stage) }
    }

    /// Heals the nodes and checks the history.
    ///
    /// # Errors
    /// [`ChaosError::NoVerdict`].
    async fn judge(&self, show: &mut impl FnMut(Progress)) -> Result<Judgement, ChaosError> {
        let no_verdict =
            |error: ChaosError| ChaosError::NoVerdict { reason: error.to_string(), dir: self.cluster.keep_data() };
        let mut exited = self.cluster.exited_nodes().await.map_err(no_verdict)?;
        let judgement = match self.cluster.heal(&exited).await {
            Ok(()) => {
                show(self.progress(Stage::Judging));
                self.check_history().await
            }
            Err(error) => Err(error),
        };
        // A node that exits now, without any fault, is a failure in itself. It may also explain an error above.
        exited.extend(self.cluster.exited_nodes().await.map_err(no_verdict)?);
        exited.sort_unstable();
        exited.dedup();
        let exited: Vec<String> = exited.iter().map(ToString::to_string).collect();
        add_failures(judgement, &exited).map_err(no_verdict)
    }

    async fn check_history(&self) -> Result<Judgement, ChaosError> {
        let members = retry_until(Instant::now() + HEALING_LIMIT, || self.cluster.members()).await;
        let (client, members) =
            members.map_err(|error| ChaosError::TimedOut(format!("a node returned the members ({error})")))?;
        if let Some(tables) = &self.tables {
            Box::pin(tables.read_all_items()).await?;
        }
        let deadline = Instant::now() + HEALING_LIMIT;
        let verdict = self.recorder.verdict(&client, &members, Convergence::Unaided, deadline).await?;
        let mut judgement = Judgement::from(&verdict);
        judgement.untested = self.tables.as_deref().map(TableWorkload::untested).unwrap_or_default();
        if let Some(ranges) = &self.ranges {
            judgement.add_ranges(&ranges.finish(&client).await?);
        }
        if let Some(bank) = &self.bank {
            bank.judge(self.cluster, &client, &mut judgement).await;
        }
        Ok(judgement)
    }

    /// Deletes the keys and indexes of the experiment from an existing cluster, unless a failure has to be analysed. Returns the
    /// bucket if keys are left.
    async fn clean_up(&self, judgement: &Judgement) -> Option<String> {
        if self.experiment.target == Target::Own {
            return None;
        }
        let is_clean = judgement.is_clean() && self.delete_all_keys().await.is_ok();
        (!is_clean).then(|| self.bucket.to_string())
    }

    async fn delete_all_keys(&self) -> Result<(), ChaosError> {
        if let Some(tables) = &self.tables {
            return Box::pin(tables.delete()).await;
        }
        let client = self.cluster.client().await?;
        let (locks, strict) = (client.locks(self.bucket.as_str())?, self.recorder.strict_workload());
        let strict_keys: Vec<ObjectKey> = strict.iter().flat_map(StrictWorkload::keys).collect();
        if let Some(ranges) = &self.ranges {
            ranges.drop_indexes(&client).await.map_err(Error::into_details)?;
        }
        let recorder = self.ranges.as_deref().map_or(&self.recorder, RangeWorkload::recorder);
        let accounts = self.bank.as_deref().map(Bank::all_keys).unwrap_or_default();
        if self.bank.is_some() {
            let changes = [(AnySetting::FEED.to_owned(), None)].into();
            let control =
                ControlClient::connect_first_over(&*self.cluster.network(), &self.cluster.addresses()).await?;
            control.change_settings(SettingsChange { bucket: self.bucket.clone(), changes }, HEALING_LIMIT).await?;
        }
        for key in recorder.keys().into_iter().chain(strict_keys).chain(accounts) {
            if key.bucket().properties().holds_locks() {
                // Only a released lock can be deleted.
                let guard = locks.lock(key.key().clone()).await.map_err(Error::into_details)?;
                guard.release().await.map_err(Error::into_details)?;
            }
            client.bucket_named(key.bucket().clone()).delete(key.key().clone()).await?;
        }
        Ok(())
    }
}

/// Extends the judgement with two failures that the checker cannot see: nodes that exited on their own, and a cluster
/// that did not recover after the faults ended.
pub(crate) fn add_failures(
    judgement: Result<Judgement, ChaosError>,
    exited: &[String],
) -> Result<Judgement, ChaosError> {
    let mut judgement = match judgement {
        Err(_) if !exited.is_empty() => Judgement::without_data(),
        Err(error @ (ChaosError::TimedOut(_) | ChaosError::Verdict(VerdictError::NoAnswer { .. }))) => {
            let mut judgement = Judgement::without_data();
            judgement.add_not_recovered(&error.to_string());
            judgement
        }
        judgement => judgement?,
    };
    exited.iter().for_each(|node| judgement.add_exited_node(node));
    Ok(judgement)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn no_answer() -> Result<Judgement, ChaosError> {
        let (action, reason) = ("read the copy of a single node".to_owned(), "connection refused".to_owned());
        Err(VerdictError::NoAnswer { action, reason }.into())
    }

    #[test]
    fn a_healed_cluster_that_does_not_answer_breaks_a_promise() {
        for result in [no_answer(), Err(ChaosError::TimedOut("n2 had ended its faults".to_owned()))] {
            let judgement = add_failures(result, &[]).unwrap();
            assert!(!judgement.passed && !judgement.has_recovered(), "{judgement:?}");
        }
        assert!(add_failures(Err(ChaosError::Interrupted), &[]).is_err(), "this says nothing about the nodes");
    }

    #[test]
    fn a_node_that_exited_on_its_own_is_reported_even_if_the_others_do_not_answer() {
        let judgement = add_failures(no_answer(), &["n2".to_owned()]).unwrap();
        assert!(!judgement.passed && judgement.has_recovered(), "{judgement:?}");
        assert!(judgement.violations[0].what.starts_with("n2 exited on its own"), "{judgement:?}");
    }
}
