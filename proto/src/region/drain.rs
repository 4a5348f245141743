//! Waiting until the writes so far have crossed the links ([`drain_links`](crate::control::call::drain_links)).

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The time that a caller should allow. The nodes give up earlier, and say what is left.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Directions {
    /// Only the writes of the other regions have to arrive.
    Incoming,
    Both,
}
