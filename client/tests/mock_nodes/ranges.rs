//! How long the client waits for a page of a range.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use starling_client::Client;
use starling_proto::data::SILENT_MEMBER_WAIT;

use crate::node::{Behaviour, Guard, MockNode, layout, listener, member, view};

#[tokio::test]
async fn a_range_delete_stays_with_a_node_that_may_be_waiting_for_silent_members() {
    let ranges = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&ranges);
    let guard: Guard = Arc::new(move |_, method| {
        counted.fetch_add(usize::from(method.ends_with("range")), Ordering::Relaxed);
        None
    });
    let ((first, seed), (second, other)) = (listener().await, listener().await);
    let members = vec![member(1, seed.clone()), member(2, other)];
    let node = MockNode { behaviour: Behaviour::IsSilent, guard, ..MockNode::new(view(layout(members))) };
    tokio::spawn(node.clone().serve(first));
    tokio::spawn(node.serve(second));
    let bucket = Client::connect([seed]).await.unwrap().ordered("b").unwrap();
    bucket.range("g").timeout(SILENT_MEMBER_WAIT).delete().await.unwrap_err();
    assert_eq!(ranges.load(Ordering::Relaxed), 1);
}
