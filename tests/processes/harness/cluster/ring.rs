//! Initialises the cluster, changes its ring, and finds the replicas of a key.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use starling_client::{Bucket, Client, ClientError, Fetched, ring_change};
use starling_core::change::Change;
use starling_core::ids::NodeId;
use starling_core::layout::{BucketRules, Layout, LayoutVersion};
use starling_core::name::BucketName;
use starling_core::quorum::ReplicaCount;
use starling_core::token::PartitionCount;
use starling_proto::control::{Committed, Init};

use super::Cluster;
use crate::object_key;
use crate::wait::{eventually, wait_limit};

impl Cluster {
    /// Forms a cluster of all nodes that should be up, and waits until they serve.
    pub async fn init(&self, buckets: BTreeMap<BucketName, BucketRules>) {
        self.init_through(1, buckets).await.unwrap();
        self.wait_connected().await;
    }

    /// Like [`Cluster::init`], through the node `index`, and without waiting.
    pub async fn init_through(
        &self,
        index: usize,
        buckets: BTreeMap<BucketName, BucketRules>,
    ) -> Result<Layout, ClientError> {
        let init = Init {
            members: self.up.iter().copied().map(Cluster::name).collect(),
            weights: BTreeMap::new(),
            partitions: PartitionCount::try_from(self.partitions).unwrap(),
            replicas: ReplicaCount::try_from(self.replicas).unwrap(),
            buckets,
        };
        let control = self.control(index).await?;
        control.init(init, Duration::from_secs(30)).await
    }

    /// Changes the ring through one node, and returns the version of the new layout.
    ///
    /// # Panics
    /// If another change is chosen first.
    pub async fn change(&self, through: usize, changes: Vec<Change>) -> LayoutVersion {
        let control = self.control(through).await.unwrap();
        match ring_change::propose(&control, &changes).await.unwrap() {
            Committed::Chosen(version) => version,
            Committed::Other { epoch } => panic!("another change was chosen first, in epoch {epoch}"),
        }
    }

    /// Waits until a node reports that the change to this layout is complete.
    pub async fn wait_settled(&self, index: usize, version: LayoutVersion) {
        let connect = || self.control(index);
        let settled = ring_change::wait_settled(connect, version, Instant::now() + wait_limit(), |_| {}).await;
        settled.unwrap_or_else(|error| panic!("n{index}: {error}"));
    }

    /// Call this when a node has joined: it should be up and serving from now on.
    pub fn mark_joined(&mut self, index: usize) {
        self.up.insert(index);
    }

    /// Call this when a node has left the ring.
    pub fn mark_left(&mut self, index: usize) {
        self.up.remove(&index);
        self.left.insert(index);
    }

    /// The number of the node with this id.
    pub fn index_of(&self, client: &Client, node: NodeId) -> usize {
        let layout = client.layout();
        let address = &layout.member(node).unwrap().address;
        self.addresses.iter().position(|known| known == address).unwrap() + 1
    }

    /// The id of the node with this number.
    pub fn id_of(&self, client: &Client, index: usize) -> NodeId {
        let layout = client.layout();
        layout.members().iter().find(|member| member.address == self.address(index)).unwrap().node
    }

    /// The primaries of a key, in the order of its preference list.
    pub fn primaries(&self, client: &Client, bucket: &str, key: &str) -> Vec<usize> {
        let list = client.layout().preference_list(&object_key(bucket, key));
        list.primaries().iter().map(|node| self.index_of(client, *node)).collect()
    }

    /// The fallbacks of a key, in the order of its preference list.
    pub fn fallbacks(&self, client: &Client, bucket: &str, key: &str) -> Vec<usize> {
        let list = client.layout().preference_list(&object_key(bucket, key));
        list.fallbacks().iter().map(|node| self.index_of(client, *node)).collect()
    }

    /// Reads the copy that one node holds, without a quorum.
    pub async fn own_copy(
        &self,
        client: &Client,
        index: usize,
        bucket: &str,
        key: &str,
    ) -> Result<Fetched, ClientError> {
        client.get_replica(self.address(index), bucket, key.to_owned()).await
    }

    /// Waits until tombstone GC has removed the key from each of these nodes. Asks each node directly, because a
    /// quorum read or a listing can skip a slow node.
    pub async fn wait_collected(&self, nodes: &[usize], bucket: &Bucket, key: &str) {
        for &index in nodes {
            eventually("tombstone GC removes the key", || async move {
                let own = bucket.get_replica(self.address(index), key.to_owned()).await;
                let own = own.map_err(|error| error.to_string())?;
                let holds_trace = own.is_found() || !own.clock().is_empty();
                if holds_trace { Err(format!("n{index} holds {key} at {}", own.clock())) } else { Ok(()) }
            })
            .await;
        }
    }
}
