//! Keeps the parsing of large and compressed values off the threads that serve requests.

use futures::FutureExt as _;
use starling_core::index::{Source, is_quick_to_parse};
use starling_core::name::ObjectKey;
use starling_core::object::Sibling;
use starling_proto::data::RequestError;

use super::QueryRead;

impl QueryRead<'_> {
    /// Runs `work`, which computes terms of these siblings.
    pub(super) async fn parse<T: Send + 'static>(
        &self,
        key: &ObjectKey,
        siblings: &[&Sibling],
        work: impl FnOnce(&Source, &ObjectKey, &[&Sibling]) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        if is_quick_to_parse(siblings) {
            return Ok(work(&self.index.source, key, siblings));
        }
        let source = self.index.source.clone();
        let key = key.clone();
        let siblings: Vec<Sibling> = siblings.iter().copied().cloned().collect();
        let parsed = self.node.cluster.store.parse(move || work(&source, &key, &Vec::from_iter(&siblings)));
        parsed.boxed().await.map_err(|panic| RequestError::Internal(panic.to_string()))
    }
}
