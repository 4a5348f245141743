//! The definitions of secondary indexes. A backup has no index entries, because the nodes derive them from the values.

use std::collections::BTreeMap;

use starling_client::proto::control::call;
use starling_client::{ClientError, ControlClient, Error, ErrorKind};
use starling_core::name::BucketName;

use crate::CALL_TIMEOUT;

/// The fields of each index of a bucket, by the name of the index. The index `riak` has no fields.
pub(crate) type SavedIndexes = BTreeMap<String, Vec<String>>;

/// The indexes of all buckets that the user may see. None if the node's release has no indexes.
pub(crate) async fn read_indexes(control: &ControlClient) -> Result<Option<BTreeMap<BucketName, SavedIndexes>>, Error> {
    let definitions = match control.ask(call::index_definitions(), CALL_TIMEOUT).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => return Ok(None),
        // A node refuses while it starts or stops. The next attempt may reach another node.
        reply => reply?.map_err(|refusal| {
            ClientError::Incomplete(format!("the node at {} cannot list the indexes: {refusal}", control.address()))
        })?,
    };
    let mut all = BTreeMap::<BucketName, SavedIndexes>::new();
    for (bucket, index) in definitions {
        let fields = index.source.fields().iter().map(ToString::to_string).collect();
        all.entry(bucket).or_default().insert(index.name.to_string(), fields);
    }
    Ok(Some(all))
}
