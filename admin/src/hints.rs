//! The hints that nodes hold for each other.

use serde::Serialize;
use starling_proto::control::NodeStatus;

use crate::SilentNode;
use crate::names::{Names, natural};

#[derive(Serialize)]
pub struct HintsReport {
    pub total: u64,
    pub hints: Vec<Hints>,
    pub silent: Vec<SilentNode>,
}

/// The hints on one node for another.
#[derive(Serialize)]
pub struct Hints {
    pub node: String,
    pub target: String,
    pub count: u64,
}

impl HintsReport {
    pub fn new(nodes: &[NodeStatus], silent: Vec<SilentNode>, names: &Names) -> HintsReport {
        let all = nodes.iter().flat_map(|status| status.hints.iter().map(move |hints| (status, hints)));
        let hints = all.filter(|(_, hints)| hints.count > 0).map(|(status, hints)| Hints {
            node: status.name.to_string(),
            target: names.node(hints.target),
            count: hints.count,
        });
        let mut hints: Vec<Hints> = hints.collect();
        hints.sort_by_key(|hints| (natural(&hints.node), natural(&hints.target)));
        HintsReport { total: hints.iter().map(|hints| hints.count).sum(), hints, silent }
    }
}

pub fn hint_count(status: &NodeStatus) -> u64 {
    status.hints.iter().map(|hints| hints.count).sum()
}
