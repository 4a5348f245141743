//! The change feed: each acknowledged write is followed by an event with that state of the key, or a later one.
//!
//! Each node numbers the changes that arrive at its own store, in its *change log* (`log.rs`). A consumer's [`Cursor`] has
//! one position in the log of each member. Any node serves a page of the feed, in a [`Round`]:
//!
//! 1. It reads the logs of all members from these positions (R17). A member that is down keeps its position, while the
//!    other replicas name the same keys.
//! 2. It leaves out the changes that the consumer has already got from another replica's log ([`Delivered`]).
//! 3. It reads the remaining keys at a majority of their primaries. A log holds no values.
//! 4. It moves each position past the changes that these reads cover (R18).
//!
//! A ring change or a rebuild copies records without logging their keys. It logs from where it has copied instead. If
//! that source leaves the ring before the consumer has read its log up to the copy, the cursor begins again with a scan
//! (R19).

mod cursor;
mod delivered;
mod log;
mod round;

pub use self::cursor::{Cursor, InvalidCursor, MAX_CURSOR_BYTES};
pub use self::delivered::Delivered;
pub use self::log::{LogGap, LogItem, LogPage, LogPosition, Selection};
pub use self::round::{Advanced, Round};
