//! The services of a node. `node.rs` creates and connects them.

pub(crate) mod anti_entropy;
pub(crate) mod bucket_config;
pub(crate) mod bucket_settings;
pub mod closed_partitions;
pub mod coordinator;
pub(crate) mod disk_check;
pub mod disk_recovery;
pub mod feed;
pub mod health;
pub(crate) mod hinted_handoff;
pub(crate) mod indexes;
pub(crate) mod joining;
pub mod overwriting;
pub(crate) mod regions;
pub mod replica;
pub mod ring_change;
pub(crate) mod sizes;
pub(crate) mod stats;
pub(crate) mod tables;
pub(crate) mod tombstone_gc;
pub(crate) mod transactions;

use std::fmt::Display;

use starling_proto::control::ControlError;

fn invalid(error: impl Display) -> ControlError {
    ControlError::Invalid(error.to_string())
}

fn internal(error: impl Display) -> ControlError {
    ControlError::Internal(error.to_string())
}
