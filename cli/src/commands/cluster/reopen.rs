//! `starling cluster reopen-strict`.

use std::collections::BTreeSet;

use clap::Args;
use starling_admin::SilentNode;
use starling_admin::survey::Replies;
use starling_admin::units::plural;
use starling_client::ring_change::COMMIT_TIMEOUT;
use starling_client::{ControlClient, ErrorKind};
use starling_core::ids::ClusterId;
use starling_core::token::Partition;
use starling_proto::control::{UnfinishedTransactions, call};

use crate::args::Global;
use crate::commands::cluster::force::confirm;
use crate::connect::admin::{AdminSession, require_answer};
use crate::output::{Failure, Kind, Out};
use crate::report::partial_transactions::PartialTransactions;
use crate::report::strict::ReopenReport;

const EXAMPLES: &str = "\
Examples:
  starling cluster reopen-strict              show what is closed, then ask
  starling cluster reopen-strict --cluster 3f0c5a1b2e4d6f78

A partition is closed for strict keys and locks when most of its primaries have lost their data, also after `force-remove` and \
`restore-copies`. Reopening it accepts that acknowledged writes may be lost. First stop all holders of locks. Every member has \
to be up, and to have finished copying its data.

The command lists the unfinished transactions that may be partial. Keep this list, because it cannot be made again. \
The list is printed even if the command fails halfway.";

/// Serve strict keys and locks again after a majority of their replicas was lost
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ReopenArgs {
    /// The cluster's id, as `status` shows it; skips the confirmation
    #[arg(long, value_name = "CLUSTER")]
    cluster: Option<ClusterId>,
}

pub async fn run(args: ReopenArgs, global: &Global, out: &Out) -> Result<ReopenReport, Failure> {
    let session = AdminSession::open(global).await?;
    let cluster = session.layout()?.cluster();
    if let Some(other) = args.cluster.filter(|named| *named != cluster) {
        return Err(Failure::new(Kind::Refused, format!("nothing was done: this is cluster {cluster}, not {other}")));
    }
    let ask = |node: ControlClient| async move { node.ask(call::closed_partitions(), COMMIT_TIMEOUT).await };
    let Replies { answers, silent, .. } = session.call_each(session.members()?, ask).await;
    require_all(&answers, &silent, "nothing was done")?;
    let closed = combine(answers);
    // After the reopening, the sweepers remove the evidence within seconds.
    let transactions = partial_transactions(&session, &closed.partitions).await?;
    if args.cluster.is_none() {
        if closed.partitions.is_empty() {
            return Ok(closed);
        }
        out.warn(format!(
            "{} closed on {}: strict keys may return to older values, and a lock may get a second holder",
            plural(closed.partitions.len(), "partition"),
            closed.nodes.join(", ")
        ));
        out.note_report(&transactions);
        confirm(cluster, "starling cluster reopen-strict", out)?;
    }
    let reopen = |node: ControlClient| async move { node.try_ask(call::reopen_partitions(), COMMIT_TIMEOUT).await };
    let Replies { answers, silent, .. } = session.call_each(session.members()?, reopen).await;
    conclude(answers, &silent, transactions, |report| {
        out.note_report(&report.transactions);
        if out.is_json() {
            // A closed standard output must not hide the failure of the reopening.
            let _ = out.print(report);
        }
    })
}

/// Calls `print` before it fails halfway, because a repetition may no longer find the transactions.
fn conclude(
    answers: Vec<(String, Vec<Partition>)>,
    silent: &[SilentNode],
    transactions: PartialTransactions,
    print: impl FnOnce(&ReopenReport),
) -> Result<ReopenReport, Failure> {
    let outcome = require_all(&answers, silent, "not all members have reopened their partitions");
    let report = ReopenReport { transactions, ..combine(answers) };
    if outcome.as_ref().is_err_and(|failure| failure.kind == Kind::Incomplete) {
        print(&report);
    }
    outcome.map(|()| report)
}

/// A member that cannot list its transactions is reported, and does not prevent the reopening.
async fn partial_transactions(session: &AdminSession, closed: &[u16]) -> Result<PartialTransactions, Failure> {
    let closed = &BTreeSet::from_iter(closed.iter().copied().map(Partition));
    let ask = |node: ControlClient| async move {
        match node.try_ask(call::unfinished_transactions(closed.clone()), COMMIT_TIMEOUT).await {
            // An older node has no transactions.
            Err(error) if error.kind() == ErrorKind::Unsupported => Ok(UnfinishedTransactions::default()),
            reply => reply,
        }
    };
    let members = if closed.is_empty() { Vec::new() } else { session.members()? };
    let Replies { answers, silent, .. } = session.call_each(members, ask).await;
    Ok(PartialTransactions::new(answers.into_iter().map(|(_, answer)| answer).collect(), silent, closed))
}

/// Fails with the words `otherwise`, unless all members have answered.
fn require_all(answers: &[(String, Vec<Partition>)], silent: &[SilentNode], otherwise: &str) -> Result<(), Failure> {
    if let Err(denied @ Failure { kind: Kind::Denied, .. }) = require_answer(answers, silent) {
        return Err(denied);
    }
    if !silent.is_empty() {
        let reasons: Vec<String> = silent.iter().map(|silent| format!("{}: {}", silent.node, silent.reason)).collect();
        return Err(Failure::new(Kind::Incomplete, format!("{otherwise}: {}", reasons.join("; ")))
            .hint("repeat the command when all members are up, and `starling cluster transfers` shows no copies"));
    }
    Ok(())
}

fn combine(mut answers: Vec<(String, Vec<Partition>)>) -> ReopenReport {
    answers.retain(|(_, partitions)| !partitions.is_empty());
    let partitions: BTreeSet<u16> = answers.iter().flat_map(|(_, all)| all).map(|partition| partition.0).collect();
    ReopenReport {
        partitions: Vec::from_iter(partitions),
        nodes: answers.into_iter().map(|(node, _)| node).collect(),
        transactions: PartialTransactions::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json_line;
    use crate::report::partial_transactions::tests::transfer;

    #[test]
    fn a_reopening_that_fails_halfway_prints_its_transactions() {
        let answers = vec![("n1".to_owned(), vec![Partition(3)])];
        let silent = [SilentNode { node: "n2".to_owned(), reason: "timed out".to_owned() }];
        let mut printed = String::new();
        let outcome = conclude(answers, &silent, transfer(), |report| printed = json_line(report));
        assert_eq!(outcome.err().unwrap().kind, Kind::Incomplete);
        assert!(printed.contains(r#""nodes":["n1"]"#) && printed.contains("alice"), "{printed}");
    }
}
