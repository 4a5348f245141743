//! The state of the background jobs. Each job reports here how much it has left, and what keeps it from finishing.
//! `status`, the metrics and the health checks read the state from here.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use starling_core::plural::plural;
use starling_core::progress::{BacklogHistory, HISTORY};
use starling_proto::repairs::{RepairBacklog, RepairJob};
use tokio::time::Instant;

use crate::runtime::lock;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    Repair(RepairJob),
    TombstoneGc,
    IndexBuild,
    TransactionSweep,
    TableCleanup,
    TableExpiry,
    TableRecovery,
    Census,
}

pub struct Jobs {
    began: Instant,
    backlogs: Mutex<BTreeMap<RepairJob, BacklogHistory>>,
    obstacles: Mutex<BTreeMap<Job, Obstacle>>,
}

struct Obstacle {
    cause: String,
    since: Instant,
    /// The time from the first report to the last. An obstacle ages only when the job reports it again.
    lasting: Duration,
}

impl Job {
    /// How long an obstacle may last before it is a problem.
    fn patience(self) -> Duration {
        match self {
            // These jobs report only obstacles that need an operator.
            Job::IndexBuild | Job::TransactionSweep | Job::TableRecovery => Duration::ZERO,
            Job::Repair(_) | Job::TombstoneGc | Job::TableCleanup | Job::TableExpiry | Job::Census => HISTORY,
        }
    }
}

impl Default for Jobs {
    fn default() -> Jobs {
        Jobs { began: Instant::now(), backlogs: Mutex::default(), obstacles: Mutex::default() }
    }
}

impl Jobs {
    /// Reports how much a repair has left. Finishing a partition clears the job's obstacle. A falling number of keys does not,
    /// because another peer may have received those keys.
    pub fn report_backlog(&self, job: RepairJob, left: u64) {
        let mut backlogs = lock(&self.backlogs);
        let backlog = backlogs.entry(job).or_default();
        if left < backlog.left() && !job.counts_keys() {
            self.report_obstacle(Job::Repair(job), None);
        }
        backlog.note(self.began.elapsed(), left);
    }

    /// Reports how an attempt has ended. `cause` is a sentence that calls the node "it", and is none after a success.
    pub fn report_obstacle(&self, job: Job, cause: Option<String>) {
        let mut obstacles = lock(&self.obstacles);
        let since = obstacles.remove(&job).map_or_else(Instant::now, |earlier| earlier.since);
        obstacles.extend(cause.map(|cause| (job, Obstacle { cause, since, lasting: since.elapsed() })));
    }

    /// Hides a job's obstacle while a new attempt makes progress. If that attempt fails too, the obstacle keeps its age.
    pub fn suspend_obstacle(&self, job: Job) {
        if let Some(obstacle) = lock(&self.obstacles).get_mut(&job) {
            obstacle.lasting = Duration::ZERO;
        }
    }

    /// See [`BacklogHistory::is_falling`].
    pub fn is_falling(&self, job: RepairJob) -> bool {
        lock(&self.backlogs).get(&job).is_none_or(|backlog| backlog.is_falling(self.began.elapsed()))
    }

    /// The backlog of each repair, even if it is empty.
    pub fn backlogs(&self) -> Vec<(RepairJob, RepairBacklog)> {
        let backlogs = lock(&self.backlogs);
        let obstacles = lock(&self.obstacles);
        let now = self.began.elapsed();
        let summary = |job: RepairJob| {
            let backlog = backlogs.get(&job)?;
            // A partition can take hours, so only an obstacle shows that a job for partitions stands still.
            let is_advancing =
                if job.counts_keys() { backlog.is_falling(now) } else { !obstacles.contains_key(&Job::Repair(job)) };
            Some(RepairBacklog::new(backlog.left(), if is_advancing { backlog.rate(now) } else { 0.0 }))
        };
        RepairJob::ALL.iter().map(|job| (*job, summary(*job).unwrap_or_default())).collect()
    }

    /// The jobs that are stuck or falling behind, each with the cause.
    pub fn problems(&self) -> BTreeMap<Job, String> {
        let mut problems = BTreeMap::new();
        // Only handoff knows its backlog exactly. An estimate can rise during a healthy repair, and a partition can take hours.
        if let Some(hints) =
            lock(&self.backlogs).get(&RepairJob::Handoff).filter(|it| it.is_behind(self.began.elapsed()))
        {
            let minutes = HISTORY.as_secs() / 60;
            let left = plural(hints.left(), "key");
            let cause = format!("handoff has {left} left, no fewer than {minutes} minutes ago");
            problems.insert(Job::Repair(RepairJob::Handoff), cause);
        }
        let obstacles = lock(&self.obstacles);
        let lasting = obstacles.iter().filter(|(job, obstacle)| obstacle.lasting >= job.patience());
        problems.extend(lasting.map(|(job, obstacle)| (*job, obstacle.cause.clone())));
        problems
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const REBUILD: Job = Job::Repair(RepairJob::Rebuild);

    #[tokio::test(start_paused = true)]
    async fn an_obstacle_is_a_problem_if_it_is_met_again_after_five_minutes_without_progress() {
        let jobs = Jobs::default();
        let fail = || jobs.report_obstacle(REBUILD, Some("n2 is silent".to_owned()));
        jobs.report_backlog(RepairJob::Rebuild, 9);
        fail();
        advance(HISTORY).await;
        assert!(jobs.problems().is_empty(), "the next attempt may be copying a large partition");
        fail();
        assert_eq!(jobs.problems(), BTreeMap::from([(REBUILD, "n2 is silent".to_owned())]));
        jobs.report_backlog(RepairJob::Rebuild, 8);
        fail();
        assert!(jobs.problems().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_rebuild_has_no_time_left_until_it_finishes_another_partition() {
        let jobs = Jobs::default();
        let time_left = || jobs.backlogs().into_iter().find(|(job, _)| *job == RepairJob::Rebuild)?.1.time_left();
        jobs.report_backlog(RepairJob::Rebuild, 9);
        advance(Duration::from_secs(2)).await;
        jobs.report_backlog(RepairJob::Rebuild, 8);
        jobs.report_obstacle(REBUILD, Some("n2 is silent".to_owned()));
        assert_eq!(time_left(), None);
        jobs.report_backlog(RepairJob::Rebuild, 7);
        assert_eq!(time_left(), Some(Duration::from_secs(7)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_suspended_obstacle_is_a_problem_again_at_the_next_failure() {
        let (jobs, job) = (Jobs::default(), Job::Repair(RepairJob::AntiEntropy));
        let fail = || jobs.report_obstacle(job, Some("n2 is silent".to_owned()));
        fail();
        advance(HISTORY).await;
        fail();
        jobs.suspend_obstacle(job);
        assert!(jobs.problems().is_empty());
        fail();
        assert_eq!(jobs.problems().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn keys_that_stand_still_for_a_minute_have_no_time_left() {
        let jobs = Jobs::default();
        for left in [90, 50, 50] {
            advance(Duration::from_secs(60)).await;
            jobs.report_backlog(RepairJob::Handoff, left);
        }
        assert_eq!(jobs.backlogs()[0].1.time_left(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn anti_entropy_is_judged_by_its_failures_and_not_by_its_estimates() {
        let (jobs, job) = (Jobs::default(), RepairJob::AntiEntropy);
        jobs.report_backlog(job, 100);
        jobs.report_obstacle(Job::Repair(job), Some("n2 is silent".to_owned()));
        advance(HISTORY).await;
        jobs.report_backlog(job, 900);
        assert!(jobs.problems().is_empty());
        jobs.report_backlog(job, 0);
        jobs.report_obstacle(Job::Repair(job), Some("n2 is silent".to_owned()));
        assert_eq!(jobs.problems().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_of_hints_that_grows_for_five_minutes_is_a_problem_until_it_has_shrunk() {
        let jobs = Jobs::default();
        jobs.report_backlog(RepairJob::Handoff, 100);
        advance(HISTORY).await;
        jobs.report_backlog(RepairJob::Handoff, 150);
        let causes = Vec::from_iter(jobs.problems().into_values());
        assert_eq!(causes, ["handoff has 150 keys left, no fewer than 5 minutes ago"]);
        advance(Duration::from_secs(10)).await;
        jobs.report_backlog(RepairJob::Handoff, 50);
        assert!(jobs.problems().is_empty());
        assert_eq!(jobs.backlogs()[0].1.time_left(), Some(Duration::from_secs(5)));
    }
}
