//! The Starling server.
//!
//! The write path, in reading order: `server/data_service.rs` takes the call → [`services::coordinator`] checks it,
//! chooses a coordinator and sends the write to the replicas → `server/peer_service.rs` receives it on each replica →
//! [`services::replica`] stores it. The read path begins in `services/coordinator/get.rs`.
//!
//! Each directory is a layer. No layer uses one below it in this list:
//!
//! 1. [`runtime`] and [`config`]: clock, network, tasks, memory budgets, logs, settings.
//! 2. [`local_store`]: reads and changes of this node's store, and the pacer of background work.
//! 3. [`cluster`]: the ring, connections, who is alive, whether this node may serve.
//! 4. [`support`]: what several services share, such as security and telemetry.
//! 5. [`services`]: coordinating requests, storing replicas, hinted handoff, anti-entropy, tombstone GC, ring changes.
//! 6. [`node`] puts the services together. `server` and `http` offer them to clients, peers and operators.
//! 7. [`lifecycle`] starts and stops a node, and `process` runs it as an operating system process.
//!
//! Left out on purpose: decisions (`core`), durability (`storage`), failure detection (`gossip`), TLS (`security`).

pub mod cluster;
pub mod config;
#[cfg(feature = "http")]
pub mod http;
pub mod lifecycle;
pub mod local_store;
pub mod node;
#[cfg(feature = "rocksdb")]
pub mod process;
pub mod runtime;
mod server;
pub mod services;
pub mod support;
