//! One real coordinator between mock peers, in paused time.
//!
//! A test decides what each peer holds, how long it takes, and what gossip says of it. So it can assert exactly which
//! peers are asked, and when the client is answered.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod clock;
mod mock_peer;
#[path = "../paused_clock/mod.rs"]
mod paused_clock;
mod test_node;

mod bulk_reads;
mod bulk_writes;
mod conditions;
mod diagnostics;
mod disk_reads;
mod expiry;
mod feed;
mod forwarding;
mod listings;
mod marked_attempts;
mod quorums;
mod reads;
mod removals;
mod retries;
mod scans;
mod tombstone_gc;
mod writes;
