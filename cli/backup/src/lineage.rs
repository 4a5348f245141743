//! Which backups belong to the same cluster. `force-remove` gives a cluster a new id, so a cluster can have several ids.

use std::collections::{BTreeMap, BTreeSet};

use starling_client::proto::control::call;
use starling_client::{ControlClient, ErrorKind};
use starling_core::ids::ClusterId;

use crate::definitions::layout_of;
use crate::manifest::Manifest;
use crate::{BackupError, CALL_TIMEOUT};

/// The id of a cluster, and the ids that it had before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lineage {
    pub id: String,
    pub former: BTreeSet<String>,
}

impl Lineage {
    pub async fn read(control: &ControlClient) -> Result<Lineage, BackupError> {
        let id = layout_of(control).await?.cluster();
        let former = match control.ask(call::former_cluster_ids(), CALL_TIMEOUT).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => ids_in_layout_log(control).await,
            former => former?,
        };
        let former = former.iter().filter(|former| **former != id).map(ToString::to_string).collect();
        Ok(Lineage { id: id.to_string(), former })
    }

    /// The clusters that have written these points. A running cluster may know of ids that no point connects.
    pub fn of_points<'a>(points: impl Iterator<Item = &'a Manifest>, running: Option<&Lineage>) -> Vec<Lineage> {
        let mut former_of = BTreeMap::<String, BTreeSet<String>>::new();
        for point in points {
            former_of.entry(point.scope.cluster.clone()).or_default().extend(point.former_clusters.clone());
        }
        if let Some(running) = running.filter(|running| former_of.keys().any(|id| running.has(id))) {
            former_of.entry(running.id.clone()).or_default().extend(running.former.clone());
        }
        let current = former_of.iter().filter(|(id, _)| !former_of.values().any(|former| former.contains(*id)));
        current.map(|(id, former)| Lineage { id: id.clone(), former: former.clone() }).collect()
    }

    pub fn has(&self, id: &str) -> bool {
        self.id == id || self.former.contains(id)
    }
}

/// For nodes of earlier releases. If the user may not read the log, each former id counts as another cluster.
async fn ids_in_layout_log(control: &ControlClient) -> Vec<ClusterId> {
    let log = control.layout_log(CALL_TIMEOUT).await.unwrap_or_default();
    log.iter().filter_map(|entry| Some(entry.decree.layout()?.cluster())).collect()
}
