//! The problems that a node finds in itself: why it cannot serve, will soon stop serving, or would not start again.
//!
//! The node names and describes each problem, so an older tool can report kinds of problems that it does not know. The
//! names are sent among the counters of [`NodeStatus`], and the control call `problems` returns the descriptions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::control::NodeStatus;

/// The number of problems. This counter exists even if there are none.
const COUNT: &str = "problems";
/// The prefix of the counter for each current problem.
const PREFIX: &str = "problem_";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeProblem {
    /// The value of the label `problem` in the metric `starling_problem`.
    pub name: String,
    /// The check of `starling doctor` that shows the problem.
    pub check: String,
    pub impact: Impact,
    /// The cause, with its numbers. In this text, "it" means the node.
    pub finding: String,
    pub advice: String,
}

/// What a problem means for the node's work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Impact {
    /// The node serves, and an operator has time to act.
    Warning,
    /// The node refuses some requests, will soon stop serving, or would not start again.
    Critical,
    /// The node is out of service on purpose, or for a moment.
    Paused,
    /// A fault keeps the node from serving.
    Down,
}

impl Impact {
    pub fn as_str(self) -> &'static str {
        match self {
            Impact::Warning => "warning",
            Impact::Critical => "critical",
            Impact::Paused => "paused",
            Impact::Down => "down",
        }
    }

    /// Whether load balancers should skip the node.
    pub fn is_unready(self) -> bool {
        matches!(self, Impact::Paused | Impact::Down)
    }
}

/// The counters for the problems with these names.
pub fn counters<'a>(names: impl IntoIterator<Item = &'a str>) -> BTreeMap<String, u64> {
    let mut counters: BTreeMap<String, u64> = names.into_iter().map(|name| (format!("{PREFIX}{name}"), 1)).collect();
    counters.insert(COUNT.to_owned(), counters.len() as u64);
    counters
}

impl NodeStatus {
    /// The names of the node's problems. None if the node does not report problems.
    pub fn problems(&self) -> Option<Vec<&str>> {
        let names = self.counters.keys().filter_map(|name| name.strip_prefix(PREFIX));
        self.counters.contains_key(COUNT).then(|| names.collect())
    }
}
