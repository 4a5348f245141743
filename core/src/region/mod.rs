//! Regions: separate clusters that replicate some buckets to each other over *links*.
//!
//! Each region has its own ring and quorums. Dots are unique everywhere, so a link only has to move whole objects, and
//! [`Object::merge`](crate::object::Object::merge) does the rest.
//!
//! - `mesh.rs` has the links of a region, which are part of its ring. `profile.rs` checks that two regions fit together,
//!   and `admission.rs` that a link damages no data. `gaps.rs` finds what a link would not copy.
//! - `shipping.rs` decides what a node sends. `backlog.rs` tracks what the node has not sent yet.
//! - `window.rs` fits the calls to the speed of the link.
//! - `comparison.rs` finds what the change logs have missed.
//! - `survey.rs` decides when a tombstone may be removed.
//!
//! Four rules keep deleted values from coming back:
//!
//! 1. Only the copy of a complete primary crosses a link (R30, [`may_ship`] and [`is_current`]).
//! 2. Each object carries the receiver's GC fence from before the object was read (R31, [`Ticket`]).
//! 3. A tombstone is removed only after two surveys have found no older version in any region (R32, [`Survey`]).
//! 4. Only a node's first offer copies a tombstone that is due for GC to a region that holds nothing (R33, [`is_wanted`]
//!    and [`OfferKind`]).

mod admission;
mod backlog;
mod comparison;
mod gaps;
mod mesh;
mod profile;
mod shipping;
mod survey;
mod window;

pub use self::admission::{Fills, LinkCheck};
pub use self::backlog::{Lane, MAX_SET_ASIDE, SetAside};
pub use self::comparison::{Descent, LastComparison, comparison_order, filled_partitions};
pub use self::gaps::{LinkGaps, LinkOptions, Unreplicated};
pub use self::mesh::{
    LinkChange, LinkError, LinkRequest, LinkStanding, MAX_ADDRESSES, MAX_PATTERNS, MAX_REGIONS, MIN_RATE, Mesh,
    Patterns, RegionId, RegionLink,
};
pub use self::profile::{Inventory, Mismatch, Profile};
pub use self::shipping::{
    Duty, OfferKind, Ticket, Undelivered, author_of, delivery, is_current, is_due, is_wanted, may_ship,
};
pub use self::survey::{Findings, Holding, Question, Survey};
pub use self::window::{Flight, Priority, SendWindow};
