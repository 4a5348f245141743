//! The writes that a region lacks after it has unlinked this region.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::SilentNode;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::plural;
use starling_core::name::ObjectKey;
use starling_core::region::Holding;
use starling_proto::region::{TailKey, TailPage, TailRequest};

use crate::output::{Page, Report, Table, Tone};
use crate::report::show_silent;

#[derive(Serialize, JsonSchema)]
pub struct TailReport {
    /// The name of the other region.
    pub region: String,
    /// Whether the nodes were asked to send the keys.
    pub sent: bool,
    /// All change logs were read in full, and no key has failed. Otherwise the exit code is 4.
    pub complete: bool,
    /// The keys whose writes the other region lacked, each once.
    pub keys: Vec<UnshippedKey>,
    /// There are more keys than `--limit`.
    pub more: bool,
    /// The members whose change logs may lack unshipped writes, because the log was trimmed or a comparison was due.
    pub gaps: Vec<String>,
    /// The members whose change logs could not be read to the end.
    pub silent: Vec<SilentNode>,
}

#[derive(Serialize, JsonSchema)]
pub struct UnshippedKey {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    pub key: Blob,
    /// The unshipped write is a delete, or the reset of a counter.
    pub delete: bool,
    /// The other region held nothing of the key. The key is new, or sending it brings back a deleted value.
    pub may_be_deleted: bool,
    /// Why a node could not send the key, or `null`.
    pub failure: Option<String>,
}

/// Combines the pages of all members. It keeps up to `limit` keys. Of further keys, it notes only whether any has failed.
#[derive(Default)]
pub struct Tail {
    pub pages: u64,
    limit: usize,
    keys: BTreeMap<ObjectKey, UnshippedKey>,
    gaps: BTreeSet<String>,
    has_more: bool,
    has_failures: bool,
}

impl Tail {
    pub fn new(limit: usize) -> Tail {
        Tail { limit, ..Tail::default() }
    }

    pub fn add(&mut self, node: &str, page: TailPage) {
        self.pages += 1;
        self.gaps.extend(page.has_gap.then(|| node.to_owned()));
        page.keys.into_iter().for_each(|key| self.add_key(key));
    }

    pub fn into_report(self, request: &TailRequest, silent: Vec<SilentNode>) -> TailReport {
        TailReport {
            region: request.name.to_string(),
            sent: request.sends,
            complete: !self.has_failures && self.gaps.is_empty() && silent.is_empty(),
            keys: self.keys.into_values().collect(),
            more: self.has_more,
            gaps: Vec::from_iter(self.gaps),
            silent,
        }
    }

    fn add_key(&mut self, TailKey { key, is_delete, theirs, failure }: TailKey) {
        self.has_failures |= failure.is_some();
        if self.keys.len() >= self.limit && !self.keys.contains_key(&key) {
            self.has_more = true;
            return;
        }
        let listed = self.keys.entry(key).or_insert_with_key(|key| UnshippedKey {
            bucket: NamedBucket::of(key.bucket()),
            key: Blob(key.key().clone()),
            delete: false,
            may_be_deleted: false,
            failure: None,
        });
        listed.delete |= is_delete;
        listed.may_be_deleted |= theirs == Holding::Nothing;
        // The success of another node does not clear a failure, because that node may hold another version.
        if let Some(failure) = failure {
            listed.failure = Some(failure.to_string());
        }
    }
}

impl TailReport {
    /// `3 keys`, or `over 10,000 keys`.
    pub fn amount(&self) -> String {
        format!("{}{}", if self.more { "over " } else { "" }, plural(self.keys.len(), "key"))
    }

    fn show_keys(&self, page: &mut Page) {
        let held = |key: &UnshippedKey| {
            if key.may_be_deleted {
                Tone::Warn.cell("nothing: new, or deleted there")
            } else {
                Tone::Plain.cell("another version")
            }
        };
        Table::of(&self.keys)
            .left("bucket", |key| key.bucket.to_string())
            .left("key", |key| key.key.line())
            .left("write", |key| if key.delete { Tone::Warn.cell("delete") } else { Tone::Plain.cell("put") })
            .left(&format!("{} held", self.region), held)
            .left("not sent", |key| Tone::Bad.cell(key.failure.as_deref().unwrap_or_default()))
            .show(page);
    }
}

impl Report for TailReport {
    fn show(&self, page: &mut Page) {
        let (region, amount) = (&self.region, self.amount());
        if !self.keys.is_empty() {
            self.show_keys(page);
        }
        page.prose(match (self.sent, self.complete) {
            (false, _) => format!("found {amount} with writes that {region} lacks"),
            (true, false) => format!("tried to send {amount} to {region}"),
            (true, true) => format!("sent {amount} to {region}"),
        });
        if !self.sent && !self.keys.is_empty() {
            page.labelled("note:", Tone::Warn, format!("sending can bring back values that {region} has deleted"));
        }
        if !self.sent && self.more {
            page.next("a higher --limit lists more keys");
        }
        for node in &self.gaps {
            page.labelled(
                &format!("{node}:"),
                Tone::Bad,
                "its change log may lack unshipped writes: it was trimmed, or a comparison was still due",
            );
        }
        show_silent(&self.silent, page);
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::region::Undelivered;

    use super::*;

    fn key(name: &'static str, theirs: Holding) -> TailKey {
        let key = ObjectKey::new("carts".parse().unwrap(), name).unwrap();
        TailKey { key, is_delete: false, theirs, failure: None }
    }

    /// A tail with a limit of two keys, which n1 reaches. Then n2 adds a page.
    fn with_page(keys: Vec<TailKey>, has_gap: bool) -> TailReport {
        let mut tail = Tail::new(2);
        let first = vec![key("bob", Holding::Nothing), key("alice", Holding::Other)];
        tail.add("n1", TailPage { keys: first, next: None, has_gap: false });
        tail.add("n2", TailPage { keys, next: None, has_gap });
        tail.into_report(&TailRequest { name: "eu".parse().unwrap(), from: None, sends: false }, Vec::new())
    }

    pub fn report() -> TailReport {
        with_page(vec![key("bob", Holding::Other), TailKey { is_delete: true, ..key("alice", Holding::Other) }], false)
    }

    #[test]
    fn each_lacking_key_is_listed_once_with_its_risk() {
        let expected = "\
bucket  key    write   eu held
carts   alice  delete  another version
carts   bob    put     nothing: new, or deleted there
found 2 keys with writes that eu lacks
note: sending can bring back values that eu has deleted
";
        assert_eq!(report().text(), expected);
        assert!(report().complete);
    }

    #[test]
    fn a_gap_or_a_failure_beyond_the_limit_makes_the_tail_incomplete() {
        let failed =
            with_page(vec![TailKey { failure: Some(Undelivered::TooLarge), ..key("dave", Holding::Other) }], false);
        assert_eq!((failed.amount().as_str(), failed.complete), ("over 2 keys", false));
        assert!(!with_page(Vec::new(), true).complete);
    }
}
