//! Runs a cluster of real `starling-node` processes on this machine, for `starling local` and for the process tests,
//! which kill, pause and restart nodes.
//!
//! A cluster lives in one directory:
//!
//! ```text
//! cluster.toml     the nodes, their addresses, and which processes were started (state.rs)
//! cluster-certs/   the certificates, if the cluster is secure (secure.rs)
//! lock             held by the one command that may change something (lock.rs)
//! nodes/n1/data/   the data directory of n1
//! nodes/n1/log     the output of n1; log.1 is the previous log (log.rs)
//! ```
//!
//! Where to read next:
//!
//! - operations: [`LocalCluster`] (`cluster.rs` creates, `starting.rs` starts, `control.rs` stops),
//!   [`ClusterView`] for reading without the lock, [`EphemeralCluster`] for tests;
//! - several clusters as regions: [`LocalRegions`], and [`Relay`] for the WAN between them;
//! - why a recycled pid is never signalled: `process.rs`;
//! - how a node is started, and by which thread: `launch.rs` → `forker.rs`.
//!
//! All calls block, except those of [`Relay`]; async callers use `spawn_blocking`. Every wait has a timeout, which is
//! either an argument or a constant.
//!
//! Left out on purpose: health checks (ask the node), supervision (a node that dies stays down until it is started
//! again), other machines. Needs Linux 5.3 or later, because processes are watched through `/proc` and pidfds.

#[cfg(not(target_os = "linux"))]
compile_error!("starling-local watches processes through /proc and pidfds: it builds on Linux only");

mod background;
mod binary;
mod cluster;
mod control;
mod ephemeral;
mod error;
mod forker;
mod launch;
mod lock;
mod log;
mod node_ref;
mod partition;
mod port_holder;
mod ports;
mod process;
mod regions;
mod relay;
mod secure;
mod shape;
mod starting;
mod state;
mod view;

pub use binary::find_binary;
pub use cluster::LocalCluster;
pub use control::Exit;
pub use ephemeral::EphemeralCluster;
pub use error::LocalError;
pub use launch::{Launch, tie_to_this_thread};
pub use node_ref::NodeRef;
pub use port_holder::PortHolder;
pub use ports::{HTTP_PORT_OFFSET, PortBusy, Protocol, http_address_for};
pub use regions::{LocalRegion, LocalRegions, REGION_PORT_STRIDE};
pub use relay::Relay;
pub use shape::{DEFAULT_BASE_PORT, InvalidShape, MAX_NODES, Ports, Shape};
pub use view::{ClusterView, NodeState, NodeStatus};
