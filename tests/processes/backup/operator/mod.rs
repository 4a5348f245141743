//! A random operator changes a cluster, backs it up and restores it. A command that exits with 0 must have told the truth.
//!
//! `plan.rs` turns a seed into steps, `site.rs` carries them out, and `model.rs` judges each restore. Each point that a backup
//! claims is also restored into a second cluster at once. `STARLING_BACKUP_SEEDS=7` repeats a run, and `1-100` searches.

mod model;
mod plan;
mod site;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, future};

use starling_admin::units::{moment, wall_time};
use starling_core::wall::WallTime;
use starling_tests::{Cluster, PATIENT_NODES, Process, eventually, short_or_soak};

use self::model::{Claim, Key, Model};
use self::plan::{ALL_GRANTS, Backup, Change, Cut, Restore, Selection, Step, plan};
use self::site::Site;
use super::fast_clock::command_ahead;
use super::{files_in, path_in};

/// Its plan has rollbacks, `bucket overwrite`, a permission that `--follow` loses, a damaged file, prunes, fast clocks
/// and a cut. The short run ends after that cut.
const SHORT_SEED: &str = "479";

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_restores_tell_the_truth_whatever_the_operator_does() {
    let seeds = env::var("STARLING_BACKUP_SEEDS").unwrap_or_else(|_| short_or_soak(SHORT_SEED, "1-15").to_owned());
    let (first, last) = seeds.split_once('-').unwrap_or((&seeds, &seeds));
    for seed in first.parse::<u64>().unwrap()..=last.parse().unwrap() {
        let mut operator = Operator::start().await;
        for (number, step) in plan(seed).into_iter().enumerate() {
            println!("seed {seed}, step {number}, {}: {step:?}", moment(wall_time()));
            let is_last = seeds == SHORT_SEED && matches!(step, Step::Cut(_));
            operator.take(step).await;
            if is_last {
                break;
            }
        }
    }
}

struct Operator {
    main: Site,
    /// The cluster into which each claimed point is restored.
    spare: Site,
    target: String,
    model: Model,
    /// Of the user `backup`.
    grants: &'static str,
}

impl Operator {
    async fn start() -> Operator {
        let mut cluster = Cluster::builder(4).members(3).partitions(8).secure().flags(&PATIENT_NODES).start().await;
        cluster.kill(4);
        cluster.add_user("backup", &Vec::from_iter(ALL_GRANTS.split(' ')), None).await;
        // Makes the certificate with which the CLI logs in.
        cluster.tls_of("backup");
        let main = Site::new(cluster).await;
        let spare = Site::new(Cluster::builder(1).partitions(16).flags(&PATIENT_NODES).start().await).await;
        let target = path_in(&main.starling, "backups");
        let mut operator = Operator { main, spare, target, model: Model::default(), grants: ALL_GRANTS };
        operator.observe(Key::all(), wall_time()).await;
        operator
    }

    async fn take(&mut self, step: Step) {
        match step {
            Step::Change(change) => self.change(change).await,
            Step::Create(backup) => self.create(backup).await,
            Step::Follow(changes) => self.follow(changes).await,
            Step::Outage { node, change } => {
                // A bucket with two replicas would have no majority.
                self.main.set_rules("bucket set cache --replicas cluster").await;
                // A restore may have brought back the quorum of a cut.
                self.main.set_write_quorum_of_cache("quorum");
                self.main.cluster.kill(node);
                self.change(change).await;
                self.create(Backup::Incremental).await;
                self.main.cluster.restart(node).await;
            }
            Step::Cut(cut) => self.cut(cut).await,
            Step::Clock(ahead) => (self.main.clock_ahead, self.spare.clock_ahead) = (ahead, ahead),
            Step::Restore(restore) => self.restore(restore).await,
            Step::Verify { damaged: Some(file) } => self.verify_damaged(file).await,
            Step::Verify { damaged: None } => self.verify().await,
            Step::Prune { back } => self.prune(back).await,
        }
    }

    async fn change(&mut self, change: Change) {
        let began = wall_time();
        match change {
            Change::Write(writes) => {
                for write in writes {
                    let began = wall_time();
                    self.main.write(&write).await;
                    self.observe([write.key], began).await;
                }
                return;
            }
            Change::Command(line) => drop(self.main.insist(line, &[]).await),
            Change::Rules(line) => self.main.set_rules(line).await,
            Change::Role(grants) => {
                self.main.insist(&format!("role set {} {grants}", Cluster::role_of("backup")), &[]).await;
                self.grants = grants;
            }
            Change::Join(node) => self.main.join(node).await,
            Change::Leave(node) => self.main.leave(node).await,
            Change::LoseDisk(node) => self.main.lose_disk(node).await,
            Change::Snapshot { is_clean } => self.main.snapshot(is_clean).await,
            Change::Rollback => self.main.roll_back().await,
        }
        self.main.settle().await;
        self.observe(Key::all(), began).await;
    }

    async fn observe(&mut self, keys: impl IntoIterator<Item = Key>, began: WallTime) {
        let ended = wall_time();
        self.model.record(self.main.read(keys).await, began, ended);
    }

    /// Only a missing permission excuses a backup that does not succeed.
    async fn create(&mut self, backup: Backup) {
        let commands: &[&str] = match backup {
            Backup::Incremental => &[""],
            Backup::Full => &["--full"],
            Backup::OnlyShop => &["--bucket shop"],
            Backup::TwoWorkers => &["--partitions 0-2", "--partitions 3-7"],
        };
        let is_only_shop = backup == Backup::OnlyShop;
        let mut claim = Claim { complete_through: wall_time(), closed: WallTime(0), is_only_shop };
        for flags in commands {
            let line = format!("--user backup backup create {flags}");
            let output = match self.grants == ALL_GRANTS || is_only_shop {
                true => self.main.insist(&line, &[&self.target]).await,
                false => self.main.run(&line, &[&self.target]).await,
            };
            if output.code != Some(0) {
                return;
            }
            claim.closed = Claim::parse(output.text().lines().last().unwrap()).closed;
        }
        self.model.claims.push(claim);
        self.audit(Some(claim.closed)).await;
    }

    async fn cut(&mut self, Cut { zone, key, follows }: Cut) {
        self.main.set_rules("bucket set cache --replicas cluster").await;
        let began = wall_time();
        let acknowledged = self.main.write_in_cut(&zone, key).await;
        let points = if follows {
            let (follower, printed) = self.start_follower().await;
            drop(follower);
            points_in(&printed)
        } else {
            let output = self.main.run("--user backup backup create", &[&self.target]).await;
            assert_eq!(output.code, Some(4), "the backup lacks an acknowledged write");
            output.text().lines().map(Claim::parse).collect()
        };
        self.main.heal(&zone, key).await;
        self.model.record(self.main.read([key]).await, began, acknowledged);
        self.model.claims.extend(&points);
        self.audit(Some(points.last().expect("the backup saves what it can reach").closed)).await;
    }

    /// Waits for the first point. Also returns the file with the printed points.
    async fn start_follower(&self) -> (Process, PathBuf) {
        let printed = self.main.starling.home().join("points");
        let flags = ["--user", "backup", "--follow", "--interval", "50ms", "-o", "json"];
        let mut command =
            command_ahead(&self.main.starling, self.main.clock_ahead, &["backup", "create", &self.target]);
        let mut follower = Process(command.args(flags).stdout(File::create(&printed).unwrap()).spawn().unwrap());
        wait_for_point(&mut follower, &printed, |point| point.closed).await;
        (follower, printed)
    }

    async fn follow(&mut self, changes: Vec<Change>) {
        let (mut follower, printed) = self.start_follower().await;
        for change in changes {
            self.change(change).await;
        }
        let may_read_all = self.grants == ALL_GRANTS;
        wait_for_point(
            &mut follower,
            &printed,
            |point| if may_read_all { point.complete_through } else { point.closed },
        )
        .await;
        drop(follower);

        let points = points_in(&printed);
        self.model.claims.extend(&points);
        // There can be dozens of points. A sample of them includes the last one.
        for point in points.iter().rev().step_by(points.len() / short_or_soak(2, 8) + 1) {
            self.audit(Some(point.closed)).await;
        }
    }

    async fn restore(&mut self, Restore { back, selection, replaces }: Restore) {
        let (began, at) = (wall_time(), back.map(|back| self.closed(back)));
        let keeps_rules = !replaces || selection == Selection::Prefix;
        match self.main.restore(&self.target, at, selection, replaces).await {
            Ok(restored) => self.model.judge(&restored),
            // Saved siblings do not fit into a bucket that has got last-write-wins since then.
            Err(error) => assert!(keeps_rules && error.contains("the backup has siblings there"), "{error}"),
        }
        self.observe(Key::all(), began).await;
    }

    async fn verify(&mut self) {
        if self.main.run("backup verify", &[&self.target]).await.code == Some(0) {
            self.audit(Some(self.closed(usize::MAX))).await;
            self.audit(None).await;
        }
    }

    /// Both commands may fail. They may also succeed, because not every file is needed.
    async fn verify_damaged(&mut self, index: usize) {
        let files = files_in(Path::new(&self.target));
        let file = &files[index % files.len()];
        let intact = fs::read(file).unwrap();
        fs::write(file, Vec::from_iter(intact.iter().map(|byte| !byte))).unwrap();
        self.verify().await;
        if let Ok(restored) = self.spare.restore(&self.target, None, Selection::All, true).await {
            self.model.judge(&restored);
        }
        fs::write(file, intact).unwrap();
    }

    async fn prune(&mut self, back: usize) {
        let keep = self.closed(back).until(wall_time());
        // A prune believes its clock up to a minute after the newest point.
        let margin = self.main.clock_ahead.min(Duration::from_secs(60));
        self.main
            .insist(&format!("backup prune --keep {}ms", (keep + margin).as_millis().max(1)), &[&self.target])
            .await;
        // Earlier times need not be restorable any more. But what their points had is still owed at the oldest kept time.
        let oldest_kept = wall_time().before(keep);
        self.model.claims.iter_mut().for_each(|claim| claim.closed = claim.closed.max(oldest_kept));
        self.audit(Some(self.closed(usize::MAX))).await;
    }

    /// Restores everything into the spare cluster.
    async fn audit(&mut self, at: Option<WallTime>) {
        let restored = self.spare.restore(&self.target, at, Selection::All, true).await;
        self.model.judge(&restored.expect("a claimed point can be restored"));
    }

    /// The time of the point that is `back` points before the last one, or else of the first point.
    fn closed(&self, back: usize) -> WallTime {
        self.model.claims[(self.model.claims.len() - 1).saturating_sub(back)].closed
    }
}

/// Waits until this time of a point has reached the present, or until the backup has failed.
async fn wait_for_point(follower: &mut Process, printed: &Path, time: impl Fn(&Claim) -> WallTime) {
    let now = wall_time();
    eventually("the backup has a new point", || {
        let (last, exit) = (points_in(printed).pop(), follower.0.try_wait().unwrap());
        assert!(!exit.is_some_and(|status| status.success()), "the backup has ended without an error");
        let is_over = exit.is_some() || last.is_some_and(|point| time(&point) >= now);
        future::ready(if is_over { Ok(()) } else { Err(format!("the last point is {last:?}")) })
    })
    .await;
}

fn points_in(printed: &Path) -> Vec<Claim> {
    let text = fs::read_to_string(printed).unwrap();
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(Claim::parse).collect()
}
