//! GET of a counter, a set or a map.

use std::sync::Arc;

use axum::extract::State;
use hyper::http::request::Parts;
use starling_core::name::ObjectKey;

use crate::http::call::Call;
use crate::http::datatypes::output::{Format, with_expiry};
use crate::http::datatypes::{counter_of, data_type_of};
use crate::http::error::HttpError;
use crate::http::parameters::Parameters;
use crate::http::read::find;
use crate::http::representation::Snapshot;
use crate::http::target::{Query, key_of};
use crate::http::{Answer, Api};
use crate::services::coordinator::put::PresentExpiry;
use crate::support::telemetry::labels::{Outcome, Verb};

pub async fn get(State(api): State<Arc<Api>>, head: Parts) -> Answer {
    let mut query = Query::of(&head.uri);
    let key = key_of(&head.uri, &mut query)?;
    let format = Format::document(data_type_of(&key)?, &mut query)?;
    let parameters = Parameters::of(query, key.bucket())?;
    read(&api, &head, key, parameters, format).await
}

pub async fn get_counter(State(api): State<Arc<Api>>, head: Parts) -> Answer {
    let mut query = Query::of(&head.uri);
    let key = counter_of(&head.uri, &mut query)?;
    let parameters = Parameters::of(query, key.bucket())?;
    read(&api, &head, key, parameters, Format::Number).await
}

async fn read(api: &Api, head: &Parts, key: ObjectKey, parameters: Parameters, format: Format) -> Answer {
    let trace = api.trace(&head.headers);
    let call = Call { verb: Verb::Get, level: parameters.r, key: Some(&key), trace, timeout: parameters.timeout };
    let work = async |request| {
        let snapshot = find(api, request, &key, &parameters).await?;
        Ok((respond(api, &snapshot, format)?, snapshot.into_replicas()))
    };
    match api.call(call, work).await {
        Err(error) if error.outcome() == Outcome::NotFound => format.not_found(),
        answer => answer,
    }
}

fn respond(api: &Api, snapshot: &Snapshot, format: Format) -> Answer {
    let values = snapshot.values();
    let json = values.first().and_then(|combined| combined.value.bytes().cloned()).ok_or_else(HttpError::not_found)?;
    Ok(with_expiry(format.respond(api, json, snapshot.context())?, PresentExpiry::of(&values).into()))
}
