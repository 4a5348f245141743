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

/// The fields may have any order. An object with any other field is an ordinary record.
pub fn response(excerpt: &Excerpt) -> Option<Response> {
    let parse = |parts: &[&[u8]]| serde_json::from_slice::<HashMap<String, Option<IgnoredAny>>>(&parts.concat()).ok();
    let (start, end) = (compact(excerpt.start.as_bytes()), &excerpt.end);
    let mut fields = parse(&[&start[..memmem::find(&start, ITEMS)?], ITEMS, b"]}"])?;
    // Try each `]` from the end, because the last `]` may be inside a string of the cursor.
    fields.extend(memchr::memrchr_iter(b']', end).find_map(|at| parse(&[b"{", ITEMS, &end[at..]]))?);
    fields.remove("Items");
    let is_known = |name: &String| STATISTICS.iter().chain(&CURSORS).any(|known| known == name);
    let has = |name: &str| matches!(fields.get(name), Some(Some(_)));
    (has("Count") && has("ScannedCount") && fields.keys().all(is_known))
        .then(|| Response { has_next_page: CURSORS.into_iter().any(has) })
}
