//! Starling's decisions: where a key lives, how its versions merge, when a request has its quorum, how the ring
//! changes.
//!
//! The crate has no side effects: no threads, no async, no clock, no random numbers, no I/O. Events, the time and the
//! state of peers come in as arguments, and actions go out. So property tests and the simulator drive the code that
//! runs in production.
//!
//! Left out on purpose: storage (`starling-storage`), the wire protocol (`starling-proto`), gossip
//! (`starling-gossip`) and cryptography: keys and hashes are only bytes here.
//!
//! Where to read next:
//!
//! - a write: [`put`] → [`coordinate`] → [`replica`]; a read: [`agreement`] and [`get`]; when they succeed: [`quorum`];
//!   who coordinates a write: [`write_routing`];
//! - versions: [`clock`] → [`object`], with [`context`], [`dot_generator`], [`request`] and [`condition`] beside them;
//! - what each bucket type is: [`bucket_type`];
//! - how a write applies and what a reader sees, for each kind of value: [`kind`]; counters, sets and maps: [`datatype`];
//! - where a key lives: [`token`] → [`layout`] → [`preference`] (placement: `placement.rs`);
//! - changes of the ring: [`change`] → [`ring`] → [`transition`]; the members agree on them with [`paxos`];
//! - anti-entropy: [`tree`]; recovery of a lost disk: [`replacement`] → [`rebuild`], and of a whole cluster from copies:
//!   [`restoration`]; noticing snapshots: [`rollback`];
//! - which values have expired: [`expiry`]; deletion of tombstones and expired values: [`tombstone_gc`], with the clocks
//!   of [`wall`];
//! - listings, scans, ranges and queries: [`paging`]; whether they may lack acknowledged writes: [`completeness`];
//! - ordered buckets: [`range`]; secondary indexes: [`index`];
//! - linearizable keys and locks: [`strict`]; changing several such keys together: [`transaction`];
//! - restore points that never split a transaction: [`cut`];
//! - the change feed: [`feed`]; replication between clusters: [`region`];
//! - how messages and records gain fields: [`options`](mod@options);
//! - settings of buckets: [`settings`], and their sizes: [`estimate`];
//! - the rate of background work: [`pacing`], and how much of it is left: [`progress`];
//! - users, roles and tokens: [`access`]; the keys that seal gossip and sign contexts: [`keyring`].

pub mod access;
pub mod agreement;
mod attempt;
pub mod backoff;
pub mod bucket_type;
pub mod change;
pub mod clock;
pub mod codec;
mod compat;
pub mod completeness;
pub mod condition;
pub mod context;
pub mod coordinate;
pub mod cut;
pub mod datatype;
pub mod distance;
pub mod dot_generator;
pub mod duration_text;
pub mod estimate;
pub mod expiry;
pub mod fault;
pub mod feed;
pub mod get;
pub mod hlc;
pub mod ids;
pub mod index;
pub mod key_parts;
pub mod keyring;
pub mod kind;
pub mod layout;
pub mod metadata;
pub mod name;
pub mod object;
pub mod options;
pub mod pacing;
pub mod paging;
pub mod paxos;
mod placement;
pub mod plural;
pub mod preference;
pub mod progress;
pub mod put;
pub mod quorum;
pub mod range;
pub mod rebuild;
pub mod region;
pub mod replacement;
pub mod replica;
pub mod report;
pub mod request;
pub mod restoration;
pub mod ring;
pub mod rollback;
pub mod secret;
pub mod settings;
pub mod silence;
pub mod skim;
pub mod strict;
pub mod table_fence;
pub mod token;
pub mod tombstone_gc;
pub mod transaction;
pub mod transition;
pub mod tree;
pub mod wall;
pub mod write_routing;

#[doc(hidden)]
pub use compat::{reaping, stamp};
