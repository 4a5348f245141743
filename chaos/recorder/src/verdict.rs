//! Passes the recorded history and the final state of the cluster to the checker.

use std::collections::BTreeMap;
use std::time::Instant;

use starling_checker::{History, InvalidHistory, Verdict};
use starling_client::Client;
use starling_core::ids::NodeId;

use crate::final_state::{ANSWER_LIMIT, FinalStateReader};
use crate::recorder::{Recorder, Records};
use crate::strict::StrictWorkload;

/// How replicas may converge before the final state is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Convergence {
    /// Each key whose replicas differ is read, and the read waits for its repair.
    WithReadRepair,
    /// Replicas converge only through background work, such as hinted handoff and anti-entropy.
    Unaided,
}

/// Why there is no verdict. This says nothing about the database.
#[derive(Debug, thiserror::Error)]
pub enum VerdictError {
    #[error("could not {action} within {ANSWER_LIMIT:?}: {reason}")]
    NoAnswer { action: String, reason: String },
    #[error("the recorded history is invalid: {0}")]
    InvalidHistory(#[from] InvalidHistory),
}

impl Recorder {
    /// Waits until the replicas on these nodes have converged, or until the deadline, and checks the history. `nodes` are all
    /// running nodes with their addresses.
    ///
    /// # Errors
    /// [`VerdictError`].
    pub async fn verdict(
        &self,
        client: &Client,
        nodes: &BTreeMap<NodeId, String>,
        convergence: Convergence,
        deadline: Instant,
    ) -> Result<Verdict, VerdictError> {
        let gone = self.gone_nodes();
        let reader = FinalStateReader { recorder: self, client, nodes, gone, convergence, deadline };
        let final_state = reader.read().await?;
        Ok(history(&self.records(), client)?.check(Some(&final_state))?)
    }
}

fn history(records: &Records, client: &Client) -> Result<History, InvalidHistory> {
    let mut history = History::default();
    if records.has_tombstone_gc {
        history.allow_tombstone_gc();
    }
    let layout = client.layout();
    for (bucket, rules) in layout.buckets() {
        history.set_mode(bucket.clone(), rules.mode);
    }
    for member in layout.members() {
        history.name_node(member.node, member.name.to_string());
    }
    for (value, bytes) in &records.values {
        history.name_value(*value, bytes.escape_ascii().to_string());
    }
    for operation in records.operations() {
        history.record(operation)?;
    }
    for operation in records.strict.iter().flat_map(StrictWorkload::operations) {
        history.record_strict(operation)?;
    }
    Ok(history)
}
