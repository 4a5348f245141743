//! Bulk requests: the gets or puts of many keys in one message.
//!
//! Each key has its own quorum and its own result, so a bulk request promises exactly what its single requests promise.
//! It is not atomic. An error in place of all results means that nothing was done.

use crate::data::{RequestError, WithOptions};

/// The most keys in one bulk request, from a client or between nodes.
pub const MAX_BULK_KEYS: usize = 1000;
/// The most bytes of values in one bulk request or reply. A message with a single key may be larger.
pub const MAX_BULK_BYTES: usize = 4 << 20;

/// The requests of many keys.
pub type Bulk<T> = WithOptions<Vec<T>>;

/// The result of each request, in the order of the requests.
pub type Results<T, E = RequestError> = Vec<Result<T, E>>;
