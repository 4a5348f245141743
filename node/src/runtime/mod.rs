//! What every other layer runs on: the clock, the network, tasks, memory budgets, logs and counters.

pub mod chaos;
pub(crate) mod connection_limit;
pub mod counters;
pub mod environment;
#[cfg(feature = "http")]
pub(crate) mod http_client;
pub(crate) mod latency;
pub(crate) mod log_throttle;
pub mod logging;
pub mod memory;
pub(crate) mod tasks;
