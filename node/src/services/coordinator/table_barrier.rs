//! Sends the entry of a table to all members, and runs the [barrier](starling_core::table_fence) of a deletion.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::join_all;
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::report::Failure;
use starling_core::ring::Epoch;
use starling_core::strict::Poll;
use starling_core::table_fence::{BARRIER_WAIT, Fence, TableCopy};
use starling_core::transaction::{Obstacle, Owner};
use starling_dynamodb::catalog::Entry;
use starling_proto::data::RequestError;
use starling_proto::hello::Class;
use starling_proto::table::{LearnTable, LearnedTable};

use super::barrier::{ask_members, has_majorities, intents_in, members_of};
use crate::local_store::store_failure;
use crate::runtime::lock;
use crate::services::coordinator::{Coordinator, Request};

type Answers = super::barrier::Answers<LearnedTable>;

impl Coordinator {
    /// Sends an entry to the members that are up, and waits briefly for their answers. The other members learn of the
    /// entry through gossip.
    pub(crate) async fn spread_table_entry(self: &Arc<Self>, request: &Request, name: &BucketName, entry: &Entry) {
        if let Some(copy) = entry.copy() {
            let available = members_of(&request.ring).filter(|member| self.cluster.is_available(*member)).collect();
            self.tell_members(request, available, name, &copy, |_| true).await;
        }
    }

    /// Returns once no request can reach the copy's closed table, and no transaction on it can commit (R59).
    ///
    /// # Errors
    /// Some partition lacks a majority. Any node can run the barrier again.
    pub(super) async fn run_barrier(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
        copy: &TableCopy,
    ) -> Result<(), RequestError> {
        let silence_ends = Instant::now() + BARRIER_WAIT;
        let counted = |answers: &Answers| {
            let counts =
                |(_, answer): &(_, &Result<LearnedTable, _>)| answer.as_ref().is_ok_and(|it| it.counts_for_barrier);
            answers.iter().filter(counts).map(|(member, _)| *member).collect::<BTreeSet<_>>()
        };
        let is_enough = |answers: &Answers| has_majorities(&request.ring, [name], &counted(answers));
        let members: Vec<NodeId> = members_of(&request.ring).collect();
        let answers = self.tell_members(request, members.clone(), name, copy, is_enough).await;
        let counted = counted(&answers);
        let missing: Vec<&NodeId> = members.iter().filter(|member| !counted.contains(member)).collect();
        if !is_enough(&answers) {
            return Err(RequestError::Incomplete(format!(
                "the deletion of a table needs a majority of each partition, and waits for {}",
                self.cluster.names_in(&request.ring, missing).join(", ")
            )));
        }
        if members.iter().any(|member| !matches!(answers.get(member), Some(Ok(_)))) {
            tokio::time::sleep_until(silence_ends.into()).await;
        }
        Ok(())
    }

    /// Whether a majority of an item's primaries refuses the item. This can be true even if the table's barrier is
    /// stuck.
    pub(super) async fn is_closed_at_majority(self: &Arc<Self>, request: &Request, key: &ObjectKey) -> bool {
        let Some(copy) = self.cluster.store.catalog().table(key.bucket()).cloned() else { return false };
        let primaries = request.ring.primaries(key);
        let is_enough = |answers: &Answers| {
            let mut stored = Poll::of_round(&primaries);
            answers.iter().filter(|(_, answer)| answer.is_ok()).for_each(|(member, _)| stored.note(*member, Ok(())));
            stored.is_won()
        };
        is_enough(&self.tell_members(request, primaries.all(), key.bucket(), &copy, is_enough).await)
    }

    /// The ids of the entry's purged tables that have no record left on any member.
    ///
    /// # Errors
    /// The names of the members that have not answered.
    pub(crate) async fn emptied_tables(
        self: &Arc<Self>,
        request: &Request,
        name: &BucketName,
        copy: &TableCopy,
    ) -> Result<Vec<u64>, Vec<String>> {
        let members: Vec<NodeId> = request.ring.members().into_keys().collect();
        let mut silent: Vec<NodeId> = members.iter().copied().filter(|it| !self.cluster.is_available(*it)).collect();
        let mut emptied = copy.purged.clone();
        if silent.is_empty() {
            for (member, answer) in self.tell_members(request, members, name, copy, |_| false).await {
                match answer {
                    Ok(learned) => emptied.retain(|id| learned.emptied.contains(id)),
                    Err(_) => silent.push(member),
                }
            }
        }
        if silent.is_empty() { Ok(emptied) } else { Err(self.cluster.names_in(&request.ring, &silent)) }
    }

    /// Whether no item is the home of an open commit. Release 4 made such commits, and a purge would lose them.
    pub(crate) async fn are_item_commits_closed(&self, request: &Request) -> bool {
        let ask = async |member: NodeId| {
            let answer = if member == self.cluster.id() {
                self.has_no_item_commits().await
            } else {
                let link = self.cluster.links.get(member, Class::Peer)?;
                link.has_no_item_commits(request.ring.epoch(), self.cluster.config.replica_timeout).await
            };
            answer.ok()
        };
        join_all(members_of(&request.ring).map(ask)).await.into_iter().all(|answer| answer == Some(true))
    }

    /// This node's part of [`Coordinator::are_item_commits_closed`].
    pub(crate) async fn has_no_item_commits(&self) -> Result<bool, Failure> {
        let has_all_records = self.has_all_strict_records();
        let is_commit = |(_, obstacle): &(ObjectKey, Obstacle)| matches!(obstacle, Obstacle::Commit(_));
        let found = self.own_obstacles(|key| key.bucket().properties().holds_items()).await?;
        Ok(has_all_records && !found.iter().any(is_commit))
    }

    /// Stores an entry that a member has sent. If the entry has a closed table, also does this node's part of the barrier.
    ///
    /// # Errors
    /// The entry could not be stored, the epoch has ended, or the home of an intent has not answered.
    pub(crate) async fn learn_table(
        self: &Arc<Self>,
        LearnTable { epoch, name, copy }: LearnTable,
        deadline: Instant,
    ) -> Result<LearnedTable, Failure> {
        let counts_for_barrier = self.has_all_strict_records();
        self.cluster.learn_tables(vec![(name.clone(), copy.clone())]).await.map_err(store_failure)?;
        if let Ok(entry) = Entry::decode(&copy.entry) {
            self.cluster.store.merge_catalog(vec![(name.clone(), entry.indexes())]).await.map_err(store_failure)?;
        }
        if copy.closed.is_some() {
            self.cluster.store.wait_for_current_batches().await;
            self.decide_intents(epoch, &name, &copy, deadline).await?;
        }
        let emptied = lock(&self.emptied_tables);
        Ok(LearnedTable {
            counts_for_barrier,
            emptied: copy.purged.into_iter().filter(|id| emptied.contains(id)).collect(),
        })
    }

    /// Sends the copy to the members, and waits for all their answers. After [`BARRIER_WAIT`], it returns as soon as
    /// `is_enough` accepts the answers.
    async fn tell_members(
        self: &Arc<Self>,
        request: &Request,
        members: Vec<NodeId>,
        name: &BucketName,
        copy: &TableCopy,
        is_enough: impl Fn(&Answers) -> bool,
    ) -> Answers {
        let learn = LearnTable { epoch: request.ring.epoch(), name: name.clone(), copy: copy.clone() };
        let tell = |member| self.tell_member(member, request, learn.clone()).boxed();
        ask_members(members, tell, BARRIER_WAIT, is_enough).await
    }

    async fn tell_member(
        self: &Arc<Self>,
        member: NodeId,
        request: &Request,
        learn: LearnTable,
    ) -> Result<LearnedTable, Failure> {
        if member == self.cluster.id() {
            let learned = tokio::time::timeout(request.time_left(), self.learn_table(learn, request.deadline));
            return learned.await.unwrap_or(Err(Failure::NoAnswer));
        }
        let link = self.cluster.links.get(member, Class::Peer).ok_or(Failure::Unreachable)?;
        link.learn_table(learn, request.trace, request.time_left()).await
    }

    /// Obtains a decision for each of this node's intents in the closed table. The fence alone stops no commit, because
    /// the home of a transaction is outside the table. So each home has to abort its attempt, or to report that the
    /// attempt has committed. This also runs on a drained node.
    async fn decide_intents(
        self: &Arc<Self>,
        epoch: Epoch,
        name: &BucketName,
        copy: &TableCopy,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let found = self.own_obstacles(|key| key.bucket() == name && copy.fence_of(key.key()) == Fence::Closed).await?;
        // Only a read has its home in a table.
        let is_outside = |(_, owner): &(ObjectKey, Owner)| !owner.home.bucket().properties().holds_items();
        let intents = intents_in(found).filter(is_outside).filter(|_| !fault::is_on(Fault::LeaveIntentsUndecided));
        self.decide_attempts(epoch, intents.collect(), deadline).await
    }
}
