//! The ways in which a node receives whole partitions: the rebuild of a wiped node, the join of a new node, and the
//! replacement of a dead one.
//!
//! Each ends when the node counts in all read quorums. A rebuild begins when the empty node serves. Before that, the
//! other nodes notice the loss and register the new disk, which takes some seconds whatever the size of the data. A join
//! or a replacement begins when its layout is chosen.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use starling_client::ControlClient;
use starling_core::change::Change;
use starling_core::layout::{Layout, LayoutVersion};
use starling_core::name::{BucketName, ObjectKey};
use starling_proto::control::Committed;
use starling_recorder::retry_until;

use super::STEP_LIMIT;
use super::step::{Meter, Step};
use crate::systems::{BUCKET, NODES, StarlingCluster, System as _, key_name};

const WIPED: usize = NODES;
const JOINING: usize = NODES + 1;
const REPLACING: usize = NODES + 2;
/// The member in the zone of [`REPLACING`].
const DEAD: usize = 2;
const POLL: Duration = Duration::from_millis(25);
const CALL_LIMIT: Duration = Duration::from_secs(30);
const DEATH_LIMIT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
pub enum Kind {
    Rebuild,
    Join,
    Replacement,
}

/// A transfer that has begun.
pub struct Transfer<'a> {
    cluster: &'a StarlingCluster,
    kind: Kind,
    /// The node that receives the records, and their number.
    node: usize,
    records: u64,
    /// The layout of a join or a replacement.
    layout: Option<LayoutVersion>,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Rebuild => "rebuild",
            Kind::Join => "join",
            Kind::Replacement => "replacement",
        }
    }

    /// `records` is the size of the whole data set.
    pub async fn begin(self, cluster: &StarlingCluster, records: u64) -> anyhow::Result<Transfer<'_>> {
        match self {
            Kind::Rebuild => {
                cluster.wipe(WIPED).await?;
                Ok(Transfer { cluster, kind: self, node: WIPED, records, layout: None })
            }
            Kind::Join => {
                cluster.start_spare(JOINING).await?;
                self.change_ring(cluster, JOINING, None, records).await
            }
            Kind::Replacement => {
                cluster.start_spare(REPLACING).await?;
                cluster.kill(DEAD)?;
                self.change_ring(cluster, REPLACING, Some(Change::Remove(format!("n{DEAD}").parse()?)), records).await
            }
        }
    }

    async fn change_ring(
        self,
        cluster: &StarlingCluster,
        node: usize,
        removal: Option<Change>,
        records: u64,
    ) -> anyhow::Result<Transfer<'_>> {
        let control = ControlClient::connect(&cluster.address(1)).await?;
        let join = Change::Join { name: format!("n{node}").parse()?, weight: 1 };
        let changes: Vec<Change> = [join].into_iter().chain(removal).collect();
        // A removal is refused until the member counts as dead.
        let plan = retry_until(Instant::now() + DEATH_LIMIT, || control.stage(changes.clone(), CALL_LIMIT)).await?;
        let records = share_of(&cluster.address(node), &plan.after, records)?;
        let Committed::Chosen(version) = control.commit(plan.after.checksum(), CALL_LIMIT).await? else {
            bail!("another change of the ring was chosen");
        };
        Ok(Transfer { cluster, kind: self, node, records, layout: Some(version) })
    }
}

/// The number of records that a layout gives to the node at this address.
fn share_of(address: &str, layout: &Layout, records: u64) -> anyhow::Result<u64> {
    let Some(member) = layout.members().iter().find(|member| member.address == address) else {
        bail!("the planned layout lacks {address}");
    };
    let bucket: BucketName = BUCKET.parse()?;
    let holds = |key| Ok(layout.primaries_of(&ObjectKey::new(bucket.clone(), key_name(key))?).contains(&member.node));
    (0..records).map(|key| holds(key).map(u64::from)).sum()
}

impl Transfer<'_> {
    pub async fn finish(&self) -> anyhow::Result<Step> {
        let (meter, deadline) = (Meter::of_nodes(self.cluster.pids())?, Instant::now() + STEP_LIMIT);
        // The wiped node also reports on a join, because the new node may not know the ring yet.
        let control = ControlClient::connect(&self.cluster.address(WIPED)).await?;
        while !self.has_ended(&control).await? {
            ensure!(Instant::now() < deadline, "the {} has not ended within {STEP_LIMIT:?}", self.kind.name());
            tokio::time::sleep(POLL).await;
        }
        meter.stop(self.kind.name(), self.records)
    }

    pub async fn check(&self) -> anyhow::Result<()> {
        let (stored, Transfer { node, records, .. }) = (self.cluster.count_records(self.node).await?, self);
        ensure!(stored == *records, "after the {}, n{node} holds {stored} of {records} records", self.kind.name());
        Ok(())
    }

    async fn has_ended(&self, control: &ControlClient) -> anyhow::Result<bool> {
        Ok(match self.layout {
            Some(version) => control.transition(CALL_LIMIT).await?.read >= version,
            None => control.rebuild_progress(CALL_LIMIT).await?.partitions == 0,
        })
    }
}
