//! Sends requests to one node, and never retries at another node.

use std::time::Duration;

use bytes::Bytes;
use starling_core::condition::Condition;
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_proto::bulk::Results;
use starling_proto::data::{
    BucketsRequest, DataClient, GetReply, GetRequest, KeysRequest, PutReply, PutRequest, RequestError, spawn_client,
};
use starling_proto::hello::{Class, Hello, HelloError};
use starling_proto::network::{Network, Tcp, dial};
use starling_proto::{RpcError, call_within};

/// Long enough for a running node on a slow machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub struct DirectClient {
    service: DataClient,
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
        let (stream, welcome) = dial(network, address, &hello, REQUEST_TIMEOUT).await?;
        let (service, calls) = spawn_client(stream, welcome.protocol);
        // The task ends when the client is dropped.
        tokio::spawn(calls);
        Ok(DirectClient { service })
    }

    /// The first replica in the answer is the coordinator.
    ///
    /// # Panics
    /// If the node does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn put(&self, put: PutRequest) -> Result<PutReply, RequestError> {
        self.try_put(put).await.expect("the node answers")
    }

    /// # Errors
    /// The outer error if the node does not answer, the inner one if it returns an error.
    pub async fn try_put(&self, put: PutRequest) -> Result<Result<PutReply, RequestError>, RpcError> {
        self.service.put(call_within(REQUEST_TIMEOUT), put).await
    }

    /// # Errors
    /// The outer error if the node does not answer, the inner one if it returns an error.
    pub async fn try_get(&self, get: GetRequest) -> Result<Result<GetReply, RequestError>, RpcError> {
        self.service.get(call_within(REQUEST_TIMEOUT), get).await
    }

    /// # Errors
    /// The outer error if the node does not answer, the inner one if it refuses the whole request.
    pub async fn try_put_many(
        &self,
        puts: Vec<PutRequest>,
    ) -> Result<Result<Results<PutReply>, RequestError>, RpcError> {
        Ok(self.service.put_many(call_within(REQUEST_TIMEOUT), puts.into()).await?.map(|reply| reply.body))
    }

    /// # Errors
    /// As for [`DirectClient::try_put_many`].
    pub async fn try_get_many(
        &self,
        gets: Vec<GetRequest>,
    ) -> Result<Result<Results<GetReply>, RequestError>, RpcError> {
        Ok(self.service.get_many(call_within(REQUEST_TIMEOUT), gets.into()).await?.map(|reply| reply.body))
    }

    /// # Panics
    /// If the node does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn put_if(&self, put: PutRequest, condition: Condition) -> Result<PutReply, RequestError> {
        self.put(PutRequest { condition: Some(condition), ..put }).await
    }

    /// Returns the first page of the bucket's keys.
    ///
    /// # Panics
    /// If the node does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn keys(&self, bucket: BucketName) -> Result<Vec<Bytes>, RequestError> {
        let keys = KeysRequest::new(bucket);
        Ok(self.service.keys(call_within(REQUEST_TIMEOUT), keys).await.expect("the node answers")?.body.keys)
    }

    /// # Panics
    /// If the node does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn buckets(&self) -> Result<Vec<BucketName>, RequestError> {
        let reply = self.service.buckets(call_within(REQUEST_TIMEOUT), BucketsRequest::default()).await;
        Ok(reply.expect("the node answers")?.body)
    }
}

/// A put without a context and with default levels.
pub fn put_request(key: ObjectKey, value: &str, request: RequestId) -> PutRequest {
    PutRequest::new(key, Value::live(Bytes::copy_from_slice(value.as_bytes())), request)
}
