//! The result of a listing, which may be incomplete.

use starling_proto::data::Listed;

/// What a listing has found, and whether it may lack acknowledged writes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing<T> {
    pub found: T,
    /// So many members were unreachable that they could have acknowledged writes among themselves, at the default write
    /// quorum. Such writes are missing. A listing of several pages is complete only if no page has this flag.
    pub may_be_incomplete: bool,
}

impl<T> Listing<T> {
    pub(crate) fn new(listed: Listed<T>) -> Listing<T> {
        Listing { found: listed.body, may_be_incomplete: listed.options.may_be_incomplete }
    }
}
