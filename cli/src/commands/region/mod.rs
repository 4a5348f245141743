//! `starling region`: the links to other regions.

mod status;
mod tail;

use std::process::ExitCode;
use std::time::Duration;

use bytesize::ByteSize;
use clap::{Args, Subcommand};
use starling_admin::regions::{NODE_TOO_OLD, RegionsReport};
use starling_client::ErrorKind;
use starling_core::access::BucketPattern;
use starling_core::name::RegionName;
use starling_core::region::{LinkChange, LinkError, LinkGaps, LinkOptions, LinkRequest, MIN_RATE, Patterns};
use starling_proto::control::{Call, ControlError, call};
use starling_proto::region::GAPS_TIMEOUT;

use crate::args::Global;
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::region::{LinkAction, LinkReport};

/// The time limit of a call for which the node may have to ask the other region.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

const EXAMPLES: &str = "\
Examples:
  starling region link us --to us1.example.com:7401 --bucket 'carts*'
  starling region status

Each region is a cluster of its own. A link replicates some buckets between two regions, in both directions.";

const LINK_EXAMPLES: &str = "\
Examples:
  starling region link us --to us1.example.com:7401 --bucket 'carts*'
  starling region link us --to us1:7401,us2:7401 --bandwidth 20MiB

Run it in each region, for each other region, with the same buckets. Run it again to change the addresses or to add buckets. All \
links of a region replicate the same buckets, and a bucket cannot be taken out again.

Links do not copy tables, strict buckets, locks, or the TTLs and indexes of buckets. A link is refused if its patterns match \
such a bucket in either region, or if the TTLs or indexes differ. A bucket that already has keys in two regions needs --merge.";

const PAUSE_EXAMPLES: &str = "\
Examples:
  starling region pause us
  starling region resume us

Both regions keep serving during a pause, and catch up afterwards. Writes that wait for the other region report an error, but \
are stored and shipped later. Tombstone GC of the linked buckets waits.";

const LIMIT_EXAMPLES: &str = "\
Examples:
  starling region limit us 20MiB
  starling region limit us none";

const UNLINK_EXAMPLES: &str = "\
Examples:
  starling region unlink us             show what is unshipped, then ask

Run it in each region that stays. The unlinked region can only come back as a new, empty cluster. An outage needs no command, \
and `pause` stops a link for a while.";

/// Link this cluster to clusters in other regions, and show what they lack
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RegionArgs {
    #[command(subcommand)]
    command: RegionCommand,
}

#[derive(Debug, Subcommand)]
enum RegionCommand {
    Link(LinkArgs),
    Status(status::StatusArgs),
    /// Stop sending and receiving over a link
    #[command(after_help = PAUSE_EXAMPLES)]
    Pause {
        /// The name of the other region
        name: RegionName,
    },
    /// Continue after a pause
    #[command(after_help = PAUSE_EXAMPLES)]
    Resume {
        /// The name of the other region
        name: RegionName,
    },
    /// Set or remove the bandwidth limit for what this region sends over a link
    #[command(after_help = LIMIT_EXAMPLES)]
    Limit {
        /// The name of the other region
        name: RegionName,
        /// The bytes per second of all nodes together, such as 20MiB, or none
        #[arg(value_name = "SIZE", value_parser = parse_limit)]
        limit: LinkChange,
    },
    /// Remove a link for good
    #[command(after_help = UNLINK_EXAMPLES)]
    Unlink {
        /// The name of the other region
        name: RegionName,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
        /// Unlink although the region is still filling buckets here, which then lack keys
        #[arg(long)]
        allow_incomplete: bool,
    },
    Tail(tail::TailArgs),
}

/// Link another region, or give a link other addresses or more buckets
#[derive(Debug, Args)]
#[command(after_help = LINK_EXAMPLES)]
struct LinkArgs {
    /// This region's name for the other region
    name: RegionName,
    /// Nodes of the other region or its load balancer, as host:port, separated by commas
    #[arg(long, required = true, value_name = "ADDR", value_delimiter = ',')]
    to: Vec<String>,
    /// A bucket, or a pattern such as 'carts*'; repeat it for several. The first link needs at least one
    #[arg(long = "bucket", value_name = "PATTERN")]
    patterns: Vec<BucketPattern>,
    /// The bytes per second that all nodes together may send, such as 20MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    bandwidth: Option<u64>,
    /// Link a bucket that has keys in several regions. Reads miss the keys of the other regions until they have arrived
    #[arg(long)]
    merge: bool,
    #[command(flatten)]
    accepted: AcceptedGaps,
}

#[derive(Debug, Args)]
struct AcceptedGaps {
    /// Accept that tables, strict buckets and locks stay in their region, although the patterns match them
    #[arg(long)]
    plain_only: bool,
    /// Accept that a linked bucket has another TTL or other indexes in another region
    #[arg(long)]
    own_settings: bool,
}

impl AcceptedGaps {
    fn options(&self) -> LinkOptions {
        LinkOptions { plain_only: self.plain_only, own_settings: self.own_settings, merge: false }
    }
}

pub async fn run(args: RegionArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        RegionCommand::Link(args) => link(args, global, out).await,
        RegionCommand::Status(args) => status::run(args, global, out).await,
        RegionCommand::Pause { name } => change_link(name, LinkChange::Pause, global, out).await,
        RegionCommand::Resume { name } => change_link(name, LinkChange::Resume, global, out).await,
        RegionCommand::Limit { name, limit } => change_link(name, limit, global, out).await,
        RegionCommand::Unlink { name, yes, allow_incomplete } => unlink(name, yes, allow_incomplete, global, out).await,
        RegionCommand::Tail(args) => tail::run(args, global, out).await,
    }?;
    Ok(ExitCode::SUCCESS)
}

async fn link(args: LinkArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let LinkArgs { name, to, patterns, bandwidth, merge, accepted } = args;
    let options = LinkOptions { merge, ..accepted.options() };
    let region = name.to_string();
    let request =
        LinkRequest { name, addresses: to, buckets: Patterns(patterns.into_iter().collect()), rate: bandwidth };
    refuse_old_node(&request, &options, global).await?;
    commit(call::link_region(request, options), global).await?;
    out.print(&LinkReport { region, action: LinkAction::Linked })
}

/// A node of release 5 ignores the options, and links without a check for gaps. New addresses need no such check.
async fn refuse_old_node(request: &LinkRequest, accepted: &LinkOptions, global: &Global) -> Result<(), Failure> {
    let gaps = LinkGaps { unchecked: vec![NODE_TOO_OLD.to_owned()], ..LinkGaps::default() };
    let Some(doubt) = gaps.doubt(accepted) else { return Ok(()) };
    let session = AdminSession::open(global).await?;
    let is_update = session.control.ask(call::regions(), CALL_TIMEOUT).await.is_ok_and(|status| {
        status.links.iter().any(|link| link.name == request.name) && request.buckets.0.is_subset(&status.buckets.0)
    });
    if is_update {
        return Ok(());
    }
    match session.control.ask(call::link_gaps(), GAPS_TIMEOUT).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            Err(Failure::new(Kind::Refused, format!("nothing was linked: {doubt}")))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

async fn change_link(name: RegionName, change: LinkChange, global: &Global, out: &Out) -> Result<(), Failure> {
    commit(call::change_link(name.clone(), change), global).await?;
    out.print(&LinkReport { region: name.to_string(), action: change.into() })
}

async fn unlink(
    name: RegionName,
    is_confirmed: bool,
    allow_incomplete: bool,
    global: &Global,
    out: &Out,
) -> Result<(), Failure> {
    let mut report = status::look_at_links(global).await?;
    if !allow_incomplete {
        refuse_unfinished_fill(&name, &report)?;
    }
    if !is_confirmed {
        report.links.retain(|link| link.region == name.as_str());
        if report.links.is_empty() {
            return Err(Failure::new(Kind::Refused, LinkError::Unknown(name).to_string()));
        }
        out.note_report(&report);
        out.warn(format!(
            "{name} will not get the unshipped writes, and can only come back as a new, empty cluster. Only \
             `starling region status` in {name} shows the writes that this region lacks"
        ));
        confirm(&format!("Unlink {name}?"), out)?;
    }
    commit(call::unlink_region(name.clone()), global).await?;
    out.print(&LinkReport { region: name.to_string(), action: LinkAction::Unlinked })
}

/// Another link would take the fill over. Without one, the buckets would be served with keys missing.
fn refuse_unfinished_fill(name: &RegionName, report: &RegionsReport) -> Result<(), Failure> {
    let [only] = report.links.as_slice() else { return Ok(()) };
    let Some(fill) = only.filling.as_ref().filter(|_| only.region == name.as_str()) else { return Ok(()) };
    Err(Failure::new(Kind::Refused, format!("nothing was done: {name} is still {}", fill.describe())).hint(
        "wait with `starling region status --wait`, or pass --allow-incomplete to serve the keys that have arrived",
    ))
}

async fn commit(change: Call<Result<(), ControlError>>, global: &Global) -> Result<(), Failure> {
    let session = AdminSession::open(global).await?;
    session.layout()?;
    let answer = session.control.try_ask(change, CALL_TIMEOUT).await;
    answer.map_err(|error| Failure::from_error(error, Intent::Write(None), &session.names()))
}

fn confirm(question: &str, out: &Out) -> Result<(), Failure> {
    if !out.can_ask() {
        return Err(Failure::usage("nothing was done: there is no terminal to ask for a confirmation")
            .hint("use -y to continue without a question"));
    }
    out.confirm(question, "nothing was done")
}

fn parse_limit(text: &str) -> Result<LinkChange, String> {
    let rate = (text != "none").then(|| parse_bandwidth(text)).transpose();
    rate.map(LinkChange::Limit).map_err(|expected| format!("{expected}, or none"))
}

fn parse_bandwidth(text: &str) -> Result<u64, String> {
    match text.strip_suffix("/s").unwrap_or(text).parse::<ByteSize>() {
        Ok(ByteSize(bytes)) if bytes >= MIN_RATE => Ok(bytes),
        _ => Err(format!("expected a size of at least {}KiB, such as 20MiB", MIN_RATE >> 10)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_none_or_at_least_the_lowest_rate() {
        assert_eq!(parse_limit("none"), Ok(LinkChange::Limit(None)));
        assert_eq!(parse_limit("64KiB/s"), Ok(LinkChange::Limit(Some(MIN_RATE))));
        for wrong in ["", "0", "63KiB", "-1MiB", "fast"] {
            assert!(parse_limit(wrong).is_err(), "{wrong}");
        }
    }
}
