//! The routes that show which nodes hold a key.

use std::sync::Arc;

use axum::extract::State;
use hyper::Uri;
use serde_json::json;
use starling_admin::locate::LocateReport;
use starling_admin::names::Names;
use starling_proto::deadline_in;
use starling_proto::trace::Trace;

use crate::http::error::HttpError;
use crate::http::target::{Query, key_of};
use crate::http::{Answer, Api, json};

/// The nodes that a write would go to now: the primaries that are up, and a fallback for each primary that is down.
pub async fn preflist(State(api): State<Arc<Api>>, uri: Uri) -> Answer {
    let (key, cluster) = (key_of(&uri, &mut Query::of(&uri))?, &api.node.cluster);
    if key.bucket().properties().holds_items() {
        return Err(HttpError::invalid("the place of an item depends on its table's definition: use /v1/locate"));
    }
    let list = cluster.serving_ring().map_err(|not| api.error(not.into()))?.read().preference_list(&key);
    let nodes = list.primaries().iter().chain(list.fallbacks()).filter(|node| cluster.is_available(**node));
    let entry = |&node| json!({ "partition": list.partition().0, "node": cluster.name_of(node), "primary": list.is_primary(node) });
    Ok(json(&json!({ "preflist": nodes.take(list.primaries().len()).map(entry).collect::<Vec<_>>() })))
}

/// What each replica holds, in the shape of `starling locate`.
pub async fn locate(State(api): State<Arc<Api>>, uri: Uri) -> Answer {
    let mut query = Query::of(&uri);
    let key = key_of(&uri, &mut query)?;
    query.finish("bucket, type and key")?;
    let deadline = deadline_in(api.node.cluster.config.request_timeout);
    let request = api.node.coordinator.request(Trace::random(), deadline).map_err(|not| api.error(not.into()))?;
    let located = tokio::time::timeout_at(deadline.into(), api.node.coordinator.locate(&request, key.clone())).await;
    let location = located.map_err(|_elapsed| HttpError::unavailable("the disk of this node does not answer"))?;
    let location = location.map_err(|error| api.error(error))?;
    let layout = request.ring.read();
    Ok(json(&LocateReport::new(&key, &location, layout, &Names::of_layout(layout))))
}
