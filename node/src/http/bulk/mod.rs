//! Many keys of one bucket in one request, as JSON: `/v1/scan`, `/v1/range`, `/v1/query`, `/v1/get-many` and `/v1/put-many`.
//!
//! The bucket is a parameter, as in `/v1/object`, because proxies normalise paths. In a bulk read or write, whatever
//! concerns only one key is reported in that key's result. The status is then 424 ([`reporting`]). Any other error status
//! means that the whole request has failed.

mod input;
mod output;
mod query;
mod range;
mod read;
mod reporting;
mod scan;
mod write;

use starling_core::name::{BucketName, ObjectKey};

pub use self::input::receive;
pub use self::output::{Entry, Fetched, KeyResult, Results, respond};
pub use self::query::get_query;
pub use self::range::{delete_range, get_range};
pub use self::read::get_many;
pub use self::scan::scan;
pub use self::write::put_many;

/// Stands for all keys of a bucket where settings are looked up by key.
fn any_key_of(bucket: &BucketName) -> ObjectKey {
    ObjectKey::new(bucket.clone(), "any").expect("the key has a valid length")
}
