//! `starling region status`.

use std::time::{Duration, Instant};

use clap::Args;
use starling_admin::declaration::{Surveyed as _, Viewer};
use starling_admin::regions::RegionsReport;
use starling_core::region::LinkOptions;
use starling_proto::deadline_in;

use crate::args::{Global, parse_duration};
use crate::commands::cluster::Progress;
use crate::commands::refresh::EVERY;
use crate::commands::region::AcceptedGaps;
use crate::connect::admin::{AdminSession, require_answer};
use crate::output::{Failure, Kind, Out};

const EXAMPLES: &str = "\
Examples:
  starling region status
  starling region status --wait --timeout 10m
  starling region status -o json | jq '.links[] | {region, unshipped, lag_ms}'

It shows what this region has not shipped. For the opposite direction, run it in the other region. A link drains only while all \
members answer, and may never drain while clients keep writing to this region.

--wait fails at once if the patterns match a table, a strict bucket or a lock in any region, or if a TTL or an index differs \
between the regions.";

/// Show each link, with the age and the amount of what is not shipped yet
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct StatusArgs {
    /// Wait until the other regions have this region's writes to the linked buckets, and no bucket here is being filled
    #[arg(long)]
    wait: bool,
    /// The longest time for --wait
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    accepted: AcceptedGaps,
}

pub async fn run(args: StatusArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    if !args.wait {
        return out.print(&look(global).await?);
    }
    let accepted = args.accepted.options();
    let report = wait_drained(deadline_in(args.timeout), &accepted, global, out).await?;
    if let Some(reason) = report.gaps().refusal(&accepted) {
        return Err(Failure::new(Kind::Refused, reason));
    }
    out.print(&report)?;
    match left_in(&report, &accepted) {
        Some(left) => {
            let limit = humantime::format_duration(args.timeout);
            Err(Failure::new(Kind::Incomplete, format!("the links have not caught up after {limit}: {left}"))
                .hint("`starling doctor` shows what holds a link up"))
        }
        // A script would take a success as proof that another region has the data.
        None if report.links.is_empty() => Err(Failure::new(Kind::Refused, "there is no link to wait for")),
        None => Ok(()),
    }
}

pub async fn look(global: &Global) -> Result<RegionsReport, Failure> {
    let (replies, gaps) = AdminSession::open(global).await?.answers::<RegionsReport>(None).await?;
    require_answer(&replies.answers, &replies.silent)?;
    Ok(RegionsReport::combine((replies, gaps), Viewer::Asker))
}

/// Returns the last report, also after the deadline. The wait survives a restart of the node that it asks.
async fn wait_drained(
    deadline: Instant,
    accepted: &LinkOptions,
    global: &Global,
    out: &Out,
) -> Result<RegionsReport, Failure> {
    let mut latest = Ok(look(global).await?);
    let mut progress = Progress::new(out);
    while let Some(left) = left_to_do(&latest, accepted).filter(|_| Instant::now() < deadline) {
        progress.show("the links have not caught up yet", &left);
        tokio::time::sleep(EVERY.min(deadline.saturating_duration_since(Instant::now()))).await;
        latest = look(global).await;
    }
    latest
}

fn left_to_do(latest: &Result<RegionsReport, Failure>, accepted: &LinkOptions) -> Option<String> {
    match latest {
        // No wait closes a gap.
        Ok(report) if report.gaps().refusal(accepted).is_some() => None,
        Ok(report) => left_in(report, accepted),
        Err(failure) => failure.kind.is_transient().then(|| failure.message.clone()),
    }
}

fn left_in(report: &RegionsReport, accepted: &LinkOptions) -> Option<String> {
    let unchecked = report.unchecked.first().filter(|_| *accepted != LinkOptions::ALL_GAPS);
    report.left_to_do().or_else(|| unchecked.cloned())
}
