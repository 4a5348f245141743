//! A continuous backup of the workload `bank`. After the faults, its whole points are restored, and each must have the
//! bank's total.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use starling_admin::clock::ClusterClock;
use starling_backup::{
    Backup, BackupError, BackupOptions, Identities, IfIdle, PointChoice, Progress, Recipients, Restore, RestoreOptions,
    Target,
};
use starling_client::{Client, ControlClient};
use starling_core::name::{BucketName, BucketType};
use starling_core::wall::WallTime;
use tempfile::TempDir;

use crate::test_cluster::TestCluster;

const INTERVAL: Duration = Duration::from_millis(500);
/// An experiment is short, so it needs whole points more often than `starling backup create --follow` makes them.
const WHOLE_INTERVAL: Duration = Duration::from_secs(1);
/// A long experiment has more whole points, and restores an even selection of them.
const MAX_RESTORES: usize = 50;

pub struct BankBackup {
    /// The name of the bank's bucket, without its type.
    name: BucketName,
    directory: TempDir,
    /// When each whole point was closed.
    whole_points: Mutex<Vec<WallTime>>,
}

impl BankBackup {
    pub fn new(bucket: &BucketName) -> std::io::Result<BankBackup> {
        let name = bucket.clone().with_type(BucketType::Default);
        Ok(BankBackup {
            name,
            directory: TempDir::with_prefix("starling-chaos-backup-")?,
            whole_points: Mutex::default(),
        })
    }

    /// Never returns. After a failure, the backup continues through another node.
    pub async fn follow(&self, cluster: &TestCluster) {
        let mut backup = None;
        for number in cluster.numbers().collect::<Vec<_>>().into_iter().cycle() {
            if let Ok(control) = cluster.control(number).await {
                while self.take_point(cluster, &control, &mut backup).await.is_ok_and(|is_complete| is_complete) {
                    tokio::time::sleep(INTERVAL).await;
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    pub fn points_to_restore(&self) -> Vec<WallTime> {
        let points = self.whole_points.lock().unwrap_or_else(PoisonError::into_inner);
        points.iter().copied().step_by(points.len().div_ceil(MAX_RESTORES).max(1)).collect()
    }

    /// Makes the bucket `into` what the bank was at a point.
    pub async fn restore(
        &self,
        cluster: &TestCluster,
        client: &Client,
        at: WallTime,
        into: &BucketName,
    ) -> Result<(), BackupError> {
        let control = ControlClient::connect_first_over(&*cluster.network(), &cluster.addresses()).await?;
        let options = RestoreOptions {
            at: Some(at),
            relative_at: None,
            choice: PointChoice::Whole,
            allows_partial: false,
            allows_missing_names: false,
            trusts_majority: false,
            buckets: Some([self.name.clone()].into()),
            prefix: Default::default(),
            partitions: None,
            into: Some(into.clone().with_type(BucketType::Default)),
            replaces: true,
            revives_expired: false,
            with_users: false,
            identities: Identities::default(),
            checkpoint: self.directory.path().join("restore.json"),
            cluster: None,
            link_timeout: None,
            network: cluster.network(),
        };
        let clock = ClusterClock::read(&control).await?;
        let restore =
            Restore::plan(client.clone(), &control, clock, self.target()?, options, Progress::default()).await?;
        restore.write().await.map(drop)
    }

    /// Returns whether the point has the bank's bucket up to date.
    async fn take_point(
        &self,
        cluster: &TestCluster,
        control: &ControlClient,
        backup: &mut Option<Backup>,
    ) -> Result<bool, BackupError> {
        let backup = match backup {
            Some(backup) => backup,
            None => backup.insert(self.open(cluster.client().await?, control).await?),
        };
        let point = backup.take_point(control, IfIdle::Write).await?.expect("the point is not skipped");
        if point.not_whole.is_none() && !point.buckets.is_empty() {
            self.whole_points.lock().unwrap_or_else(PoisonError::into_inner).push(point.closed);
        }
        Ok(point.setbacks().next().is_none())
    }

    async fn open(&self, client: Client, control: &ControlClient) -> Result<Backup, BackupError> {
        let options = BackupOptions {
            buckets: Some([self.name.clone()].into()),
            partitions: None,
            recipients: Recipients::parse(&[])?,
            is_full: false,
            follows: true,
            whole_interval: WHOLE_INTERVAL,
            parallel: 1,
            checkpoint: self.directory.path().join("backup.json"),
        };
        Backup::open(client, control, self.target()?, options, Progress::default()).await
    }

    fn target(&self) -> Result<Target, BackupError> {
        Target::create(&self.directory.path().join("target").to_string_lossy())
    }
}
