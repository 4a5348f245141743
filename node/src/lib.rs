//! The Starling server.
//!
//! The write path, in reading order: `server/data_service.rs` takes the call → [`coordinator`] checks it, chooses a
//! coordinator and sends the write to the replicas → `server/peer_service.rs` takes it there → [`replica`] stores it.
//! The read path begins in `coordinator/get.rs`.
//!
//! The layers, from below. No module uses one above it:
//!
//! 1. [`environment`], [`config`], [`memory`], `tasks`, `http_client`: clock, network, settings, memory budgets.
//! 2. [`local_store`]: reads and changes of this node's store, with the pace of background transfers (`transfer_pace`).
//! 3. [`cluster`]: the ring, connections, who is alive, whether this node may serve.
//! 4. `tree_sync` (comparing and fetching data), `proposer` (entries of the layout log), [`telemetry`] (metrics and
//!    traces) and [`security`] (logins, rights, audit), which several services use.
//! 5. The services, side by side: [`coordinator`], [`replica`], `hinted_handoff`, `anti_entropy`, `disk_check`,
//!    `tombstone_gc`, [`ring_change`], [`disk_recovery`], `bucket_settings`, [`health`], `stats`.
//! 6. [`node`] puts them together, `server` and `http` make them available to clients, peers and operators,
//!    [`lifecycle`] starts and stops them, `run` makes a process of it, and `program` is its command line.
//!
//! Left out on purpose: decisions (`core`), durability (`storage`), failure detection (`gossip`), TLS (`security`).

mod admission;
mod anti_entropy;
mod bucket_settings;
pub mod chaos;
pub mod cluster;
pub mod config;
mod connection_limit;
pub mod coordinator;
pub mod counters;
#[cfg(feature = "rocksdb")]
mod descriptors;
mod disk_check;
pub mod disk_recovery;
#[cfg(feature = "rocksdb")]
mod disk_reserve;
pub mod environment;
mod failing_peers;
pub mod health;
mod hinted_handoff;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "http")]
mod http_client;
#[cfg(feature = "rocksdb")]
mod inspection;
mod joining;
mod latency;
pub mod lifecycle;
mod local_listing;
pub mod local_store;
mod log_throttle;
pub mod logging;
pub mod memory;
pub mod node;
mod own_address;
#[cfg(feature = "rocksdb")]
mod probe;
#[cfg(feature = "rocksdb")]
pub mod program;
mod proposer;
pub mod replica;
pub mod ring_change;
#[cfg(feature = "rocksdb")]
mod run;
pub mod security;
mod server;
mod stats;
mod tasks;
pub mod telemetry;
#[cfg(feature = "rocksdb")]
mod threads;
mod tombstone_gc;
mod transfer_pace;
mod tree_sync;
