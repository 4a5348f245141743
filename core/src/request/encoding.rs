//! How a [`RequestRing`] is encoded in records, messages and contexts.
//!
//! A ring without receipts is the list of its traces. A ring with receipts has [`WITH_RECEIPTS`] in place of the list's
//! length, and then the list of traces and the list of receipts. A build without receipts cannot decode such a ring.

use std::fmt;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::receipts::Receipts;
use super::{InvalidRing, RING_SIZE, RequestRing, RequestTrace};
use crate::skim::Skimmer;

const WITH_RECEIPTS: usize = u32::MAX as usize;

impl RequestRing {
    /// Skips an encoded ring. A trace has three numbers, and a receipt has a trace and a boolean.
    pub(crate) fn skip(ring: &mut Skimmer<'_>) -> Option<()> {
        match ring.number()? {
            marker if marker == WITH_RECEIPTS as u64 => ring.skip_list(3).and_then(|()| ring.skip_list(4)),
            traces => ring.skip(traces.checked_mul(3)?),
        }
    }
}

impl Serialize for RequestRing {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.receipts.is_empty() {
            self.traces.serialize(serializer)
        } else {
            (WITH_RECEIPTS, &self.traces, &self.receipts).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for RequestRing {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<RequestRing, D::Error> {
        // bincode reads the fields of a tuple only on demand.
        deserializer.deserialize_tuple(1 + RING_SIZE, RingVisitor)
    }
}

struct RingVisitor;

impl<'de> Visitor<'de> for RingVisitor {
    type Value = RequestRing;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the recent requests of a key")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<RequestRing, A::Error> {
        let (traces, receipts): (Vec<RequestTrace>, Receipts) = match next(&mut fields)? {
            WITH_RECEIPTS => next(&mut fields)?,
            count @ 0..=RING_SIZE => {
                let mut traces = Vec::with_capacity(count);
                for _ in 0..count {
                    traces.push(next(&mut fields)?);
                }
                (traces, Receipts::default())
            }
            count => return Err(Error::custom(InvalidRing(count))),
        };
        Ok(RequestRing { receipts, ..traces.try_into().map_err(Error::custom)? })
    }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
    fields.next_element()?.ok_or_else(|| Error::custom("the requests of a key end too early"))
}
