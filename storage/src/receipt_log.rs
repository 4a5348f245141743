//! The log of the [receipts that keys have dropped](DroppedReceipt). It is in [`Space::Meta`], where earlier releases ignore it:
//!
//! ```text
//! key                                   value
//! receipt/ | request id | timestamp     format 1, and the entry
//! ```
//!
//! The ids are dated, so the oldest entries come first. An entry is stored in the same batch as the record that drops it.

use std::collections::BTreeMap;

use starling_core::codec;
use starling_core::ids::RequestId;
use starling_core::object::DroppedReceipt;
use starling_core::wall::WallTime;

use crate::engine::{Batch, Engine, EngineError, Space};
use crate::key_range::KeyRange;

const PREFIX: &[u8] = b"receipt/";
const FORMAT: u8 = 1;
/// More attempts of one write are not looked up.
const MAX_ATTEMPTS: usize = 64;
/// The most entries that one step of trimming deletes.
const TRIM_STEP: usize = 1024;

/// The log as one batch sees it.
pub(crate) struct ReceiptLog<'a> {
    engine: &'a dyn Engine,
    added: BTreeMap<Vec<u8>, DroppedReceipt>,
}

impl<'a> ReceiptLog<'a> {
    pub fn new(engine: &'a dyn Engine) -> ReceiptLog<'a> {
        ReceiptLog { engine, added: BTreeMap::new() }
    }

    /// An undated id is left out, because its late repetition counts as a new write. So is an id with a date far in the
    /// future, whose entry would never be deleted.
    pub fn add(&mut self, receipt: DroppedReceipt) {
        let latest = receipt.trace.stamp.wall().after(DroppedReceipt::AGE);
        if receipt.trace.request.date().is_some_and(|date| date <= latest) {
            self.added.insert(entry_key(&receipt), receipt);
        }
    }

    pub fn find(&self, request: RequestId) -> Result<Vec<DroppedReceipt>, EngineError> {
        let stored = KeyRange::with_prefix(prefix_of(request)).first(self.engine, Space::Meta, MAX_ATTEMPTS)?;
        let added = self.added.range(prefix_of(request)..).map(|(_, receipt)| receipt);
        let added = added.take_while(|receipt| receipt.trace.request == request).cloned();
        stored.iter().map(|(_, value)| decode(value)).chain(added.map(Ok)).collect()
    }

    pub fn write(self, batch: &mut Batch) {
        for (key, receipt) in self.added {
            batch.put(Space::Meta, key, encode(&receipt));
        }
    }
}

/// The keys of the oldest entries, if their ids are dated before this time.
pub(crate) fn oldest_keys(engine: &dyn Engine, before: WallTime) -> Result<Vec<Vec<u8>>, EngineError> {
    let old = KeyRange::spanning(PREFIX, prefix_of(RequestId::dated(before, 0)));
    Ok(old.first(engine, Space::Meta, TRIM_STEP)?.into_iter().map(|(key, _)| key.to_vec()).collect())
}

fn prefix_of(request: RequestId) -> Vec<u8> {
    [PREFIX, &request.0.to_be_bytes()].concat()
}

fn entry_key(receipt: &DroppedReceipt) -> Vec<u8> {
    [prefix_of(receipt.trace.request).as_slice(), &receipt.trace.stamp.0.to_be_bytes()].concat()
}

fn encode(receipt: &DroppedReceipt) -> Vec<u8> {
    codec::encode(&(FORMAT, receipt))
}

fn decode(value: &[u8]) -> Result<DroppedReceipt, EngineError> {
    let Some(entry) = value.strip_prefix(&[FORMAT]) else {
        return Err(EngineError::Newer("a dropped receipt has an unknown format".to_owned()));
    };
    codec::decode(entry, entry.len(), "a dropped receipt").map_err(|error| EngineError::Damaged(error.to_string()))
}

#[cfg(test)]
mod tests {
    use starling_core::clock::{Clock, History};
    use starling_core::hlc::Hlc;
    use starling_core::ids::{Birth, DirectoryId};
    use starling_core::request::{RequestTrace, ValueHash};

    use super::*;
    use crate::{MemoryDisk, MemoryEngine};

    fn receipt(date: WallTime, random: u64) -> DroppedReceipt {
        let mut clock = Clock::default();
        clock.advance(History { directory: DirectoryId(1), birth: Birth(2) }, 3);
        let request = RequestId::dated(date, random);
        let trace = RequestTrace { stamp: Hlc::from_millis(date.0), request, value_hash: ValueHash::of_tombstone() };
        DroppedReceipt { trace, clock }
    }

    fn store(engine: &dyn Engine, receipt: &DroppedReceipt) {
        let mut log = ReceiptLog::new(engine);
        log.add(receipt.clone());
        assert_eq!(log.find(receipt.trace.request).unwrap(), std::slice::from_ref(receipt), "its own batch sees it");
        let mut batch = Batch::default();
        log.write(&mut batch);
        engine.commit(batch).unwrap();
    }

    #[test]
    fn a_new_entry_deletes_no_old_one_and_trimming_finds_only_the_old() {
        let engine = MemoryEngine::open(MemoryDisk::default());
        let old = receipt(WallTime(1_000), 1);
        store(&engine, &old);
        store(&engine, &receipt(WallTime(2_000).after(DroppedReceipt::AGE), 0));
        assert!(oldest_keys(&engine, WallTime(999)).unwrap().is_empty());
        assert_eq!(oldest_keys(&engine, WallTime(2_000)).unwrap(), [entry_key(&old)]);
    }

    /// Stores keep these bytes. If the test fails, fix the code and not the test.
    #[test]
    fn the_format_of_an_entry_is_frozen() {
        let receipt = receipt(WallTime(5), 6);
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        let entry = format!("{} {}\n", hex(entry_key(&receipt)), hex(encode(&receipt)));
        assert_eq!(entry, include_str!("../tests/fixtures/dropped-receipt.txt"));
        assert_eq!(decode(&encode(&receipt)).unwrap(), receipt);
    }
}
