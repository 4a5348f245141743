//! Reads every replica and all hints at the end of a test.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_checker::{FinalState, HeldHints, Replica, StoredCopy, ValueId};
use starling_client::{Client, Fetched};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_proto::control::NodeStatus;

use crate::recorder::Recorder;
use crate::retry::{POLL_INTERVAL, retry_until};
use crate::verdict::{Convergence, VerdictError};

/// Number of keys that are read in parallel.
const PARALLEL_KEYS: usize = 24;
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A request that fails is repeated for this long.
pub(crate) const ANSWER_LIMIT: Duration = Duration::from_secs(90);

pub(crate) struct FinalStateReader<'a> {
    pub recorder: &'a Recorder,
    pub client: &'a Client,
    pub nodes: &'a BTreeMap<NodeId, String>,
    /// Nodes that are lost for good with their disks.
    pub gone: BTreeSet<NodeId>,
    pub convergence: Convergence,
    /// After this time, the replicas are returned even if they still differ.
    pub deadline: Instant,
}

impl FinalStateReader<'_> {
    pub async fn read(&self) -> Result<FinalState, VerdictError> {
        // Wait for hinted handoff to finish before reading the replicas, because handoff changes them.
        self.hints().await?;
        self.read_strict_keys().await?;
        Ok(FinalState {
            replicas: self.replicas_of_all_keys().await?,
            hints: self.hints().await?,
            lost_disks: self.recorder.lost_disks(),
            recoveries: self.recorder.update(|records| records.recoveries.clone()),
            ..FinalState::default()
        })
    }

    /// These reads are part of the history, so they show a lost write that no client has noticed.
    async fn read_strict_keys(&self) -> Result<(), VerdictError> {
        retry("read all strict keys", || async {
            let Some(mut session) = self.recorder.strict_session() else { return Ok(()) };
            let steps = session.final_reads(self.client, REQUEST_TIMEOUT).await;
            steps.into_iter().find_map(|step| step.error).map_or(Ok(()), Err)
        })
        .await
    }

    async fn replicas_of_all_keys(&self) -> Result<BTreeMap<ObjectKey, Vec<Replica>>, VerdictError> {
        let replicas = stream::iter(self.recorder.keys()).map(|key| async move {
            let replicas = self.converged_replicas(&key).await?;
            Ok::<_, VerdictError>((key, replicas))
        });
        replicas.buffer_unordered(PARALLEL_KEYS).try_collect().await
    }

    fn is_deadline_over(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Reads the replicas of a key until they agree. After the deadline it repairs and reads them once more.
    async fn converged_replicas(&self, key: &ObjectKey) -> Result<Vec<Replica>, VerdictError> {
        let began = Instant::now();
        let mut is_last_attempt = false;
        loop {
            let replicas = self.replicas(key).await?;
            if have_converged(&replicas) || is_last_attempt {
                return Ok(replicas);
            }
            is_last_attempt = self.is_deadline_over();
            if self.convergence == Convergence::WithReadRepair {
                self.read_and_repair(key).await?;
            }
            // The pause grows, because the replicas of a broken cluster never agree.
            tokio::time::sleep(POLL_INTERVAL + began.elapsed() / 20).await;
        }
    }

    /// Reads from all remaining primaries. This read is not part of the history.
    async fn read_and_repair(&self, key: &ObjectKey) -> Result<(), VerdictError> {
        retry("read from all primaries", || async {
            let list = self.client.layout().preference_list(key);
            let left = list.primaries().iter().filter(|primary| !self.gone.contains(primary)).count();
            let all = Level::Count(u8::try_from(left).expect("a key has at most seven primaries"));
            let bucket = self.client.bucket_named(key.bucket().clone());
            bucket.get(key.key().clone()).r(all).pr(all).wait_for_repair(true).await.map(drop)
        })
        .await
    }

    /// The copy of a key on every remaining node.
    async fn replicas(&self, key: &ObjectKey) -> Result<Vec<Replica>, VerdictError> {
        let list = self.client.layout().preference_list(key);
        let has_gone_primary = list.primaries().iter().any(|primary| self.gone.contains(primary));
        let mut replicas = Vec::new();
        for (node, address) in self.nodes {
            let (node, is_primary) = (*node, list.is_primary(*node));
            let holds = self.own_copy(address, key).await?;
            // A fallback must keep its copy for a primary that is gone, so this copy is not a violation.
            if is_primary || !has_gone_primary {
                replicas.push(Replica { node, is_primary, holds });
            }
        }
        Ok(replicas)
    }

    async fn own_copy(&self, address: &str, key: &ObjectKey) -> Result<Option<StoredCopy>, VerdictError> {
        let bucket = self.client.bucket_named(key.bucket().clone());
        let own = retry("read the copy of a single node", || bucket.get_replica(address, key.key().clone())).await?;
        Ok(stored_copy(key, &own))
    }

    /// Waits until no hints are left for the remaining nodes. Returns the number of hints for each pair of nodes,
    /// including zeros.
    async fn hints(&self) -> Result<Vec<HeldHints>, VerdictError> {
        loop {
            let mut held = Vec::new();
            for address in self.nodes.values() {
                let status = retry("get the status of a node", || async {
                    self.client.control(address).await?.status(REQUEST_TIMEOUT).await
                });
                held.extend(self.hints_held_by(&status.await?));
            }
            let are_pending = held.iter().any(|hints| hints.count > 0 && !self.gone.contains(&hints.target));
            if !are_pending || self.is_deadline_over() {
                return Ok(held);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn hints_held_by(&self, status: &NodeStatus) -> Vec<HeldHints> {
        let layout = self.client.layout();
        let others = layout.members().iter().map(|member| member.node).filter(|target| *target != status.node);
        let count =
            |target: NodeId| status.hints.iter().filter(move |hints| hints.target == target).map(|hints| hints.count);
        others.map(|target| HeldHints { holder: status.node, target, count: count(target).sum() }).collect()
    }
}

pub(crate) async fn retry<T, E: ToString, F>(action: &str, request: impl FnMut() -> F) -> Result<T, VerdictError>
where
    F: Future<Output = Result<T, E>>,
{
    let answer = retry_until(Instant::now() + ANSWER_LIMIT, request).await;
    answer.map_err(|error| VerdictError::NoAnswer { action: action.to_owned(), reason: error.to_string() })
}

/// `None` if the node holds nothing for the key.
pub(crate) fn stored_copy(key: &ObjectKey, fetched: &Fetched) -> Option<StoredCopy> {
    let values = fetched.values().flat_map(|value| ValueId::shown_in(key, value)).collect();
    (!fetched.clock().is_empty()).then(|| StoredCopy { clock: fetched.clock().clone(), values })
}

/// Whether all primaries hold the same, and no other node holds a copy.
pub(crate) fn have_converged(replicas: &[Replica]) -> bool {
    let content = |replica: &Replica| {
        let holds = replica.holds.as_ref();
        holds.map(|copy| (copy.clock.clone(), copy.values.iter().copied().collect::<BTreeSet<_>>()))
    };
    let (primaries, others): (Vec<&Replica>, Vec<&Replica>) = replicas.iter().partition(|replica| replica.is_primary);
    primaries.windows(2).all(|pair| content(pair[0]) == content(pair[1]))
        && others.iter().all(|other| other.holds.is_none())
}
