//! What commands print.
//!
//! The result of a command is a report: data that serde writes as JSON (`-o json`: one line on standard output), and
//! [`Report`] shows to people. Both forms are made without any connection, so tests need no cluster.
//!
//! `docs/reference/json.md` promises the JSON: fields are only ever added. `documented.rs` compares each example there with what is
//! written here, so tests beside the reports need only check the text.
//!
//! A failure goes to standard error. A missing key is no failure: `get` prints `"found": false` and exits with 3.

pub mod access;
pub mod bench;
pub mod bucket;
pub mod certs;
pub mod chaos;
pub mod cluster;
pub mod delete_all;
pub mod doctor;
#[cfg(test)]
mod documented;
pub mod explain;
pub mod export;
pub mod force;
pub mod get;
pub mod history;
pub mod import;
pub mod listing;
pub mod local;
pub mod locate;
pub mod node;
pub mod plan;
pub mod protection;
pub mod repair;
pub mod restore;
pub mod ring;
pub mod state;
pub mod tombstones;
pub mod top;
pub mod trace;
pub mod transfers;
pub mod write;

use std::fmt::Display;
use std::time::SystemTime;

use serde::{Serialize, Serializer};
use starling_admin::SilentNode;
use starling_core::wall::WallTime;

use crate::failure::Failure;
use crate::output::{Page, Terminal, Tone};
use crate::report::explain::Explain;

pub trait Report {
    /// Writes the report for people.
    fn show(&self, page: &mut Page);

    fn human(&self, terminal: Terminal) -> String {
        let mut page = Page::new(terminal);
        self.show(&mut page);
        page.into_text()
    }

    /// The text without colours, in lines of any length.
    #[cfg(test)]
    fn text(&self) -> String {
        self.human(Terminal::plain())
    }
}

#[derive(Debug, Serialize)]
pub struct ErrorReport<'a> {
    pub error: &'a Failure,
}

impl Report for ErrorReport<'_> {
    fn show(&self, page: &mut Page) {
        let Failure { message, hint, replicas, .. } = self.error;
        page.labelled("error:", Tone::Bad, message);
        if !replicas.is_empty() {
            explain::show_replicas(replicas, page);
        }
        if let Some(hint) = hint {
            page.next(hint);
        }
    }
}

fn show_silent(nodes: &[SilentNode], page: &mut Page) {
    for SilentNode { node, reason } in nodes {
        page.labelled(&format!("{node}:"), Tone::Bad, reason);
    }
}

/// Whether people see the context of a key. On a terminal only with siblings, which a write with this context resolves, or with
/// `--explain`. Scripts read it from a pipe.
fn shows_context(siblings: usize, explain: Option<&Explain>, page: &Page) -> bool {
    !page.is_on_terminal() || siblings > 1 || explain.is_some()
}

/// The time by the clock of this machine.
pub fn wall_time() -> WallTime {
    WallTime(0).after(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// For fields of identifiers, which are text in JSON.
pub fn as_text<S: Serializer>(id: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

#[cfg(test)]
pub mod tests {
    use crate::examples::layout;
    use starling_core::layout::{Layout, Member, NextLayout};

    use super::*;
    use crate::failure::Kind;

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

    pub fn failure() -> Failure {
        Failure::new(Kind::NoCluster, "n1 belongs to no cluster yet").hint("run `starling cluster init`")
    }

    #[test]
    fn a_failure_says_what_to_do_next() {
        let expected = "error: n1 belongs to no cluster yet\nnext: run `starling cluster init`\n";
        assert_eq!(ErrorReport { error: &failure() }.text(), expected);
    }
}
