//! The state of a node in one word, with the reason for it.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use starling_proto::control::{NodeStanding, NodeStatus};

/// The state of a node. A node reports its own state, except `silent` and `denied`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "NodeState")]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It belongs to no cluster yet.
    Uninitialised,
    /// It serves all requests.
    Serving,
    /// Its disk is full: it answers reads and refuses new values.
    Full,
    /// It coordinates no requests.
    Drained,
    /// It rebuilds lost data, and does not count in reads of that data yet.
    #[serde(rename = "filling")]
    Rebuilding,
    /// The cluster does not accept its data directory.
    Excluded,
    /// Its store has failed.
    Failed,
    /// It is shutting down.
    Stopping,
    /// It has left the cluster.
    Left,
    /// It does not answer.
    Silent,
    /// It runs, but refuses the credentials or the call.
    Denied,
}

const RESTORED: &str = "its data was restored from a copy, outdated or damaged, so it is rebuilt from its peers. `db.old` in \
                        its data directory keeps the previous data: delete it once nothing is missing";
const DISK_FULL: &str =
    "its disk is full up to the reserve: it serves reads, and takes no new values until there is room";

impl State {
    /// The state, and the reason where there is one.
    pub fn of(status: &NodeStatus) -> (State, Option<String>) {
        let conditions = status.conditions();
        let restored = conditions.has_earlier_store.then(|| RESTORED.to_owned());
        match &status.standing {
            NodeStanding::Uninitialised => (State::Uninitialised, None),
            NodeStanding::Serving if conditions.is_disk_full => (State::Full, Some(DISK_FULL.to_owned())),
            NodeStanding::Serving if conditions.is_drained => (State::Drained, restored),
            NodeStanding::Serving if conditions.rebuilding_partitions > 0 => (State::Rebuilding, restored),
            NodeStanding::Serving => (State::Serving, restored),
            NodeStanding::Excluded(reason) => (State::Excluded, Some(reason.clone())),
            NodeStanding::Failed(reason) => (State::Failed, Some(reason.clone())),
            NodeStanding::Stopping => (State::Stopping, None),
            NodeStanding::Left => (State::Left, None),
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            State::Uninitialised => f.write_str("new"),
            // The same word as in JSON.
            _ => self.serialize(f),
        }
    }
}
