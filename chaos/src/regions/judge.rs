//! Checks each region against the history of all regions, and compares the regions with each other.

use std::collections::BTreeSet;
use std::time::Instant;

use futures::future::try_join_all;
use starling_client::{Client, ClientError, Fetched};
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_recorder::{Convergence, retry_until};

use super::RegionsRun;
use crate::healing::{HEALING_LIMIT, POLL_INTERVAL};
use crate::outcome::{Judgement, ViolationKind};
use crate::run::add_failures;
use crate::test_cluster::TestCluster;
use crate::{ChaosError, Stage};

impl RegionsRun<'_> {
    pub(super) async fn judge(&self) -> Result<Judgement, ChaosError> {
        let mut exited = BTreeSet::new();
        let judgement = self.heal_and_check(&mut exited).await;
        for (region, cluster) in self.regions() {
            exited.extend(cluster.exited_nodes().await?.iter().map(|node| format!("{region}/{node}")));
        }
        add_failures(judgement, &Vec::from_iter(exited))
    }

    /// Adds the nodes that have exited on their own to `exited`.
    async fn heal_and_check(&self, exited: &mut BTreeSet<String>) -> Result<Judgement, ChaosError> {
        for (region, cluster) in self.regions() {
            let nodes = cluster.exited_nodes().await?;
            exited.extend(nodes.iter().map(|node| format!("{region}/{node}")));
            cluster.heal(&nodes).await?;
        }
        self.wan.wait_until_drained(HEALING_LIMIT).await?;
        self.stage.set(Stage::Judging);
        // A write that only fallbacks hold is in no backlog yet. So wait for equal regions before the checker reads them.
        let keys = self.recorder.keys();
        let differing = self.differing(&keys).await?;
        let mut judgement = self.check_history().await?;
        let promise = "in the end all regions hold the same";
        judgement.add_check(
            ViolationKind::RegionsDiffer,
            promise,
            keys.len(),
            &differing,
            "the regions do not hold the same",
        );
        Ok(judgement)
    }

    /// The keys whose versions or values still differ between the regions at the time limit.
    async fn differing(&self, keys: &BTreeSet<ObjectKey>) -> Result<Vec<ObjectKey>, ChaosError> {
        let clients = try_join_all(self.clusters.iter().map(TestCluster::client)).await?;
        let (deadline, mut differing) = (Instant::now() + HEALING_LIMIT, Vec::new());
        for key in keys {
            while !read_in_each(&clients, key).await?.windows(2).all(|pair| are_equal(&pair[0], &pair[1])) {
                if Instant::now() >= deadline {
                    differing.push(key.clone());
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(differing)
    }

    /// The judgement of the first region that fails, or else of the last region.
    async fn check_history(&self) -> Result<Judgement, ChaosError> {
        let mut judgement = Judgement::without_data();
        for (region, cluster) in self.regions() {
            let deadline = Instant::now() + HEALING_LIMIT;
            let (client, members) = retry_until(deadline, || cluster.members()).await?;
            let verdict = self.recorder.verdict(&client, &members, Convergence::Unaided, deadline).await?;
            // No quorum keeps a read from missing a write of another region, so such reads are not counted.
            judgement = Judgement { missed: 0, ..Judgement::from(&verdict) };
            for violation in &mut judgement.violations {
                violation.what = format!("{} (in the check of {region})", violation.what);
            }
            if !judgement.is_clean() {
                break;
            }
        }
        Ok(judgement)
    }
}

/// Reads a key from all its primaries, in the region of each client. These reads are not part of the history.
pub(super) async fn read_in_each(clients: &[Client], key: &ObjectKey) -> Result<Vec<Fetched>, ClientError> {
    let mut reads = Vec::new();
    for client in clients {
        let bucket = client.bucket_named(key.bucket().clone());
        let read = || bucket.get(key.key().clone()).r(Level::All).pr(Level::All).into_future();
        reads.push(retry_until(Instant::now() + HEALING_LIMIT, read).await?);
    }
    Ok(reads)
}

fn are_equal(one: &Fetched, other: &Fetched) -> bool {
    one.clock() == other.clock() && one.values().collect::<BTreeSet<_>>() == other.values().collect::<BTreeSet<_>>()
}
