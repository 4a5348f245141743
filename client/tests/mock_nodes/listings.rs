//! Pages that may be incomplete.

use std::sync::{Arc, Mutex};

use starling_client::{BucketType, Client, ErrorKind};

use crate::bulk::Call;
use crate::node::{MockNode, layout, listener, member, view};

/// A client of one node that lacks keys, and the keys that the node has been asked to write.
async fn client() -> (Client, Arc<Mutex<Vec<String>>>) {
    let (listener, address) = listener().await;
    let written = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&written);
    let script = move |call: Call| {
        log.lock().unwrap().extend(call.keys.iter().map(|key| String::from_utf8_lossy(key.key()).into_owned()));
        Some(Ok(vec![Ok(()); call.keys.len()]))
    };
    let node = MockNode::new(view(layout(vec![member(1, address.clone())])));
    tokio::spawn(MockNode { lacks_keys: true, script: Some(Arc::new(script)), ..node }.serve(listener));
    (Client::connect([address]).await.unwrap(), written)
}

#[tokio::test]
async fn a_page_that_may_be_incomplete_fails_unless_it_is_allowed() {
    let (client, _) = client().await;
    let bucket = client.ordered("b").unwrap();
    let buckets = || client.bucket_listing(BucketType::Default);
    assert!(buckets().await.unwrap_err().is_incomplete());
    assert!(buckets().allow_incomplete().await.unwrap().may_be_incomplete);
    assert!(bucket.keys().listing().await.unwrap_err().is_incomplete());
    assert!(bucket.keys().allow_incomplete().listing().await.unwrap().may_be_incomplete);
    assert!(bucket.scan().page().await.unwrap_err().is_incomplete());
    assert!(bucket.scan().allow_incomplete().page().await.unwrap().may_be_incomplete);
    assert!(bucket.query("i").await.unwrap_err().is_incomplete());
    assert!(bucket.query("i").allow_incomplete().await.unwrap().may_be_incomplete);
    assert!(bucket.range("g").complete().await.unwrap_err().is_incomplete());
    assert!(bucket.range("g").complete().allow_incomplete().await.unwrap().may_be_incomplete);
}

#[tokio::test]
async fn a_range_delete_removes_what_it_reaches_and_then_fails_unless_that_is_allowed() {
    let (client, written) = client().await;
    let delete = || client.ordered("b").unwrap().range("g").delete();
    let error = delete().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    assert!(error.to_string().contains("members are unreachable"), "{error}");
    assert_eq!(*written.lock().unwrap(), ["g/1", "g/2"]);
    assert!(delete().allow_incomplete().await.unwrap().may_be_incomplete);
    assert_eq!(written.lock().unwrap().len(), 4);
}
