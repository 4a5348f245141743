//! `POST /v1/get-many`.

use std::sync::Arc;

use axum::extract::{self, State};
use bytes::Bytes;
use serde::Deserialize;
use starling_admin::transaction_json::fields::{Capped, TextOrBlob, parse_body};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::{Level, Quorum};
use starling_proto::connection::MAX_LARGE_BYTES;
use starling_proto::data::{GetRequest, RequestError};

use crate::http::bulk::any_key_of;
use crate::http::bulk::input::{items_of, receive};
use crate::http::bulk::output::{Fetched, KeyResult, Results};
use crate::http::bulk::reporting::Reporting;
use crate::http::call::Call;
use crate::http::error::HttpError;
use crate::http::parameters::Parameters;
use crate::http::target::Query;
use crate::http::{Answer, Api};
use crate::services::coordinator::Request;
use crate::services::coordinator::get::Found;
use crate::support::telemetry::labels::Verb;

const PARAMETERS: [&str; 10] =
    ["bucket", "type", "r", "pr", "sloppy", "node_confirms", "notfound_ok", "basic_quorum", "timeout", "return_errors"];
const EXAMPLE: &str = r#"{"keys":["alice",{"base64":"/w=="}]}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reads {
    keys: Capped<TextOrBlob>,
}

pub async fn get_many(State(api): State<Arc<Api>>, request: extract::Request) -> Answer {
    let (head, body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    query.allow_only(&PARAMETERS)?;
    let bucket = query.bucket()?;
    let reporting = Reporting::of(&mut query, &head.headers)?;
    let parameters = Parameters::of(query, &bucket)?;
    let (Reads { keys }, _share) = receive(&api, body, |json| parse_body::<Reads>(json, EXAMPLE)).await?;
    let names: Vec<Bytes> = items_of(keys)?.into_iter().map(|key| key.0).collect();
    let asked = names.len();
    let trace = api.trace(&head.headers);
    let call = Call { verb: Verb::GetMany, level: parameters.r, key: None, trace, timeout: parameters.timeout };
    let work = async |request| {
        let results = read(&api, request, &bucket, names, &parameters).await?;
        Ok(((reporting.respond(&api, &results, asked)?, results.outcome()), Vec::new()))
    };
    api.call_with_outcome(call, work, |(_, outcome)| *outcome).await.map(|(response, _)| response)
}

/// The results of the first keys: as many as the coordinator has answered.
async fn read(
    api: &Api,
    request: Request,
    bucket: &BucketName,
    names: Vec<Bytes>,
    parameters: &Parameters,
) -> Result<Results<Fetched>, HttpError> {
    let keys: Vec<_> = names.iter().map(|name| ObjectKey::new(bucket.clone(), name.clone())).collect();
    let valid: Vec<ObjectKey> = keys.iter().flatten().cloned().collect();
    let mut found = find(api, request, bucket, &valid, parameters).await?.into_iter();
    let time = api.node.cluster.expiry_time();
    let results = names.into_iter().zip(keys).map_while(|(name, key)| {
        let reply = match key {
            Ok(key) => found.next()?.and_then(|found| found.into_reply(&key, &time, MAX_LARGE_BYTES)),
            Err(invalid) => Err(RequestError::Invalid(invalid.to_string())),
        };
        Some(KeyResult::new(name, reply.map(Fetched::from).map_err(|error| api.error_in(bucket, error))))
    });
    Ok(Results { results: results.collect() })
}

/// With `notfound_ok=false`, the keys that the quorum has never seen are read again with a larger quorum.
async fn find(
    api: &Api,
    request: Request,
    bucket: &BucketName,
    keys: &[ObjectKey],
    parameters: &Parameters,
) -> Result<Vec<Result<Found, RequestError>>, HttpError> {
    let defaults = api.defaults(&request, &any_key_of(bucket));
    let (r, pr) = (parameters.read_level(defaults)?, parameters.pr);
    Quorum::of_read(r, pr, defaults.replicas).map_err(HttpError::invalid)?;
    let mut found = get(api, &request, keys, r, pr).await.map_err(|error| api.error(error))?;
    let Some((r, pr)) = parameters.second_read_levels(r, defaults) else { return Ok(found) };
    let is_unwritten = |index: &usize| found[*index].as_ref().is_ok_and(|found| found.answer.object.is_unwritten());
    let unwritten: Vec<usize> = (0..found.len()).filter(is_unwritten).collect();
    let keys: Vec<ObjectKey> = unwritten.iter().map(|index| keys[*index].clone()).collect();
    // Keep the first answer where the second read fails, because the first read has met its quorum.
    let Ok(again) = get(api, &request, &keys, r, pr).await else { return Ok(found) };
    // The client asks again for the keys that did not fit into the second reply.
    found.truncate(unwritten.get(again.len()).copied().unwrap_or(usize::MAX));
    for (index, result) in unwritten.into_iter().zip(again).filter(|(_, result)| result.is_ok()) {
        found[index] = result;
    }
    Ok(found)
}

async fn get(
    api: &Api,
    request: &Request,
    keys: &[ObjectKey],
    r: Level,
    pr: Level,
) -> Result<Vec<Result<Found, RequestError>>, RequestError> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let gets = keys.iter().map(|key| GetRequest { r, pr, ..GetRequest::new(key.clone()) }).collect();
    Arc::clone(&api.node.coordinator).client_get_many(request.clone(), gets).await
}
