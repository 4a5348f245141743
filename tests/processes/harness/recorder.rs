//! Records the operations of a test's clients, and checks the promises at the end.
//!
//! A test could pass although it never exercised the promise that it is about. So each test lists the assertions that must
//! have been checked, and fails if one of them was not, or was excused.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Instant;

use starling_checker::{Assertion, AssertionStats, Verdict};
use starling_client::Client;
use starling_core::ids::NodeId;
use starling_recorder::{Bucket, Convergence};

use crate::Cluster;
use crate::wait::wait_limit;

/// The history of a test. Clones share it.
#[derive(Clone, Default)]
pub struct Recorder(starling_recorder::Recorder);

impl Deref for Recorder {
    type Target = starling_recorder::Recorder;

    fn deref(&self) -> &starling_recorder::Recorder {
        &self.0
    }
}

impl Recorder {
    /// Call this when a node has lost its disk, or was restored from a backup, and will not return.
    pub fn lost_disk(&self, cluster: &Cluster, client: &Client, index: usize) {
        self.0.lost_disk(cluster.id_of(client, index));
    }

    /// Call this when a node has lost its disk, or was restored from a backup, and will rebuild its data.
    pub fn replaced_disk(&self, cluster: &Cluster, client: &Client, index: usize) {
        self.0.replaced_disk(cluster.id_of(client, index));
    }

    /// Restarts the nodes that are down, reads each key to repair it, waits until all replicas are equal, and checks
    /// the history. Nodes with a lost disk stay down. Paused nodes must be resumed first.
    ///
    /// # Panics
    /// If a promise was broken, or one of the assertions in `required` was never checked.
    pub async fn judge(&self, cluster: &mut Cluster, required: &[Assertion]) -> Verdict {
        self.judge_after(cluster, Convergence::WithReadRepair, required).await
    }

    /// Like [`Recorder::judge`], but does not repair replicas by reading the keys: they have to converge without it.
    pub async fn judge_without_read_repair(&self, cluster: &mut Cluster, required: &[Assertion]) -> Verdict {
        self.judge_after(cluster, Convergence::Unaided, required).await
    }

    async fn judge_after(&self, cluster: &mut Cluster, convergence: Convergence, required: &[Assertion]) -> Verdict {
        self.restart_nodes(cluster).await;
        let client = cluster.client().await;
        let address = |index: usize| (cluster.id_of(&client, index), cluster.address(index).to_owned());
        let nodes = cluster.running().into_iter().map(address).collect();
        self.judge_nodes(&client, &nodes, convergence, required).await
    }

    /// Like [`Recorder::judge`], for members that the harness has not started. All of them must be running.
    pub async fn judge_members(&self, client: &Client, required: &[Assertion]) -> Verdict {
        let nodes = client.layout().members().iter().map(|member| (member.node, member.address.clone())).collect();
        self.judge_nodes(client, &nodes, Convergence::WithReadRepair, required).await
    }

    async fn judge_nodes(
        &self,
        client: &Client,
        nodes: &BTreeMap<NodeId, String>,
        convergence: Convergence,
        required: &[Assertion],
    ) -> Verdict {
        let verdict = self.0.verdict(client, nodes, convergence, Instant::now() + wait_limit()).await;
        let verdict = verdict.unwrap_or_else(|error| panic!("{error}"));
        assert!(verdict.passed(), "{verdict}");
        let was_checked = |assertion: &Assertion| {
            let AssertionStats { times, excused, .. } = verdict.of(*assertion);
            times > 0 && excused == 0
        };
        let unchecked: Vec<String> =
            required.iter().filter(|assertion| !was_checked(assertion)).map(ToString::to_string).collect();
        assert!(!required.is_empty() && unchecked.is_empty(), "never checked: {unchecked:?}: {verdict}");
        verdict
    }

    async fn restart_nodes(&self, cluster: &mut Cluster) {
        let (client, lost) = (cluster.client().await, self.gone_nodes());
        for index in cluster.down() {
            if !lost.contains(&cluster.id_of(&client, index)) {
                cluster.restart(index).await;
            }
        }
    }
}

/// A cluster with a client whose operations are recorded.
pub struct RecordedCluster {
    pub cluster: Cluster,
    pub client: Client,
    pub recorder: Recorder,
    pub carts: Bucket,
}

impl RecordedCluster {
    pub async fn of(cluster: Cluster) -> RecordedCluster {
        let client = cluster.client().await;
        let recorder = Recorder::default();
        let carts = recorder.session(&client).bucket("carts");
        RecordedCluster { cluster, client, recorder, carts }
    }
}
