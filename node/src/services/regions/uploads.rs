//! The [uploads](UploadId) that this gateway is receiving. They are kept only in memory.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::ids::ClusterId;
use starling_core::region::{Priority, Undelivered};
use starling_proto::region::{MAX_PACKED_BYTES, RegionError, Shipment, UploadId, UploadPart};

use super::gateway::{Gateway, unavailable};
use crate::runtime::lock;
use crate::support::admission::Admission;
use crate::support::region::Outcome;

/// For each priority. The sender of a further upload sets its object aside.
const MAX_UPLOADS: usize = 256;

pub struct Uploads {
    /// The bytes of the uploads of each priority. A single upload may be larger.
    budget: usize,
    /// By the origin of the sending region.
    open: Mutex<BTreeMap<(ClusterId, UploadId), Upload>>,
}

struct Upload {
    bytes: Vec<u8>,
    last_part: Instant,
}

impl Uploads {
    pub(super) fn new(budget: usize) -> Uploads {
        Uploads { budget, open: Mutex::default() }
    }

    /// Returns the offset of the part that has to come next. That is 0 if there is no room for the upload.
    pub fn append(&self, from: ClusterId, UploadPart { upload: id, offset, bytes }: UploadPart, now: Instant) -> usize {
        let mut open = lock(&self.open);
        if !open.contains_key(&(from, id)) {
            let others =
                || open.keys().filter(|(_, other)| other.priority == id.priority).map(|(_, other)| other.length);
            let room = if others().count() == 0 { usize::MAX } else { self.budget.saturating_sub(others().sum()) };
            if offset > 0 || id.length > room.min(MAX_PACKED_BYTES) || others().count() >= MAX_UPLOADS {
                return 0;
            }
        }
        let upload =
            open.entry((from, id)).or_insert_with(|| Upload { bytes: Vec::with_capacity(id.length), last_part: now });
        if offset == upload.bytes.len() && offset + bytes.len() <= id.length {
            upload.bytes.extend_from_slice(&bytes);
        }
        upload.last_part = now;
        upload.bytes.len()
    }

    /// Completes a shipment with its upload, and stores it. The upload stays if the sender will soon try again.
    pub async fn deliver(
        &self,
        gateway: Gateway,
        admission: &Admission,
        mut shipment: Shipment,
        id: (ClusterId, UploadId),
    ) -> Result<Vec<Outcome>, RegionError> {
        let joined =
            lock(&self.open).get(&id).map(|upload| [&shipment.objects.compressed[..], &upload.bytes[..]].concat());
        shipment.objects.compressed = joined.ok_or_else(|| unavailable("it has dropped an unfinished upload"))?.into();
        let stored = gateway.receive(admission, shipment).await;
        let is_retried = match &stored {
            Ok(outcomes) => outcomes.iter().any(|outcome| outcome.is_err_and(Undelivered::is_momentary)),
            Err(error) => matches!(error, RegionError::Unavailable(_)),
        };
        if !is_retried {
            lock(&self.open).remove(&id);
        }
        stored
    }

    /// Frees the room of uploads that get no further parts. A sender that returns has to start its upload again.
    pub(super) fn drop_abandoned(&self, now: Instant) {
        let patience = |priority| match priority {
            Priority::Background => Duration::from_secs(120),
            Priority::Awaited => Duration::from_secs(10),
        };
        lock(&self.open).retain(|(_, id), upload| now < upload.last_part + patience(id.priority));
    }
}

#[cfg(test)]
mod tests {
    use starling_core::ids::NodeId;

    use super::*;

    fn append(uploads: &Uploads, (priority, length): (Priority, usize), offset: usize) -> usize {
        let upload = UploadId { sender: NodeId(1), priority, length, checksum: 0 };
        uploads.append(ClusterId(1), UploadPart { upload, offset, bytes: vec![7; 10].into() }, Instant::now())
    }

    #[test]
    fn an_upload_continues_after_its_last_part_and_never_exceeds_its_length() {
        let uploads = Uploads::new(100);
        let offsets = [10, 0, 10, 0, 25, 20, 30].map(|offset| append(&uploads, (Priority::Background, 30), offset));
        assert_eq!(offsets, [0, 10, 20, 20, 20, 30, 30]);
    }

    #[test]
    fn an_upload_holds_the_budget_of_its_priority_until_it_is_abandoned() {
        let uploads = Uploads::new(100);
        assert_eq!(append(&uploads, (Priority::Background, MAX_PACKED_BYTES + 1), 0), 0);
        assert_eq!(append(&uploads, (Priority::Background, 200), 0), 10);
        assert_eq!(append(&uploads, (Priority::Background, 20), 0), 0);
        assert_eq!(append(&uploads, (Priority::Awaited, 20), 0), 10);
        uploads.drop_abandoned(Instant::now() + Duration::from_secs(120));
        assert_eq!(append(&uploads, (Priority::Background, 20), 0), 10);
    }
}
