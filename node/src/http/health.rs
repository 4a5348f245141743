//! Probes for supervisors and load balancers, and Riak's `/ping` and `/stats`. They never wait for another node or for
//! the disk.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use hyper::StatusCode;
use hyper::http::request::Parts;
use serde_json::{Map, json};
use starling_core::access::Need;
use starling_proto::build_id;

use crate::http::error::HttpError;
use crate::http::feed::EventStream;
use crate::http::guard::peer_of;
use crate::http::{Api, json, text};
use crate::services::health::kinds::{Area, Problem};

/// Riak's clients choose their requests by this version.
const RIAK_VERSION: &str = "2.2.3";

/// A commit that has waited this long fails `/ping?writes`.
const SLOW_COMMIT: Duration = Duration::from_millis(50);

/// The lines of `/readyz`. Only problems of these areas make a node unready.
const CHECKS: [(&str, Area); 5] = [
    ("store", Area::Store),
    ("member", Area::Member),
    ("requests", Area::Requests),
    ("peers", Area::Peers),
    ("security", Area::Security),
];

/// The name of a readiness check, and why it fails if it does.
type Check = (&'static str, Option<String>);

/// With `?writes`, a client learns whether the disk hangs, without writing anything.
pub async fn ping(State(api): State<Arc<Api>>, head: Parts) -> Response {
    let asks_for_writes =
        head.uri.query().unwrap_or_default().split('&').any(|pair| pair.split('=').next() == Some("writes"));
    if asks_for_writes && api.node.cluster.store.stalled_for() >= SLOW_COMMIT {
        return HttpError::unavailable("this node is waiting for its disk").into_response();
    }
    text("OK")
}

pub async fn live() -> Response {
    text("ok\n")
}

/// Serves `/readyz`. Only callers with the `metrics` permission see the reasons.
pub async fn ready(State(api): State<Arc<Api>>, head: Parts) -> Response {
    let query: Vec<&str> = head.uri.query().unwrap_or_default().split('&').collect();
    let is_verbose = query.iter().any(|pair| pair.split('=').next() == Some("verbose"));
    api.node.health.note_probe();
    let mut checks = checks(&api.node.health.problems());
    checks.retain(|(name, _)| !query.iter().any(|pair| pair.strip_prefix("exclude=") == Some(*name)));
    let is_ready = checks.iter().all(|(_, problem)| problem.is_none());
    let shows_checks = (is_verbose || !is_ready) && may_see_checks(&api, &head).await;
    readiness(is_ready, if shows_checks { &checks } else { &[] })
}

/// The answer to any request before the store is open. With `is_terse`, it gives no reason.
pub fn while_starting<B>(request: &hyper::Request<B>, is_terse: bool) -> Response {
    if let Some(stream) = EventStream::requested_by(request) {
        return stream.refuse(HttpError::unavailable("this node does not serve"));
    }
    match request.uri().path() {
        "/livez" => text("ok\n"),
        "/readyz" if is_terse => readiness(false, &[]),
        "/readyz" => readiness(false, &[("store", Some("it is being opened".to_owned()))]),
        _ if is_terse => HttpError::unavailable("this node does not serve").into_response(),
        _ => HttpError::unavailable("this node does not serve: its store is being opened").into_response(),
    }
}

pub async fn stats(State(api): State<Arc<Api>>) -> Response {
    let (cluster, counters) = (&api.node.cluster, &api.node.counters);
    let ring = cluster.store.ring();
    let members = ring.as_ref().map(|ring| cluster.names_in(ring, ring.members().keys())).unwrap_or_default();
    let facts = [
        ("riak_kv_version", json!(RIAK_VERSION)),
        ("starling_version", json!(build_id())),
        ("nodename", json!(cluster.config.name)),
        ("ring_members", json!(members)),
        ("ring_num_partitions", json!(ring.map(|ring| ring.read().partitions().get()))),
        ("node_gets_total", json!(counters.reads_coordinated.get())),
        ("node_puts_total", json!(counters.writes_coordinated.get())),
    ];
    let counters = counters.described().into_iter().map(|(name, _, count)| (name, json!(count)));
    json(&facts.into_iter().chain(counters).map(|(name, value)| (name.to_owned(), value)).collect::<Map<_, _>>())
}

async fn may_see_checks(api: &Api, head: &Parts) -> bool {
    let caller = api.log_in_if_offered(peer_of(head), &head.headers).await;
    caller.is_some_and(|caller| api.node.security.rights(&caller).allows(&Need::Metrics))
}

fn checks(problems: &[Problem]) -> Vec<Check> {
    let check = |(name, area)| {
        let unready = problems.iter().filter(|problem| problem.kind.declaration().impact.is_unready());
        let of_area = unready.filter(|problem| problem.kind.declaration().area == area);
        let causes: Vec<&str> = of_area.map(|problem| problem.cause.as_str()).collect();
        (name, (!causes.is_empty()).then(|| causes.join("; ")))
    };
    CHECKS.map(check).into()
}

/// Formats the checks like the `/readyz` of Kubernetes itself.
fn readiness(is_ready: bool, shown: &[Check]) -> Response {
    let line = |(name, problem): &Check| match problem {
        None => format!("[+] {name} ok\n"),
        Some(problem) => format!("[-] {name}: {problem}\n"),
    };
    let lines: String = shown.iter().map(line).collect();
    let (status, verdict) =
        if is_ready { (StatusCode::OK, "ok\n") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready\n") };
    (status, text(lines + verdict)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::health::kinds::Kind;

    #[test]
    fn exactly_the_problems_that_make_a_node_unready_fail_a_check() {
        for kind in Kind::ALL {
            let fails = checks(&[kind.because("why")]).iter().any(|(_, problem)| problem.is_some());
            assert_eq!(fails, kind.declaration().impact.is_unready(), "{kind:?}");
        }
    }
}
