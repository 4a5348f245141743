//! The transactions that `cluster reopen-strict` may leave partial.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::SilentNode;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::moment;
use starling_core::name::ObjectKey;
use starling_core::token::Partition;
use starling_proto::control::{TransactionPart, UnfinishedTransactions};

use crate::output::{Page, Report};

#[derive(Default, Serialize, JsonSchema)]
pub struct PartialTransactions {
    /// The unfinished transactions that involve a closed partition, oldest first. Finished transactions may have lost
    /// writes too, and cannot be listed.
    unfinished: Vec<PartialTransaction>,
    /// The list is incomplete, because a node has stopped after listing 1,000 keys or searching 100,000.
    more: bool,
    /// The members that have not listed their transactions.
    silent: Vec<SilentNode>,
}

#[derive(Serialize, JsonSchema)]
struct PartialTransaction {
    /// When the transaction began.
    began: String,
    /// A node has its commit. Otherwise the transaction has not committed, or its commit is lost.
    commit_found: bool,
    /// The keys that are still known, in the buckets that the user may list. The transaction may have had more keys.
    keys: Vec<InvolvedKey>,
    /// Keys are left out, because the user lacks the permission `list` on their buckets.
    has_hidden_keys: bool,
}

#[derive(Serialize, JsonSchema)]
struct InvolvedKey {
    #[serde(flatten)]
    bucket: NamedBucket,
    key: Blob,
    /// The key's partition was closed.
    closed: bool,
}

impl PartialTransactions {
    pub fn new(
        answers: Vec<UnfinishedTransactions>,
        silent: Vec<SilentNode>,
        closed: &BTreeSet<Partition>,
    ) -> PartialTransactions {
        let more = answers.iter().any(|answer| answer.more);
        let mut attempts: BTreeMap<_, Vec<TransactionPart>> = BTreeMap::new();
        for part in answers.into_iter().flat_map(|answer| answer.parts) {
            attempts.entry(part.attempt).or_default().push(part);
        }
        let unfinished =
            attempts.iter().map(|(attempt, parts)| PartialTransaction::new(moment(attempt.date), parts, closed));
        PartialTransactions { unfinished: unfinished.collect(), more, silent }
    }
}

impl PartialTransaction {
    fn new(began: String, parts: &[TransactionPart], closed: &BTreeSet<Partition>) -> PartialTransaction {
        let mut all = parts.iter().flat_map(|part| &part.keys);
        let visible: BTreeMap<&ObjectKey, bool> =
            all.clone().filter_map(|(partition, key)| Some((key.as_ref()?, closed.contains(partition)))).collect();
        let keys = visible.into_iter().map(|(key, closed)| InvolvedKey {
            bucket: NamedBucket::of(key.bucket()),
            key: Blob(key.key().clone()),
            closed,
        });
        PartialTransaction {
            began,
            commit_found: parts.iter().any(|part| part.is_commit),
            keys: keys.collect(),
            has_hidden_keys: all.any(|(_, key)| key.is_none()),
        }
    }
}

impl Report for PartialTransactions {
    fn show(&self, page: &mut Page) {
        for PartialTransaction { began, commit_found, keys, has_hidden_keys } in &self.unfinished {
            let commit = if *commit_found { "its commit was found" } else { "no commit was found" };
            page.line(format!("the transaction of {began} may be partial ({commit}):"));
            for InvolvedKey { bucket, key, closed } in keys {
                page.line(format!("  {bucket} {}{}", key.line(), if *closed { ", in a closed partition" } else { "" }));
            }
            if *has_hidden_keys {
                page.line("  keys in buckets that you may not list");
            }
        }
        if self.more {
            page.prose("there are more unfinished transactions than the nodes can list");
        }
        for SilentNode { node, reason } in &self.silent {
            page.prose(format!("{node} has not listed its unfinished transactions: {reason}"));
        }
        page.prose("finished transactions may have lost their writes in these partitions, and cannot be listed");
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::name::{BucketName, BucketType};
    use starling_core::transaction::AttemptId;
    use starling_core::wall::WallTime;

    use super::*;

    pub fn transfer() -> PartialTransactions {
        let accounts = "accounts".parse::<BucketName>().unwrap().with_type(BucketType::Strict);
        let key = |partition, key: &'static str| (Partition(partition), ObjectKey::new(accounts.clone(), key).ok());
        let attempt = AttemptId { date: WallTime(1_793_614_272_000), nonce: 1 };
        let answer = |is_commit, keys| UnfinishedTransactions {
            parts: vec![TransactionPart { attempt, is_commit, keys }],
            more: false,
        };
        let intent = answer(false, vec![key(5, "bob"), key(3, "alice")]);
        let commit = answer(true, vec![key(3, "alice"), (Partition(9), None), key(5, "bob")]);
        PartialTransactions::new(vec![intent, commit], Vec::new(), &[Partition(3)].into())
    }

    #[test]
    fn the_parts_of_a_transaction_are_merged_and_each_gap_in_the_list_is_stated() {
        let silent = vec![SilentNode { node: "n2".to_owned(), reason: "timed out".to_owned() }];
        let text = PartialTransactions { more: true, silent, ..transfer() }.text();
        let once =
            ["may be partial", "its commit", "alice, in a closed", "bob\n", "may not list", "are more", "n2 has not"];
        assert_eq!(once.map(|words| text.matches(words).count()), [1; 7], "{text}");
    }
}
