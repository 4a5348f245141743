//! The keys with the most requests in the whole cluster.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::name::ObjectKey;
use starling_proto::control::{BusiestKeys, BusyKey, call};

use crate::SilentNode;
use crate::blob::Blob;
use crate::bucket_names::NamedBucket;
use crate::declaration::{Declaration, Declared, NoCluster, Surveyed, Viewer};
use crate::probe::STATUS_LIMIT;
use crate::survey::{NodeAddress, Replies, Survey};

/// Longest list of keys.
const MAX_KEYS: usize = 20;

/// Estimates of the most requested keys in the last few seconds. The report lists only the keys of buckets on which the
/// user has the permission `list`.
#[derive(Debug, PartialEq, Serialize, JsonSchema)]
#[schemars(rename = "BusiestKeys")]
pub struct BusiestKeysReport {
    /// Up to 20 keys, the busiest first.
    pub keys: Vec<KeyRates>,
    /// The nodes that did not answer.
    pub silent: Vec<SilentNode>,
}

#[derive(Debug, PartialEq, Serialize, JsonSchema)]
pub struct KeyRates {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    pub key: Blob,
    /// A lower bound of the reads per second, summed over all nodes.
    pub reads_a_second: f64,
    /// A lower bound of the writes per second, summed over all nodes.
    pub writes_a_second: f64,
}

impl Declared for BusiestKeysReport {
    const DECLARATION: Declaration = Declaration::of_cluster("busiest-keys", "List the keys with the most requests");
}

impl Surveyed for BusiestKeysReport {
    type Answers = Replies<BusiestKeys>;

    async fn ask(survey: &Survey, nodes: Vec<NodeAddress>) -> Result<Self::Answers, NoCluster> {
        Ok(survey.call_each(nodes, |node| async move { node.ask(call::busiest_keys(), STATUS_LIMIT).await }).await)
    }

    fn combine(Replies { answers, silent, .. }: Self::Answers, viewer: Viewer<'_>) -> BusiestKeysReport {
        let mut rates: BTreeMap<ObjectKey, (f64, f64)> = BTreeMap::new();
        for (_, BusiestKeys { window, keys }) in answers {
            let seconds = window.as_secs_f64().max(1.0);
            for BusyKey { key, reads, writes } in keys.into_iter().filter(|busy| viewer.may_see(&busy.key)) {
                let sum = rates.entry(key).or_default();
                *sum = (sum.0 + reads as f64 / seconds, sum.1 + writes as f64 / seconds);
            }
        }
        let mut rates: Vec<_> = rates.into_iter().collect();
        rates.sort_by(|(_, one), (_, other)| (other.0 + other.1).total_cmp(&(one.0 + one.1)));
        let rounded = |rate: f64| (rate * 100.0).round() / 100.0;
        let keys = rates.into_iter().take(MAX_KEYS).map(|(key, (reads, writes))| KeyRates {
            bucket: NamedBucket::of(key.bucket()),
            key: Blob(key.key().clone()),
            reads_a_second: rounded(reads),
            writes_a_second: rounded(writes),
        });
        BusiestKeysReport { keys: keys.collect(), silent }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_rates_of_a_key_on_all_nodes_are_added() {
        let busy = |key: &'static str, reads, writes| BusyKey {
            key: ObjectKey::new("b".parse().unwrap(), key).unwrap(),
            reads,
            writes,
        };
        let node = |seconds, keys| (String::new(), BusiestKeys { window: Duration::from_secs(seconds), keys });
        let answers = vec![node(10, vec![busy("a", 30, 0), busy("b", 20, 0)]), node(20, vec![busy("b", 20, 10)])];
        let replies = Replies { answers, silent: Vec::new(), names: Default::default() };
        let keys = BusiestKeysReport::combine(replies, Viewer::Asker).keys;
        let rates: Vec<_> = keys.iter().map(|key| (key.key.line(), key.reads_a_second, key.writes_a_second)).collect();
        assert_eq!(rates, [("b".to_owned(), 3.0, 0.5), ("a".to_owned(), 3.0, 0.0)]);
    }
}
