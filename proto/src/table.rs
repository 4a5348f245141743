//! Carries calls of DynamoDB's API, so that the CLI needs neither an HTTP port nor an access key. Also has the messages
//! that spread the entries of tables between nodes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::ids::RequestId;
use starling_core::name::BucketName;
use starling_core::options::NoOptions;
use starling_core::ring::Epoch;
use starling_core::table_fence::TableCopy;

/// The [kind](crate::data::OtherError::kind) of the error for a bucket of the type `tables` whose table does not exist.
pub const NO_SUCH_TABLE: &str = "no_such_table";
/// The AWS region in the ARNs of responses.
pub const REGION: &str = "us-east-1";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DynamodbRequest {
    /// For example `PutItem`.
    pub operation: String,
    /// The JSON of the request.
    pub body: Bytes,
    /// All attempts of a call share this random id.
    pub invocation: RequestId,
    /// An earlier attempt may have reached a node.
    pub is_retry: bool,
    pub options: NoOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnTable {
    pub epoch: Epoch,
    pub name: BucketName,
    pub copy: TableCopy,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnedTable {
    /// False if the node may lack intents, because it is rebuilding or has closed partitions.
    pub counts_for_barrier: bool,
    /// The ids of the entry's purged tables that have no record left on this node.
    pub emptied: Vec<u64>,
}
