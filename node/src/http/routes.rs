//! All resources, and the permission that each one requires.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use hyper::{Method, StatusCode, Uri};
use serde_json::json;
use starling_admin::access::{AccessKeysReport, RolesReport, TokensReport, UsersReport, WhoamiReport};
use starling_admin::bucket::{BucketReport, BucketsReport};
use starling_admin::declaration::Right::{
    self, Admin, List, Login, Metrics, Operate, Public, Read, See, Settings, Write,
};
use starling_admin::declaration::{Declaration, Declared};
use starling_admin::locate::LocateReport;
use starling_admin::ring::RingsReport;
use starling_admin::shared::SharedReport;
use starling_admin::surveyed_reports;

use crate::http::error::HttpError;
use crate::http::guard::{Authorized, Resource, Routes};
use crate::http::headers::accepts;
use crate::http::openapi::DOCUMENT;
use crate::http::target::split_bucket_type;
use crate::http::{
    Api, JSON, accounts, bulk, datatypes, feed, health, indexes, json, lists, metrics, operations, overwriting, page,
    placement, props, read, reports, response, riak_index, transactions, write,
};

pub fn router(api: Arc<Api>) -> Router {
    routes().into_router(api, no_resource, wrong_method)
}

fn routes() -> Routes {
    let own = Routes::default()
        .route("/", get(Public, root))
        .route("/page/{file}", get(Public, page::file))
        .route("/ping", get(Public, health::ping))
        .route("/livez", get(Public, health::live))
        .route("/readyz", get(Public, health::ready))
        .route("/stats", get(Metrics, health::stats))
        .route("/metrics", get(Metrics, metrics::scrape))
        .route("/v1/openapi.json", get(Login, async || response(JSON, DOCUMENT.as_str())))
        .route("/v1/object", object())
        .route("/v1/keys", get(List, lists::page))
        .route("/v1/scan", get(List, bulk::scan))
        .route("/v1/range", get(List, bulk::get_range).on(Method::DELETE, Write, bulk::delete_range))
        .route("/v1/indexes", get(See, indexes::list).on(Method::PUT, Settings, indexes::create))
        .route("/v1/indexes", delete(Settings, indexes::remove))
        .route("/v1/query", get(List, bulk::get_query))
        .route(feed::PATH, get(List, feed::get))
        .route("/v1/get-many", post(Read, bulk::get_many))
        .route("/v1/put-many", post(Write, bulk::put_many))
        // The body names the buckets, so these two handlers check the permissions themselves.
        .route("/v1/transact", post(Login, transactions::transact))
        .route("/v1/snapshot", post(Login, transactions::snapshot))
        .route("/v1/add", post(Write, operations::add))
        .route("/v1/lock/acquire", post(Write, operations::acquire))
        .route("/v1/lock/renew", post(Write, operations::renew))
        .route("/v1/lock/release", post(Write, operations::release))
        .route("/v1/buckets/{bucket}/overwriting", Resource::default().on(Method::PUT, See, overwriting::ensure))
        .report::<LocateReport, _>(placement::locate)
        .report::<BucketsReport, _>(reports::buckets)
        .report::<BucketReport, _>(reports::bucket)
        .report::<RingsReport, _>(reports::ring)
        .route("/types/{type}/props", get(Login, props::of_type).on(Method::PUT, Operate, props::set_type));
    let own = surveyed_reports().fold(with_datatypes(with_accounts(own)), with_surveyed_report);
    ["", "/types/{type}"].into_iter().fold(own, with_buckets)
}

impl Routes {
    /// Adds a report that has a handler of its own, with the path and the permission of its declaration.
    fn report<R: Declared, T: 'static>(self, handler: impl Handler<T, Arc<Api>>) -> Routes {
        self.route(&R::DECLARATION.path(), get(R::DECLARATION.right, handler))
    }
}

fn with_surveyed_report(routes: Routes, (declaration, report): (Declaration, Box<dyn SharedReport>)) -> Routes {
    let report: Arc<dyn SharedReport> = report.into();
    let handler =
        move |State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>| reports::surveyed(report, api, who);
    routes.route(&declaration.path(), get(declaration.right, handler))
}

fn with_accounts(routes: Routes) -> Routes {
    let password = delete(Admin, accounts::remove_password).on(Method::PUT, Admin, accounts::set_password);
    let role_of_user = delete(Admin, accounts::revoke_role).on(Method::PUT, Admin, accounts::grant_role);
    routes
        .report::<WhoamiReport, _>(accounts::whoami)
        .report::<UsersReport, _>(accounts::list::<UsersReport>)
        .route("/v1/users", post(Admin, accounts::add_user))
        .route("/v1/users/{user}", delete(Admin, accounts::remove_user))
        .route("/v1/users/{user}/password", password)
        .route("/v1/users/{user}/roles/{role}", role_of_user)
        .report::<RolesReport, _>(accounts::list::<RolesReport>)
        .route("/v1/roles/{role}", delete(Admin, accounts::remove_role).on(Method::PUT, Admin, accounts::set_role))
        .report::<TokensReport, _>(accounts::list::<TokensReport>)
        .route("/v1/tokens", post(Admin, accounts::create_token))
        .route("/v1/tokens/{id}", delete(Admin, accounts::revoke_token))
        .report::<AccessKeysReport, _>(accounts::list::<AccessKeysReport>)
        .route("/v1/access-keys", post(Admin, accounts::create_access_key))
        .route("/v1/access-keys/{id}", delete(Admin, accounts::revoke_access_key))
}

fn with_datatypes(routes: Routes) -> Routes {
    let key = get(Read, datatypes::get).on(Method::POST, Write, datatypes::update);
    let key = key.on(Method::DELETE, Write, datatypes::delete);
    let counter = get(Read, datatypes::get_counter).on(Method::POST, Write, datatypes::update_counter);
    routes
        .route("/v1/datatype", key.clone())
        .route("/types/{type}/buckets/{bucket}/datatypes", post(Write, datatypes::create))
        .route("/types/{type}/buckets/{bucket}/datatypes/{key}", key)
        .route("/buckets/{bucket}/counters/{key}", counter)
}

/// Riak's resources.
fn with_buckets(routes: Routes, prefix: &str) -> Routes {
    let keys = get(List, lists::keys).on(Method::POST, Write, write::create);
    let properties =
        get(See, props::of_bucket).on(Method::PUT, Settings, props::set).on(Method::DELETE, Settings, props::reset);
    routes
        .route(&format!("{prefix}/buckets"), get(Login, lists::buckets))
        .route(&format!("{prefix}/buckets/{{bucket}}/props"), properties)
        .route(&format!("{prefix}/buckets/{{bucket}}/keys"), keys)
        .route(&format!("{prefix}/buckets/{{bucket}}/keys/{{key}}"), object())
        .route(&format!("{prefix}/buckets/{{bucket}}/keys/{{key}}/preflist"), get(Read, placement::preflist))
        .route(&format!("{prefix}/buckets/{{bucket}}/index/{{field}}/{{value}}"), get(List, riak_index::query))
        .route(&format!("{prefix}/buckets/{{bucket}}/index/{{field}}/{{value}}/{{end}}"), get(List, riak_index::query))
}

/// `write.rs` also requires `Read` for a write that can reveal what the key holds.
fn object() -> Resource {
    let writes = [Method::PUT, Method::POST].into_iter();
    let object = writes.fold(get(Read, read::get), |object, method| object.on(method, Write, write::put));
    object.on(Method::DELETE, Write, write::delete)
}

fn get<H: Handler<T, Arc<Api>>, T: 'static>(right: Right, handler: H) -> Resource {
    Resource::default().on(Method::GET, right, handler)
}

fn post<H: Handler<T, Arc<Api>>, T: 'static>(right: Right, handler: H) -> Resource {
    Resource::default().on(Method::POST, right, handler)
}

fn delete<H: Handler<T, Arc<Api>>, T: 'static>(right: Right, handler: H) -> Resource {
    Resource::default().on(Method::DELETE, right, handler)
}

/// Riak's clients find its resources here. Everybody else gets the dashboard.
async fn root(request: Request) -> Response {
    let mut response = if accepts(request.headers(), JSON) {
        json(&json!({
            "riak_kv_wm_buckets": "/buckets",
            "riak_kv_wm_keys": "/buckets",
            "riak_kv_wm_keylist": "/buckets",
            "riak_kv_wm_object": "/buckets",
            "riak_kv_wm_index": "/buckets",
            "riak_kv_wm_props": "/buckets",
            "riak_kv_wm_preflist": "/buckets",
            "riak_kv_wm_bucket_type": "/types",
            "riak_kv_wm_crdt": "/types",
            "riak_kv_wm_counter": "/buckets",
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
    let rest = match split_bucket_type(uri.path()) {
        Ok((_, rest)) => rest,
        Err(unknown) => return unknown,
    };
    let missing = |message| HttpError::refused(StatusCode::NOT_FOUND, message);
    match rest.split('/').collect::<Vec<_>>()[..] {
        // Answer 400, because a client would read a 404 as "this key has no value".
        ["", "buckets", _, "keys" | "datatypes" | "counters", _, _, ..] => {
            HttpError::invalid("a key is one segment of the path: write `/` in it as %2F")
        }
        ["", "buckets", _, "index", ..] => {
            missing("a query ends with /index/FIELD/VALUE or /index/FIELD/START/END: write `/` in a term as %2F")
        }
        ["", "buckets", _, "datatypes" | "counters", ..] => datatypes::wrong_type(),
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    /// The process tests try each operation of the OpenAPI document. This test makes sure that they cover each route.
    #[test]
    fn the_document_has_exactly_the_routes_and_states_their_rights() {
        let document: Value = serde_json::from_str(&DOCUMENT).unwrap();
        let mut documented = BTreeSet::from(["get /page/{file} public".to_owned()]);
        for (path, item) in document["paths"].as_object().unwrap() {
            // The connection removes this slash before a request is routed.
            let path = path.strip_suffix("keys/").map_or(path.clone(), |start| format!("{start}keys"));
            let item = item["$ref"].as_str().map_or(item, |target| document.pointer(&target[1..]).unwrap());
            for (method, operation) in item.as_object().unwrap() {
                if operation.get("responses").is_some() {
                    let (method, right) = (method.replace("head", "get"), operation["x-right"].as_str().unwrap());
                    documented.insert(format!("{method} {path} {right}"));
                }
            }
        }
        let line = |(path, method, right): (&str, &Method, Right)| format!("{method} {path} {right:?}").to_lowercase();
        assert_eq!(routes().operations().map(line).collect::<BTreeSet<_>>(), documented);
    }
}
