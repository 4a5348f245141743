//! The check `tables`, which appears only while the catalog of tables has no majority.

use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::table_fence::CATALOG_GROUP;
use starling_proto::control::TABLE_ENTRIES;

use crate::doctor::probe::{NodeProbe, answers};
use crate::doctor::{Finding, Verdict};
use crate::names::Names;
use crate::probe::is_denial;

/// Requests for items continue, so nothing else would show this outage.
pub fn unavailable_catalog(probes: &[NodeProbe], layout: Option<&Layout>, names: &Names) -> Option<Finding> {
    answers(probes).find(|stats| stats.status.counters.contains_key(TABLE_ENTRIES))?;
    let group = ObjectKey::new(BucketName::table_catalog(), format!("{CATALOG_GROUP}/")).ok()?;
    let primaries = layout?.primaries_of(&group);
    let may_serve = |probe: &&NodeProbe| probe.serves() || probe.answer.as_ref().is_err_and(|reason| is_denial(reason));
    let is_missing = |node: &&NodeId| !probes.iter().filter(may_serve).any(|probe| probe.peer.node == **node);
    let missing: Vec<String> = primaries.iter().filter(is_missing).map(|node| names.node(*node)).collect();
    (2 * missing.len() >= primaries.len()).then(|| Finding {
        check: "tables",
        verdict: Verdict::Failed,
        finding: format!(
            "the catalog of tables has no majority without {}: tables cannot be created, changed, deleted or backed up, \
             and their items do not expire",
            missing.join(", ")
        ),
        advice: Some("start these nodes; meanwhile, items that have their own majority stay available".to_owned()),
    })
}
