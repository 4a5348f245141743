//! Reads records in pages, for other nodes. These calls block on the disk.

use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::token::Partition;

use super::Store;
use super::reads::misplaced;
use crate::engine::Space;
use crate::error::StoreError;
use crate::{keys, record};

/// A page ends after this many records, even if none of them is wanted.
const PAGE_RECORDS: usize = 4096;
/// The records that are read first, while their size is unknown.
const FIRST_RECORDS: usize = 4;

/// Part of the records of a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    pub objects: Vec<(ObjectKey, Object)>,
    /// The key after which the next page begins; none if this is the last page.
    pub next: Option<ObjectKey>,
}

/// The objects that a node has under the first keys of a list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Lookup {
    pub objects: Vec<(ObjectKey, Object)>,
    /// The approximate size of the objects.
    pub bytes: usize,
    /// The number of keys that were looked up, including those without an object.
    pub looked_at: usize,
}

impl Store {
    /// The next records of a partition after `after` that `is_wanted` selects, up to a total of about `bytes`.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or a record is damaged. Skipping that record would make the page
    /// claim that the key does not exist.
    pub fn page(
        &self,
        partition: Partition,
        after: Option<&ObjectKey>,
        bytes: usize,
        is_wanted: impl Fn(&ObjectKey) -> bool,
    ) -> Result<Page, StoreError> {
        self.check_health()?;
        let (mut objects, mut bytes_left) = (Vec::new(), bytes);
        let (mut range, mut count, mut read_bytes) = (keys::records_of(partition, after), 0, 0);
        loop {
            // Each call of the engine costs a seek in every level. So ask for as many records as will probably fit.
            let fitting = usize::checked_div(read_bytes, count).and_then(|size| bytes_left.checked_div(size));
            let limit = fitting.map_or(FIRST_RECORDS, |fitting| fitting + 1).min(PAGE_RECORDS - count);
            let entries = range.first(&*self.shared.engine, Space::Objects, limit)?;
            let Some((last, _)) = entries.last() else { return Ok(Page { objects, next: None }) };
            range = range.after(Some(last));
            for (at, value) in entries {
                let key = keys::object_of(&at).ok_or_else(misplaced)?;
                (count, read_bytes) = (count + 1, read_bytes + value.len());
                if is_wanted(&key) {
                    objects.push((key.clone(), record::read(&value)?.object));
                    bytes_left = bytes_left.saturating_sub(value.len());
                }
                if bytes_left == 0 || count == PAGE_RECORDS {
                    return Ok(Page { objects, next: Some(key) });
                }
            }
        }
    }

    /// Reads the objects of the first keys, up to about `bytes` in total. An object above that size comes alone.
    ///
    /// # Errors
    /// [`StoreError`] if the first key cannot be read. A later key that cannot be read ends the page, so the caller always
    /// knows which key has failed.
    pub fn look_up(&self, keys: Vec<ObjectKey>, bytes: usize) -> Result<Lookup, StoreError> {
        let mut page = Lookup::default();
        for key in keys {
            let held = match self.get(&key) {
                Err(_) if page.looked_at > 0 => break,
                held => held?,
            };
            let size = held.as_ref().map_or(0, |object| key.key().len() + object.weight());
            if page.looked_at > 0 && page.bytes + size > bytes {
                break;
            }
            page.objects.extend(held.map(|object| (key, object)));
            page.bytes += size;
            page.looked_at += 1;
            if page.bytes >= bytes {
                break;
            }
        }
        Ok(page)
    }

    /// How many records of pages may wait for a writer at once. The rest of the writer's queue is left to requests.
    pub fn room_for_pages(&self) -> usize {
        self.shared.limits.queue.div_ceil(4)
    }

    /// Up to `limit` keys of a partition that have a record and come after `after`.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve.
    pub fn keys_in(
        &self,
        partition: Partition,
        after: Option<&ObjectKey>,
        limit: usize,
    ) -> Result<Vec<ObjectKey>, StoreError> {
        self.check_health()?;
        let entries = keys::records_of(partition, after).entries(&*self.shared.engine, Space::Objects);
        let keys = entries.filter_map(|entry| match entry {
            Ok((at, _)) => keys::object_of(&at).map(Ok),
            Err(error) => Some(Err(error.into())),
        });
        keys.take(limit).collect()
    }
}
