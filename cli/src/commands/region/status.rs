//! `starling region status`.

use std::time::{Duration, Instant};

use clap::Args;
use starling_admin::declaration::{NoCluster, Surveyed as _, Viewer};
use starling_admin::regions::{RegionsReport, ask_members};
use starling_core::region::{LinkGaps, LinkOptions};
use starling_proto::deadline_in;

use crate::args::{Global, parse_duration};
use crate::commands::cluster::Progress;
use crate::commands::refresh::EVERY;
use crate::commands::region::AcceptedGaps;
use crate::connect::admin::{AdminSession, require_answer};
use crate::output::{Failure, Kind, Out};

/// For how long a drained link waits for a region that does not report its tables and settings.
const CHECK_PATIENCE: Duration = Duration::from_secs(15);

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
    let (accepted, deadline) = (args.accepted.options(), deadline_in(args.timeout));
    // Waiting cannot fix a missing table or setting, so the first check comes before the wait.
    let mut report = look_for_gaps(&accepted, global).await?;
    let mut left = report.left_to_do();
    if left.is_some() {
        left = wait_drained(deadline, global, out).await?.left_to_do();
        report = look_for_gaps(&accepted, global).await?;
    }
    let last_check = deadline.min(deadline_in(CHECK_PATIENCE));
    while report.gaps().doubt(&accepted).is_some() && Instant::now() < last_check {
        tokio::time::sleep(EVERY).await;
        report = look_for_gaps(&accepted, global).await?;
    }
    out.print(&report)?;
    match left {
        Some(left) => {
            let limit = humantime::format_duration(args.timeout);
            Err(Failure::new(Kind::Incomplete, format!("the links have not caught up after {limit}: {left}"))
                .hint("`starling doctor` shows what holds a link up"))
        }
        // A script would take a success as proof that another region has the data.
        None if report.links.is_empty() => Err(Failure::new(Kind::Refused, "there is no link to wait for")),
        None => report.gaps().doubt(&accepted).map_or(Ok(()), |doubt| Err(Failure::new(Kind::Incomplete, doubt))),
    }
}

pub async fn look(global: &Global) -> Result<RegionsReport, Failure> {
    let answers = AdminSession::open(global).await?.answers::<RegionsReport>(None).await?;
    require_answer(&answers.replies.answers, &answers.replies.silent)?;
    Ok(RegionsReport::combine(answers, Viewer::Asker))
}

/// Like [`look`], without the gaps, which cost a listing of the buckets in each region.
pub async fn look_at_links(global: &Global) -> Result<RegionsReport, Failure> {
    let session = AdminSession::open(global).await?;
    let replies = ask_members(&session).await.map_err(|NoCluster| Failure::no_cluster(&session.view.seen_by))?;
    require_answer(&replies.answers, &replies.silent)?;
    Ok(RegionsReport::new(&replies.answers, replies.silent, LinkGaps::default()))
}

/// Fails if there is a gap that the user has not accepted.
async fn look_for_gaps(accepted: &LinkOptions, global: &Global) -> Result<RegionsReport, Failure> {
    let report = look(global).await?;
    report.gaps().refusal(accepted).map_or(Ok(report), |reason| Err(Failure::new(Kind::Refused, reason)))
}

/// Returns the last report, also after the deadline. The wait survives a restart of the node that it asks.
async fn wait_drained(deadline: Instant, global: &Global, out: &Out) -> Result<RegionsReport, Failure> {
    let mut latest = look_at_links(global).await;
    let mut progress = Progress::new(out);
    while let Some(left) = left_to_do(&latest).filter(|_| Instant::now() < deadline) {
        progress.show("the links have not caught up yet", &left);
        tokio::time::sleep(EVERY.min(deadline.saturating_duration_since(Instant::now()))).await;
        latest = look_at_links(global).await;
    }
    latest
}

fn left_to_do(latest: &Result<RegionsReport, Failure>) -> Option<String> {
    match latest {
        Ok(report) => report.left_to_do(),
        Err(failure) => failure.kind.is_transient().then(|| failure.message.clone()),
    }
}
