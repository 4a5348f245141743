//! Describes the messages of queries.

use bytes::Bytes;
use starling_core::index::{CursorCodec, EntryPage, Scalar, Term, TermRange};
use starling_proto::index::{NodeEntries, QueryPage, QueryRequest};

pub fn query(QueryRequest { bucket, range, limit, .. }: &QueryRequest) -> String {
    let TermRange { equal, from, to, direction, after, .. } = range;
    let (from, to) = (from.as_ref().map(Scalar::to_string), to.as_ref().map(Scalar::to_string));
    let after = after.as_ref().map(|last| format!(", after {}", cursor(last))).unwrap_or_default();
    format!("query {bucket} for {} from {from:?} to {to:?}, {direction:?}, limit {limit}{after}", last_scalar(equal))
}

pub fn node_entries(bucket: &str, reply: &NodeEntries) -> String {
    let list = |page: &EntryPage| {
        let entries: Vec<String> = page.entries.iter().map(|next| format!("{bucket}/{}", entry(next))).collect();
        format!("has the entries [{}]{}", entries.join(", "), if page.has_more { ", and more" } else { "" })
    };
    match reply {
        NodeEntries::Complete(page) => list(page),
        NodeEntries::Partial(page) => format!("may lack keys, and {}", list(page)),
        NodeEntries::Building => format!("still builds the index of {bucket}"),
        NodeEntries::Unknown(known) => format!("has no such index of {bucket} in revision {}", known.revision),
    }
}

/// What follows the entries of a page.
pub fn page_end(bucket: &str, page: &QueryPage) -> String {
    let tags: Vec<String> = page.terms.iter().map(Vec::as_slice).map(last_scalar).collect();
    let next = page.found.next.as_ref().map(|last| format!("continues after {}", cursor(last)));
    let mark = if page.options.may_be_incomplete { ", may be incomplete" } else { "" };
    format!("the query of {bucket} has the tags [{}]{mark}, and {}", tags.join(", "), next.as_deref().unwrap_or("ends"))
}

fn cursor(cursor: &Bytes) -> String {
    entry(&cursor.slice(CursorCodec::TAG_BYTES..))
}

fn entry(entry: &Bytes) -> String {
    let (term, key) = Term::split_entry(entry).expect("nodes send valid entries");
    format!("{} tagged {}", key.escape_ascii(), last_scalar(&term.scalars()))
}

fn last_scalar(term: &[Scalar]) -> String {
    term.last().map(Scalar::to_string).unwrap_or_default()
}
