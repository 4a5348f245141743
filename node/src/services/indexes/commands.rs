//! Lists, creates and drops the indexes of a bucket.
//!
//! Each command ends by sending the bucket's definitions to the running members. So the next command also completes a
//! change whose coordinator has crashed after the change was chosen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use starling_core::access::Need;
use starling_core::ids::NodeId;
use starling_core::index::{BucketIndexes, Definition, IndexId};
use starling_core::name::BucketName;
use starling_core::options::NoOptions;
use starling_core::paging::Coverage;
use starling_proto::data::RequestError;
use starling_proto::hello::Class;
use starling_proto::index::{BuildProgress, IndexCommand, IndexReply, IndexRequest, IndexStatus};
use starling_proto::login::Denied;

use super::Indexes;
use crate::services::coordinator::{Request, invalid};
use crate::support::security::{Caller, Security};

type Builds = BTreeMap<IndexId, BuildProgress>;

impl Indexes {
    /// A change needs `settings`. Any permission on the bucket allows a list, as for the bucket's settings.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn authorize(security: &Security, caller: &Caller, request: &IndexRequest) -> Result<(), Denied> {
        let bucket = request.bucket.clone();
        match request.command {
            IndexCommand::List if security.rights(caller).sees(&bucket) => Ok(()),
            IndexCommand::List => security.authorize(caller, &Need::List(bucket), "list indexes"),
            IndexCommand::Create(..) | IndexCommand::Drop(_) => {
                security.authorize(caller, &Need::Settings(bucket), "change indexes")
            }
        }
    }

    /// Carries out an [authorized](Indexes::authorize) command. It runs in a task of its own, so that the audit record is
    /// written even if the caller disconnects.
    ///
    /// # Errors
    /// [`RequestError`]. A change may have taken effect all the same.
    pub async fn execute(
        self: &Arc<Self>,
        request: Request,
        caller: &Caller,
        asked: IndexRequest,
    ) -> Result<IndexReply, RequestError> {
        let (this, caller, admitted) = (Arc::clone(self), caller.clone(), self.admission.admit(0)?);
        let task = self.cluster.tasks.spawn_for_request(async move {
            let _admitted = admitted;
            let has_changed = this.decide(&request, &caller, &asked.bucket, asked.command).await?;
            Ok(IndexReply {
                has_changed,
                indexes: this.tell_members(&request, &asked.bucket).await,
                options: NoOptions {},
            })
        });
        task.await.map_err(|error| RequestError::Internal(error.to_string()))?
    }

    async fn decide(
        &self,
        request: &Request,
        caller: &Caller,
        bucket: &BucketName,
        command: IndexCommand,
    ) -> Result<bool, RequestError> {
        if bucket.properties().holds_items() {
            return Err(invalid("a table's indexes are part of its definition: use DescribeTable and UpdateTable"));
        }
        let node = &self.coordinator;
        let (act, has_changed) = match command {
            IndexCommand::List => return node.refresh_indexes(request, bucket).await.map(|_| false),
            IndexCommand::Create(name, source) => {
                let index = Definition { name, id: IndexId(rand::random()), source };
                let created = node.change_indexes(request, bucket, |catalog| catalog.with_index(bucket, index.clone()));
                (format!("create index {}", index.name), created.await)
            }
            IndexCommand::Drop(name) => {
                let dropped = node.change_indexes(request, bucket, |catalog| Ok(catalog.without_index(bucket, &name)));
                (format!("drop index {name}"), dropped.await)
            }
        };
        if has_changed != Ok(false) {
            let outcome = has_changed.as_ref().map(drop).map_err(ToString::to_string);
            self.security.audit(caller, &format!("{act} of bucket {}", bucket.label()), outcome);
        }
        has_changed
    }

    /// Sends this node's copy of a bucket's indexes to the members, which answer with the progress of their builds.
    pub(crate) async fn tell_members(&self, request: &Request, bucket: &BucketName) -> Vec<IndexStatus> {
        let (indexes, layout) = (self.cluster.store.catalog().of(bucket).clone(), request.ring.read());
        let members: Vec<NodeId> = request.ring.members().into_keys().collect();
        let replies = join_all(members.iter().map(|member| self.tell(*member, request, bucket, &indexes))).await;
        let status = |definition: Definition| {
            let id = definition.id;
            let builds = || members.iter().zip(replies.iter().map(move |builds| builds.get(&id)));
            let built: BTreeSet<NodeId> =
                builds().filter_map(|(node, build)| build?.is_done().then_some(*node)).collect();
            let names = request.ring.members();
            let mut builds: Vec<_> = builds().map(|(node, build)| (names[node].name.clone(), build.cloned())).collect();
            builds.sort_by(|one, other| one.0.cmp(&other.0));
            let is_ready = Coverage::of_ring(layout, layout.replicas_of(bucket)).has_majority(&built);
            IndexStatus { definition, is_ready, builds, options: NoOptions {} }
        };
        indexes.definitions.into_iter().map(status).collect()
    }

    /// Empty if the member does not answer. It then learns of the change through gossip.
    async fn tell(&self, member: NodeId, request: &Request, bucket: &BucketName, indexes: &BucketIndexes) -> Builds {
        if member == self.cluster.id() {
            return self.builds_of(bucket);
        }
        let link = self.cluster.links.get(member, Class::Peer).filter(|_| self.cluster.is_available(member));
        let Some(link) = link else { return Builds::new() };
        let limit = self.cluster.config.replica_timeout.min(request.time_left() / 2);
        link.learn_indexes((bucket.clone(), indexes.clone()), request.trace, limit).await.unwrap_or_default()
    }
}
