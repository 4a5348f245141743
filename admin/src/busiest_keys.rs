//! The keys with the most requests in the whole cluster.

use std::collections::BTreeMap;

use serde::Serialize;
use starling_core::name::ObjectKey;
use starling_proto::control::{BusiestKeys, BusyKey};

use crate::SilentNode;
use crate::blob::Blob;

/// Longest list of keys.
const MAX_KEYS: usize = 20;

#[derive(Debug, PartialEq, Serialize)]
pub struct BusiestKeysReport {
    /// The busiest one first.
    pub keys: Vec<KeyRates>,
    pub silent: Vec<SilentNode>,
}

/// Lower bounds, summed over all nodes.
#[derive(Debug, PartialEq, Serialize)]
pub struct KeyRates {
    pub bucket: String,
    pub key: Blob,
    pub reads_a_second: f64,
    pub writes_a_second: f64,
}

impl BusiestKeysReport {
    pub fn new(answers: impl IntoIterator<Item = BusiestKeys>, silent: Vec<SilentNode>) -> BusiestKeysReport {
        let mut rates: BTreeMap<ObjectKey, (f64, f64)> = BTreeMap::new();
        for BusiestKeys { window, keys } in answers {
            let seconds = window.as_secs_f64().max(1.0);
            for BusyKey { key, reads, writes } in keys {
                let sum = rates.entry(key).or_default();
                *sum = (sum.0 + reads as f64 / seconds, sum.1 + writes as f64 / seconds);
            }
        }
        let mut rates: Vec<_> = rates.into_iter().collect();
        rates.sort_by(|(_, one), (_, other)| (other.0 + other.1).total_cmp(&(one.0 + one.1)));
        let rounded = |rate: f64| (rate * 100.0).round() / 100.0;
        let keys = rates.into_iter().take(MAX_KEYS).map(|(key, (reads, writes))| KeyRates {
            bucket: key.bucket().to_string(),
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
        let node = |seconds, keys| BusiestKeys { window: Duration::from_secs(seconds), keys };
        let answers = [node(10, vec![busy("a", 30, 0), busy("b", 20, 0)]), node(20, vec![busy("b", 20, 10)])];
        let keys = BusiestKeysReport::new(answers, Vec::new()).keys;
        let rates: Vec<_> = keys.iter().map(|key| (key.key.line(), key.reads_a_second, key.writes_a_second)).collect();
        assert_eq!(rates, [("b".to_owned(), 3.0, 0.5), ("a".to_owned(), 3.0, 0.0)]);
    }
}
