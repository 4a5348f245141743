//! The changes that a writer carries out, and their answers.

use std::sync::Mutex;
use std::time::Instant;

use starling_core::clock::Clock;
use starling_core::coordinate::{Coordinated, Mutation, ObjectLimits, WriteRefused};
use starling_core::ids::{Birth, NodeId};
use starling_core::index::{Catalog, IndexId};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::replica::{BatchContext, Confirmed, GcStep, Minted, Replica};
use starling_core::report::{Refusal, Role};
use starling_core::request::DroppedRequests;
use starling_core::ring::Epoch;
use starling_core::strict::{Declined, Vote};
use starling_core::table_fence::Fence;
use starling_core::token::Token;
use starling_core::tombstone_gc::GcFence;
use tokio::sync::oneshot;

use super::early_sends::EarlySends;
use crate::error::StoreError;
use crate::index_entries::IndexWork;
use crate::record_batch::{RecordBatch, Slot};
use crate::shared::lock;
use crate::store::strict::AcceptorShard;

type Reply<T> = oneshot::Sender<Result<T, StoreError>>;

/// A change of one record, requested in an epoch.
pub(crate) struct Job {
    pub epoch: Epoch,
    pub key: ObjectKey,
    pub change: Change,
}

#[expect(clippy::large_enum_variant, reason = "a box would cost each write an allocation")]
pub(crate) enum Change {
    Coordinate {
        write: Mutation,
        deadline: Option<Instant>,
        early: Option<oneshot::Sender<Minted>>,
        reply: Reply<Minted>,
    },
    Merge {
        gc_fence: GcFence,
        object: Object,
        role: Role,
        arrival: Arrival,
        reply: Reply<()>,
    },
    Confirm {
        by: NodeId,
        clock: Clock,
        reply: Reply<Confirmed>,
    },
    RetargetHints {
        reply: Reply<bool>,
    },
    Copy {
        object: Object,
        reply: Reply<()>,
    },
    Collect {
        step: GcStep,
        reply: Reply<bool>,
    },
    DropHiddenRetries {
        seen: Clock,
        fresh_birth: Birth,
        reply: Reply<bool>,
    },
    Index {
        id: IndexId,
        work: IndexWork,
        reply: Reply<()>,
    },
    Purge {
        reply: Reply<()>,
    },
    Accept {
        object: Object,
        vote: Vote,
        reply: Reply<Result<(), Declined>>,
    },
}

/// How an object has come to this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// By replication, handoff or repair. The change log names its key.
    Replicated,
    /// With its whole partition. The change log names only the source ([`Store::note_copy`](crate::Store::note_copy)).
    BulkCopy,
}

impl Job {
    pub(super) fn is_abandoned(&self) -> bool {
        match &self.change {
            Change::Coordinate { reply, .. } => reply.is_closed(),
            Change::Merge { reply, .. }
            | Change::Copy { reply, .. }
            | Change::Index { reply, .. }
            | Change::Purge { reply } => reply.is_closed(),
            Change::Confirm { reply, .. } => reply.is_closed(),
            Change::Accept { reply, .. } => reply.is_closed(),
            Change::RetargetHints { reply }
            | Change::Collect { reply, .. }
            | Change::DropHiddenRetries { reply, .. } => reply.is_closed(),
        }
    }

    pub(super) fn bytes(&self, catalog: &Catalog) -> usize {
        match &self.change {
            Change::Coordinate { write, .. } => write.value.size() + catalog.weight_of_value(&self.key, &write.value),
            Change::Merge { object, .. } | Change::Copy { object, .. } | Change::Accept { object, .. } => {
                object.weight() + catalog.weight_of(&self.key, object)
            }
            Change::Confirm { .. }
            | Change::RetargetHints { .. }
            | Change::Collect { .. }
            | Change::DropHiddenRetries { .. }
            | Change::Purge { .. }
            | Change::Index { .. } => 0,
        }
    }

    /// Whether the deadline has passed. The caller has given up by then, so the write must not be applied any more.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        matches!(&self.change, Change::Coordinate { deadline: Some(deadline), .. } if *deadline <= now)
    }

    pub fn refuse(self, refusal: Refusal) {
        let error = StoreError::Refused(refusal);
        match self.change {
            Change::Coordinate { reply, .. } => drop(reply.send(Err(error))),
            Change::Merge { reply, .. }
            | Change::Copy { reply, .. }
            | Change::Index { reply, .. }
            | Change::Purge { reply } => drop(reply.send(Err(error))),
            Change::Confirm { reply, .. } => drop(reply.send(Err(error))),
            Change::Accept { reply, .. } => drop(reply.send(Err(error))),
            Change::RetargetHints { reply }
            | Change::Collect { reply, .. }
            | Change::DropHiddenRetries { reply, .. } => drop(reply.send(Err(error))),
        }
    }

    /// Applies the job to its record.
    pub(super) fn apply(
        self,
        at: Slot,
        records: &mut RecordBatch,
        early_sends: &mut EarlySends,
        dropped: &mut DroppedRequests,
        acceptor: &Mutex<AcceptorShard>,
        limits: impl Fn(&BucketName) -> ObjectLimits,
    ) -> Outcome {
        let fence = records.fence_of(&self.key);
        match self.change {
            // A record of a purged table is discarded but reported as stored, so that the sender can delete its copy.
            Change::Merge { reply, .. } | Change::Copy { reply, .. } if fence == Fence::Purged => {
                Outcome::Merged(Ok(()), reply)
            }
            Change::Accept { reply, .. } if fence != Fence::Open => {
                Outcome::Accepted(Err(StoreError::Refused(Refusal::Filling)), reply)
            }
            Change::Purge { reply } if fence == Fence::Purged => {
                Outcome::Merged(records.maintain(at, Replica::purge), reply)
            }
            Change::Purge { reply } => Outcome::Merged(Ok(()), reply),
            Change::Coordinate { write, early, reply, .. } => {
                let limits = limits(self.key.bucket());
                match records.is_late_attempt(at, &write) {
                    Ok(false) => {}
                    Ok(true) => {
                        let repeated = records.apply(at, |replica, batch| replica.repeat_logged(batch, &write));
                        return Outcome::Minted(repeated, reply);
                    }
                    Err(error) => return Outcome::Minted(Err(error), reply),
                }
                let coordinate = |replica: &mut Replica, batch: &mut BatchContext| {
                    let early = early.filter(|_| replica.may_send_before_sync(&write));
                    let minted = dropped.coordinate(&self.key, replica, batch, write, &limits)?;
                    let early = early.filter(|_| minted.how == Coordinated::Minted);
                    if let Some((caller, own)) = early.zip(replica.own_counter()) {
                        early_sends.push(caller, minted.clone(), own.birth);
                    }
                    Ok(minted)
                };
                Outcome::Minted(records.logging_receipts(at, None, |records| records.write(at, coordinate)), reply)
            }
            Change::Merge { gc_fence, object, role, arrival, reply } => {
                let merge = |replica: &mut Replica, batch: &mut BatchContext| {
                    dropped.observe(&self.key, replica, |replica| replica.merge(batch, gc_fence, &object, role))
                };
                let merged = records.merging_without_late_attempts(at, &object, |records| match arrival {
                    Arrival::Replicated => records.write(at, merge),
                    Arrival::BulkCopy => records.copy(at, &object, merge),
                });
                Outcome::Merged(merged, reply)
            }
            Change::Confirm { by, clock, reply } => {
                Outcome::Confirmed(records.maintain(at, |replica, batch| replica.confirm(batch, by, &clock)), reply)
            }
            Change::RetargetHints { reply } => Outcome::Done(records.maintain(at, Replica::retarget_hints), reply),
            Change::Copy { object, reply } => {
                Outcome::Merged(records.copy(at, &object, |replica, batch| replica.copy(batch, &object)), reply)
            }
            Change::Accept { object, vote, reply } => {
                let promised = lock(acceptor).begin_accept(Token::of(&self.key));
                let accepted = records.write(at, |replica, batch| replica.accept(batch, promised, &object, vote));
                if matches!(accepted, Ok(Ok(()))) {
                    records.note_accepted(&self.key, &object);
                }
                Outcome::Accepted(accepted, reply)
            }
            Change::DropHiddenRetries { seen, fresh_birth, reply } => {
                let dropped =
                    records.write(at, |replica, batch| replica.drop_hidden_retries(batch, &seen, fresh_birth));
                Outcome::Done(dropped, reply)
            }
            Change::Index { id, work, reply } => Outcome::Merged(records.index(at, id, work), reply),
            Change::Collect { step, reply } => {
                Outcome::Done(records.maintain(at, |replica, batch| replica.collect(batch, &step)), reply)
            }
        }
    }
}

/// The answer to a job, which is sent when the batch is durable.
pub(super) enum Outcome {
    Minted(Result<Minted, StoreError>, Reply<Minted>),
    Merged(Result<(), StoreError>, Reply<()>),
    Confirmed(Result<Confirmed, StoreError>, Reply<Confirmed>),
    Done(Result<bool, StoreError>, Reply<bool>),
    Accepted(Result<Result<(), Declined>, StoreError>, Reply<Result<(), Declined>>),
}

impl Outcome {
    /// The error, if the job has revealed that another process uses a copy of this directory.
    pub(super) fn directory_copied(&self) -> Option<&WriteRefused> {
        let error = match self {
            Outcome::Minted(result, _) => result.as_ref().err(),
            Outcome::Merged(result, _) => result.as_ref().err(),
            Outcome::Confirmed(result, _) => result.as_ref().err(),
            Outcome::Done(result, _) => result.as_ref().err(),
            Outcome::Accepted(result, _) => result.as_ref().err(),
        };
        match error {
            Some(StoreError::Write(refused @ WriteRefused::DirectoryCopied(_))) => Some(refused),
            _ => None,
        }
    }

    /// Answers the caller, with `batch_error` if the whole batch has failed.
    pub(super) fn send(self, batch_error: Option<&StoreError>) {
        fn send<T>(result: Result<T, StoreError>, reply: Reply<T>, batch_error: Option<&StoreError>) {
            let result = result.and_then(|done| batch_error.map_or(Ok(done), |error| Err(error.clone())));
            // The caller may have stopped waiting.
            drop(reply.send(result));
        }
        match self {
            Outcome::Minted(result, reply) => send(result, reply, batch_error),
            Outcome::Merged(result, reply) => send(result, reply, batch_error),
            Outcome::Confirmed(result, reply) => send(result, reply, batch_error),
            Outcome::Done(result, reply) => send(result, reply, batch_error),
            Outcome::Accepted(result, reply) => send(result, reply, batch_error),
        }
    }
}
