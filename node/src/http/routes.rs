//! All resources.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodRouter, get};
use hyper::{Method, StatusCode, Uri};
use serde_json::json;

use crate::http::error::HttpError;
use crate::http::headers::accepts;
use crate::http::target::check_bucket_type;
use crate::http::{Api, JSON, health, json, lists, metrics, page, placement, props, read, reports, response, write};

pub fn router(api: Arc<Api>) -> Router {
    let own = Router::new()
        .route("/", get(root))
        .route("/page/{file}", get(page::file))
        .route("/ping", get(health::ping))
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        .route("/stats", get(health::stats))
        .route("/metrics", get(metrics::scrape))
        .route("/v1/openapi.json", get(async || response(JSON, include_str!("openapi.json"))))
        .route("/v1/object", object())
        .route("/v1/keys", get(lists::page))
        .route("/v1/locate", get(placement::locate))
        .route("/v1/buckets", get(reports::buckets))
        .route("/v1/buckets/{bucket}", get(reports::bucket))
        .route("/v1/cluster", get(reports::cluster))
        .route("/v1/ring", get(reports::ring))
        .route("/v1/transfers", get(reports::transfers))
        .route("/v1/hints", get(reports::hints))
        .route("/v1/tombstones", get(reports::tombstones))
        .route("/v1/top", get(reports::top))
        .route("/v1/busiest-keys", get(reports::busiest_keys))
        .route("/types/{type}/props", get(props::of_type).put(props::set_type));
    let all = ["", "/types/{type}"].into_iter().fold(own, with_buckets);
    all.fallback(no_resource).method_not_allowed_fallback(wrong_method).with_state(api)
}

/// Riak's resources.
fn with_buckets(router: Router<Arc<Api>>, prefix: &str) -> Router<Arc<Api>> {
    let keys = get(lists::keys).post(write::create);
    router
        .route(&format!("{prefix}/buckets"), get(lists::buckets))
        .route(
            &format!("{prefix}/buckets/{{bucket}}/props"),
            get(props::of_bucket).put(props::set).delete(props::reset),
        )
        .route(&format!("{prefix}/buckets/{{bucket}}/keys"), keys.clone())
        .route(&format!("{prefix}/buckets/{{bucket}}/keys/"), keys)
        .route(&format!("{prefix}/buckets/{{bucket}}/keys/{{key}}"), object())
        .route(&format!("{prefix}/buckets/{{bucket}}/keys/{{key}}/preflist"), get(placement::preflist))
}

fn object() -> MethodRouter<Arc<Api>> {
    get(read::get).put(write::put).post(write::put).delete(write::delete)
}

/// Riak's clients find its resources here. Everybody else gets the page.
async fn root(request: Request) -> Response {
    let mut response = if accepts(request.headers(), JSON) {
        json(&json!({
            "riak_kv_wm_buckets": "/buckets",
            "riak_kv_wm_keys": "/buckets",
            "riak_kv_wm_keylist": "/buckets",
            "riak_kv_wm_object": "/buckets",
            "riak_kv_wm_props": "/buckets",
            "riak_kv_wm_preflist": "/buckets",
            "riak_kv_wm_bucket_type": "/types",
            "riak_kv_wm_ping": "/ping",
            "riak_kv_wm_stats": "/stats",
            "starling_openapi": "/v1/openapi.json",
        }))
    } else {
        page::index()
    };
    response.headers_mut().insert(hyper::header::VARY, hyper::header::ACCEPT.into());
    response
}

async fn no_resource(uri: Uri) -> HttpError {
    let rest = match check_bucket_type(uri.path()) {
        Ok(rest) => rest,
        Err(unknown) => return unknown,
    };
    let missing = |message| HttpError::refused(StatusCode::NOT_FOUND, message);
    match rest.split('/').collect::<Vec<_>>()[..] {
        // A client could take 404 for the answer that this key has no value.
        ["", "buckets", _, "keys", _, _, ..] => {
            HttpError::invalid("a key is one segment of the path: write `/` in it as %2F")
        }
        ["", "buckets", _, "index", ..] => {
            missing("secondary indexes cannot be queried: list keys by prefix with /v1/keys")
        }
        ["", "buckets", _, "datatypes" | "counters", ..] => {
            missing("there are no data types: store a value, and merge its siblings")
        }
        ["", "riak", ..] => missing("the prefix /riak is not served: use /buckets/BUCKET/keys/KEY"),
        _ => missing(
            "no such resource: objects are at /buckets/BUCKET/keys/KEY, and /v1/openapi.json lists all resources",
        ),
    }
}

/// axum adds the header `Allow`.
async fn wrong_method(method: Method) -> Response {
    let message = format!("this resource does not take {method}: the header Allow lists its methods");
    HttpError::refused(StatusCode::METHOD_NOT_ALLOWED, message).into_response()
}
