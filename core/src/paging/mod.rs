//! Paged reads: listings, scans, ranges and queries.
//!
//! A page is filled in *steps*. In each step, some nodes send their next keys, and the coordinator merges the replies.
//!
//! 1. A [`Scope`] says which partitions the step reads, and how far it reaches beyond their primaries. From the scope and
//!    the state of the peers follows a [`Plan`]: whom to ask at once, and whom to ask only if another node fails or is slow.
//! 2. The [`StepMachine`] asks the fallbacks first, and the primaries last. A fallback drops a hint only when every primary
//!    has it, so a hint that moves during the step is seen at least once (R56).
//! 3. The step is *covered* once enough primaries of each partition have answered ([`Coverage`]). It *may be incomplete* if
//!    the members that have not answered could form a write quorum ([`crate::completeness`]). The machine waits for a slow
//!    node only while that node's answer would change one of these two results.
//! 4. The merge ends at the [`Horizon`], the first point where a node has stopped early (R39).
//! 5. If the replies do not settle a key's value, the key is read separately. It is read from a quorum, and from the
//!    nodes that have *named* it, which means sent it in their replies (R55). If such a node fails, the step is
//!    repeated without that node ([`PageState::exclude`]).
//!
//! A step that may be incomplete is refused. If the request allows an incomplete page, or the bucket's own quorum is weak,
//! the step *warns* instead, by marking its page ([`PageState::may_be_incomplete`]).
//!
//! Steps follow each other until the page is full, or its [`PageClock`] has run out.

mod coverage;
mod horizon;
mod page;
mod plan;
mod step;

pub use self::coverage::Coverage;
pub use self::horizon::Horizon;
pub use self::page::{FailedNodes, PageClock, PageState};
pub use self::plan::{HintHolders, Peers, Plan, Purpose, Reach, Scope};
pub use self::step::{Action, Ask, Event, Outcome, Patience, StepMachine, Uncovered};
