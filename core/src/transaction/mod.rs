//! Transactions over strict keys: two-phase commit in which each [`Step`] is an ordinary write of a strict register.
//!
//! One request carries all conditions and writes ([`Transaction`]). One key, its *home*, stores the decision. The home
//! of an unnamed transaction is its last key in sort order. A named transaction has a key of its own as its home. Any
//! node can coordinate an *attempt* of the request ([`Coordination`]):
//!
//! 1. **Prepare** all keys but the home. Each key checks its condition, and stores an *intent* beside its value. The
//!    intent holds the new value, and blocks other writers.
//! 2. **Decide** at the home. In one write, the home checks and applies its own action, and stores the [`Verdict`] and an
//!    [`OpenCommit`]. The transaction takes effect at this instant, and the client gets its answer.
//! 3. **Resolve** the intents: each key applies or discards its intent ([`Cleanup`]).
//! 4. **Close** the commit: the home forgets the list of intents. The verdict stays for retries.
//!
//! A request that finds an intent asks the home for the intent's [`Fate`]. A reader waits only if the intent keeps a
//! value from expiring ([`KeyRead`]). A writer waits, and may abort the attempt at any time. So a dead coordinator
//! cannot block a key permanently, and a timeout cannot cause a wrong outcome.
//!
//! [`Snapshot`] reads several keys at one instant. `decisions.rs` has the state of a home, and `strict/steps.rs`
//! applies the steps to a register. `docs/internals/transactions.md` gives the reasons for the rules R43 to R49.

mod cleanup;
mod coordination;
mod decisions;
mod intent;
mod read;
mod request;
mod saved_name;
mod step;

pub use self::cleanup::{Cleanup, Obstacle};
pub use self::coordination::{Answer, Coordination, Ending};
pub(crate) use self::decisions::Decisions;
pub use self::decisions::{ActionFailure, FailureReason, MAX_OPEN_INTENTS, OpenCommit, Verdict};
pub(crate) use self::intent::Intent;
pub use self::intent::{AttemptId, Fate, Owner};
pub use self::read::{Chosen, KeyRead, Observation, Snapshot, SnapshotProgress};
pub use self::request::{
    Action, InvalidTransaction, MAX_BYTES, MAX_KEYS, MAX_NAME_BYTES, NAMES_BUCKET, NameHomes, Transaction,
};
pub use self::saved_name::SavedName;
pub use self::step::{Call, Decide, Proposal, Reply, Step, Turn};
