//! Records what clients do to a cluster, and passes that history to the checker.
//!
//! A [`Recorder`] records one history. [`Recorder::session`] wraps a client: its buckets have the same operations and results as
//! the client's, and record each of them. After all faults have healed and all writers have stopped, [`Recorder::verdict`] waits
//! until the replicas have converged, reads every replica, and passes the history to [`starling_checker`]. The process tests and
//! `starling chaos` use this crate. The simulator has its own recorder, because it sees more than clients do.
//!
//! Where to read next: `session.rs` for what is recorded about a request, `attempts.rs` for how retries become one
//! operation, `final_state.rs` for how replicas are read at the end. [`DirectClient`] sends requests to one node, and
//! never retries at another node. [`TypedChange`] and [`TypedRequest`] are the workload for counters, sets and maps, and
//! [`StrictWorkload`] is the workload for strict keys and locks. The simulator uses both. [`RangeWorkload`] reads ranges and
//! queries indexes. [`TransactionRecorder`] records transactions, and the single requests on their keys.
//!
//! Left out on purpose: injecting faults, and deciding what a history must have tested.

mod attempts;
mod bucket;
mod direct_client;
mod final_state;
mod ranges;
mod recorder;
mod recovery;
mod retry;
mod session;
mod strict;
mod transactions;
mod typed_change;
mod typed_request;
mod verdict;

pub use bucket::{Bucket, Get, Write};
pub use direct_client::{DirectClient, put_request};
pub use ranges::RangeWorkload;
pub use recorder::Recorder;
pub use recovery::RecoveryCheck;
pub use retry::retry_until;
pub use session::Session;
pub use strict::{PendingCall, StrictOptions, StrictSession, StrictStep, StrictWorkload};
pub use transactions::{TransactionCall, TransactionRecorder, TransactionStep};
pub use typed_change::{ContextChoice, TypedChange};
pub use typed_request::{SessionLog, TypedRequest};
pub use verdict::{Convergence, VerdictError};
