//! `starling region tail`.

use std::time::Duration;

use clap::Args;
use starling_admin::survey::NodeAddress;
use starling_admin::{SilentNode, network};
use starling_core::name::RegionName;
use starling_proto::control::call;
use starling_proto::region::TailRequest;

use crate::args::Global;
use crate::commands::cluster::Progress;
use crate::commands::region::{CALL_TIMEOUT, confirm};
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::region_tail::{Tail, TailReport};

/// The time for the values of one page, which may cross a slow link. A repeated command skips what has arrived.
const SEND_TIMEOUT: Duration = Duration::from_secs(60 * 60);

const EXAMPLES: &str = "\
Examples:
  starling region tail eu               list the keys whose writes eu lacks
  starling region tail eu --send        list them, ask, and send them

Run it in a region that has come back after the others have unlinked it. Stop its clients first, and keep its link. Sending a key \
can bring back values that the other region has deleted since. It is safe to repeat the command. The exit code is 4 if writes may \
be missing from the list, or could not be sent.";

/// List or send the writes that a region lacks after it has unlinked this region
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct TailArgs {
    /// The name of the other region
    name: RegionName,
    /// Send the writes, also those beyond --limit
    #[arg(long)]
    send: bool,
    /// Do not ask for confirmation
    #[arg(long, short, requires = "send")]
    yes: bool,
    /// The most keys to list
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    limit: u32,
}

pub async fn run(TailArgs { name, send, yes, limit }: TailArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = AdminSession::open(global).await?;
    let mut request = TailRequest { name, from: None, sends: send && yes };
    let mut report = read_members(&session, &request, limit, out).await?;
    if send && !yes && !report.keys.is_empty() {
        out.note_report(&report);
        confirm(&format!("Send {} to {}?", report.amount(), request.name), out)?;
        request.sends = true;
        report = read_members(&session, &request, limit, out).await?;
    }
    out.print(&report)?;
    if report.complete {
        return Ok(());
    }
    Err(Failure::new(Kind::Incomplete, format!("{} may lack further writes", request.name)).hint(
        "do not empty this region yet: repeat the command when all nodes answer. Copy held-back counters \
             by hand, or save the buckets with `starling export`",
    ))
}

/// Asks one member after the other, so that a replica does not send what another replica is sending.
async fn read_members(
    session: &AdminSession,
    request: &TailRequest,
    limit: u32,
    out: &Out,
) -> Result<TailReport, Failure> {
    let (members, mut progress) = (session.members()?, Progress::new(out));
    let (mut tail, mut silent) = (Tail::new(limit as usize), Vec::new());
    for member in &members {
        match read_member(session, member, request.clone(), &mut tail, &mut progress).await {
            Ok(()) => {}
            // All members have failed, probably for the same reason, such as a wrong name or a missing permission.
            Err(failure) if tail.pages == 0 && silent.len() + 1 == members.len() => return Err(failure),
            Err(failure) => silent.push(SilentNode { node: member.name.clone(), reason: failure.message }),
        }
    }
    Ok(tail.into_report(request, silent))
}

async fn read_member(
    session: &AdminSession,
    member: &NodeAddress,
    mut request: TailRequest,
    tail: &mut Tail,
    progress: &mut Progress<'_>,
) -> Result<(), Failure> {
    session.check_identity(member).await.map_err(|reason| Failure::new(Kind::Unreachable, reason))?;
    let control = network::connect(&member.address).await.map_err(|error| session.failure(error, Intent::Read))?;
    let (intent, timeout) =
        if request.sends { (Intent::Write(None), SEND_TIMEOUT) } else { (Intent::Read, CALL_TIMEOUT) };
    loop {
        progress.show("reading the change logs", &format!("page {}, on {}", tail.pages + 1, member.name));
        let page = control.try_ask(call::region_tail(request.clone()), timeout).await;
        let page = page.map_err(|error| Failure::from_error(error, intent, &session.names()))?;
        request.from = page.next;
        tail.add(&member.name, page);
        if request.from.is_none() {
            return Ok(());
        }
    }
}
