//! Nodes in memory that give the answers of a script.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::condition::{Condition, ConditionNotMet};
use starling_core::datatype::UpdateAttempt;
use starling_core::ids::{ClusterId, DirectoryId, NodeId, RequestId, Run};
use starling_core::layout::{FirstLayout, Layout, Member};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};
use starling_core::token::PartitionCount;
use starling_proto::build_id;
use starling_proto::connection::{MAX_MESSAGE_BYTES, ReceiveBudget, channel, drive};
use starling_proto::data::{
    DataServiceRequest as Request, DataServiceResponse as Response, Expiry, GetReply, PutReply, PutReplyOptions,
    PutRequest, RequestError,
};
use starling_proto::hello::{Class, Features, Hello, HelloError, NodeIdentity, PROTOCOLS, ServerHello};
use starling_proto::login::{Denied, DeniedKind};
use starling_proto::network::{BoxedStream, Network};
use tarpc::ServerError;
use tarpc::server::Channel as _;
use tokio::task::JoinSet;

use crate::CONTRACT;

pub const BUCKET: &str = "b";
pub const KEY: &str = "k";

pub struct Attempt {
    pub node: char,
    /// None for a read.
    pub id: Option<RequestId>,
    /// Whether the attempt says that it is not the first.
    pub is_marked: bool,
}

#[derive(Clone)]
pub struct Nodes(Arc<Mutex<State>>);

struct State {
    nodes: BTreeMap<char, Node>,
    attempts: Vec<Attempt>,
}

struct Node {
    layout: Layout,
    answers: Vec<String>,
    connections: JoinSet<()>,
}

impl Nodes {
    /// `a` becomes the first replica of the key in a bucket of this type, and so on. `x` is a cluster of its own.
    pub fn new(names: impl Iterator<Item = char>, bucket_type: BucketType) -> Nodes {
        let (second, first): (Vec<char>, Vec<char>) = names.partition(|name| *name == 'x');
        let key = ObjectKey::new(BUCKET.parse::<BucketName>().unwrap().with_type(bucket_type), KEY).unwrap();
        let mut nodes = BTreeMap::new();
        for (cluster, names) in [(ClusterId(1), first), (ClusterId(2), second)] {
            for name in &names {
                let layout = layout_in_order(cluster, &names, &key);
                nodes.insert(*name, Node { layout, answers: vec!["ok".to_owned()], connections: JoinSet::new() });
            }
        }
        Nodes(Arc::new(Mutex::new(State { nodes, attempts: Vec::new() })))
    }

    /// Sets the answers for the next request. A node that takes no connections closes those that it has.
    pub async fn expect(&self, answers: &BTreeMap<char, String>) {
        for (name, node) in &mut self.state().nodes {
            node.answers = answers[name].split(' ').map(str::to_owned).collect();
            if node.refusal().is_some() {
                node.connections.abort_all();
            }
        }
        until_idle().await;
    }

    /// Lets the probes end that the request has started.
    pub async fn take_attempts(&self) -> Vec<Attempt> {
        until_idle().await;
        std::mem::take(&mut self.state().attempts)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn accept(&self, name: char, class: Class) -> Result<(BoxedStream, ServerHello), HelloError> {
        let mut state = self.state();
        let node = state.nodes.get_mut(&name).unwrap();
        if let Some(refusal) = node.refusal() {
            return Err(refusal);
        }
        if class != Class::Data {
            return Err(HelloError::TimedOut);
        }
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let nodes = self.clone();
        let service = tarpc::server::serve(move |_, request| nodes.serve(name, request));
        node.connections.spawn(drive(channel(ours, class, &ReceiveBudget::new(MAX_MESSAGE_BYTES)).execute(service)));
        let run = Run { directory: DirectoryId(1), counter: 1, nonce: 1 };
        let hello = ServerHello {
            protocol: PROTOCOLS.newest,
            cluster: Some(node.layout.cluster()),
            node: NodeIdentity { node: NodeId(1), name: name.to_string().parse().unwrap(), run },
            features: Features::ALL,
            build: build_id().to_owned(),
        };
        Ok((Box::new(theirs), hello))
    }

    async fn serve(self, name: char, request: Request) -> Result<Response, ServerError> {
        Ok(match request {
            Request::Layout { .. } => Response::Layout(Ok(self.state().nodes[&name].layout.clone().into())),
            Request::Get { request } => {
                let attempt = (request.key.key() == KEY).then_some(Attempt { node: name, id: None, is_marked: false });
                Response::Get(self.answer(name, attempt).await?.map(|()| GetReply::default()))
            }
            Request::Put { request } => {
                Response::Put(self.answer(name, Some(attempt_of(name, &request))).await?.map(|()| stored()))
            }
            Request::PutMany { request } => {
                let answer = self.answer(name, Some(attempt_of(name, &request.body[0]))).await?;
                Response::PutMany(answer.map(|()| vec![Ok(stored())].into()))
            }
            _ => unreachable!("no script sends this"),
        })
    }

    /// Without an attempt, the call is a probe.
    async fn answer(&self, name: char, attempt: Option<Attempt>) -> Result<Result<(), RequestError>, Denied> {
        let answer = self.state().next_answer(name, attempt);
        let denied = |kind| Err(Denied { kind, message: answer.clone() });
        match answer.as_str() {
            "ok" | "not_found" => Ok(Ok(())),
            "silent" | "reset" => std::future::pending().await,
            "denied" => denied(DeniedKind::Forbidden),
            "login_expired" => denied(DeniedKind::Unauthenticated),
            "login_throttled" => denied(DeniedKind::Throttled),
            other => Ok(Err(error_of(other))),
        }
    }
}

impl Network for Nodes {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        unreachable!("`open` needs no handshake")
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        async move { self.accept(address.chars().next().unwrap(), hello.class) }.boxed()
    }
}

impl State {
    fn next_answer(&mut self, name: char, attempt: Option<Attempt>) -> String {
        let node = self.nodes.get_mut(&name).unwrap();
        let is_used_up = attempt.is_some() && node.answers.len() > 1;
        let answer = if is_used_up { node.answers.remove(0) } else { node.answers.last().unwrap().clone() };
        if answer == "reset" {
            node.connections.abort_all();
        }
        self.attempts.extend(attempt);
        answer
    }
}

impl Node {
    fn refusal(&self) -> Option<HelloError> {
        match self.answers[0].as_str() {
            "unreachable" => Some(HelloError::Unreachable(io::ErrorKind::ConnectionRefused.into())),
            "untrusted" => Some(HelloError::Tls("its certificate has expired".to_owned())),
            _ => None,
        }
    }
}

/// The paused clock advances only when no task can run.
async fn until_idle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// A layout in which the key's preference list has the order of `names`.
fn layout_in_order(cluster: ClusterId, names: &[char], key: &ObjectKey) -> Layout {
    let ids: Vec<NodeId> = (1..=names.len() as u64).map(NodeId).collect();
    let layout = |order: &[NodeId]| {
        let member = |node: &NodeId| Member {
            node: *node,
            directory: DirectoryId(node.0),
            name: format!("n{}", node.0).parse().unwrap(),
            zone: "z".parse().unwrap(),
            weight: 1,
            address: format!("{}:1", names[order.iter().position(|other| other == node).unwrap()]),
        };
        let first = FirstLayout {
            cluster,
            partitions: PartitionCount::try_from(8).unwrap(),
            replicas: ReplicaCount::DEFAULT,
            members: ids.iter().map(member).collect(),
            buckets: BTreeMap::new(),
        };
        Layout::first(first).unwrap()
    };
    layout(layout(&ids).preference_list(key).primaries())
}

fn attempt_of(node: char, put: &PutRequest) -> Attempt {
    assert!(put.request_id.date().is_some() && !put.options.keeps_receipt, "{put:?}");
    let is_marked = put.is_marked();
    if let Some(update) = put.options.update {
        assert_eq!(update == UpdateAttempt::Confirm, is_marked, "{put:?}");
    } else if !put.key.bucket().properties().dates_requests() {
        assert_eq!(put.options.is_retry, is_marked, "{put:?}");
    }
    Attempt { node, id: Some(put.request_id), is_marked }
}

fn quorum() -> Quorum {
    Quorum::of_write(Level::All, Level::All, ReplicaCount::DEFAULT).unwrap()
}

fn stored() -> PutReply {
    PutReply {
        siblings: 1,
        context: None,
        repeated: false,
        expiry: Expiry::Never,
        quorum: quorum(),
        acknowledged: Tally { primaries: 3, fallbacks: 0 },
        replicas: Vec::new(),
        options: PutReplyOptions::default(),
    }
}

/// The native form of an answer.
fn error_of(name: &str) -> RequestError {
    let answer = &CONTRACT.answers[name];
    let message = name.to_owned();
    match name {
        "invalid" | "unconfirmed" => RequestError::Invalid(message),
        "unavailable" => RequestError::NotServing(message),
        "internal" => RequestError::Internal(message),
        "overloaded" => RequestError::Overloaded { retry_after: Duration::from_secs(answer.retry_after.unwrap()) },
        "condition_not_met" => RequestError::ConditionNotMet(ConditionNotMet { condition: Condition::Absent }),
        "quorum_not_met" => {
            RequestError::ReadQuorumNotMet { quorum: quorum(), counted: Tally::default(), replicas: Vec::new() }
        }
        "outcome_unknown" | "increment_unknown" => {
            RequestError::WriteOutcomeUnknown { quorum: quorum(), acknowledged: Tally::default(), replicas: Vec::new() }
        }
        _ => RequestError::other(answer.kind.as_deref().unwrap_or(name), answer.effect.unwrap(), message),
    }
}
