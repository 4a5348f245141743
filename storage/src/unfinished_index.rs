//! The index of records with an intent, an open commit or the mark of a cut. The sweeper of
//! [transactions](starling_core::transaction) reads it.
//!
//! An entry changes in the same batch as its record, and is in [`Space::Trees`]:
//!
//! ```text
//! key               value
//! 6 | record key    nothing
//! ```

use bytes::Bytes;
use starling_core::name::ObjectKey;

use crate::engine::{Batch, Engine, EngineError, Space};
use crate::key_range::KeyRange;
use crate::keys::{self, RecordKey};

const UNFINISHED: u8 = 6;

pub(crate) fn replace(batch: &mut Batch, record: &RecordKey, had_entry: bool, has_entry: bool) {
    match (had_entry, has_entry) {
        (false, true) => batch.put(Space::Trees, entry_key(record), Bytes::new()),
        (true, false) => batch.delete(Space::Trees, entry_key(record)),
        (false, false) | (true, true) => {}
    }
}

pub(crate) fn has_entry(engine: &dyn Engine, record: &RecordKey) -> Result<bool, EngineError> {
    Ok(engine.get(Space::Trees, &entry_key(record))?.is_some())
}

/// Up to `limit` keys that come after `last`.
pub(crate) fn keys(engine: &dyn Engine, last: Option<&RecordKey>, limit: usize) -> Result<Vec<ObjectKey>, EngineError> {
    let found = KeyRange::with_prefix([UNFINISHED]).after(last.map(entry_key)).first(engine, Space::Trees, limit)?;
    let unreadable =
        || EngineError::Damaged("an entry of the index of unfinished transactions cannot be read".to_owned());
    found.iter().map(|(key, _)| keys::object_of(&key[1..]).ok_or_else(unreadable)).collect()
}

fn entry_key(record: &RecordKey) -> Vec<u8> {
    [&[UNFINISHED], record.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use starling_core::name::{BucketName, BucketType};
    use starling_core::token::Partition;

    use super::*;

    /// Stores keep these bytes. If the test fails, fix the code and not the test.
    #[test]
    fn the_key_of_an_entry_is_frozen() {
        let key = ObjectKey::new("b".parse::<BucketName>().unwrap().with_type(BucketType::Strict), "k").unwrap();
        assert_eq!(entry_key(&RecordKey::new(Partition(0x0102), &key)), b"\x06\x01\x02strict\0b\0k");
    }
}
