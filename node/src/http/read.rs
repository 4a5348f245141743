//! GET and HEAD of an object.

use std::sync::Arc;

use axum::extract::{self, State};
use hyper::{HeaderMap, StatusCode};
use starling_core::name::ObjectKey;
use starling_proto::data::GetRequest;

use crate::http::call::{Call, ReadFor};
use crate::http::conditions::Preconditions;
use crate::http::error::HttpError;
use crate::http::parameters::Parameters;
use crate::http::representation::{SiblingsAs, Snapshot};
use crate::http::target::{Query, key_of};
use crate::http::{Answer, Api};
use crate::services::coordinator::Request;
use crate::support::telemetry::labels::Verb;

pub async fn get(State(api): State<Arc<Api>>, request: extract::Request) -> Answer {
    let (head, _body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    let key = key_of(&head.uri, &mut query)?;
    let parameters = Parameters::of(query, key.bucket())?;
    let conditions = Preconditions::of(&head.headers)?;
    let conditions =
        if key.bucket().properties().has_versions() { conditions.without_modified_since() } else { conditions };
    let trace = api.trace(&head.headers);
    let call = Call { verb: Verb::Get, level: parameters.r, key: Some(&key), trace, timeout: parameters.timeout };
    api.call(call, async |request| {
        let snapshot = find(&api, request, &key, &parameters).await?;
        Ok((respond(&api, &snapshot, &parameters, &conditions, &head.headers)?, snapshot.into_replicas()))
    })
    .await
}

pub async fn find(
    api: &Api,
    request: Request,
    key: &ObjectKey,
    parameters: &Parameters,
) -> Result<Snapshot, HttpError> {
    let bucket = api.defaults(&request, key);
    let (r, pr) = (parameters.read_level(bucket)?, parameters.pr);
    let get = GetRequest { r, pr, ..GetRequest::new(key.clone()) };
    let found = Arc::clone(&api.node.coordinator).client_get(request.clone(), get).await;
    let found = found.map_err(|error| api.error_in(key.bucket(), error))?;
    let snapshot = Snapshot::new(key, found, api.node.cluster.expiry_time());
    let Some((r, pr)) = parameters.second_read_levels(r, bucket).filter(|_| snapshot.object().is_unwritten()) else {
        return Ok(snapshot);
    };
    // Keep the first answer if the second read fails, because the first read has met its quorum.
    Ok(api.read(ReadFor::Get, &request, key, r, pr).await.unwrap_or(snapshot))
}

fn respond(
    api: &Api,
    snapshot: &Snapshot,
    parameters: &Parameters,
    conditions: &Preconditions,
    headers: &HeaderMap,
) -> Answer {
    let mut values = snapshot.values();
    if values.is_empty() {
        return Err(snapshot.not_found());
    }
    if let Some(vtag) = &parameters.vtag {
        values.retain(|sibling| snapshot.vtag_of(sibling) == *vtag);
    }
    let present = snapshot.validators(&values).ok_or_else(HttpError::not_found)?;
    if conditions.is_not_modified(&present)? {
        return Ok(snapshot.without_body(&values, StatusCode::NOT_MODIFIED));
    }
    snapshot.respond(&values, SiblingsAs::accepted_by(headers), &api.outgoing)
}
