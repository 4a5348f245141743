//! Creates and changes the ring of the nodes under test.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use starling_client::{Client, ClientError, ControlClient, Error, ErrorKind, ring_change};
use starling_core::change::Change;
use starling_core::ids::NodeId;
use starling_core::layout::{BucketRules, Layout, LayoutVersion};
use starling_core::name::{BucketName, BucketType};
use starling_core::object::SiblingMode;
use starling_core::quorum::ReplicaCount;
use starling_core::ring::Ring;
use starling_core::token::PartitionCount;
use starling_proto::control::{Committed, Init, call};
use starling_recorder::retry_until;

use crate::ChaosError;
use crate::healing::HEALING_LIMIT;
use crate::plan::NodeNumber;
use crate::test_cluster::{BUCKET, REQUEST_TIMEOUT, TestCluster};

/// Timeout for the members to agree on a new layout.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

impl TestCluster {
    pub(crate) async fn create_ring(&self, members: &[NodeNumber], last_write_wins: bool) -> Result<(), ChaosError> {
        let mode = if last_write_wins { SiblingMode::LastWriteWins } else { SiblingMode::default() };
        let bucket: BucketName = BUCKET.parse().expect("letters are a name");
        let init = Init {
            members: members.iter().map(|member| self.name(*member).clone()).collect(),
            weights: BTreeMap::new(),
            partitions: PartitionCount::DEFAULT,
            replicas: ReplicaCount::DEFAULT,
            buckets: [(bucket.clone(), BucketRules { mode, ..BucketRules::default() })].into(),
        };
        // Retry, because `init` fails until the nodes have found each other.
        let created = retry_until(Instant::now() + HEALING_LIMIT, || async {
            self.control(members[0]).await?.init(init.clone(), COMMIT_TIMEOUT).await
        });
        created.await?;
        self.wait_until_healthy().await?;
        if last_write_wins {
            self.overwrite_ordered(members[0], bucket.with_type(BucketType::Ordered)).await?;
        }
        Ok(())
    }

    /// Makes the ordered bucket overwriting, because `init` does that only for the plain bucket.
    async fn overwrite_ordered(&self, member: NodeNumber, bucket: BucketName) -> Result<(), ChaosError> {
        let accepted = retry_until(Instant::now() + HEALING_LIMIT, || async {
            let control = self.control(member).await?;
            let prepared = control.try_ask(call::prepare_overwriting(bucket.clone()), COMMIT_TIMEOUT).await;
            match prepared {
                // On nodes of release 5, `init` has made both buckets overwriting.
                Err(error) if error.kind() == ErrorKind::Unsupported => Ok(()),
                prepared => prepared.map_err(Error::into_details),
            }
        });
        Ok(accepted.await?)
    }

    /// Changes the ring, unless `is_done` holds already, and waits until the change is complete.
    pub async fn change_ring(&self, changes: &[Change], is_done: impl Fn(&Layout) -> bool) -> Result<(), ChaosError> {
        let attempt = || async {
            let (control, layout) = self.any_control().await?;
            if is_done(&layout) {
                return Ok(layout.version());
            }
            match ring_change::propose(&control, changes).await? {
                Committed::Chosen(version) => Ok(version),
                Committed::Other { epoch } => {
                    Err(ClientError::Incomplete(format!("another change was chosen first, in epoch {epoch}")))
                }
            }
        };
        let version = retry_until(Instant::now() + HEALING_LIMIT, attempt).await;
        let version = version.map_err(|error| ChaosError::TimedOut(format!("the ring was changed ({error})")))?;
        self.wait_until_settled(version).await
    }

    /// Waits until the ring has settled on this layout version or a later one.
    pub(crate) async fn wait_until_settled(&self, version: LayoutVersion) -> Result<(), ChaosError> {
        let deadline = Instant::now() + HEALING_LIMIT;
        let settled = ring_change::wait_settled(|| self.connect_to_any(), version, deadline, |_| {}).await;
        settled.map_err(|error| ChaosError::TimedOut(format!("the ring change was complete ({error})")))
    }

    /// The newest layout version that any node knows.
    pub(crate) async fn newest_version(&self) -> LayoutVersion {
        let versions = self.running().map(|number| async move {
            let transition = self.control(number).await.ok()?.transition(REQUEST_TIMEOUT).await.ok()?;
            Some(transition.newest)
        });
        futures::future::join_all(versions).await.into_iter().flatten().max().unwrap_or(LayoutVersion(0))
    }

    /// The layout and a connection to the node that returned it.
    async fn any_control(&self) -> Result<(ControlClient, Layout), ClientError> {
        let mut last = ClientError::Unavailable { tried: Vec::new() };
        for number in self.running() {
            let request = async {
                let control = self.control(number).await?;
                let view = control.cluster(REQUEST_TIMEOUT).await?;
                Ok((control, view.layout))
            };
            match request.await {
                Ok((control, Some(layout))) => return Ok((control, layout)),
                Ok((_, None)) => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn connect_to_any(&self) -> Result<ControlClient, ClientError> {
        Ok(self.any_control().await?.0)
    }

    pub async fn layout(&self) -> Result<Layout, ClientError> {
        Ok(self.any_control().await?.1)
    }

    pub async fn ring(&self) -> Result<Ring, ClientError> {
        let log = self.connect_to_any().await?.layout_log(REQUEST_TIMEOUT).await?;
        Ring::of_log(&log).map_err(|error| ClientError::Incomplete(format!("its layout log is invalid: {error}")))
    }

    pub async fn node_id(&self, number: NodeNumber) -> Result<NodeId, ChaosError> {
        let layout = self.layout().await?;
        let member = layout.member_named(self.name(number)).map(|member| member.node);
        member.ok_or(ChaosError::NotJoined)
    }

    /// The members with their addresses, and a client that knows them.
    pub async fn members(&self) -> Result<(Client, BTreeMap<NodeId, String>), ChaosError> {
        let client = self.client().await?;
        let members = client.layout().members().iter().map(|member| (member.node, member.address.clone())).collect();
        Ok((client, members))
    }
}
