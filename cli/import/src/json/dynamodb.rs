//! Recognises the output of `aws dynamodb scan` and `query`: `{"Items": [...], "Count": 2, "ScannedCount": 2}`.

use std::collections::HashMap;

use memchr::memmem;
use serde::de::IgnoredAny;

use crate::json::objects::compact;
use crate::scan::Excerpt;

const STATISTICS: [&str; 3] = ["Count", "ScannedCount", "ConsumedCapacity"];
const CURSORS: [&str; 2] = ["LastEvaluatedKey", "NextToken"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Response {
    pub has_next_page: bool,
}

/// An object with any other field is an ordinary record.
pub fn response(excerpt: &Excerpt) -> Option<Response> {
    if !compact(excerpt.start.as_bytes()).starts_with(br#"{"Items":["#) {
        return None;
    }
    let (items, rest) = excerpt.end.split_at(memmem::rfind(&excerpt.end, br#""Count""#)?);
    items.trim_ascii_end().strip_suffix(b"],")?;
    let fields: HashMap<String, Option<IgnoredAny>> = serde_json::from_slice(&[b"{", rest].concat()).ok()?;
    let is_known = |name: &String| STATISTICS.iter().chain(&CURSORS).any(|known| known == name);
    let has = |name: &str| matches!(fields.get(name), Some(Some(_)));
    (has("ScannedCount") && fields.keys().all(is_known))
        .then(|| Response { has_next_page: CURSORS.into_iter().any(has) })
}
