//! Runs a workload against a key-value store and measures it.
//!
//! A caller implements [`Store`] for its client, and starts a [`Load`] with one store for each client. The result says
//! how many operations succeeded, how long they took and why others failed. `starling bench` uses this crate, and so
//! does `starling-baseline`, so Starling and its baselines are measured in the same way.
//!
//! Where to read next: `schedule.rs` for when operations start and how latency is measured, `keys.rs` for which keys
//! they use, `client.rs` for the loop of a client, `run.rs` for a whole run.
//!
//! Left out on purpose: anything specific to Starling. The store decides how keys and values look, prepares the keys
//! that are read, and sets the timeout of an operation.

mod chart;
mod client;
mod histogram_log;
mod keys;
mod measurements;
mod run;
mod schedule;
mod store;
mod values;
mod workload;

pub use chart::latency_chart;
pub use histogram_log::write_histogram_log;
pub use keys::Distribution;
pub use measurements::{ErrorCount, Measured, Measurement};
pub use run::{ClientPanicked, DRAIN, Load, Progress, Running};
pub use schedule::{Pace, Phase};
pub use store::{Store, StoreError};
pub use values::Values;
pub use workload::{Operation, Workload};
