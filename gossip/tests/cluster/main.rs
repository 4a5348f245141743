//! Clusters of gossiping nodes in one process.

mod failure;
mod liveness;
mod sealed;
mod support;
mod udp;
