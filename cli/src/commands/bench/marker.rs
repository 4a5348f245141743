//! The marker is a key that tells a read-only run where to find the keys of an earlier run.

use serde::{Deserialize, Serialize};

use crate::commands::bench::keys::KeySet;
use crate::commands::bench::requests::Requests;
use crate::output::json_line;

const KEY: &str = "filled";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    prefix: String,
    keys: u64,
    value_size: u64,
}

/// The keys of an earlier run, if there are enough with values of this size.
pub async fn find(requests: &Requests, keys: u64, value_size: u64) -> Option<KeySet> {
    let read = requests.get(KEY).await.ok()?;
    let marker = read.values().filter_map(|value| Marker::parse(value)).find(|marker| marker.has(keys, value_size))?;
    let found = KeySet::new(marker.prefix, keys);
    // Check the first key too: after expiry or an interrupted `delete-all`, it may be gone while the marker is not.
    let first = requests.get(found.name(0)).await.ok()?;
    first.is_found().then_some(found)
}

/// Replaces the marker. If this fails, the next read-only run preloads its own keys.
pub async fn leave(requests: &Requests, keys: &KeySet, value_size: u64) {
    let marker = Marker { prefix: keys.prefix().to_owned(), keys: keys.count(), value_size };
    let Ok(read) = requests.get(KEY).await else { return };
    // An application may use the same bucket and key. Its value must not be overwritten.
    let is_foreign = read.values().any(|value| Marker::parse(value).is_none());
    if keys.left_out() == 0 && !is_foreign {
        let _ = requests.put(KEY, json_line(&marker)).context(read.context()).await;
    }
}

impl Marker {
    fn parse(value: &[u8]) -> Option<Marker> {
        serde_json::from_slice(value).ok()
    }

    fn has(&self, keys: u64, value_size: u64) -> bool {
        self.keys >= keys && self.value_size == value_size
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_offers_keys_with_values_of_one_size() {
        let text = r#"{"prefix":"4f9c02","keys":1000,"value_size":100}"#;
        let marker = Marker::parse(text.as_bytes()).unwrap();
        assert_eq!(json_line(&marker), text);
        assert!(marker.has(1_000, 100) && marker.has(10, 100));
        assert!(!marker.has(1_001, 100) && !marker.has(10, 99));
        assert_eq!(Marker::parse(b"3 apples"), None);
    }
}
