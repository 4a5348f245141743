//! What several services share: admission control, comparing and copying data, proposing layouts, calling other
//! regions, security and telemetry.

pub(crate) mod admission;
pub(crate) mod failing_peers;
pub(crate) mod fence_retry;
pub(crate) mod partition_copy;
pub(crate) mod proposer;
pub(crate) mod region;
pub mod security;
pub mod telemetry;
pub(crate) mod tree_sync;
