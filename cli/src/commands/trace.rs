//! `--trace`: has every node record the requests of a command, and collects what they recorded.

use std::time::{Duration, Instant, SystemTime};

use futures::future::join_all;
use starling_admin::SilentNode;
use starling_admin::probe::{STATUS_LIMIT, reason};
use starling_client::{Client, ClientError, Trace};
use starling_core::layout::Member;

use crate::connect::session::Session;
use crate::output::{Failure, Out};
use crate::report::trace::TraceReport;

/// A request continues after its answer, until the last replica has done its part.
const STRAGGLER_TIME: Duration = Duration::from_millis(200);

/// Runs the requests of a command, in a trace if `is_wanted`. If they fail, the trace is printed before the failure.
pub async fn traced<T>(
    is_wanted: bool,
    session: &Session,
    out: &Out,
    requests: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
) -> Result<(T, Option<TraceReport>), Failure> {
    if !is_wanted {
        return Ok((requests(session).await?, None));
    }
    let (trace, start, began) =
        (Trace::sampled(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(), Instant::now());
    let result = requests(&session.with_trace(trace)).await;
    let report = collect(&session.client(), trace, (start, began.elapsed())).await;
    if result.is_err() {
        out.note_report(&report);
    }
    Ok((result?, Some(report)))
}

async fn collect(client: &Client, trace: Trace, times: (Duration, Duration)) -> TraceReport {
    tokio::time::sleep(STRAGGLER_TIME).await;
    let ask = async |member: &Member| -> Result<_, ClientError> {
        client.control(&member.address).await?.spans(trace, STATUS_LIMIT).await
    };
    let (layout, mut spans, mut silent) = (client.layout(), Vec::new(), Vec::new());
    for (member, answer) in layout.members().iter().zip(join_all(layout.members().iter().map(ask)).await) {
        match answer {
            Ok(found) => spans.extend(found.into_iter().map(|span| (member.name.to_string(), span))),
            Err(error) => silent.push(SilentNode { node: member.name.to_string(), reason: reason(error) }),
        }
    }
    TraceReport::new(trace.to_string(), times, spans, silent)
}
