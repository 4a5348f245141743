//! Checks a history of client operations for broken promises.
//!
//! [`History::record`] takes each completed [`Operation`]: when it was invoked and when it ended, what the client asked
//! for, and what it got. At the end of a test, after all faults have healed and all writers have stopped, the caller reads
//! every replica on its own and passes the [`FinalState`] to [`History::check`]. The [`Verdict`] says how often each promise
//! was tested, and shows each violation with the operations that caused it.
//!
//! The checker does not know where operations come from. The simulator, the process tests and `starling chaos` all use it.
//! It has no clock, random numbers, threads or I/O, so the same history always gets the same verdict.
//!
//! # Which write covers which
//!
//! A context *covers* a write if the client that holds the context has seen this write. Contexts are opaque, so the checker
//! derives this from the operation that returned the context:
//!
//! - the context of a read covers the writes that the read showed;
//! - the context of a write covers this write and everything that the write's own context covers.
//!
//! A write covers what its context covers, and this relation is transitive. Almost every check asks whether one write covers
//! another. Contexts also cover tombstones, which reads do not show. Where this could cause a false accusation, the checker
//! assumes that every delete which did not fail was applied.
//!
//! A read is *strict* for a write if their quorums of primaries overlap: `pw + pr > n`. The default quorums do.
//!
//! # Assertions
//!
//! For all buckets:
//!
//! - [`ValueNobodyWrote`](Assertion::ValueNobodyWrote): Every visible value was written to this key, by a write that
//!   had begun.
//! - [`FailedWriteVisible`](Assertion::FailedWriteVisible): A write that reported *nothing done* is never visible. A
//!   write without an answer is unknown and may be visible.
//! - [`ShownTwice`](Assertion::ShownTwice): A write that was attempted several times is one sibling, even if several
//!   coordinators applied it.
//! - [`ReplicasDiffer`](Assertion::ReplicasDiffer): At the end all primaries hold the same clock and values, and no
//!   other node holds a copy.
//! - [`HintsLeft`](Assertion::HintsLeft): At the end no node holds hints.
//! - [`ExpiredShown`](Assertion::ExpiredShown): A value that has expired by every node's clock is not visible.
//! - [`ContextWentBackwards`](Assertion::ContextWentBackwards): The clock of a strict read covers every clock that an
//!   overlapping quorum held before. Such a clock is known from a read that waited for its repair, as a default get does,
//!   and from the context of an acknowledged write. A read that did not wait proves nothing: it may have reached the only
//!   replica with a write.
//! - [`ConditionMetTwice`](Assertion::ConditionMetTwice): Of two conditional puts that a majority of the primaries has
//!   acknowledged, one covers the other, unless the key may have been removed in between.
//!
//! For buckets that keep siblings:
//!
//! - [`AcknowledgedWriteLost`](Assertion::AcknowledgedWriteLost): At the end an acknowledged write is present, or is
//!   covered by a present write or by a delete that may have been applied. If the covering write was acknowledged and
//!   is itself lost, only the covering write is reported.
//! - [`NotSuperseded`](Assertion::NotSuperseded): No read and no final replica shows a write together with one that
//!   covers it. So a client that reuses the contexts of its own writes creates no siblings.
//! - [`Resurrected`](Assertion::Resurrected), [`DeleteUndone`](Assertion::DeleteUndone): At the end nothing is present
//!   that an acknowledged put or delete covers. A strict read shows nothing that a strict delete covers.
//! - [`StaleRead`](Assertion::StaleRead): A strict read shows every write that was acknowledged before it, or something
//!   that covers this write. A delete that had begun is an excuse. Sloppy quorums do not promise this.
//!
//! For last-write-wins buckets, a write covers everything that its coordinator held, so contexts do not tell which
//! values may be gone. A key has at most one value ([`SeveralWinners`](Assertion::SeveralWinners)). It has a value if
//! it was written and not deleted, at the end and in strict reads. The checker does not assert which write wins, not
//! even of two consecutive writes: with different coordinators and skewed clocks, this is not promised.
//!
//! In a counter, a set or a map, each addition is an [`Item`], and reads show items in place of values. So the assertions for
//! all buckets say that an increment counts at most once, and a failed one never. Clocks are compared only at the end. Two
//! more assertions hold at the end and in strict reads:
//!
//! - [`AdditionLost`](Assertion::AdditionLost): An acknowledged item is present, unless a removal may have seen it.
//! - [`RemovalUndone`](Assertion::RemovalUndone): An item is absent if an acknowledged removal had it in its context. The
//!   excuses are several attempts of the addition, and a disk that was rolled back while tombstone GC was allowed.
//!
//! Strict buckets and locks have operations of their own ([`History::record_strict`]). Lost disks excuse nothing there:
//!
//! - [`NotLinearizable`](Assertion::NotLinearizable): One order of a key's operations explains all answers, and agrees
//!   with real time. A write with an unknown outcome takes effect at most once, at any time after its invocation. A value
//!   with a TTL may vanish, and never returns.
//! - [`LockBroken`](Assertion::LockBroken): The same holds for a lock. Each grant has a higher token, and follows a release
//!   or the end of the previous lease. A lease counts from the invocation of an acknowledged acquire or renewal.
//! - [`Undecided`](Assertion::Undecided): The search for the order stays within its limit. The search is exponential in a
//!   key's concurrent writes and unknown adds, so a workload must keep both below about ten.
//!
//! Ranges and index queries have a separate check, [`RangeHistory::check`], which `ranges/` explains.
//! So do transactions: see [`transactions`].
//!
//! # Excuses
//!
//! The verdict counts excused cases in [`AssertionStats::excused`].
//!
//! - **Lost disks** ([`LostDisk`]). A write is promised to survive while fewer than `w` of the disks that stored it are lost
//!   (for strict reads, fewer than `pw`). A disk counts if it was lost after the write was invoked. Losing all primaries of the
//!   key is an excuse too, because fallbacks hand their copies over to them. A disk that was rolled back unnoticed
//!   ([`DiskFate::RolledBack`]) still answers, so each such primary weakens a strict quorum by one. After a [`Recovery`], lost
//!   disks are counted from zero again.
//! - **Late attempts** ([`Write::attempts`]). A key recognises a repeated request only for a while. So a write that was
//!   attempted several times may come back after it was superseded, if others may have written the key
//!   [`RING_SIZE`](starling_core::request::RING_SIZE) times. A write that [applies once](Write::applies_once) has no such excuse.
//! - **Deletes without a context** remove what the node reads. They may have removed any write that was invoked before
//!   they ended. A delete with an unknown outcome, or with several attempts, may have removed any write, unless
//!   [`Write::settled_by`] is known. The read of such a delete may be stale. So the checker requires the
//!   delete to remove an item only if the key is typed and [`Write::strict_read`] is set.
//! - **Tombstone GC** ([`History::allow_tombstone_gc`]). A key whose tombstone was removed starts a new clock, so contexts may
//!   go backwards after a delete. A disk that is then rolled back unnoticed may bring back the values that it had held.
//! - **Expiry** ([`History::expires`]). From its earliest expiry time on, a value counts as if a delete had covered it.
//!
//! # Limits
//!
//! A pass says nothing about faults that did not happen; see [`AssertionStats::times`] for how much was tested. The checker
//! does not judge which requests should have succeeded, hash trees, stored bytes, or whether a session reads its own writes
//! without strict quorums, which is not promised.
//!
//! # Cost
//!
//! The history stays in memory until it is checked: about 300 bytes per operation with clocks of three histories. Keys are
//! checked one after another, in time linear in the history of the key, unless the key is strict. No check recurses, because a
//! chain of writes can be as long as the history. `examples/million.rs` measures the speed.
//!
//! Where to read next: [`Operation`] and [`FinalState`] for what to record, `key_index.rs` for the operations of one key,
//! `ancestry.rs` for which write covers which, `checks/` and `strict/` for the assertions, and `tests/` for an example of each.

mod ancestry;
mod assertion;
mod checks;
mod compact_clock;
mod final_state;
mod history;
mod items;
mod key_index;
mod operation;
mod ranges;
mod report;
mod strict;
mod timeline;
pub mod transactions;
mod verdict;

pub use assertion::Assertion;
pub use final_state::{DiskFate, FinalState, HeldHints, LostDisk, Recovery, Replica, StoredCopy};
pub use history::{Expiry, History, InvalidHistory};
pub use items::{Item, Items};
pub use operation::{
    Acknowledgement, Change, ContextId, Found, Operation, OperationKind, OperationNumber, Read, ReadOutcome,
    RequestedQuorum, Session, ValueId, Write, WriteOutcome,
};
pub use ranges::{RangeAssertion, RangeHistory, RangeRead, RangeVerdict, Row};
pub use strict::{Answer, Call, Expected, StrictOperation};
pub use timeline::{Line, Timeline};
pub use verdict::{AssertionStats, Counts, MAX_VIOLATIONS_PER_ASSERTION, Verdict, Violation};
