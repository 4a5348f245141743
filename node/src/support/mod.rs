//! What several services share: admission control, comparing data with a peer, proposing layouts, security and telemetry.

pub(crate) mod admission;
pub(crate) mod failing_peers;
pub(crate) mod proposer;
pub mod security;
pub mod telemetry;
pub(crate) mod tree_sync;
