//! Conclusions from the answers of nodes: what a plan would change, and what is wrong with a cluster.
//!
//! Nothing here connects to a node or prints anything.

pub mod diagnosis;
pub mod impact;
pub mod peer_checks;
pub mod refused_writes;
pub mod reported;
pub mod security;
