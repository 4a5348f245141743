//! An experiment on several regions. It has three parts:
//!
//! 1. Clients in all regions work on the same keys, while whole regions are cut off or killed.
//! 2. The links drain, and the checker compares the history of all clients with the replicas of each region (`judge.rs`).
//! 3. One region is destroyed under a new load (`destruction.rs`). This comes last, because it loses writes that the checker
//!    would report.
//!
//! `sampler.rs` records the nodes and the lag of the links all the time.

mod destruction;
mod judge;
mod sampler;

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::future::{join, try_join_all};
use starling_core::name::BucketName;
use starling_proto::build_id;
use starling_recorder::Recorder;
use tokio::sync::watch;

pub use self::destruction::Destruction;
use self::sampler::Sampler;
pub use self::sampler::{Lag, LagTimeline};
use crate::injection::InjectionLog;
use crate::links::Wan;
use crate::load::{CLIENTS, Load, LoadOptions};
use crate::metrics::Metrics;
use crate::outcome::{FORMAT, Judgement, Outcome};
use crate::plan::{Action, FaultSchedule, RegionNumber, Step};
use crate::test_cluster::{BUCKET, TestCluster};
use crate::{ChaosError, Experiment, Progress, Stage};

const ROUND_TRIP: Duration = Duration::from_millis(80);

/// A running experiment.
struct RegionsRun<'a> {
    experiment: &'a Experiment,
    plan: FaultSchedule,
    clusters: Vec<TestCluster>,
    wan: Wan,
    bucket: BucketName,
    recorder: Recorder,
    metrics: Arc<Metrics>,
    log: InjectionLog,
    stage: Cell<Stage>,
    is_interrupted: watch::Sender<bool>,
}

/// Like [`run`](crate::run()), for an experiment that was checked.
pub(crate) async fn run(
    experiment: &Experiment,
    regions: usize,
    stop: impl Future<Output = ()>,
    mut show: impl FnMut(Progress),
) -> Result<Outcome, ChaosError> {
    let mut stop = std::pin::pin!(stop);
    show(Progress::at(Stage::Starting));
    let run = tokio::select! {
        run = RegionsRun::start(experiment, regions) => run?,
        () = &mut stop => return Err(ChaosError::Interrupted),
    };
    let began_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut sampler = Sampler::new(&run).await?;
    show(Progress::at(Stage::Running));
    let interrupt = async {
        stop.await;
        run.is_interrupted.send_replace(true);
    };
    let result = tokio::select! {
        result = run.all_parts() => result,
        _ = join(sampler.sample_each_second(&mut show), interrupt) => unreachable!("sampling never ends"),
    };
    let (judgement, destruction) =
        result.map_err(|error| ChaosError::NoVerdict { reason: error.to_string(), dir: run.keep_data() })?;
    let interrupted = *run.is_interrupted.borrow();
    let mut seconds = run.metrics.seconds();
    // The charts go on while the links drain, although there are no requests then.
    seconds.resize_with(seconds.len().max(run.log.second()), Default::default);
    Ok(Outcome {
        format: FORMAT,
        build: build_id().to_owned(),
        began_at,
        experiment: experiment.clone(),
        plan: run.plan.clone(),
        injections: run.log.entries(),
        interrupted,
        seconds,
        strict: run.metrics.strict(),
        unanswered: run.metrics.unanswered(),
        forecasts: sampler.forecasts(),
        node_timelines: sampler.node_timelines(),
        lags: sampler.lags,
        destruction,
        kept: (!judgement.is_clean()).then(|| run.keep_data()),
        left_behind: None,
        program: None,
        judgement,
    })
}

impl<'a> RegionsRun<'a> {
    async fn start(experiment: &'a Experiment, regions: usize) -> Result<RegionsRun<'a>, ChaosError> {
        let plan = experiment.plan();
        let clusters = try_join_all((0..regions).map(|_| TestCluster::prepare(experiment, &plan))).await?;
        let wan = Wan::link(clusters.iter().map(TestCluster::addresses).collect(), ROUND_TRIP).await?;
        let bucket: BucketName = BUCKET.parse().expect("letters are a name");
        let started = Instant::now();
        Ok(RegionsRun {
            experiment,
            log: InjectionLog::new(&plan, started),
            plan,
            clusters,
            wan,
            bucket: bucket.with_type(experiment.workload.bucket_type()),
            recorder: recorder_of_regions(),
            metrics: Arc::new(Metrics::new(started)),
            stage: Cell::new(Stage::Running),
            is_interrupted: watch::Sender::new(false),
        })
    }

    async fn all_parts(&self) -> Result<(Judgement, Option<Destruction>), ChaosError> {
        let load = self.start_load().await?;
        for (number, step) in self.plan.steps.iter().enumerate() {
            if let Err(error) = self.inject(number, step).await {
                self.log.note_problem(number, error.to_string());
                break;
            }
        }
        self.wait_until(self.experiment.duration()).await;
        self.stage.set(Stage::Healing);
        load.stop().await;
        let mut judgement = self.judge().await?;
        // After a broken promise, the data of all regions is needed for the analysis.
        let may_destroy = judgement.is_clean() && !*self.is_interrupted.borrow();
        let destruction = match self.plan.steps.last().map(|step| &step.action) {
            Some(Action::DestroyRegion { region }) if may_destroy => {
                Some(self.destroy(self.plan.steps.len() - 1, *region, &mut judgement).await?)
            }
            _ => None,
        };
        Ok((judgement, destruction))
    }

    /// Each client stays in its region.
    async fn start_load(&self) -> Result<Load, ChaosError> {
        let places = self.clusters.iter().cycle().take(CLIENTS.next_multiple_of(self.clusters.len()));
        let clients = try_join_all(places.map(TestCluster::client)).await?;
        let options = LoadOptions {
            bucket: self.bucket.clone(),
            workload: self.experiment.workload,
            levels: self.experiment.levels()?,
            regions: self.clusters.len(),
            rate: self.experiment.rate,
            colocated_with: Vec::new(),
            ranges: None,
            bank: None,
            tables: None,
            metrics: Arc::clone(&self.metrics),
        };
        Ok(Load::of_clients(&clients, &self.recorder, options))
    }

    /// Carries out a cut or a kill. A fault that begins late still lasts as long as planned.
    async fn inject(&self, number: usize, step: &Step) -> Result<(), ChaosError> {
        let (Action::CutRegion { region } | Action::KillRegion { region }) = step.action else { return Ok(()) };
        self.wait_until(Duration::from_millis(step.from_ms)).await;
        if *self.is_interrupted.borrow() {
            return Ok(());
        }
        let until = self.log.elapsed() + Duration::from_millis(step.until_ms - step.from_ms);
        self.log.note_start(number);
        if matches!(step.action, Action::CutRegion { .. }) {
            self.wan.set_cut(region, true);
            self.wait_until(until).await;
            self.wan.set_cut(region, false);
        } else {
            let cluster = self.cluster(region);
            self.kill(region).await?;
            self.wait_until(until).await;
            for node in cluster.numbers() {
                cluster.start(node).await?;
            }
            cluster.wait_until_healthy().await?;
        }
        self.log.note_end(number);
        Ok(())
    }

    async fn kill(&self, region: RegionNumber) -> Result<(), ChaosError> {
        let cluster = self.cluster(region);
        for node in cluster.numbers() {
            cluster.kill(node).await?;
        }
        Ok(())
    }

    /// Waits until this time of the experiment, or until it is interrupted.
    async fn wait_until(&self, elapsed: Duration) {
        let mut is_interrupted = self.is_interrupted.subscribe();
        tokio::select! {
            () = tokio::time::sleep_until(self.log.instant(elapsed).into()) => {}
            _ = is_interrupted.wait_for(|is_interrupted| *is_interrupted) => {}
        }
    }

    fn regions(&self) -> impl Iterator<Item = (RegionNumber, &TestCluster)> {
        RegionNumber::all().zip(&self.clusters)
    }

    fn cluster(&self, region: RegionNumber) -> &TestCluster {
        &self.clusters[region.0 - 1]
    }

    fn keep_data(&self) -> String {
        self.clusters.iter().map(TestCluster::keep_data).collect::<Vec<_>>().join(", ")
    }
}

/// The quorums of two regions do not overlap.
fn recorder_of_regions() -> Recorder {
    let recorder = Recorder::default();
    recorder.assume_sloppy_quorums();
    recorder
}
