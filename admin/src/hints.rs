//! The hints that nodes hold for each other.

use schemars::JsonSchema;
use serde::Serialize;
use starling_proto::control::{NodeStatus, call};

use crate::SilentNode;
use crate::declaration::{Declaration, Declared, NoCluster, Surveyed, Viewer};
use crate::names::natural;
use crate::probe::STATUS_LIMIT;
use crate::survey::{NodeAddress, Replies, Survey};

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Hints")]
pub struct HintsReport {
    /// The number of all hints.
    pub total: u64,
    /// An entry for each node and each target for which it holds hints.
    pub hints: Vec<HeldHints>,
    /// The nodes that did not answer.
    pub silent: Vec<SilentNode>,
}

#[derive(Serialize, JsonSchema)]
pub struct HeldHints {
    /// The node that holds the hints.
    pub node: String,
    /// The node that the hints are for.
    pub target: String,
    /// The number of hints.
    pub count: u64,
}

impl Declared for HintsReport {
    const DECLARATION: Declaration =
        Declaration::of_cluster("hints", "Count the hints on each node").command("node hints");
}

impl Surveyed for HintsReport {
    type Answers = Replies<NodeStatus>;

    async fn ask(survey: &Survey, nodes: Vec<NodeAddress>) -> Result<Self::Answers, NoCluster> {
        Ok(survey.call_each(nodes, |node| async move { node.ask(call::status(), STATUS_LIMIT).await }).await)
    }

    fn combine(Replies { answers, silent, names }: Self::Answers, _: Viewer<'_>) -> HintsReport {
        let all = answers.iter().flat_map(|(_, status)| status.hints.iter().map(move |hints| (status, hints)));
        let hints = all.filter(|(_, hints)| hints.count > 0).map(|(status, hints)| HeldHints {
            node: status.name.to_string(),
            target: names.node(hints.target),
            count: hints.count,
        });
        let mut hints: Vec<HeldHints> = hints.collect();
        hints.sort_by_key(|hints| (natural(&hints.node), natural(&hints.target)));
        HintsReport { total: hints.iter().map(|hints| hints.count).sum(), hints, silent }
    }
}

pub(crate) fn hint_count(status: &NodeStatus) -> u64 {
    status.hints.iter().map(|hints| hints.count).sum()
}
