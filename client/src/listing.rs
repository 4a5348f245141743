//! The result of a listing, which may be incomplete, and the listing of buckets.

use std::future::IntoFuture;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::name::{BucketName, BucketType};
use starling_proto::data::{BucketsRequest, Listed};

use crate::client::Client;
use crate::connection::Connection;
use crate::error::Error;
use crate::router::Target;

/// What a listing has found, and whether it may lack acknowledged writes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing<T> {
    pub found: T,
    /// Unreachable members may hold acknowledged writes that the listing lacks. Such a listing fails instead, unless the
    /// request [allows it](crate::Keys::allow_incomplete), or the bucket's own write quorum is sloppy or less than a majority.
    /// A listing of several pages is complete only if no page has this flag.
    pub may_be_incomplete: bool,
}

impl<T> Listing<T> {
    pub(crate) fn new(listed: Listed<T>) -> Listing<T> {
        Listing { found: listed.body, may_be_incomplete: listed.options.may_be_incomplete }
    }
}

/// A listing of buckets. Set its options, and send it with `.await`.
#[must_use = "a request is sent when it is awaited"]
pub struct BucketListing {
    client: Client,
    request: BucketsRequest,
}

impl BucketListing {
    pub(crate) fn new(client: Client, bucket_type: BucketType) -> BucketListing {
        BucketListing { client, request: BucketsRequest { bucket_type, ..BucketsRequest::default() } }
    }

    /// See [`Keys::allow_incomplete`](crate::Keys::allow_incomplete).
    pub fn allow_incomplete(mut self) -> BucketListing {
        self.request.options.allow_incomplete = true;
        self
    }

    async fn send(self) -> Result<Listing<Vec<BucketName>>, Error> {
        let BucketListing { client, request } = self;
        let call = move |node: Connection, context| {
            let request = request.clone();
            async move { node.buckets(context, request).await }
        };
        let context = client.read_request(Target::AnyNode);
        Ok(Listing::new(client.router.call(&context, call).await?.answer))
    }
}

impl IntoFuture for BucketListing {
    type Output = Result<Listing<Vec<BucketName>>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}
