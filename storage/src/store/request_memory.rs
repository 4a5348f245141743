//! The [hashes of recent requests](starling_core::strict::RequestMemory) that this node remembers for busy items.
//!
//! A clean stop saves the hashes in [`Space::Meta`], under `requests/` and the number of a chunk. The concatenated
//! chunks hold a format byte, the number of the run that has saved them, the time on the memory's clock, and the
//! memory. Only the very next run loads the hashes.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use starling_core::codec;
use starling_core::name::ObjectKey;
use starling_core::ring::Ring;
use starling_core::strict::{BusyState, Recollection, RequestMemory};
use starling_core::token::Token;

use super::Store;
use crate::directory::Identity;
use crate::engine::{Batch, Engine, EngineError, Space};
use crate::error::StoreError;
use crate::key_range::KeyRange;
use crate::shared::lock;

const PREFIX: &[u8] = b"requests/";
const FORMAT: u8 = 1;
const CHUNK_BYTES: usize = 256 << 10;

type Saved = (u8, u64, Duration, RequestMemory);

pub(crate) struct Requests {
    memory: Mutex<RequestMemory>,
    capacity: usize,
    /// The memory's clock showed `base` at this instant.
    started: Instant,
    base: Duration,
}

impl Requests {
    /// `run` is the number of the run that begins.
    pub fn open(
        engine: &dyn Engine,
        identity: &Identity,
        ring: Option<&Ring>,
        run: u64,
        capacity: usize,
    ) -> Result<Requests, EngineError> {
        let (base, mut memory) = match read_saved(engine)? {
            _ if ring.is_none() => (Duration::ZERO, RequestMemory::default()),
            Some((FORMAT, saved_by, base, memory)) if saved_by + 1 == run => (base, memory),
            Some(_) | None => (Duration::ZERO, RequestMemory::after_crash()),
        };
        if let Some(ring) = ring {
            memory.note_ring(ring, identity.node, identity.directory, base);
        }
        Ok(Requests { memory: Mutex::new(memory), capacity, started: Instant::now(), base })
    }

    pub fn remember(&self, key: &ObjectKey, state: BusyState) {
        lock(&self.memory).remember(Token::of(key), state, self.now(), self.capacity);
    }

    fn now(&self) -> Duration {
        self.base + self.started.elapsed()
    }
}

impl Store {
    /// What this node remembers of these requests for an item.
    pub fn recall_requests(&self, key: &ObjectKey, hashes: &[u64], window: Duration) -> Vec<Recollection> {
        self.request_memory().recall(key, hashes, self.shared.requests.now(), window)
    }

    /// Forgets the hashes that are older than `window`. Call this often. `has_old_proposers` says that some member may
    /// drop receipts that no majority remembers.
    pub fn expire_requests(&self, window: Duration, has_old_proposers: bool) {
        let (mut memory, now) = (self.request_memory(), self.shared.requests.now());
        memory.expire(now, window);
        if has_old_proposers {
            memory.restart(now);
        }
    }

    /// Call this after the writers have ended.
    pub(super) fn save_requests(&self) -> Result<(), StoreError> {
        let (mut memory, now) = (self.request_memory(), self.shared.requests.now());
        memory.before_stop(now);
        let bytes = codec::encode(&(FORMAT, self.shared.run.counter, now, &*memory));
        let mut batch = Batch::default();
        for earlier in KeyRange::with_prefix(PREFIX).entries(&*self.shared.engine, Space::Meta) {
            batch.delete(Space::Meta, earlier?.0.to_vec());
        }
        for (number, chunk) in (0_u32..).zip(bytes.chunks(CHUNK_BYTES)) {
            batch.put(Space::Meta, [PREFIX, &number.to_be_bytes()].concat(), chunk.to_vec());
        }
        self.shared.commit(batch)
    }

    /// Locks the memory, and updates it with the current ring.
    fn request_memory(&self) -> MutexGuard<'_, RequestMemory> {
        let (requests, identity) = (&self.shared.requests, self.identity());
        let mut memory = lock(&requests.memory);
        if let Some(ring) = self.ring() {
            memory.note_first_ring(&ring, requests.now());
            memory.note_ring(&ring, identity.node, identity.directory, requests.now());
        }
        memory
    }
}

/// Hashes that cannot be decoded count as lost, which is safe.
fn read_saved(engine: &dyn Engine) -> Result<Option<Saved>, EngineError> {
    let mut bytes = Vec::new();
    for chunk in KeyRange::with_prefix(PREFIX).entries(engine, Space::Meta) {
        bytes.extend_from_slice(&chunk?.1);
    }
    Ok(codec::decode(&bytes, bytes.len(), "the hashes of requests").ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores keep these bytes. If the test fails, give the format a new number.
    #[test]
    fn the_saved_hashes_are_frozen() {
        let parts: [&[u8]; 4] = [
            b"\x01\x02\x03\0",                           // the format, the run and the time
            b"\x01\x01\0\x01\x04\x02\0",                 // since when the hashes are complete, and the evictions
            b"\x01\x05\x01\x06\x03\0\x01\x02\0\x01\x07", // an item, with a latest and a dropped hash
            b"\x02",                                     // the number of hashes
        ];
        let bytes = parts.concat();
        let saved: Saved = codec::decode(&bytes, bytes.len(), "hashes").unwrap();
        assert_eq!(codec::encode(&saved), bytes);
    }
}
