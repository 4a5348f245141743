//! Gets and puts of many keys at once.
//!
//! A bulk request has no rules of its own. Each key passes the same steps and the same state machines as a single
//! request, and only the messages are shared: one for each node, and one bulk for this node's store. A key that needs
//! anything unusual continues as a single request.
//!
//! `put.rs` routes the keys of a bulk write, and `replicate.rs` replicates the keys that this node coordinates. `get.rs`
//! is the fast path of a read for many keys.

mod get;
mod put;
mod replicate;

use std::time::Duration;

use starling_proto::bulk::MAX_BULK_KEYS;
use starling_proto::data::RequestError;

use crate::services::coordinator::invalid;

/// The most keys of one bulk request that continue as single requests at once.
const SINGLES_AT_ONCE: usize = 64;
/// The memory that a key needs besides its name and its value, as admission control counts it.
const KEY_OVERHEAD: usize = 2 << 10;
/// For each key of a message, a node gets this much more time than for a single request.
const TIME_PER_KEY: Duration = Duration::from_millis(1);

pub(super) fn check_count(keys: usize) -> Result<(), RequestError> {
    if keys > MAX_BULK_KEYS {
        return Err(invalid(format!("the request has {keys} keys, over the limit of {MAX_BULK_KEYS}; divide it")));
    }
    Ok(())
}

fn extra_time_for(keys: usize) -> Duration {
    TIME_PER_KEY.saturating_mul(u32::try_from(keys).unwrap_or(u32::MAX))
}
