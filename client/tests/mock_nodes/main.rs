//! Tests the client with mock nodes, which speak the real protocol over TCP.
#![allow(clippy::unwrap_used, reason = "helpers fail like their tests")]

mod bulk;
mod control;
mod denials;
mod failover;
mod hedging;
mod listings;
mod node;
mod quorums;
mod ranges;
mod regions;
mod ring;
mod ring_change;
mod stale_names;
mod strict;
#[cfg(target_os = "linux")]
mod suspend;
mod transactions;
mod versions;
mod zones;
