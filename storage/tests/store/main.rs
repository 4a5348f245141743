//! What a node can expect from its store. Most tests run on both engines.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

#[path = "../support/mod.rs"]
mod support;

mod batches;
mod change_log;
#[cfg(feature = "rocksdb")]
mod directories;
mod driven;
mod early_sends;
mod failures;
mod first_layout;
mod hints;
mod indexes;
mod late_attempts;
mod limits;
mod listing;
mod ranges;
mod rebuild;
mod record_formats;
mod ring_change;
mod runs;
#[cfg(feature = "rocksdb")]
mod salvage;
mod settings;
mod strict;
mod tombstone_gc;
mod trees;
mod typed_buckets;
mod watermarks;
mod writes;
