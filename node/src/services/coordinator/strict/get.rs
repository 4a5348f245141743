//! Linearizable reads: for a get, for the keys of a listing or a scan, and before tombstone GC.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::fault::{self, Fault};
use starling_core::get::Answer;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_core::report::ReplicaReport;
use starling_core::strict::{Ballot, Involvement, Register};
use starling_proto::data::{GetRequest, KeysPage, PAGE_TIME, RequestError};
use starling_proto::strict::{Command, Decided, Decision};
use starling_proto::trace::Trace;
use starling_storage::store::scans::{ScanStep, Scanned};

use super::acceptors::Acceptors;
use super::{majority, tally, unexpected_decision};
use crate::services::coordinator::get::{Found, ReadFor};
use crate::services::coordinator::{Coordinator, Request, invalid};

/// The keys of a page that are read at the same time.
const READS_AT_ONCE: usize = 16;

/// What a read proves if it finds no record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    Unfenced,
    /// Tombstone GC has not removed the key since the request began (R49).
    Fenced,
}

impl Coordinator {
    /// # Errors
    /// [`RequestError`].
    pub(crate) async fn strict_get(self: Arc<Self>, request: Request, get: GetRequest) -> Result<Found, RequestError> {
        if matches!(get.r, Level::One | Level::Count(1)) {
            return Box::pin(self.stale_get(request, get.key)).await;
        }
        let (mut object, replicas) = self.read_chosen(&request, &get.key, Absence::Unfenced).await?;
        if Involvement::of(&object) == Involvement::Intent {
            let (committed, state) =
                Box::pin(self.committed_value(&request, &get.key, object, Absence::Unfenced)).await?;
            object = Register::with_value(&state, committed.value);
        }
        self.found_chosen(&request, &get.key, (object, replicas))
    }

    /// A read whose result has a higher ballot than every earlier proposal, chosen or not.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) async fn write_back(self: Arc<Self>, request: Request, key: ObjectKey) -> Result<Found, RequestError> {
        let read = self.read_at_proposer(&request, &key, Command::WriteBack).await?;
        self.found_chosen(&request, &key, read)
    }

    /// Reduces a page of all keys that some replica has to the keys whose chosen state has a value.
    pub(crate) async fn list_chosen(
        self: &Arc<Self>,
        request: &Request,
        bucket: &BucketName,
        page: KeysPage,
    ) -> Result<KeysPage, RequestError> {
        let read = self.read_first_keys(request, bucket, page.keys.clone(), Object::outline, usize::MAX).await?;
        let next = if read.len() < page.keys.len() { read.last().map(|(key, _)| key.clone()) } else { page.next };
        let live = read.into_iter().filter(|(_, object)| Register::value_of(object).is_some());
        Ok(KeysPage { keys: live.map(|(key, _)| key).collect(), next })
    }

    /// The records of a scan's step. Reads the chosen state of each key whose object is None. `rest` says what follows
    /// the last key.
    pub(crate) async fn scan_chosen(
        self: &Arc<Self>,
        request: &Request,
        step: &ScanStep,
        keys: Vec<(Bytes, Option<Object>)>,
        rest: Scanned,
    ) -> Result<Scanned, RequestError> {
        let unproven = keys.iter().filter(|(_, object)| object.is_none()).map(|(key, _)| key.clone()).collect();
        let keep = if step.values { Object::clone } else { Object::outline };
        let mut read = self.read_first_keys(request, &step.bucket, unproven, keep, step.bytes).await?.into_iter();
        let mut records = Vec::with_capacity(keys.len());
        for (key, proven) in keys {
            match proven.or_else(|| read.next().map(|(_, object)| object)) {
                Some(object) => records.push((key, object)),
                None => return Ok(Scanned { records, next: Some(key), is_full: false }),
            }
        }
        Ok(Scanned { records, ..rest })
    }

    /// Whether tombstone GC may remove this object (R27). The read also turns an expired value into a tombstone, which a
    /// later GC round removes.
    pub(crate) async fn may_collect(self: &Arc<Self>, key: &ObjectKey, outline: &Object, deadline: Instant) -> bool {
        let Ok(request) = self.request(Trace::random(), deadline) else { return false };
        let chosen = if fault::is_on(Fault::CollectUnchosen) && Register::value_of(outline).is_none() {
            Some(Acceptors::of(self, &request, key, Absence::Unfenced).await.known)
        } else {
            self.read_chosen(&request, key, Absence::Unfenced).await.ok().map(|(object, _)| object)
        };
        let chosen = chosen.filter(|chosen| Ballot::of(chosen) == Ballot::of(outline));
        chosen.is_some_and(|chosen| self.open_register(key, &chosen).is_ok_and(|register| register.may_be_collected()))
    }

    /// One primary's copy.
    async fn stale_get(self: Arc<Self>, request: Request, key: ObjectKey) -> Result<Found, RequestError> {
        let get = GetRequest { r: Level::One, pr: Level::One, ..GetRequest::new(key) };
        let mut found = self.read_quorum_of_replicas(ReadFor::Get, request, &get).await?;
        if Register::has_expired(&found.answer.object, self.cluster.expiry_time().now) {
            found.answer.object = Object::default();
        }
        Ok(found)
    }

    /// The chosen state, whose intent may already be committed.
    pub(crate) async fn read_chosen(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
        absence: Absence,
    ) -> Result<(Object, Vec<ReplicaReport>), RequestError> {
        self.check_table_of(key)?;
        let mut admitted = self.admission.admit(0)?;
        self.counters.reads_coordinated.add(1);
        let mut acceptors = Acceptors::of(self, request, key, absence).await;
        self.admission.enlarge(&mut admitted, acceptors.known.weight())?;
        let chosen = acceptors.read().await;
        let has_ttl = |object: &Object| Register::value_of(object).is_some_and(|live| live.value.until().is_some());
        let has_expired =
            |object: &Object| has_ttl(object) && Register::has_expired(object, self.cluster.expiry_time().now);
        if let Some(object) = chosen.filter(|object| !has_expired(object)) {
            return Ok((object, acceptors.replicas));
        }
        drop((acceptors, admitted));
        let read = self.read_at_proposer(request, key, Command::Read).boxed().await?;
        if absence == Absence::Fenced && read.0.is_unwritten() {
            // A read at the proposer does not check the GC fence, so a write-back gives the key a record instead.
            return self.read_at_proposer(request, key, Command::WriteBack).boxed().await;
        }
        Ok(read)
    }

    pub(super) async fn read_at_proposer(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
        command: Command,
    ) -> Result<(Object, Vec<ReplicaReport>), RequestError> {
        let Decided { decision, replicas } = self.run_command(request, key.clone(), command).await?;
        match decision {
            Decision::Read(object) => Ok((object, replicas)),
            Decision::Write(_) | Decision::Output(..) | Decision::Step(_) | Decision::Blocked { .. } => {
                Err(unexpected_decision())
            }
        }
    }

    /// Reads at least one key, and further keys for half of the time of a page, or until they weigh more than `bytes`.
    async fn read_first_keys(
        self: &Arc<Self>,
        request: &Request,
        bucket: &BucketName,
        keys: Vec<Bytes>,
        keep: fn(&Object) -> Object,
        bytes: usize,
    ) -> Result<Vec<(Bytes, Object)>, RequestError> {
        let read = |key: Bytes| {
            async move {
                let _turn = self.admission.wait_for_turn(request.deadline).await;
                let name = ObjectKey::new(bucket.clone(), key.clone()).map_err(invalid)?;
                let (chosen, _) = self.read_chosen(request, &name, Absence::Unfenced).await?;
                self.after_pending_write(request, &name, chosen).await.map(|object| (key, keep(&object)))
            }
            .boxed()
        };
        let (mut reads, mut found, began) =
            (stream::iter(keys).map(read).buffered(READS_AT_ONCE), Vec::new(), Instant::now());
        let mut weight = 0;
        while let Some(read) = reads.next().await {
            weight += read.as_ref().map_or(0, |(_, object)| object.weight());
            match read {
                Ok(read) => found.push(read),
                Err(error) if found.is_empty() => return Err(error),
                Err(_) => break,
            }
            if began.elapsed() > PAGE_TIME / 2 || weight > bytes {
                break;
            }
        }
        Ok(found)
    }

    pub(crate) fn found_chosen(
        &self,
        request: &Request,
        key: &ObjectKey,
        (object, replicas): (Object, Vec<ReplicaReport>),
    ) -> Result<Found, RequestError> {
        self.found(
            request,
            majority(&request.ring, key),
            Answer { met: true, object, counted: tally(&replicas), replicas, left_out: Vec::new() },
        )
    }
}
