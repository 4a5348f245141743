//! The results of commands for strict keys and locks.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{millis, plural};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;

use crate::output::{Page, Report};
use crate::report::partial_transactions::PartialTransactions;

/// The advice after a command that can close partitions.
pub const HOW_TO_REOPEN: &str =
    "if you use strict buckets, tables or locks, run `starling cluster reopen-strict` once the data is copied";

/// `strict get`, `strict put` and `strict delete` print the reports of `get`, `put` and `delete`.
#[derive(Serialize, JsonSchema)]
pub struct SumReport {
    #[serde(flatten)]
    bucket: NamedBucket,
    key: Blob,
    /// The number after this addition.
    value: i64,
    /// Only if true: the key does not have the TTL that `--ttl` has asked for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    ttl_ignored: bool,
    /// The id of the addition, for `--request`.
    request: String,
}

/// `lock run` prints only what its command prints.
#[derive(Serialize, JsonSchema)]
pub struct LockChange {
    pub bucket: String,
    pub key: Blob,
    /// What has happened to the lock.
    #[schemars(extend("enum" = ["acquired", "renewed", "released"]))]
    pub done: &'static str,
    /// The fencing token.
    pub token: u64,
}

/// A holder whose lease has ended is shown until another client takes the lock.
#[derive(Serialize, JsonSchema)]
pub struct LockReport {
    pub bucket: String,
    pub key: Blob,
    #[serde(flatten)]
    pub state: LockState,
}

#[derive(Default, Serialize, JsonSchema)]
pub struct LockState {
    /// The label of the holder; `null` if the lock is free. The exit code is then 3.
    pub holder: Option<String>,
    /// The last fencing token; 0 if the lock does not exist.
    token: u64,
    /// How long the lock lasts without a renewal.
    duration_ms: u64,
    /// How often the holder has renewed the lock.
    renewals: u64,
}

#[derive(Serialize, JsonSchema)]
pub struct ReopenReport {
    /// The partitions that were closed.
    pub partitions: Vec<u16>,
    /// The members that have reopened partitions.
    pub nodes: Vec<String>,
    /// The transactions that may be partial now.
    pub transactions: PartialTransactions,
}

impl SumReport {
    pub fn new(key: &ObjectKey, value: i64, ttl_ignored: bool, request: RequestId) -> SumReport {
        SumReport {
            bucket: NamedBucket::of(key.bucket()),
            key: Blob(key.key().clone()),
            value,
            ttl_ignored,
            request: request.to_string(),
        }
    }
}

impl From<starling_client::LockState> for LockState {
    fn from(lock: starling_client::LockState) -> LockState {
        LockState {
            holder: lock.holder,
            token: lock.token,
            duration_ms: millis(lock.duration),
            renewals: lock.renewals,
        }
    }
}

impl Report for SumReport {
    fn show(&self, page: &mut Page) {
        page.line(self.value.to_string());
    }
}

impl Report for LockChange {
    fn show(&self, page: &mut Page) {
        page.line(if self.done == "acquired" { self.token.to_string() } else { self.done.to_owned() });
    }
}

impl Report for LockReport {
    fn show(&self, page: &mut Page) {
        let LockState { holder: Some(holder), token, duration_ms, renewals } = &self.state else {
            return page.line(format!("the lock {} is free", self.key.line()));
        };
        page.facts(&[
            ("holder", Blob::of_text(holder).line()),
            ("token", token.to_string()),
            ("duration", humantime::format_duration(Duration::from_millis(*duration_ms)).to_string()),
            ("renewals", renewals.to_string()),
        ]);
    }
}

impl Report for ReopenReport {
    fn show(&self, page: &mut Page) {
        if self.partitions.is_empty() {
            return page.line("no partition is closed");
        }
        page.prose(format!("reopened {} on {}", plural(self.partitions.len(), "partition"), self.nodes.join(", ")));
        self.transactions.show(page);
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::name::{BucketName, BucketType};

    use super::*;

    const TOKEN: u64 = 1_793_614_272_345_000;

    pub fn sum() -> SumReport {
        let stock = "stock".parse::<BucketName>().unwrap().with_type(BucketType::Strict);
        SumReport::new(&ObjectKey::new(stock, "figs").unwrap(), 7, false, RequestId(7))
    }

    pub fn acquired() -> LockChange {
        LockChange { bucket: "locks".to_owned(), key: Blob("deploy".into()), done: "acquired", token: TOKEN }
    }

    pub fn held_by(holder: &str) -> LockReport {
        let state = LockState { holder: Some(holder.to_owned()), token: TOKEN, duration_ms: 15_000, renewals: 2 };
        LockReport { bucket: "locks".to_owned(), key: Blob("deploy".into()), state }
    }

    pub fn reopened() -> ReopenReport {
        let transactions = crate::report::partial_transactions::tests::transfer();
        ReopenReport { partitions: vec![3, 17], nodes: vec!["n2".to_owned(), "n3".to_owned()], transactions }
    }

    #[test]
    fn a_sum_and_a_token_are_printed_alone_for_scripts() {
        assert_eq!([sum().text(), acquired().text()], ["7\n".to_owned(), format!("{TOKEN}\n")]);
    }

    #[test]
    fn a_label_cannot_control_the_terminal() {
        assert!(!held_by("\u{1b}[2J").text().contains('\u{1b}'));
    }
}
