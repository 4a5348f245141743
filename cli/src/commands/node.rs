//! `starling node`: single nodes.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use starling_admin::hints::HintsReport;
use starling_admin::network;
use starling_admin::node_info::InfoReport;
use starling_admin::primaries::awaited_before_stop;
use starling_admin::probe::{STATUS_LIMIT, ask_status};
use starling_admin::units::plural;
use starling_client::ring_change::COMMIT_TIMEOUT;
use starling_client::{ClientError, ControlClient, Error, ErrorKind};
use starling_core::ids::NodeId;
use starling_core::token::Partition;
use starling_proto::control::{NodeStanding, NodeStatus, PeerView, VerifiedIndexes, VerifiedPage, call};
use starling_proto::deadline_in;

use crate::args::{Global, parse_duration};
use crate::commands::top::{self, TopArgs};
use crate::connect::admin::{AdminSession, require_answer};
use crate::output::{FAILED, Failure, Intent, Kind, Out};
use crate::report::node::{DrainReport, ReplaceDiskReport};
use crate::report::verify::{NodeCheck, NodeVerifyReport};

const EXAMPLES: &str = "\
Examples:
  starling node info n2
  starling node hints                      writes that nodes keep for others
  starling node top                        rates and latencies
  starling node verify n2                  read and check all data of a node
  starling node drain n2                   prepare it for a stop
  starling node replace-disk n2            its disk is lost: use the new one now";

const POLL: Duration = Duration::from_millis(100);
/// Verifying a page takes about a second, or longer for a large partition.
const PAGE_LIMIT: Duration = Duration::from_secs(120);

/// Show, check and drain single nodes
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct NodeArgs {
    #[command(subcommand)]
    command: NodeCommand,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// Show the identity, state, resources and counters of nodes
    #[command(after_help = "Examples:\n  starling node info\n  starling node info n2\n  \
                            starling node info 127.0.0.1:7402 -o json | jq '.nodes[0].counters'")]
    Info(Which),
    /// Show the hints: writes that nodes keep for replicas that are down
    #[command(after_help = "Examples:\n  starling node hints\n  starling node hints n2\n  \
                            starling node hints -o json | jq .total")]
    Hints(Which),
    /// Check every record of a node, and the hash trees and secondary indexes over them
    #[command(after_help = "Examples:\n  starling node verify\n  starling node verify n2\n  \
                            starling node verify -o json | jq '.nodes[].flaws'\n\n\
                            This reads all data of the node. Exit code 1 if anything is wrong.")]
    Verify(Which),
    /// Prepare a node for a stop: it finishes its requests, coordinates no new ones, and delivers its hints
    #[command(after_help = "Examples:\n  starling node drain n2\n  starling node drain n2 --undo\n\n\
                            The node still serves as a replica. Hints for nodes that are down stay on its disk. A restart \
                            ends the drain. A stop is not safe while it would leave keys without a majority, because other \
                            members are down, drained, full or rebuilding. Exit code 1 if the node is not safe to stop in time.")]
    Drain(DrainArgs),
    /// Register a node's new data directory in place of the member's lost one now, or give a member its old directory
    /// back
    #[command(name = "replace-disk", after_help = REPLACE_DISK)]
    ReplaceDisk(ReplaceDiskArgs),
    Top(TopArgs),
}

const REPLACE_DISK: &str = "\
Examples:
  starling node replace-disk n2
  starling node replace-disk 10.0.0.2:7401

A node that starts under the name of a member with an empty directory waits, because the member may come back with its data \
(`replace_disk_after`). If the disk is lost, name the member.

If another node was registered in place of a member by mistake, start the member with its old directory, and name its address. \
It gets its place back with its data, and the other node is excluded. Data that only the excluded node holds is lost.";

#[derive(Debug, Args)]
struct ReplaceDiskArgs {
    /// The name of the member whose replacement waits, or host:port of the replacing node
    node: String,
}

#[derive(Debug, Args)]
struct DrainArgs {
    /// A name, or host:port
    node: String,
    /// Let the node coordinate requests again
    #[arg(long)]
    undo: bool,
    /// The longest time to wait; the drain continues after that
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Args)]
struct Which {
    /// A name, or host:port [default: every node of the cluster]
    node: Option<String>,
}

pub async fn run(args: NodeArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        NodeCommand::Info(which) => {
            let session = AdminSession::open(global).await?;
            out.print(&session.report_of::<InfoReport, _>(which.node.as_deref()).await?)?;
        }
        NodeCommand::Hints(which) => {
            let session = AdminSession::open(global).await?;
            out.print(&session.report_of::<HintsReport, _>(which.node.as_deref()).await?)?;
        }
        NodeCommand::Verify(which) => {
            let report = verify(which.node.as_deref(), global, out).await?;
            out.print(&report)?;
            return Ok(if report.flawless { ExitCode::SUCCESS } else { FAILED.into() });
        }
        NodeCommand::Top(args) => top::run(args, global, out).await?,
        NodeCommand::ReplaceDisk(args) => out.print(&replace_disk(&args.node, global).await?)?,
        NodeCommand::Drain(args) => {
            let report = drain(&args, global).await?;
            out.print(&report)?;
            return Ok(if args.undo || report.safe_to_stop { ExitCode::SUCCESS } else { FAILED.into() });
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Waits until the node is safe to stop, or the time is over.
async fn drain(args: &DrainArgs, global: &Global) -> Result<DrainReport, Failure> {
    let session = AdminSession::open(global).await?;
    let node = session.select(Some(&args.node))?.remove(0);
    let failed = |error| session.failure(error, Intent::Read);
    let control = network::connect(&node.address).await.map_err(failed)?;
    session.check_identity(&node).await.map_err(|found| {
        Failure::new(Kind::Refused, format!("{} was not asked: {found}, {}", node.name, node.address))
            .hint("`starling doctor` says what to correct")
    })?;
    let deadline = deadline_in(args.timeout);
    let id = control.status(STATUS_LIMIT).await.map_err(failed)?.node;
    loop {
        let drain = control.drain(!args.undo, STATUS_LIMIT).await.map_err(failed)?;
        // The members are asked after the drain has begun, so of two concurrent drains at least one sees the other.
        let awaited = if args.undo { BTreeSet::new() } else { awaited_members(id, &session).await };
        let report = DrainReport::new(&node.name, drain, &awaited, &session.names());
        if args.undo || report.safe_to_stop || Instant::now() >= deadline {
            return Ok(report);
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn awaited_members(node: NodeId, session: &AdminSession) -> BTreeSet<NodeId> {
    let Some(layout) = &session.view.layout else { return BTreeSet::new() };
    let (answers, _) = session.ask_each(session.present_nodes(), ask_status).await;
    let statuses: Vec<NodeStatus> = answers.into_iter().map(|(_, status)| status).collect();
    awaited_before_stop(node, layout, &statuses)
}

async fn replace_disk(node: &str, global: &Global) -> Result<ReplaceDiskReport, Failure> {
    let session = AdminSession::open(global).await?;
    let address = if node.contains(':') { node.to_owned() } else { find_waiting(node, &session).await? };
    let failed = |error| session.failure(error, Intent::Write(None));
    let control = network::connect(&address).await.map_err(failed)?;
    let name = control.status(STATUS_LIMIT).await.map_err(failed)?.name.to_string();
    let directory = control.take_place(COMMIT_TIMEOUT).await.map_err(failed)?;
    Ok(ReplaceDiskReport { node: name, address, directory: directory.to_string() })
}

/// The address of the node that waits to take the place of a member.
async fn find_waiting(name: &str, session: &AdminSession) -> Result<String, Failure> {
    let is_namesake = |peer: &&PeerView| peer.name.as_str() == name && !session.strangers.contains(peer);
    let namesakes = session.view.peers.iter().chain(&session.peers).filter(is_namesake);
    let addresses: BTreeSet<&String> = namesakes.map(|peer| &peer.address).collect();
    let mut waiting = Vec::new();
    for address in addresses {
        if let Ok(status) = ask_status(address).await
            && status.name.as_str() == name
            && matches!(status.standing, NodeStanding::Excluded(_))
        {
            waiting.push(address.clone());
        }
    }
    match waiting.as_slice() {
        [one] => Ok(one.clone()),
        [] => {
            let (answers, _) = session.ask_each(session.select(None)?, ask_status).await;
            let is_excluded = |status: &NodeStatus| matches!(status.standing, NodeStanding::Excluded(_));
            Err(nobody_waits(name, answers.iter().any(|(_, status)| is_excluded(status))))
        }
        several => Err(Failure::new(Kind::Refused, format!("several nodes wait: {}", several.join(", ")))
            .hint("stop those that were started by mistake, or name the address of the right one")),
    }
}

/// `others_excluded`: whether a node is excluded, perhaps because it runs on a copy of its directory.
fn nobody_waits(name: &str, others_excluded: bool) -> Failure {
    let start = "start it first, and wait some seconds; or name its address: `starling node replace-disk HOST:PORT`";
    let hint = if others_excluded {
        format!(
            "{start}. If the other members were started from copies of their directories, `starling cluster restore-copies \
             --without {name}` continues with their data"
        )
    } else {
        start.to_owned()
    };
    Failure::new(Kind::Refused, format!("no node waits to take the place of `{name}`")).hint(hint)
}

async fn verify(node: Option<&str>, global: &Global, out: &Out) -> Result<NodeVerifyReport, Failure> {
    let session = AdminSession::open(global).await?;
    let nodes = session.select(node)?;
    let spinner = out.spinner();
    spinner.set_message(format!("checking {} …", plural(nodes.len(), "node")));
    spinner.enable_steady_tick(Duration::from_millis(100));
    let (nodes, silent) = session.ask_each(nodes, verify_node).await;
    spinner.finish_and_clear();
    require_answer(&nodes, &silent)?;
    Ok(NodeVerifyReport::new(nodes, silent))
}

/// Adds up the pages of a node.
async fn verify_node(address: &str) -> Result<NodeCheck, String> {
    let text = |error: ClientError| error.to_string();
    let control = network::connect(address).await.map_err(text)?;
    let interrupted = |error: ClientError| {
        if error.is_denied() {
            return error.to_string();
        }
        format!("{error}; a node that finds damage restarts to recover, and `starling doctor` says whether it did")
    };
    let (mut all, mut from) = (VerifiedPage::default(), Some(Partition(0)));
    while let Some(next) = from {
        let page = control.verify(next, PAGE_LIMIT).await.map_err(interrupted)?;
        all.partitions += page.partitions;
        all.records += page.records;
        all.bytes += page.bytes;
        all.flaws.extend(page.flaws);
        from = page.next.filter(|after| *after > next);
    }
    let indexes = match verify_indexes(&control).await {
        Ok(indexes) => Some(indexes),
        // An older node has no indexes. Damaged records can stop the check of indexes, and must still be reported.
        Err(error) if error.kind() == ErrorKind::Unsupported || !all.flaws.is_empty() => None,
        Err(error) => return Err(interrupted(error.into_details())),
    };
    Ok(NodeCheck { records: all, indexes })
}

async fn verify_indexes(control: &ControlClient) -> Result<VerifiedIndexes, Error> {
    let mut all = VerifiedIndexes::default();
    loop {
        let page = control.try_ask(call::verify_indexes(all.next), PAGE_LIMIT).await?;
        all.entries += page.entries;
        all.next = page.next;
        page.flawed.into_iter().for_each(|found| all.add_flaws(found));
        if all.next.is_none() {
            return Ok(all);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_copy_among_restored_copies_can_be_left_out() {
        let hint = |others_excluded| nobody_waits("n1", others_excluded).hint.unwrap();
        assert!(hint(true).contains("`starling cluster restore-copies --without n1`"), "{}", hint(true));
        assert!(!hint(false).contains("restore-copies"), "{}", hint(false));
    }
}
