//! Reads the keys that the logs name.
//!
//! Each read needs a majority of the key's primaries, and waits until that majority holds the result. So a later event of
//! the key never shows an older state, whichever nodes fail or leave in between.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::cut::Mark;
use starling_core::feed::Round;
use starling_core::ids::DirectoryId;
use starling_core::name::ObjectKey;
use starling_core::options::NoOptions;
use starling_core::quorum::Level;
use starling_core::strict::{Involvement, Register};
use starling_core::transaction::Transaction;
use starling_proto::bulk::MAX_BULK_BYTES;
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::feed::Before;
use starling_proto::peer::Content;
use starling_proto::scan::ScanEntry;

use super::Feed;
use crate::services::coordinator::Request;
use crate::services::coordinator::get::Found;
use crate::services::coordinator::response::view_of;
use crate::services::coordinator::table_items::client_key;

/// The keys that are read one by one at the same time.
const FULL_READS_AT_ONCE: usize = 8;

#[derive(Default)]
pub(super) struct KeyStates {
    /// The latest read of each key.
    pub entries: BTreeMap<ObjectKey, ScanEntry>,
    /// The marks that the reads have found.
    pub befores: BTreeMap<ObjectKey, Before>,
    /// The first read that has failed.
    pub failure: Option<RequestError>,
}

impl Feed {
    /// Reads as many of the round's keys as fit into a page, and tells the round their clocks.
    pub(super) async fn read_states(&self, request: &Request, round: &mut Round<'_>, limit: usize) -> KeyStates {
        let (mut states, keys) = (KeyStates::default(), round.keys_to_read(limit));
        self.read_together(request, keys.clone(), round, &mut states).await;
        let missed = self.ask_own_copies(request, round).await;
        let (member_is_ahead, copy_is_gone) =
            keys.into_iter().filter(|key| missed.contains_key(key)).partition(|key| missed[key]);
        self.read_together(request, copy_is_gone, round, &mut states).await;
        self.read_fully(request, member_is_ahead, round, &mut states).await;
        states
    }

    async fn read_together(
        &self,
        request: &Request,
        keys: Vec<ObjectKey>,
        round: &mut Round<'_>,
        states: &mut KeyStates,
    ) {
        if keys.is_empty() {
            return;
        }
        let gets = keys.iter().cloned().map(majority_get).collect();
        match Arc::clone(&self.coordinator).get_many(request.clone(), gets).await {
            Ok(found) => {
                let mut pending = Vec::new();
                for (key, found) in keys.into_iter().zip(found) {
                    if found.as_ref().is_ok_and(|found| Involvement::of(&found.answer.object) == Involvement::Intent) {
                        pending.push(self.after_pending_write(request, key, found).boxed());
                    } else {
                        self.note_state(key, found, round, states);
                    }
                }
                let mut reads = stream::iter(pending).buffer_unordered(FULL_READS_AT_ONCE);
                while let Some((key, found)) = reads.next().await {
                    self.note_state(key, found, round, states);
                }
            }
            Err(error) => drop(states.failure.get_or_insert(error)),
        }
    }

    /// Asks the members whose changes the reads have missed for their own copies. Returns the keys that have to be read again,
    /// each with whether some member is ahead of the read.
    async fn ask_own_copies(&self, request: &Request, round: &mut Round<'_>) -> BTreeMap<ObjectKey, bool> {
        let ask = |(directory, keys): (DirectoryId, BTreeSet<ObjectKey>)| async move {
            let keys = Vec::from_iter(keys);
            let node =
                request.ring.members().into_keys().find(|node| request.ring.directory_of(*node) == Some(directory));
            let replies = self.coordinator.read_many_from(request, node?, keys.clone(), true).await.ok()?;
            Some((directory, keys, replies))
        };
        let mut missed = BTreeMap::new();
        for (directory, keys, replies) in join_all(round.missed().into_iter().map(ask)).await.into_iter().flatten() {
            for (key, reply) in keys.into_iter().zip(replies) {
                let Ok(reply) = reply else { continue };
                let clock = reply.content.and_then(Content::into_clock).unwrap_or_default();
                let is_ahead = round.note_held(directory, key.clone(), clock);
                *missed.entry(key).or_insert(false) |= is_ahead;
            }
        }
        missed
    }

    /// A full read asks every replica, and repairs the others. Even if its answer misses the write, the next round finds it.
    async fn read_fully(&self, request: &Request, keys: Vec<ObjectKey>, round: &mut Round<'_>, states: &mut KeyStates) {
        let read = |key: ObjectKey| {
            let coordinator = Arc::clone(&self.coordinator);
            // The logged proposal of a strict key may never be chosen. A write-back gets past its ballot either way.
            let found = if key.bucket().properties().uses_paxos() {
                coordinator.write_back(request.clone(), key.clone()).boxed()
            } else {
                coordinator.read(request.clone(), majority_get(key.clone())).boxed()
            };
            found.then(move |found| self.after_pending_write(request, key, found)).boxed()
        };
        let (mut reads, mut bytes) = (stream::iter(keys).map(read).buffered(FULL_READS_AT_ONCE), 0);
        while bytes < MAX_BULK_BYTES
            && let Some((key, found)) = reads.next().await
        {
            bytes += found.as_ref().map_or(0, |found| found.answer.object.weight());
            self.note_state(key, found, round, states);
        }
    }

    async fn after_pending_write(
        &self,
        request: &Request,
        key: ObjectKey,
        found: Result<Found, RequestError>,
    ) -> (ObjectKey, Result<Found, RequestError>) {
        let Ok(mut found) = found else { return (key, found) };
        match self.coordinator.after_pending_write(request, &key, found.answer.object).await {
            Ok(later) => found.answer.object = later,
            Err(error) => return (key, Err(error)),
        }
        (key, Ok(found))
    }

    fn note_state(
        &self,
        key: ObjectKey,
        mut found: Result<Found, RequestError>,
        round: &mut Round<'_>,
        states: &mut KeyStates,
    ) {
        let mark = found.as_ref().ok().map(|found| Register::mark_of(&found.answer.object));
        match mark.transpose().map(Option::flatten) {
            Ok(mark) => states.befores.extend(mark.map(|mark| (key.clone(), before_of(&key, mark)))),
            Err(damaged) => {
                states.failure.get_or_insert(RequestError::Internal(damaged.to_string()));
                return;
            }
        }
        let passed = found.as_ref().map(|found| Register::resolved_clock(&found.answer.object)).unwrap_or_default();
        if let Ok(found) = &mut found
            && Transaction::names_are_stored_in(key.bucket())
        {
            found.answer.object = Register::with_name_as_value(std::mem::take(&mut found.answer.object));
        }
        match found.and_then(|found| found.into_reply(&client_key(&key), &self.cluster.expiry_time(), MAX_LARGE_BYTES))
        {
            Ok(reply) => {
                round.note_read(key.clone(), passed);
                let entry = ScanEntry {
                    key: key.key().clone(),
                    deleted: reply.siblings.is_empty(),
                    siblings: reply.siblings,
                    context: reply.context,
                    clock: Some(reply.clock),
                    options: NoOptions {},
                };
                states.entries.insert(key, entry);
            }
            Err(error) => drop(states.failure.get_or_insert(error)),
        }
    }
}

fn before_of(key: &ObjectKey, Mark { cut, before }: Mark) -> Before {
    Before { key: key.key().clone(), cut, siblings: before.iter().map(view_of).collect() }
}

fn majority_get(key: ObjectKey) -> GetRequest {
    GetRequest { r: Level::Quorum, pr: Level::Quorum, wait_for_repair: true, ..GetRequest::new(key) }
}
