//! Decoding an object without touching its values. A write replaces them, and most replicas of a read send only the clock.

use bytes::Bytes;
use serde::Deserialize;
use smallvec::SmallVec;

use super::{InvalidObject, Object, ObjectParts, Sibling, Value};
use crate::clock::{Clock, Dot};
use crate::hlc::Hlc;
use crate::ids::RequestId;
use crate::request::{RequestRing, ValueHash};
use crate::wall::WallTime;

/// An encoded [`Object`] whose values are still in the buffer.
#[derive(Deserialize)]
pub struct BorrowedObject<'a> {
    clock: Clock,
    #[serde(borrow, deserialize_with = "crate::codec::short_list")]
    siblings: SmallVec<[BorrowedSibling<'a>; 1]>,
    requests: RequestRing,
}

#[derive(Deserialize)]
struct BorrowedSibling<'a> {
    dot: Dot,
    stamp: Hlc,
    request: RequestId,
    value_hash: ValueHash,
    #[serde(borrow)]
    value: BorrowedValue<'a>,
}

#[derive(Deserialize)]
enum BorrowedValue<'a> {
    Live(&'a [u8]),
    Tombstone,
    Expiring { bytes: &'a [u8], until: WallTime },
    Annotated { bytes: &'a [u8], until: Option<WallTime>, metadata: &'a [u8] },
}

impl BorrowedObject<'_> {
    /// `own` shares, copies or drops each value and its metadata.
    ///
    /// # Errors
    /// [`InvalidObject`], as when an [`Object`] is decoded.
    pub fn into_object(self, own: impl Fn(&[u8]) -> Bytes) -> Result<Object, InvalidObject> {
        let BorrowedObject { clock, siblings, requests } = self;
        let siblings = siblings.into_iter().map(|BorrowedSibling { dot, stamp, request, value_hash, value }| {
            let value = match value {
                BorrowedValue::Live(bytes) => Value::Live(own(bytes)),
                BorrowedValue::Tombstone => Value::Tombstone,
                BorrowedValue::Expiring { bytes, until } => Value::Expiring { bytes: own(bytes), until },
                BorrowedValue::Annotated { bytes, until, metadata } => {
                    Value::new(own(bytes), until, own(metadata).try_into()?)
                }
            };
            Ok(Sibling { dot, stamp, request, value_hash, value })
        });
        ObjectParts { clock, siblings: siblings.collect::<Result<_, InvalidObject>>()?, requests }.try_into()
    }
}
