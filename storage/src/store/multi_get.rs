//! Reads the records of many keys, for bulk gets. The call blocks on the disk.

use starling_core::name::ObjectKey;
use starling_core::object::Object;

use super::Store;
use crate::engine::Space;
use crate::error::StoreError;
use crate::keys::RecordKey;
use crate::record;

/// The most records that are read at once. Their sizes are known only afterwards, so this number bounds the memory.
const MAX_READ_AT_ONCE: usize = 16;

impl Store {
    /// The objects of the first keys: at least one, and as many as [weigh](Object::weight) at most `bytes` together.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve. A damaged record fails its own key, and may fail the keys beside it.
    pub fn get_many(
        &self,
        keys: &[ObjectKey],
        bytes: usize,
    ) -> Result<Vec<Result<Option<Object>, StoreError>>, StoreError> {
        let layout = self.serving_layout()?;
        let most_at_once = if self.shared.limits.weighs_records { 1 } else { MAX_READ_AT_ONCE };
        let (mut found, mut total, mut largest) = (Vec::with_capacity(keys.len()), 0, 1);
        while found.len() < keys.len() {
            // Read more records at once only after small records.
            let at_once = found.len().min(bytes / largest).clamp(1, most_at_once);
            let next = keys[found.len()..].iter().take(at_once);
            for object in self.read_at_once(next.map(|key| RecordKey::new(layout.partition_of(key), key)).collect()) {
                let size = object.iter().flatten().map(Object::weight).sum::<usize>();
                (total, largest) = (total + size, largest.max(size));
                if total > bytes && !found.is_empty() {
                    return Ok(found);
                }
                found.push(object);
            }
        }
        Ok(found)
    }

    fn read_at_once(&self, keys: Vec<RecordKey>) -> Vec<Result<Option<Object>, StoreError>> {
        let keys: Vec<&[u8]> = keys.iter().map(RecordKey::as_bytes).collect();
        let decode = |bytes| Ok(record::read(&bytes)?.object);
        match self.shared.engine.get_many(Space::Objects, &keys) {
            Ok(records) => records.into_iter().map(|found| found.map(decode).transpose()).collect(),
            Err(error) => vec![Err(error.into()); keys.len()],
        }
    }
}
