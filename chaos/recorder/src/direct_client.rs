//! Sends requests to one node, and never retries at another node.

use std::time::Duration;

use bytes::Bytes;
use starling_core::condition::Condition;
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_proto::connection::{client_limits, client_transport};
use starling_proto::data::{
    ConditionalPut, DataServiceClient, Get, GetReply, Keys, MAX_PAGE, Put, PutIf, PutReply, RequestError, Ttl,
};
use starling_proto::hello::{Class, Hello, HelloError};
use starling_proto::network::{Network, Tcp, dial};
use starling_proto::{RpcError, call_within};

/// Long enough for a running node on a slow machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub struct DirectClient {
    service: DataServiceClient,
}

impl DirectClient {
    /// Connects to the node at `address`.
    ///
    /// # Errors
    ///
    /// [`HelloError`] if the node cannot be reached or refuses the connection.
    pub async fn dial(address: &str) -> Result<DirectClient, HelloError> {
        DirectClient::dial_over(&Tcp, address).await
    }

    /// Like [`DirectClient::dial`], over another network than TCP.
    ///
    /// # Errors
    /// Like [`DirectClient::dial`].
    pub async fn dial_over(network: &dyn Network, address: &str) -> Result<DirectClient, HelloError> {
        let hello = Hello::of_client(Class::Data, None);
        let (stream, _welcome) = dial(network, address, &hello, REQUEST_TIMEOUT).await?;
        Ok(DirectClient {
            service: DataServiceClient::new(client_limits(Class::Data), client_transport(stream, Class::Data)).spawn(),
        })
    }

    /// The first replica in the answer is the coordinator.
    ///
    /// # Panics
    /// If the node does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn put(&self, put: Put) -> Result<PutReply, RequestError> {
        self.try_put(put).await.expect("the node answers")
    }

    /// # Errors
    /// The outer error if the node does not answer, the inner one if it returns an error.
    pub async fn try_put(&self, put: Put) -> Result<Result<PutReply, RequestError>, RpcError> {
        self.service.put(call_within(REQUEST_TIMEOUT), put).await
    }

    /// # Errors
    /// The outer error if the node does not answer, the inner one if it returns an error.
    pub async fn try_get(&self, get: Get) -> Result<Result<GetReply, RequestError>, RpcError> {
        self.service.get(call_within(REQUEST_TIMEOUT), get).await
    }

    /// # Panics
    /// If the node does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn put_if(&self, put: Put, condition: Condition) -> Result<PutReply, RequestError> {
        let put = PutIf { write: ConditionalPut { put, condition }, lasts: Ttl::BucketDefault };
        self.service.put_if(call_within(REQUEST_TIMEOUT), put).await.expect("the node answers")
    }

    /// Returns the first page of the bucket's keys.
    ///
    /// # Panics
    /// If the node does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn keys(&self, bucket: BucketName) -> Result<Vec<Bytes>, RequestError> {
        let keys = Keys { bucket, prefix: Bytes::new(), after: None, limit: MAX_PAGE };
        Ok(self.service.keys(call_within(REQUEST_TIMEOUT), keys).await.expect("the node answers")?.keys)
    }

    /// # Panics
    /// If the node does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn buckets(&self) -> Result<Vec<BucketName>, RequestError> {
        self.service.buckets(call_within(REQUEST_TIMEOUT)).await.expect("the node answers")
    }
}

/// A put without a context and with default levels.
pub fn put_request(key: ObjectKey, value: &str, request: RequestId) -> Put {
    Put {
        key,
        value: Value::Live(Bytes::copy_from_slice(value.as_bytes())),
        context: None,
        request,
        w: Level::Default,
        pw: Level::Default,
        r: Level::Default,
    }
}
