//! A peer that does what its script says, and records the calls that it gets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use starling_core::feed::{LogItem, LogPage, LogPosition};
use starling_core::get::ReplicaState;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::quorum::{Quorum, ReplicaCount, Tally};
use starling_core::report::Refusal;
use starling_core::ring::Epoch;
use starling_core::rollback::WatermarkCheck;
use starling_core::settings::Settings;
use starling_core::tombstone_gc::GcFence;
use starling_core::tree::Answer;
use starling_node::cluster::link::Link;
use starling_proto::connection::{MAX_LARGE_BYTES, ReceiveBudget};
use starling_proto::data::{Expiry, PutReply, PutRequest, RequestError, WithOptions};
use starling_proto::feed::{LogEndReply, ReadLog};
use starling_proto::liveness::{Liveness, Watched, WhenIdle};
use starling_proto::peer::{
    Content, List, ListReply, PeerError, PeerServiceRequest as Request, PeerServiceResponse as Response, Read,
    ReadReply, Store, StoreReplyOptions, spawn_client,
};
use starling_proto::{CallContext, calls};

use crate::test_node::{RUN, partitions};

/// A delay that is longer than any timeout.
pub const SILENT: Duration = Duration::from_secs(3600);
const LOG_START: LogPosition = LogPosition { run: 1, number: 0 };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Read,
    /// A read of the clock alone. It counts as a [`Call::Read`] too.
    Digest,
    Store,
    Forward,
    /// A bulk call. Each of its keys counts as a single call too.
    ReadMany,
    StoreMany,
    ForwardMany,
    List,
    LogEnd,
    GcStep,
    /// The coordinator suspects that it is behind this peer.
    CatchUp,
}

#[derive(Clone)]
pub struct MockPeer {
    pub id: NodeId,
    script: Arc<Mutex<Script>>,
}

#[derive(Default)]
pub struct Script {
    pub objects: BTreeMap<ObjectKey, Object>,
    /// The change log. Only the test adds items.
    pub log: Vec<LogItem>,
    /// The delay before each answer.
    pub delay: Duration,
    /// If set, every request for data is refused with this reason.
    pub refusal: Option<Refusal>,
    /// Copies of these keys are refused, as on a full disk.
    pub refused_keys: BTreeSet<ObjectKey>,
    /// The peer confirms every sum of a hash tree.
    pub has_same_trees: bool,
    /// If set, a forwarded write fails with this error.
    pub write_error: Option<RequestError>,
    /// Requests of earlier epochs are refused.
    pub epoch: u64,
    /// Objects that were read before this round of tombstone GC are refused.
    pub gc_round: u64,
    /// The peer's wall clock, in milliseconds since the Unix epoch.
    pub clock: u64,
    pub calls: Vec<Call>,
    /// The deadline of the last call.
    pub deadline: Option<Instant>,
    pub listings: Vec<List>,
}

impl MockPeer {
    pub fn new(id: NodeId) -> MockPeer {
        MockPeer { id, script: Arc::default() }
    }

    pub fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().unwrap()
    }

    pub fn hold(&self, key: &ObjectKey, object: &Object) {
        self.script().objects.insert(key.clone(), object.clone());
    }

    pub fn log(&self, key: &ObjectKey, object: &Object) {
        self.script().log.push(LogItem::Changed { key: key.clone(), clock: object.clock().clone(), author: None });
    }

    pub fn copy_of(&self, key: &ObjectKey) -> Option<Object> {
        self.script().objects.get(key).cloned()
    }

    pub fn count(&self, call: Call) -> usize {
        self.script().calls.iter().filter(|made| **made == call).count()
    }

    pub fn connect(&self, link: &Link) {
        let (near, far) = tokio::io::duplex(1 << 20);
        let (peer, class) = (self.clone(), link.class);
        let (client, calls) = spawn_client(near, class);
        tokio::spawn(calls);
        tokio::spawn(async move {
            let handle = |context, request| Box::pin(peer.clone().answer(context, request));
            calls::server::serve(far, class, &ReceiveBudget::new(MAX_LARGE_BYTES), handle).await;
        });
        link.connect(client, &Liveness::new(WhenIdle::Sleep), RUN);
    }

    async fn answer(self, context: CallContext, request: Request) -> Result<Response, tarpc::ServerError> {
        self.script().deadline = Some(context.deadline);
        let response = self.script().answer(request);
        let delay = self.script().delay;
        tokio::time::sleep(delay).await;
        Ok(response)
    }
}

impl Script {
    fn answer(&mut self, request: Request) -> Response {
        match request {
            Request::Read { request } => Response::Read(self.read(&request.body).into()),
            Request::Store { request } => {
                let key = request.body.key.clone();
                let body = self.store(request.body);
                let judged = request.options.claim.zip(self.objects.get(&key));
                let is_unopposed = judged.map(|(claim, copy)| claim.is_unopposed_in(copy));
                Response::Store(WithOptions { body, options: StoreReplyOptions { is_unopposed } })
            }
            Request::Forward { request } => Response::Forward(self.coordinate(&request.body).into()),
            Request::ReadMany { request } => {
                self.calls.push(Call::ReadMany);
                Response::ReadMany(Ok(request.body.iter().map(|read| self.read(read)).collect()).into())
            }
            Request::StoreMany { request } => {
                self.calls.push(Call::StoreMany);
                Response::StoreMany(Ok(request.body.into_iter().map(|store| self.store(store)).collect()).into())
            }
            Request::ForwardMany { request } => {
                self.calls.push(Call::ForwardMany);
                Response::ForwardMany(Ok(request.body.iter().map(|put| self.coordinate(put)).collect()).into())
            }
            Request::List { request } => Response::List(self.list(request.body).into()),
            Request::Buckets { request } => Response::Buckets(self.buckets(request.body).into()),
            Request::Compare { request } if self.has_same_trees => {
                Response::Compare(Ok(request.body.branches.iter().map(|_| Answer::Same).collect()).into())
            }
            // No answer for a branch means that the trees differ.
            Request::Compare { .. } => Response::Compare(Ok(Vec::new()).into()),
            Request::Clock { .. } => Response::Clock(self.clock.into()),
            Request::GcFences { .. } => {
                self.calls.push(Call::CatchUp);
                let fences = partitions().all().map(|at| (at, GcFence(self.gc_round)));
                Response::GcFences(Ok(fences.collect()).into())
            }
            // The peer agrees to remove no key.
            Request::GcStep { .. } => {
                Response::GcStep(self.accept(Call::GcStep, Epoch(self.epoch)).map(|()| BTreeSet::new()).into())
            }
            Request::LogEnd { request } => {
                let end = LogEndReply { end: LOG_START.plus(self.log.len()), settings: Settings::default() };
                Response::LogEnd(self.accept(Call::LogEnd, request.body.epoch).map(|()| end).into())
            }
            Request::ReadLog { request } => Response::ReadLog(Ok(Ok(self.read_log(&request.body))).into()),
            Request::CheckWatermark { .. } => Response::CheckWatermark(Ok(WatermarkCheck::Kept(None)).into()),
            other => panic!("a coordinator does not call {other:?}"),
        }
    }

    fn accept(&mut self, call: Call, epoch: Epoch) -> Result<(), PeerError> {
        self.calls.push(call);
        let refusal = self.refusal.or((epoch.0 < self.epoch).then_some(Refusal::OtherLayout));
        refusal.map_or(Ok(()), |refusal| Err(PeerError::Refused(refusal)))
    }

    fn read(&mut self, read: &Read) -> Result<ReadReply, PeerError> {
        self.calls.extend(read.digest_only.then_some(Call::Digest));
        self.accept(Call::Read, read.epoch)?;
        let content = self.objects.get(&read.key).map(|object| Content::of(object.clone(), read.digest_only));
        Ok(ReadReply { state: ReplicaState::Complete, content })
    }

    fn store(&mut self, store: Store) -> Result<(), PeerError> {
        self.accept(Call::Store, store.epoch)?;
        if store.gc_fence.0 < self.gc_round {
            return Err(PeerError::Refused(Refusal::Reaped));
        }
        if self.refused_keys.contains(&store.key) {
            return Err(PeerError::Refused(Refusal::DiskFull));
        }
        self.objects.entry(store.key).or_default().merge(&store.object);
        Ok(())
    }

    fn coordinate(&mut self, put: &PutRequest) -> Result<PutReply, RequestError> {
        self.calls.push(Call::Forward);
        self.refusal.map_or(Ok(()), |refusal| Err(RequestError::Refused(refusal)))?;
        self.write_error.clone().map_or(Ok(()), Err)?;
        let quorum = Quorum::of_write(put.w, put.pw, ReplicaCount::DEFAULT).unwrap();
        let acknowledged = Tally { primaries: 2, fallbacks: 0 };
        let (expiry, replicas, options) = (Expiry::Unknown, Vec::new(), Default::default());
        Ok(PutReply { siblings: 1, context: None, repeated: false, expiry, quorum, acknowledged, replicas, options })
    }

    /// Answers a listing. Deleted keys count towards the limit.
    fn list(&mut self, list: List) -> Result<ListReply, PeerError> {
        self.accept(Call::List, list.epoch)?;
        let is_wanted = |key: &ObjectKey| {
            list.partitions.contains(&partitions().place(key)) && Some(key.key()) > list.after.as_ref()
        };
        let mut wanted = self.objects.iter().filter(|(key, _)| is_wanted(key));
        let keys =
            wanted.by_ref().take(list.limit).map(|(key, object)| (key.key().clone(), object.outline())).collect();
        let more = wanted.next().is_some();
        self.listings.push(list);
        Ok(ListReply { keys, more })
    }

    /// All items after the position, whatever the selection and the limit.
    fn read_log(&self, read: &ReadLog) -> LogPage {
        let items = self.log.iter().enumerate().map(|(at, item)| (LOG_START.plus(at + 1), item.clone()));
        let items = items.filter(|(after, _)| *after > read.from).collect();
        LogPage { items, next: LOG_START.plus(self.log.len()), is_last: true, age: Duration::ZERO }
    }

    fn buckets(&mut self, epoch: Epoch) -> Result<Vec<BucketName>, PeerError> {
        self.accept(Call::List, epoch)?;
        Ok(BTreeSet::from_iter(self.objects.keys().map(|key| key.bucket().clone())).into_iter().collect())
    }
}

/// Connects the link to a peer that answers nothing. Unlike [`SILENT`], this also affects the connection's [`Liveness`].
pub fn freeze(link: &Link) {
    let ((near, mut far), liveness) = (tokio::io::duplex(1 << 20), Liveness::new(WhenIdle::Sleep));
    let (client, calls) = spawn_client(Watched::new(near, &liveness), link.class);
    tokio::spawn(calls);
    tokio::spawn(async move { tokio::io::copy(&mut far, &mut tokio::io::sink()).await });
    link.connect(client, &liveness, RUN);
}
