//! Makes one attempt: sends a request to one node, and classifies the failure if there is one.
//!
//! An attempt has one timeout for both dialling and the answer; the transfer of long messages does not count. The call
//! itself carries the deadline of the whole request, so a slow node may still finish the write. The retry then finds
//! that write, and does not write again. A write that waits for other regions is the exception: its call carries the
//! deadline of the attempt.
//!
//! Close to the deadline, an attempt pings its node, and stays with the node if it is alive. The answer may be on its way
//! from a distant node, and a retry would have to do the same work in less time. The attempt skips this check if no node is
//! distant and writes are usually so quick that a retry has enough time.
//!
//! If the connection may have died silently, the attempt sends a second copy of the request over a new connection.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use starling_proto::calls::{not_understood, undecodable_answer};
use starling_proto::data::RequestError;
use starling_proto::hello::HelloError;
use starling_proto::{CallContext, RpcError};

use super::distance::measure_distance;
use super::race::Outcome;
use super::{RequestContext, Router, Target};
use crate::attempt::{AttemptError, PENALTY, classify, classify_denial, is_unreached_primary, overloaded};
use crate::connection::{Connection, lock};
use crate::denial::{NoAnswer, denial_of, no_secure_connection};
use crate::error::Error;
use crate::retry::Access;

impl Router {
    pub(super) async fn attempt<T, F>(
        self: &Arc<Self>,
        request: &RequestContext,
        address: &str,
        live_since: Option<Instant>,
        until: Instant,
        call: &impl Fn(Connection, CallContext) -> F,
    ) -> Result<T, AttemptError>
    where
        F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
    {
        let began = Instant::now();
        lock(&self.nodes).begin_trial(address, began);
        let connection = match self.pool.established(address) {
            Some(connection) => connection,
            None => Box::pin(self.dial(request, address, began, until)).await?,
        };
        let call_over = |connection: Connection| async move {
            let _permit = connection.in_flight.acquire().await;
            call(Arc::clone(&connection), request.call(until)).await
        };
        let is_doubtful = live_since.is_some_and(|then| !connection.has_answered_since(then.into()));
        let second_connection = OnceLock::new();
        let newest = || second_connection.get().unwrap_or(&connection);
        let answer = async {
            if !is_doubtful {
                return call_over(Arc::clone(&connection)).await;
            }
            let again = async {
                let round_trip = lock(&self.nodes).round_trip(address);
                let Some(other) = self.pool.another(address, self.cluster(), &connection, round_trip).await else {
                    return std::future::pending().await;
                };
                call_over(Arc::clone(second_connection.get_or_init(|| other))).await
            };
            // Sending over both connections is safe, because a node recognises a duplicate write.
            tokio::select! {
                Ok(answer) = Box::pin(call_over(Arc::clone(&connection))) => Ok(answer),
                answer = Box::pin(again) => answer,
            }
        };
        let mut answer = pin!(answer);
        let check = self.last_check(request, address, until);
        let mut ended = connection.wait_for(&mut answer, check.unwrap_or(until).into(), request.deadline.into()).await;
        let mut until = until;
        if check.is_some() && ended.is_err() {
            (ended, until) = Box::pin(wait_if_alive(request, newest, until, answer)).await;
        }
        // A live node has not failed if an earlier attempt has left it too little time.
        let no_answer = |at: Instant| {
            let waited = at.saturating_duration_since(began);
            let error = AttemptError::Unknown(no_answer_within(waited));
            let is_cut_short = live_since.is_some() && until == request.deadline;
            if had_no_chance(request, began, waited) || (is_cut_short && newest().has_answered_since(began.into())) {
                error
            } else {
                self.node_failed(address, error)
            }
        };
        let error = match ended {
            Ok(Ok(Ok(answer))) => {
                self.note_answer(request, address, began, &connection);
                self.check_layout_in_background(address, &connection);
                return Ok(answer);
            }
            Ok(Ok(Err(error))) => Box::pin(self.request_failed(error, address, request.deadline)).await,
            Ok(Err(error)) => self.call_failed(error, address, &connection, || no_answer(until)),
            Err(at) => no_answer(at.into()),
        };
        let may_still_write = request.access != Access::Read && second_connection.get().is_some();
        if may_still_write && Outcome::of_error(&error) == Outcome::NothingDone {
            return Err(AttemptError::Unknown(format!("refused one of two copies of the request: {error}")));
        }
        Err(error)
    }

    /// When to check that the node is alive, if the patience ends at `end`. None unless a retry may have too little time.
    fn last_check(&self, request: &RequestContext, address: &str, end: Instant) -> Option<Instant> {
        let (half, left) = (request.patience / 2, request.deadline.saturating_duration_since(end));
        let is_short = !left.is_zero() && left < half && !lock(&self.nodes).is_ample_for_write(address, left);
        end.checked_sub(half).filter(|_| is_short)
    }

    fn note_answer(self: &Arc<Self>, request: &RequestContext, address: &str, sent: Instant, connection: &Connection) {
        let (mut nodes, now) = (lock(&self.nodes), Instant::now());
        nodes.answered(address);
        nodes.note_call(address, sent, now);
        if matches!(request.target, Target::Coordinator(_)) {
            nodes.note_write(address, sent, now);
        }
        if nodes.begin_pings(address) {
            tokio::spawn(measure_distance(Arc::downgrade(self), address.to_owned(), Arc::downgrade(connection)));
        }
    }

    async fn dial(
        &self,
        request: &RequestContext,
        address: &str,
        began: Instant,
        until: Instant,
    ) -> Result<Connection, AttemptError> {
        let connection = self.pool.get(address, self.cluster());
        let error = match tokio::time::timeout_at(until.into(), connection).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error @ HelloError::Unreachable(_))) => AttemptError::Unreachable(error.to_string()),
            // Do not mark the node as failed: it is healthy, and a probe would only cause another failed login.
            Ok(Err(HelloError::Denied(denied))) => {
                return Err(match NoAnswer::of_denied(&denied) {
                    NoAnswer::Denied(error) => AttemptError::Final(error.into()),
                    NoAnswer::NotYet(reason) | NoAnswer::Failed(reason) => {
                        self.avoid(address, PENALTY);
                        AttemptError::NotDone(reason)
                    }
                });
            }
            Ok(Err(error)) if error.is_denied() => AttemptError::Insecure(no_secure_connection(&error, address)),
            Ok(Err(error)) => AttemptError::NotDone(error.to_string()),
            Err(_elapsed) => {
                let error = AttemptError::NotDone("could not be reached in time".to_owned());
                if had_no_chance(request, began, until.saturating_duration_since(began)) {
                    return Err(error);
                }
                error
            }
        };
        Err(self.node_failed(address, error))
    }

    /// Handles an error that the node returned.
    pub(super) async fn request_failed(&self, error: RequestError, address: &str, deadline: Instant) -> AttemptError {
        self.disconnect_seed_on_error(&error, address);
        self.refresh_for_new_replicas(&error, deadline).await;
        let unreached_primaries = self.unreached_primaries(&error);
        let (mut error, avoid_for) = classify(error, address);
        if let AttemptError::MissedQuorum { unreached, .. } = &mut error {
            *unreached =
                if unreached_primaries.is_empty() { self.in_other_zones(address) } else { unreached_primaries };
            if avoid_for.is_none() {
                lock(&self.nodes).missed_quorum(address);
                return error;
            }
        }
        self.note_refusal(address, avoid_for);
        error
    }

    /// Handles a call that failed in the RPC layer, without an answer from the node's service.
    fn call_failed(
        &self,
        error: RpcError,
        address: &str,
        connection: &Connection,
        no_answer: impl Fn() -> AttemptError,
    ) -> AttemptError {
        if let Some(denied) = denial_of(&error) {
            let (error, avoid_for) = classify_denial(&denied);
            if matches!(error, AttemptError::LoginEnded(_)) {
                self.pool.remove(address, connection);
            }
            self.note_refusal(address, avoid_for);
            return error;
        }
        // During an upgrade, another node may understand the request.
        if let Some(reason) = not_understood(&error) {
            self.note_refusal(address, None);
            return AttemptError::Fault(Error::unsupported(format!("{address}: {reason}")));
        }
        // The node and the connection are healthy, so other requests keep using them.
        if let Some(reason) = undecodable_answer(&error) {
            self.note_refusal(address, None);
            return AttemptError::Unknown(reason);
        }
        match error {
            // The only other error of a server is that there are too many concurrent calls.
            RpcError::Server(_) => {
                self.avoid(address, PENALTY);
                overloaded(PENALTY).0
            }
            RpcError::DeadlineExceeded => no_answer(),
            // The message could not be encoded. Nothing was sent, and the connection is still good.
            RpcError::Send(_) => AttemptError::NotDone(error.to_string()),
            RpcError::Shutdown | RpcError::Channel(_) => {
                let error = AttemptError::Unknown(error.to_string());
                // If the connection has already been replaced, the node is reachable and does not count as failed.
                if self.pool.remove(address, connection) { self.node_failed(address, error) } else { error }
            }
        }
    }

    /// The addresses of the primaries from which a coordinator got no answer.
    fn unreached_primaries(&self, error: &RequestError) -> Vec<String> {
        let map = self.map.load();
        let unreached = error.replicas().iter().filter(|report| is_unreached_primary(report));
        let members = unreached.filter_map(|report| map.layout().member(report.node));
        members.map(|member| map.address(member)).collect()
    }
}

/// With less than half of the patience, even a healthy node may have sent nothing yet, because it or its replicas can be
/// distant. That excuses only an attempt that had less time than the attempts before it. Otherwise a client with a short
/// timeout would never avoid a frozen node.
fn had_no_chance(request: &RequestContext, began: Instant, waited: Duration) -> bool {
    waited < (request.patience / 2).min(began - request.began)
}

/// Pings the node and waits until `end`, or until the deadline if the node is alive. Returns the result, and the time limit
/// that applied. `newest` is the connection of the attempt's latest copy.
async fn wait_if_alive<'a, T>(
    request: &RequestContext,
    newest: impl Fn() -> &'a Connection,
    end: Instant,
    mut answer: impl Future<Output = T> + Unpin,
) -> (Result<T, tokio::time::Instant>, Instant) {
    let asked = Instant::now();
    let ping = newest().ping(request.patience).then(|()| std::future::pending());
    let ended = tokio::select! {
        biased;
        ended = newest().wait_for(&mut answer, end.into(), request.deadline.into()) => ended,
        never = ping => never,
    };
    if ended.is_ok() || !newest().has_answered_since(asked.into()) {
        return (ended, end);
    }
    (newest().wait_for(answer, request.deadline.into(), request.deadline.into()).await, request.deadline)
}

/// The reason for a timeout. If the deadline left hardly any time, the text does not blame the node.
pub(super) fn no_answer_within(time: Duration) -> String {
    const ENOUGH: Duration = Duration::from_millis(100);
    if time < ENOUGH { format!("had only {time:.0?} to answer") } else { format!("did not answer within {time:.0?}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_reported_with_its_length() {
        assert_eq!(no_answer_within(Duration::from_secs(2)), "did not answer within 2s");
        assert_eq!(no_answer_within(Duration::from_micros(3_100)), "had only 3ms to answer");
    }
}
