//! Strict keys: one linearizable register for each key, without a leader (Rystsov, "CASPaxos", 2018).
//!
//! The primaries of a key are its *acceptors*. Any node can be its *proposer*, which changes the key in a *round*:
//!
//! 1. **Prepare.** The proposer picks a [`Ballot`]. Each acceptor promises to accept no lower ballot ([`Promises`]), and
//!    says what it holds ([`Held`]).
//! 2. **Apply.** With promises from a majority ([`Survey`]), the proposer takes the state with the highest ballot, and
//!    applies all waiting writes to it ([`Register`]).
//! 3. **Accept.** The acceptors sync the new state under the ballot. A state that a majority has accepted is *chosen*
//!    ([`Poll`]). Every later round builds on it. There is no log and no commit phase.
//!
//! A read needs no round if it can prove that the highest ballot among a majority is chosen ([`Survey::chosen`]). Otherwise
//! it runs a round that changes nothing, a *write-back*.
//!
//! A state is stored as an ordinary object whose clock is the ballot. So the usual merge keeps the higher ballot, and ring
//! changes, rebuilds, anti-entropy and the change log need no rules of their own.
//!
//! `receipts.rs` and `request_memory.rs` make retries safe, `lock.rs` builds locks on the register, and `losses.rs`
//! closes the partitions that may have lost a chosen state. `docs/internals/strict.md` gives the reasons for the rules
//! R23 to R29.

mod acceptor;
mod ballot;
mod involvement;
mod lock;
mod losses;
mod program;
mod proposer;
mod receipts;
mod register;
mod request_memory;
mod steps;
mod version;
mod write;

pub use self::acceptor::{Declined, Held, Prepare, Promises, Vote};
pub use self::ballot::Ballot;
pub use self::involvement::Involvement;
pub use self::lock::{LeaseWatch, Lock, MAX_HOLDER_BYTES, MAX_LEASE, MIN_LEASE};
pub use self::losses::Losses;
pub use self::program::{Evaluation, Interpreter, MAX_KEPT_OUTPUT, Program, ProposedOutput};
pub use self::proposer::{Poll, Survey};
pub use self::receipts::{Claim, ClaimRefused, MAX_RECEIPTS, retry_window};
pub(crate) use self::receipts::{MIN_RETRY_WINDOW, Receipts};
pub use self::register::{Moment, Register};
pub use self::request_memory::{BusyState, Recollection, RequestMemory};
pub use self::version::{MAX_VERSIONS, Precondition, Version};
pub use self::write::{Applied, Attempt, Change, InvalidOperation, Operation, Outcome, Write};
