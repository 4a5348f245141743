//! What commands print.
//!
//! The result of a command is a report: data that serde writes as JSON (`-o json`: one line on standard output), and
//! [`Report`](crate::output::Report) shows to people. Both forms are made without any connection, so tests need no cluster.
//!
//! The JSON is a stable interface, documented in `docs/reference/json.md`: fields are only ever added. `reference/`
//! generates that page from the doc comments of the reports and from the examples of their tests. So those tests need
//! to check only the text.
//!
//! A failure goes to standard error. A missing key is not a failure: `get` prints `"found": false` and exits with 3.

pub mod access;
pub mod apply;
pub mod backup;
pub mod bench;
pub mod bucket;
pub mod certs;
pub mod chaos;
pub mod cluster;
pub mod datatype;
pub mod delete_all;
pub mod doctor;
pub mod export;
pub mod force;
pub mod generic;
pub mod get;
pub mod history;
pub mod impact;
pub mod import;
pub mod index;
pub mod listing;
pub mod local;
pub mod locate;
pub mod node;
pub mod partial_transactions;
pub mod plan;
pub mod protection;
pub mod query;
pub mod range;
#[cfg(test)]
mod reference;
pub mod region;
pub mod region_tail;
pub mod repair;
pub mod restore;
pub mod restored;
pub mod ring;
pub mod sql;
pub mod state;
pub mod strict;
pub mod tombstones;
pub mod top;
pub mod trace;
pub mod transaction;
pub mod transfers;
pub mod verify;
pub mod watch;
pub mod write;

use std::fmt::Display;

use serde::Serializer;
use starling_admin::SilentNode;

use crate::output::{Page, Tone};

fn show_silent(nodes: &[SilentNode], page: &mut Page) {
    for SilentNode { node, reason } in nodes {
        page.labelled(&format!("{node}:"), Tone::Bad, reason);
    }
}

/// Writes an identifier as text.
pub fn as_text<S: Serializer>(id: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

#[cfg(test)]
pub mod tests {
    use crate::examples::layout;
    use starling_core::layout::{Layout, Member, NextLayout};

    use super::*;

    /// The layout after [`layout`], with other members.
    pub fn next_layout(change: impl FnOnce(&mut Vec<Member>)) -> Layout {
        let before = layout();
        let mut members = before.members().to_vec();
        change(&mut members);
        let next = NextLayout { replicas: before.replicas(), members, buckets: before.buckets().clone() };
        before.successor(next).unwrap()
    }

    pub fn silent(node: &str) -> Vec<SilentNode> {
        vec![SilentNode { node: node.to_owned(), reason: "could not be reached".to_owned() }]
    }
}
