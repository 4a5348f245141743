//! The dashboard at `/`. Its files in `node/page` are compiled into the binary, and load nothing from other sites.
//! `check.js` is a symbolic link to a file of the JavaScript client.

use std::sync::LazyLock;

use axum::response::Response;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use hyper::{StatusCode, Uri};
use serde_json::{Value, json};
use starling_core::bucket_type::{BucketType, RulesSource, Values};

use crate::http::error::HttpError;
use crate::http::{Answer, response};

macro_rules! files {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_str!(concat!("../../page/", $name)))),+] };
}

const FILES: &[(&str, &str)] = files![
    "api.js",
    "base.css",
    "buckets.js",
    "busiest-keys.js",
    "bytes.js",
    "check.js",
    "cluster-view.js",
    "cluster.css",
    "data-view.js",
    "data.css",
    "differences.js",
    "doctor.js",
    "dom.js",
    "editor.js",
    "format.js",
    "health.js",
    "hints.js",
    "icon.svg",
    "index.html",
    "indexes.js",
    "item-keys.js",
    "item-rows.js",
    "item-text.js",
    "json.js",
    "key-parts.js",
    "listing.js",
    "live.js",
    "lock.js",
    "login.js",
    "main.js",
    "nodes.js",
    "object-view.js",
    "objects.js",
    "os-errors.js",
    "outcomes.js",
    "overview.js",
    "query.js",
    "range.js",
    "regions.js",
    "replicas.js",
    "ring-model.js",
    "ring.css",
    "ring.js",
    "route.js",
    "rows.js",
    "siblings.js",
    "sloppy.js",
    "statement-names.js",
    "statement.js",
    "table-definition.js",
    "tables.js",
    "totals.js",
    "transfers.js",
    "typed-value.js",
    "update-form.js",
    "value-text.js",
    "widgets.js",
];

/// The module `bucket-types.js`, which `bucket-types.d.ts` describes.
static BUCKET_TYPES: LazyLock<String> = LazyLock::new(|| {
    format!("export const TYPES = {};\n", BucketType::ALL.iter().map(describe_type).collect::<Value>())
});

/// The content security policy. It allows only files from this node, and forbids turning strings into markup or
/// scripts.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

pub fn index() -> Response {
    named("index.html").expect("the dashboard has an index")
}

pub async fn file(uri: Uri) -> Answer {
    let file = uri.path().strip_prefix("/page/").filter(|name| *name != "index.html").and_then(named);
    file.ok_or_else(|| HttpError::refused(StatusCode::NOT_FOUND, "the dashboard has no such file: open /"))
}

fn named(name: &str) -> Option<Response> {
    let text = match name {
        "bucket-types.js" => BUCKET_TYPES.as_str(),
        _ => FILES.iter().find(|(other, _)| *other == name)?.1,
    };
    let content_type = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    let mut response = response(content_type, text);
    let headers =
        [(CONTENT_SECURITY_POLICY, POLICY), (X_CONTENT_TYPE_OPTIONS, "nosniff"), (REFERRER_POLICY, "same-origin")];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    Some(response)
}

fn describe_type(bucket_type: &BucketType) -> Value {
    let row = bucket_type.properties();
    let values = match row.values {
        Values::Siblings => "siblings",
        Values::Merged(_) => "merged",
        Values::Register => "register",
        Values::Lock => "lock",
        Values::Item => "item",
    };
    json!({
        "name": row.name,
        "noun": row.noun,
        "values": values,
        "hasRules": row.rules != RulesSource::Cluster,
        // The sort keys of a table are encoded, so a user cannot type the bounds of a range.
        "hasRanges": row.has_ranges() && !row.holds_items(),
        "hasIndexes": row.has_indexes(),
    })
}
