//! Recognises the output of `aws dynamodb scan` and `query`: `{"Items": [...], "Count": 2, "ScannedCount": 2}`.

use std::collections::HashMap;

use memchr::memmem;
use serde::de::IgnoredAny;

use crate::json::objects::compact;
use crate::scan::Excerpt;

const STATISTICS: [&str; 3] = ["Count", "ScannedCount", "ConsumedCapacity"];
const CURSORS: [&str; 2] = ["LastEvaluatedKey", "NextToken"];
const ITEMS: &[u8] = br#""Items":["#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Response {
    pub has_next_page: bool,
}

type Fields = HashMap<String, Option<IgnoredAny>>;

/// The fields may have any order. An object with any other field is an ordinary record.
pub fn response(excerpt: &Excerpt) -> Option<Response> {
    let mut fields = fields_before_items(excerpt)?;
    fields.extend(fields_after_items(excerpt)?);
    fields.remove("Items");
    let is_known = |name: &String| STATISTICS.iter().chain(&CURSORS).any(|known| known == name);
    let has = |name: &str| matches!(fields.get(name), Some(Some(_)));
    (has("Count") && has("ScannedCount") && fields.keys().all(is_known))
        .then(|| Response { has_next_page: CURSORS.into_iter().any(has) })
}

/// Whether the file begins like a response, but does not end like a response.
pub fn is_truncated(excerpt: &Excerpt) -> bool {
    fields_before_items(excerpt).is_some() && fields_after_items(excerpt).is_none()
}

fn fields_before_items(excerpt: &Excerpt) -> Option<Fields> {
    let start = compact(excerpt.start.as_bytes());
    parse(&[&start[..memmem::find(&start, ITEMS)?], ITEMS, b"]}"])
}

/// Tries each `]` from the end, because the last `]` may be inside a string of the cursor.
fn fields_after_items(Excerpt { end, .. }: &Excerpt) -> Option<Fields> {
    memchr::memrchr_iter(b']', end).find_map(|at| parse(&[b"{", ITEMS, &end[at..]]))
}

fn parse(parts: &[&[u8]]) -> Option<Fields> {
    serde_json::from_slice(&parts.concat()).ok()
}
