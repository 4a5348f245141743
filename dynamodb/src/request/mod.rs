//! The requests that read and write items. Each request takes these steps:
//!
//! 1. [`Envelope`] finds the tables that the request names, and the permissions that it needs.
//! 2. With the [`Definitions`] of these tables, the request becomes [`Reads`], [`Writes`] or a [`Page`].
//! 3. The node reads or writes the strict keys, and the same type writes the response.

mod cancellation;
mod capacity;
mod envelope;
mod identity;
mod page;
mod reads;
mod scope;
mod view;
mod write;
mod writes;

use std::collections::BTreeSet;
use std::sync::Arc;

use starling_core::name::{BucketName, ObjectKey};

pub(crate) use self::cancellation::with_other_reason;
pub use self::envelope::Envelope;
pub use self::identity::{CallIdentity, Invocation};
pub use self::page::{MAX_PAGE_BYTES, Page};
pub use self::reads::{MAX_BATCH_BYTES, Reads};
pub use self::scope::{Fetch, due_items};
pub(crate) use self::view::Target;
pub use self::write::{ItemWrite, Written};
pub use self::writes::Writes;
use crate::table::{Table, not_found};
use crate::{Error, Result};

/// The total size of the items of a transaction.
const MAX_TRANSACTION_BYTES: usize = 4 << 20;

/// Those tables of a request that exist.
#[derive(Default)]
pub struct Definitions(pub Vec<Arc<Table>>);

impl Definitions {
    fn of(&self, name: &BucketName) -> Result<&Arc<Table>> {
        self.0.iter().find(|table| table.name == *name).ok_or_else(not_found)
    }
}

/// Refuses duplicate keys. Applications match one text for a batch and another for a transaction, so the message has
/// both.
pub(crate) fn check_distinct<'a>(keys: impl ExactSizeIterator<Item = &'a ObjectKey>) -> Result<()> {
    let count = keys.len();
    if count > 1 && BTreeSet::from_iter(keys).len() < count {
        return Err(Error::validation(
            "Provided list of item keys contains duplicates: a request cannot include multiple operations on one item",
        ));
    }
    Ok(())
}

fn check_transaction_size(bytes: usize) -> Result<()> {
    if bytes > MAX_TRANSACTION_BYTES {
        return Err(Error::validation("The total size of the items in a transaction cannot exceed 4 MB"));
    }
    Ok(())
}
