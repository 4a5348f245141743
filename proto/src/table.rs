//! Carries calls of DynamoDB's API, so that the CLI needs neither an HTTP port nor an access key.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::ids::RequestId;
use starling_core::options::NoOptions;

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
