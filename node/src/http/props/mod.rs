//! Riak's bucket properties. They map to the bucket's rules, which are part of the layout (R1), and to its settings.

mod mapping;

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use hyper::{StatusCode, Uri};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use starling_core::access::Need;
use starling_core::kind::SiblingMode;
use starling_core::layout::{BucketRules, LayoutVersion};
use starling_core::name::BucketName;
use starling_core::ring::{Phase, Ring};
use starling_core::settings::BucketSettings;
use starling_proto::control::{ControlError, OverwriteError, SettingsChange, SettingsOptions};

use self::mapping::{Owner, Properties, Reasons, Update};
use crate::http::body::Limit;
use crate::http::error::{HttpError, json_error};
use crate::http::guard::Authorized;
use crate::http::parameters::flag;
use crate::http::reports::check_settings;
use crate::http::target::{Query, bucket_of, split_bucket_type};
use crate::http::{Answer, Api, json, text};
use crate::support::telemetry::labels::Outcome;

/// The body is a small JSON object. A larger body gets 413.
const LIMIT: Limit = Limit { bytes: 64 << 10, name: "the limit for properties" };
/// How long a request waits for a change of the ring to end.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    props: Map<String, Value>,
}

pub async fn of_bucket(State(api): State<Arc<Api>>, uri: Uri) -> Answer {
    let bucket = bucket_of(&uri)?;
    api.node.cluster.serving_ring().map_err(|not| api.error(not.into()))?;
    check_settings(&api, &uri).await?;
    Ok(json(&json!({ "props": properties(&api, Owner::Bucket(bucket))?.shown() })))
}

/// The properties of a bucket type, which apply to each of its buckets that sets none.
pub async fn of_type(State(api): State<Arc<Api>>, uri: Uri) -> Answer {
    let (bucket_type, _) = split_bucket_type(uri.path())?;
    Ok(json(&json!({ "props": properties(&api, Owner::Type(bucket_type))?.shown() })))
}

pub async fn set(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let bucket = bucket_of(request.uri())?;
    let options = options_of(request.uri())?;
    check_majority(&api, &bucket, &options).await?;
    match requested_update(&api, Owner::Bucket(bucket.clone()), request).await? {
        Ok(update) => apply(&api, &who, bucket, update, &options).await,
        Err(reasons) => Ok(rejection(&reasons)),
    }
}

/// The types are built in, so only their present properties are accepted.
pub async fn set_type(State(api): State<Arc<Api>>, request: Request) -> Answer {
    let (bucket_type, _) = split_bucket_type(request.uri().path())?;
    let reason = "a bucket type cannot be changed: set the properties of a bucket, or use `starling cluster replicas`";
    Ok(match requested_update(&api, Owner::Type(bucket_type), request).await? {
        Ok(update) if update == Update::default() => StatusCode::NO_CONTENT.into_response(),
        Ok(_) => rejection(&[("props".to_owned(), reason.to_owned())].into()),
        Err(reasons) => rejection(&reasons),
    })
}

pub async fn reset(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, uri: Uri) -> Answer {
    let bucket = bucket_of(&uri)?;
    let options = options_of(&uri)?;
    check_majority(&api, &bucket, &options).await?;
    let update = properties(&api, Owner::Bucket(bucket.clone()))?.reset();
    apply(&api, &who, bucket, update, &options).await
}

/// Ignores other parameters, because Riak's clients send some.
fn options_of(uri: &Uri) -> Result<SettingsOptions, HttpError> {
    let allow_minority = flag(&mut Query::of(uri), "allow_minority")? == Some(true);
    Ok(SettingsOptions { allow_minority })
}

/// Call this before an update. It fetches the current settings, which the update needs because it skips the properties
/// that already have the requested value.
async fn check_majority(api: &Api, bucket: &BucketName, options: &SettingsOptions) -> Result<(), HttpError> {
    api.node.cluster.serving_ring().map_err(|not| api.error(not.into()))?;
    if options.allow_minority {
        return Ok(());
    }
    api.node.bucket_config.check_majority(bucket).await.map_err(HttpError::unavailable)
}

/// During a change of the ring, the rules are those of the newest layout.
fn properties(api: &Api, owner: Owner) -> Result<Properties, HttpError> {
    let ring = api.node.cluster.serving_ring().map_err(|not| api.error(not.into()))?;
    let (layout, settings) = (ring.newest(), api.node.cluster.store.settings());
    Ok(Properties {
        rules: owner.bucket().map_or_else(BucketRules::default, |bucket| layout.rules(bucket)),
        settings: owner.bucket().map_or_else(BucketSettings::default, |bucket| settings.of(bucket)),
        has_feed: owner.bucket().is_some_and(|bucket| settings.has_feed(bucket)),
        most_replicas: layout.replicas().at_most(layout.members().len()),
        limits: api.node.cluster.config.store.object,
        owner,
    })
}

async fn requested_update(api: &Api, owner: Owner, request: Request) -> Result<Result<Update, Reasons>, HttpError> {
    let (body, _share) = api.incoming.receive(request.into_body(), LIMIT).await?;
    Ok(match serde_json::from_slice(&body) {
        Ok(Document { props }) => properties(api, owner)?.update(&props),
        Err(error) => {
            Err([("props".to_owned(), format!(r#"send JSON such as {{"props":{{"r":"one"}}}}: {error}"#))].into())
        }
    })
}

fn rejection(reasons: &Reasons) -> Response {
    json_error(StatusCode::BAD_REQUEST, Outcome::Invalid, &json!({ "errors": reasons }))
}

/// Applies an update. The rules are changed before the settings, because they need a majority vote, which can fail.
async fn apply(api: &Api, who: &Authorized, bucket: BucketName, update: Update, options: &SettingsOptions) -> Answer {
    let Update { rules, settings, overwrites } = update;
    if overwrites {
        api.node.overwriting.accept_mode(&who.caller, &bucket).await.map_err(overwrite_error)?;
    }
    if rules.is_none() && settings.is_empty() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let version = match rules {
        Some(rules) => Some(commit(api, who, bucket.clone(), rules).await?),
        None => None,
    };
    if !settings.is_empty() {
        let names: Vec<&str> = settings.keys().map(String::as_str).collect();
        let act = format!("change the settings of `{}`: {}", bucket.label(), names.join(", "));
        let (sync, change) =
            (Arc::clone(&api.node.settings), SettingsChange { bucket: bucket.clone(), changes: settings });
        audited(api, who, act, async move { sync.set(change).await.map_err(control_error) }).await?;
        if !options.allow_minority {
            api.node.bucket_config.confirm_majority(&bucket).await.map_err(control_error)?;
        }
    }
    match version {
        Some(version) if !settles(api, version).await => {
            let message = format!(
                "layout {version} has the new rules, and is not in effect yet: /v1/transfers shows the progress\n"
            );
            Ok((StatusCode::ACCEPTED, text(message)).into_response())
        }
        Some(_) | None => {
            api.node.bucket_config.sync_members(&bucket).await.map_err(control_error)?;
            Ok(StatusCode::NO_CONTENT.into_response())
        }
    }
}

async fn commit(
    api: &Api,
    who: &Authorized,
    bucket: BucketName,
    rules: BucketRules,
) -> Result<LayoutVersion, HttpError> {
    // Changing the rules needs `operate`, because they are part of the layout, and a change can move data.
    api.authorize(who, &Need::Operate)?;
    let busy =
        || HttpError::unavailable("the ring is changing, and n_val, allow_mult and last_write_wins are part of it");
    if !settles(api, LayoutVersion(0)).await {
        return Err(busy());
    }
    if rules.mode == SiblingMode::LastWriteWins {
        api.node.overwriting.protect_namesakes(&bucket).await.map_err(overwrite_error)?;
    }
    let act = format!("change the replicas or the sibling mode of `{bucket}`");
    let config = Arc::clone(&api.node.bucket_config);
    let vote = async move { config.change_rules(bucket, rules).await.map_err(control_error)?.ok_or_else(busy) };
    audited(api, who, act, vote).await
}

/// Runs a change and audits it, in a separate task. If the client disconnects, the vote still finishes, and the change
/// still reaches the audit log.
async fn audited<T: Send + 'static>(
    api: &Api,
    who: &Authorized,
    act: String,
    change: impl Future<Output = Result<T, HttpError>> + Send + 'static,
) -> Result<T, HttpError> {
    let (security, caller) = (Arc::clone(&api.node.security), who.caller.clone());
    let task = api.node.cluster.tasks.spawn_for_request(async move {
        let changed = change.await;
        security.audit(&caller, &act, changed.as_ref().map(drop).map_err(|error| error.message().to_owned()));
        changed
    });
    task.await.unwrap_or_else(|_panic| Err(HttpError::internal()))
}

/// Waits until this layout or a later one is the only one in use. False if that takes too long.
async fn settles(api: &Api, version: LayoutVersion) -> bool {
    let is_settled = |ring: &Ring| ring.phase() == Phase::Settled && ring.read().version() >= version;
    tokio::time::timeout(SETTLE_TIMEOUT, api.node.bucket_config.wait_for(is_settled)).await.is_ok()
}

/// The caller has `settings` here, so nothing is denied.
fn overwrite_error(error: OverwriteError) -> HttpError {
    match error {
        OverwriteError::Invalid(_) | OverwriteError::Denied(_) => HttpError::refused(StatusCode::CONFLICT, error),
        OverwriteError::Unavailable(reason) => HttpError::unavailable(&reason),
    }
}

fn control_error(error: ControlError) -> HttpError {
    match error {
        ControlError::Invalid(_) | ControlError::AlreadyMember(_) => HttpError::refused(StatusCode::CONFLICT, error),
        ControlError::Waiting(_) | ControlError::Incomplete(_) => {
            HttpError::new(StatusCode::SERVICE_UNAVAILABLE, Outcome::Unknown, error)
        }
        ControlError::Internal(_) => HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, Outcome::Internal, error),
    }
}
