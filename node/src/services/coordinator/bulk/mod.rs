//! Gets and puts of many keys at once.

use std::sync::Arc;

use futures::future::join_all;
use starling_proto::bulk::Results;
use starling_proto::data::{GetRequest, PutReply, PutRequest, RequestError};

use crate::services::coordinator::get::Found;
use crate::services::coordinator::{Coordinator, Request};

impl Coordinator {
    /// Carries out the gets of a client. Returns the results of the first gets: at least one, and no more than fit into
    /// a reply.
    ///
    /// # Errors
    /// The request exceeds a limit, or the node is overloaded.
    pub async fn get_many(
        self: Arc<Self>,
        request: Request,
        gets: Vec<GetRequest>,
    ) -> Result<Results<Found>, RequestError> {
        Ok(join_all(gets.into_iter().map(|get| Arc::clone(&self).get(request.clone(), get))).await)
    }

    /// Carries out the puts and deletes of a client, and returns the result of each.
    ///
    /// # Errors
    /// The request exceeds a limit or names a key twice, or the node is overloaded. Nothing was done then.
    pub async fn put_many(
        self: Arc<Self>,
        request: Request,
        puts: Vec<PutRequest>,
    ) -> Result<Results<PutReply>, RequestError> {
        Ok(join_all(puts.into_iter().map(|put| Arc::clone(&self).put(request.clone(), put, None))).await)
    }
}
