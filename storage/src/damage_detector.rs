//! An engine wrapper that remembers damage. It notices damage whether the read came from a client, a peer, a writer or
//! a check.

use std::sync::Arc;

use bytes::Bytes;
use starling_core::range::Span;
use tokio::sync::watch;

use crate::engine::{Batch, Engine, EngineError, EngineStats, Entry, InMemory, Space, Visitor};

/// Passes every call on, and reports the first damage that a read finds.
pub(crate) struct DamageDetector {
    engine: Arc<dyn Engine>,
    damage: watch::Sender<Option<String>>,
}

impl DamageDetector {
    pub fn new(engine: Arc<dyn Engine>) -> DamageDetector {
        DamageDetector { engine, damage: watch::Sender::new(None) }
    }

    pub fn damage(&self) -> watch::Receiver<Option<String>> {
        self.damage.subscribe()
    }

    fn check<T>(&self, read: Result<T, EngineError>) -> Result<T, EngineError> {
        if let Err(EngineError::Damaged(reason)) = &read {
            self.damage.send_if_modified(|known| {
                let is_first = known.is_none();
                known.get_or_insert_with(|| reason.clone());
                is_first
            });
        }
        read
    }
}

impl Engine for DamageDetector {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.check(self.engine.get(space, key))
    }

    fn get_cached(&self, space: Space, key: &[u8]) -> Option<Bytes> {
        self.engine.get_cached(space, key)
    }

    fn caches_all_records(&self) -> bool {
        self.engine.caches_all_records()
    }

    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        self.check(self.engine.get_in_memory(space, key))
    }

    fn get_many(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        self.check(self.engine.get_many(space, keys))
    }

    fn scan(&self, space: Space, from: &[u8], until: Option<&[u8]>, limit: usize) -> Result<Vec<Entry>, EngineError> {
        self.check(self.engine.scan(space, from, until, limit))
    }

    fn visit(&self, space: Space, span: &Span, expected: usize, visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.check(self.engine.visit(space, span, expected, visitor))
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        self.engine.commit(batch)
    }

    fn lost(&self) -> Option<String> {
        self.engine.lost()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.engine.free_bytes()
    }

    fn can_write(&self) -> bool {
        self.engine.can_write()
    }

    fn used_bytes(&self) -> u64 {
        self.engine.used_bytes()
    }

    fn working_space(&self, free: u64) -> u64 {
        self.engine.working_space(free)
    }

    fn stats(&self) -> EngineStats {
        self.engine.stats()
    }
}
