//! The routes for users, roles, tokens and access keys. They use the same JSON as the CLI.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use hyper::{StatusCode, Uri};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use starling_admin::access::{ChangeReport, CreatedAccessKey, WhoamiReport};
use starling_core::access::{AccessKeyId, Accounts, Permission};
use starling_core::name::UserName;
use starling_core::secret::Secret;
use starling_proto::access::{AccessCommand, AccessError};

use crate::http::body::Limit;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::parameters::parse_lifetime;
use crate::http::target::segment;
use crate::http::{Answer, Api, json};
use crate::support::telemetry::labels::Outcome;

/// These bodies are small JSON objects. A larger body gets 413.
const LIMIT: Limit = Limit { bytes: 64 << 10, name: "the limit for users, roles and tokens" };
/// The positions of the names in `/v1/users/USER/roles/ROLE`, and in the shorter paths.
const NAME: usize = 2;
const ROLE: usize = 4;

type Who = Extension<Authorized>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUser {
    name: String,
    #[serde(default)]
    roles: Vec<String>,
    password: Option<String>,
    #[serde(default)]
    reuse_name: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Password {
    password: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Role {
    grants: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewToken {
    user: String,
    lifetime: String,
    #[serde(default)]
    label: String,
}

pub async fn whoami(State(api): State<Arc<Api>>, Extension(who): Who) -> Response {
    let security = &api.node.security;
    no_store_json(&WhoamiReport::new(security.whoami(&who.caller), security.oidc_login(&who.caller)))
}

/// Lists the users, the roles, the tokens or the access keys.
pub async fn list<R: Serialize + for<'a> From<&'a Accounts<Permission>>>(State(api): State<Arc<Api>>) -> Answer {
    let accounts = api.node.security.accounts().map_err(access_error)?;
    Ok(no_store_json(&R::from(&accounts)))
}

pub async fn add_user(State(api): State<Arc<Api>>, Extension(who): Who, body: Body) -> Answer {
    let NewUser { name, roles, password, reuse_name } =
        receive(&api, body, r#"{"name":"alice","roles":["reader"],"password":"…"}"#).await?;
    let (user, roles, password) = (parse(&name)?, parse_all(&roles)?, password.map(Secret::new));
    change(&api, who, AccessCommand::add_user(user, roles, password, reuse_name)).await.map(created)
}

pub async fn remove_user(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri) -> Answer {
    change(&api, who, AccessCommand::RemoveUser(named(&uri, NAME)?)).await
}

pub async fn set_password(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri, body: Body) -> Answer {
    let user = named(&uri, NAME)?;
    let Password { password } = receive(&api, body, r#"{"password":"…"}"#).await?;
    change(&api, who, AccessCommand::SetPassword { user, password: Some(Secret::new(password)) }).await
}

pub async fn remove_password(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri) -> Answer {
    change(&api, who, AccessCommand::SetPassword { user: named(&uri, NAME)?, password: None }).await
}

pub async fn grant_role(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri) -> Answer {
    let (user, roles) = (named(&uri, NAME)?, [named(&uri, ROLE)?].into());
    change(&api, who, AccessCommand::GrantRoles { user, roles }).await
}

pub async fn revoke_role(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri) -> Answer {
    let (user, roles) = (named(&uri, NAME)?, [named(&uri, ROLE)?].into());
    change(&api, who, AccessCommand::RevokeRoles { user, roles }).await
}

pub async fn set_role(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri, body: Body) -> Answer {
    let role = named(&uri, NAME)?;
    let Role { grants } = receive(&api, body, r#"{"grants":["read:carts","list:carts"]}"#).await?;
    change(&api, who, AccessCommand::SetRole { role, grants: parse_all(&grants)? }).await
}

pub async fn remove_role(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri) -> Answer {
    change(&api, who, AccessCommand::RemoveRole(named(&uri, NAME)?)).await
}

pub async fn create_token(State(api): State<Arc<Api>>, Extension(who): Who, body: Body) -> Answer {
    let (user, lifetime, label) = receive_new_token(&api, body).await?;
    let request = AccessCommand::CreateToken { user, lifetime, label };
    change(&api, who, request).await.map(created)
}

pub async fn revoke_token(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri) -> Answer {
    change(&api, who, AccessCommand::RevokeToken(named(&uri, NAME)?)).await
}

pub async fn create_access_key(State(api): State<Arc<Api>>, Extension(who): Who, body: Body) -> Answer {
    let (user, lifetime, label) = receive_new_token(&api, body).await?;
    let security = Arc::clone(&api.node.security);
    let reply = async move { security.create_access_key(&who.caller, user, lifetime, label).await };
    let reply = api.node.cluster.tasks.spawn_for_request(reply).await.map_err(|_panic| HttpError::internal())?;
    let key = CreatedAccessKey::of(reply.map_err(access_error)?).ok_or_else(HttpError::internal)?;
    Ok(created(no_store_json(&key)))
}

pub async fn revoke_access_key(State(api): State<Arc<Api>>, Extension(who): Who, uri: Uri) -> Answer {
    let id: AccessKeyId = named(&uri, NAME)?;
    change(&api, who, AccessCommand::RevokeToken(id.token())).await
}

async fn receive_new_token(api: &Api, body: Body) -> Result<(UserName, Duration, String), HttpError> {
    let NewToken { user, lifetime, label } =
        receive(api, body, r#"{"user":"alice","lifetime":"30d","label":"laptop"}"#).await?;
    let lifetime =
        parse_lifetime(&lifetime).ok_or_else(|| HttpError::invalid("a lifetime is a duration such as 30d"))?;
    Ok((parse(&user)?, lifetime.get(), label))
}

/// Applies a change in its own task, so that the change is replicated and audited even if the client disconnects.
async fn change(api: &Api, who: Authorized, request: AccessCommand) -> Answer {
    let security = Arc::clone(&api.node.security);
    let changed = async move { security.change_access(&who.caller, request).await };
    let changed = api.node.cluster.tasks.spawn_for_request(changed).await.map_err(|_panic| HttpError::internal())?;
    Ok(no_store_json(&ChangeReport::from(changed.map_err(access_error)?)))
}

/// Reads a JSON body. Errors omit the parser's message, because it could quote a password.
async fn receive<T: DeserializeOwned>(api: &Api, body: Body, example: &str) -> Result<T, HttpError> {
    let (body, _share) = api.incoming.receive(body, LIMIT).await?;
    serde_json::from_slice(&body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        HttpError::invalid(format!("the body is wrong at line {line}, column {column}: send JSON such as {example}"))
    })
}

fn named<T: FromStr<Err: Display>>(uri: &Uri, position: usize) -> Result<T, HttpError> {
    parse(&String::from_utf8_lossy(&segment(uri, position)?))
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, HttpError> {
    text.parse().map_err(HttpError::invalid)
}

fn parse_all<T: FromStr<Err: Display> + Ord>(texts: &[String]) -> Result<BTreeSet<T>, HttpError> {
    texts.iter().map(|text| parse(text)).collect()
}

fn no_store_json(report: &impl Serialize) -> Response {
    let mut response = json(report);
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn created(mut response: Response) -> Response {
    *response.status_mut() = StatusCode::CREATED;
    response
}

fn access_error(error: AccessError) -> HttpError {
    match error {
        AccessError::Invalid(_) => HttpError::invalid(error),
        AccessError::NotFound(_) => HttpError::new(StatusCode::NOT_FOUND, Outcome::NotFound, error),
        AccessError::NoMajority(_) => HttpError::new(StatusCode::SERVICE_UNAVAILABLE, Outcome::Unknown, error),
        AccessError::Unavailable(_) => HttpError::unavailable(error),
    }
}
