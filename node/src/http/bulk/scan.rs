//! `GET /v1/scan`: one page of a scan.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{self, State};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Serialize;
use starling_core::access::Need;
use starling_core::layout::Layout;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::Level;
use starling_core::token::Partition;
use starling_proto::scan::{MAX_SCAN_KEYS, ScanContents, ScanEntry, ScanPosition, ScanRequest};

use crate::http::bulk::output::{Entry, EntryWithCursor, respond};
use crate::http::call::Call;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::parameters::{allow_incomplete, flag, limit, partition, timeout};
use crate::http::target::Query;
use crate::http::{Answer, Api};
use crate::services::coordinator::Request;
use crate::services::coordinator::table_items::KeyMapping;
use crate::support::telemetry::labels::Verb;

const KNOWN: &str = "bucket, type, prefix, first_partition, last_partition, cursor, limit, values, clocks, tombstones, allow_incomplete and timeout";
const DEFAULT_LIMIT: usize = 1000;
/// Less than the native protocol allows, because the page is in memory twice, and its JSON is larger than its data.
const PAGE_BYTES: usize = 1 << 20;

#[derive(Serialize)]
struct Page {
    entries: Vec<EntryWithCursor>,
    next: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_be_incomplete: bool,
}

pub async fn scan(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, _body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    let (scan, timeout) = (request_of(&mut query)?, timeout(&mut query)?);
    query.finish(KNOWN)?;
    if scan.contents != ScanContents::default() {
        api.authorize(&who, &Need::Read(scan.bucket.clone()))?;
    }
    let call = Call { verb: Verb::Scan, level: Level::Default, key: None, trace: api.trace(&head.headers), timeout };
    api.call(call, async |request| Ok((page(&api, request, scan).await?, Vec::new()))).await
}

fn request_of(query: &mut Query<'_>) -> Result<ScanRequest, HttpError> {
    let (first, last) = (partition(query, "first_partition")?, partition(query, "last_partition")?);
    let cursor = query.parsed("cursor", "the `next` of a page, or the `cursor` of an entry", position_of)?;
    let limit = limit(query, MAX_SCAN_KEYS)?;
    let mut switch = |name| flag(query, name).map(Option::unwrap_or_default);
    let contents =
        ScanContents { values: switch("values")?, clocks: switch("clocks")?, tombstones: switch("tombstones")? };
    let mut scan = ScanRequest {
        prefix: query.bytes("prefix")?.unwrap_or_default().into_owned().into(),
        from: cursor.into_iter().fold(ScanPosition::start_of(first.unwrap_or(Partition(0))), ScanPosition::max),
        last,
        limit: limit.unwrap_or(DEFAULT_LIMIT),
        bytes: PAGE_BYTES,
        contents,
        ..ScanRequest::new(query.bucket()?)
    };
    scan.options.allow_incomplete = allow_incomplete(query)?;
    Ok(scan)
}

async fn page(api: &Api, request: Request, scan: ScanRequest) -> Answer {
    let (ring, bucket, has_values) = (Arc::clone(&request.ring), scan.bucket.clone(), scan.contents.values);
    let (coordinator, failed) = (&api.node.coordinator, |error| api.error(error));
    let mapping = coordinator.key_mapping(&request, &bucket).await.map_err(failed)?;
    let page = Arc::clone(coordinator).scan_listing(request.clone(), scan).await.map_err(failed)?;
    mapping.confirm(coordinator, &request).await.map_err(failed)?;
    let entry = |entry: ScanEntry| {
        let cursor = cursor_after(ring.read(), &bucket, &mapping, &entry)?;
        Ok(EntryWithCursor { entry: Entry::new(entry, has_values), cursor })
    };
    let entries = page.entries.into_iter().map(entry).collect::<Result<_, HttpError>>()?;
    let next = page.next.map(|next| cursor_of(next.partition, &next.key));
    respond(api, &Page { entries, next, may_be_incomplete: page.options.may_be_incomplete })
}

fn cursor_after(
    layout: &Layout,
    bucket: &BucketName,
    mapping: &KeyMapping,
    entry: &ScanEntry,
) -> Result<String, HttpError> {
    let key = ObjectKey::new(bucket.clone(), entry.key.clone()).map_err(|_| HttpError::internal())?;
    let stored = mapping.stored_key(&key).map_err(|_| HttpError::internal())?;
    // No key lies between a key and the same key with a zero byte at its end.
    Ok(cursor_of(layout.partition_of(&stored), &[&entry.key[..], &[0]].concat()))
}

/// The Rust client has the same format, so a scan can be resumed with either.
fn cursor_of(partition: Partition, key: &[u8]) -> String {
    format!("{}.{}", partition.0, URL_SAFE_NO_PAD.encode(key))
}

fn position_of(cursor: &str) -> Option<ScanPosition> {
    let (partition, key) = cursor.split_once('.')?;
    Some(ScanPosition { partition: Partition(partition.parse().ok()?), key: URL_SAFE_NO_PAD.decode(key).ok()?.into() })
}
