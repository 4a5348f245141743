//! `POST /v1/transact` and `POST /v1/snapshot`. [`starling_admin::transaction_json`] parses their bodies.
//!
//! The final outcome of a transaction is JSON, even if the transaction has failed. All other errors are text, as for a
//! single strict write.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use hyper::StatusCode;
use hyper::http::request::Parts;
use serde_json::json;
use starling_admin::transaction_json::{ParsedTransaction, parse_snapshot, parse_transaction};
use starling_core::access::Need;
use starling_core::name::ObjectKey;
use starling_core::options::NoOptions;
use starling_core::quorum::Level;
use starling_core::transaction::{ActionFailure, FailureReason};
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::data::RequestError;
use starling_proto::strict::{NOT_A_NUMBER, OUT_OF_BOUNDS};
use starling_proto::transaction::{NAME_IN_USE, TransactOutcome, TransactRequest};

use crate::http::attempt::Attempt;
use crate::http::bulk::{Fetched, KeyResult, Results, receive, respond};
use crate::http::call::Call;
use crate::http::conditions::has_strict_condition;
use crate::http::error::{ERROR_KIND, HttpError};
use crate::http::guard::Authorized;
use crate::http::parameters::timeout;
use crate::http::target::Query;
use crate::http::write::with_retry_advice;
use crate::http::{Answer, Api, json};
use crate::services::coordinator::table_items::refuse_table;
use crate::services::coordinator::{self, without_read_results};
use crate::services::transactions::Transactions;
use crate::support::telemetry::labels::{Outcome, Verb};

pub async fn transact(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let (head, body) = request.into_parts();
    let call = call_of(&api, Verb::Transact, &head)?;
    let (ParsedTransaction { name, actions }, _share) = receive(&api, body, parse_transaction).await?;
    Transactions::authorize(&api.node.security, &who.caller, &actions, name.as_deref())
        .map_err(|denied| who.refusal(denied))?;
    for action in &actions {
        refuse_table(action.key.bucket(), "TransactWriteItems").map_err(HttpError::invalid)?;
    }
    if has_strict_condition(&head.headers)? {
        return Err(HttpError::invalid(
            "a transaction takes no condition or context in a header: put it into an action",
        ));
    }
    let attempt = Attempt::of(&api, &head.headers)?;
    let contexts: Vec<_> =
        actions.iter().filter_map(|action| Some((action.context.clone()?, action.key.clone()))).collect();
    let is_named = name.is_some();
    let asked = TransactRequest {
        actions,
        request_id: attempt.id,
        first_attempt: attempt.is_first(),
        name,
        options: NoOptions {},
    };
    let node = &api.node;
    let user = who.caller.name();
    let work = |request| async move {
        match node.transactions.transact(request, user, asked).await {
            Ok(outcome) => Ok((outcome, Vec::new())),
            // The error can concern any key, including a key that the caller may not read.
            Err(error) => Err(HttpError::of_strict(node, without_read_results(error))),
        }
    };
    let outcome = api.call_with_outcome(call, work, label_of).await;
    outcome.map(|outcome| response_to(outcome, is_named)).map_err(|error| {
        for (context, key) in &contexts {
            node.security.audit_context(&who.caller, key, Some(context));
        }
        with_retry_advice(error, attempt.id)
    })
}

pub async fn snapshot(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let (head, body) = request.into_parts();
    let call = call_of(&api, Verb::Snapshot, &head)?;
    let (keys, _share) = receive(&api, body, parse_snapshot).await?;
    for key in &keys {
        api.authorize(&who, &Need::Read(key.bucket().clone()))?;
    }
    let work = async |request| {
        let results = read(&api, request, keys).await.map_err(|error| HttpError::of_strict(&api.node, error))?;
        Ok((respond(&api, &results)?, Vec::new()))
    };
    api.call(call, work).await
}

fn call_of(api: &Api, verb: Verb, head: &Parts) -> Result<Call<'static>, HttpError> {
    let mut query = Query::of(&head.uri);
    query.allow_only(&["timeout"])?;
    Ok(Call { verb, level: Level::Default, key: None, trace: api.trace(&head.headers), timeout: timeout(&mut query)? })
}

fn label_of(outcome: &TransactOutcome) -> Outcome {
    match outcome {
        TransactOutcome::Committed { .. } => Outcome::Ok,
        TransactOutcome::Failed(_) | TransactOutcome::NameInUse { .. } => Outcome::ConditionNotMet,
    }
}

fn response_to(outcome: TransactOutcome, is_named: bool) -> Response {
    let (status, kind, body) = match outcome {
        TransactOutcome::Committed { repeated } => return json(&json!({ "committed": true, "repeated": repeated })),
        TransactOutcome::Failed(ActionFailure { action, reason }) => {
            let (status, kind, why) = describe(reason);
            let note = if is_named { "; the name is now used up, and this may be its stored answer" } else { "" };
            let message = format!("action {} has failed, so nothing was written: {why}{note}", action + 1);
            (status, kind, json!({ "kind": kind, "message": message, "action": action }))
        }
        TransactOutcome::NameInUse { has_committed } => {
            let ended = if has_committed { "committed" } else { "failed" };
            let label = if is_named { "name" } else { "Idempotency-Key" };
            let message =
                format!("a transaction with other actions has {ended} under this {label}, so nothing was written");
            let body = json!({ "kind": NAME_IN_USE, "message": message, "committed": has_committed });
            (StatusCode::CONFLICT, NAME_IN_USE, body)
        }
    };
    (status, [(ERROR_KIND, kind)], json(&body)).into_response()
}

/// The status, the kind and the text of a failed action.
fn describe(reason: FailureReason) -> (StatusCode, &'static str, &'static str) {
    match reason {
        FailureReason::ConditionNotMet => {
            (StatusCode::PRECONDITION_FAILED, Outcome::ConditionNotMet.as_str(), "the key does not meet the condition")
        }
        FailureReason::OutOfBounds => (StatusCode::CONFLICT, OUT_OF_BOUNDS, "the sum would be out of bounds"),
        FailureReason::NotANumber => {
            (StatusCode::CONFLICT, NOT_A_NUMBER, "the key's value is not a decimal integer of 64 bits")
        }
    }
}

/// Unlike a bulk read, a snapshot has the results of all keys, or fails as a whole.
async fn read(
    api: &Api,
    request: coordinator::Request,
    keys: Vec<ObjectKey>,
) -> Result<Results<Fetched>, RequestError> {
    keys.iter().try_for_each(|key| refuse_table(key.bucket(), "TransactGetItems"))?;
    let found = api.node.transactions.snapshot(request, &keys).await?;
    let (time, mut results) = (api.node.cluster.expiry_time(), Vec::new());
    for (key, found) in keys.iter().zip(found) {
        let reply = found.into_reply(key, &time, MAX_LARGE_BYTES)?;
        results.push(KeyResult::new(key.key().clone(), Ok(Fetched::of_snapshot(reply))));
    }
    Ok(Results { results })
}
