//! `/v1/indexes`: lists, creates and drops the secondary indexes of a bucket. Queries are in `bulk/query.rs`.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{self, State};
use futures::FutureExt as _;
use hyper::http::request::Parts;
use serde_json::{Map, Value, json};
use starling_core::index::{Field, IndexName, Source};
use starling_core::name::NodeName;
use starling_core::quorum::Level;
use starling_proto::index::{BuildProgress, IndexCommand, IndexReply, IndexRequest, IndexStatus};

use crate::http::body::Limit;
use crate::http::bulk::respond;
use crate::http::call::Call;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::parameters::{index_name, timeout};
use crate::http::target::Query;
use crate::http::{Answer, Api, json};
use crate::services::coordinator::Request;
use crate::services::indexes::Indexes;
use crate::support::telemetry::labels::{Outcome, Verb};

const LIMIT: Limit = Limit { bytes: 16 << 10, name: "the limit of this resource" };
const BODY_ADVICE: &str = r#"send JSON such as {"fields":["email"]}"#;

pub async fn list(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, _body) = request.into_parts();
    Query::of(&head.uri).allow_only(&["bucket", "type", "timeout"])?;
    let reply = call(&api, &who, &head, IndexCommand::List).await?;
    respond(&api, &json!({ "indexes": describe_all(&reply) }))
}

pub async fn create(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, body) = request.into_parts();
    let name = name_of(&head)?;
    let (body, _share) = api.incoming.receive(body, LIMIT).await?;
    let source = source_of(&name, &body)?;
    change(&api, &who, &head, IndexCommand::Create(name, source)).await
}

pub async fn remove(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, _body) = request.into_parts();
    let name = name_of(&head)?;
    change(&api, &who, &head, IndexCommand::Drop(name)).await
}

/// Authorizes a command, and carries it out.
pub async fn execute(
    api: &Api,
    who: &Authorized,
    request: Request,
    asked: IndexRequest,
) -> Result<IndexReply, HttpError> {
    Indexes::authorize(&api.node.security, &who.caller, &asked).map_err(|denied| who.refusal(denied))?;
    let reply = api.node.indexes.execute(request, &who.caller, asked).boxed().await;
    reply.map_err(|error| HttpError::of_strict(&api.node, error))
}

fn name_of(head: &Parts) -> Result<IndexName, HttpError> {
    let mut query = Query::of(&head.uri);
    query.allow_only(&["bucket", "type", "name", "timeout"])?;
    index_name(&mut query, "name")
}

fn source_of(name: &IndexName, body: &[u8]) -> Result<Source, HttpError> {
    let mut object: Map<String, Value> = serde_json::from_slice(body).map_err(|_| HttpError::invalid(BODY_ADVICE))?;
    let fields = object.remove("fields").unwrap_or_default();
    if let Some(unknown) = object.keys().next() {
        return Err(HttpError::invalid(format!("the body has the unknown field {unknown:?}: {BODY_ADVICE}")));
    }
    let fields: Vec<String> = serde_json::from_value(fields).map_err(|_| HttpError::invalid(BODY_ADVICE))?;
    if fields.is_empty() && *name == IndexName::riak() {
        return Ok(Source::Riak);
    }
    Source::of_fields(fields).map_err(HttpError::invalid)
}

async fn change(api: &Api, who: &Authorized, head: &Parts, command: IndexCommand) -> Answer {
    match call(api, who, head, command).await {
        // This response bypasses the budget for responses, because a refusal would claim that nothing was done.
        Ok(reply) => Ok(json(&json!({ "changed": reply.has_changed, "indexes": describe_all(&reply) }))),
        Err(error) if error.outcome() == Outcome::Unknown => {
            Err(error.with_advice("The change may still take effect. It is safe to repeat the request."))
        }
        Err(error) => Err(error),
    }
}

async fn call(api: &Api, who: &Authorized, head: &Parts, command: IndexCommand) -> Result<IndexReply, HttpError> {
    let mut query = Query::of(&head.uri);
    let (asked, timeout) = (IndexRequest::new(query.bucket()?, command), timeout(&mut query)?);
    let call = Call { verb: Verb::Indexes, level: Level::Default, key: None, trace: api.trace(&head.headers), timeout };
    let work =
        |request: Request| async move { execute(api, who, request, asked).await.map(|reply| (reply, Vec::new())) };
    api.call(call, work).await
}

fn describe_all(reply: &IndexReply) -> Vec<Value> {
    reply.indexes.iter().map(describe).collect()
}

fn describe(index: &IndexStatus) -> Value {
    let fields: Vec<&str> = index.definition.source.fields().iter().map(Field::as_str).collect();
    let nodes: Vec<Value> = index.builds.iter().map(|(node, build)| describe_build(node, build.as_ref())).collect();
    json!({
        "name": index.definition.name.as_str(),
        "fields": fields,
        "ready": index.is_ready,
        "built": index.is_built(),
        "percent": index.percent(),
        "nodes": nodes,
    })
}

fn describe_build(node: &NodeName, build: Option<&BuildProgress>) -> Value {
    json!({
        "node": node,
        "percent": build.map(|build| build.percent),
        "records": build.map(|build| build.records),
        "problem": build.and_then(|build| build.problem.as_deref()),
    })
}
