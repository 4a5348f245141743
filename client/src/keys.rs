//! Listings of keys.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use starling_proto::data::{KeysPage, KeysRequest, MAX_PAGE, PAGE_TIME};

use crate::bucket::Bucket;
use crate::client::Client;
use crate::connection::Connection;
use crate::error::{ClientError, Error};
use crate::listing::Listing;
use crate::retry::Access;
use crate::router::Target;

/// A page of a listing of keys. Set its options, and send it with `.await`.
///
/// After many deletions a page can be short, or even empty, and not be the last: there are more keys as long as
/// [`KeysPage::next`] is set. A page that may lack acknowledged keys fails with [`ClientError::Incomplete`]. The
/// exceptions have the flag [`Listing::may_be_incomplete`], which [`Keys::listing`] returns.
#[must_use = "a request is sent when it is awaited"]
pub struct Keys {
    client: Client,
    request: KeysRequest,
    timeout: Duration,
}

impl Keys {
    pub(crate) fn new(Bucket { client, name, .. }: Bucket) -> Keys {
        Keys { timeout: client.timeout, client, request: KeysRequest::new(name) }
    }

    /// Lists only keys with this prefix.
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Keys {
        self.request.prefix = prefix.into();
        self
    }

    /// Lists only keys after this one. To continue a listing, pass [`KeysPage::next`] of the last page.
    pub fn after(mut self, after: impl Into<Bytes>) -> Keys {
        self.request.after = Some(after.into());
        self
    }

    /// The maximum number of keys in the page, up to [`MAX_PAGE`].
    pub fn limit(mut self, limit: usize) -> Keys {
        self.request.limit = limit.min(MAX_PAGE);
        self
    }

    /// Accepts a page that [may be incomplete](Listing::may_be_incomplete), instead of failing with
    /// [`ClientError::Incomplete`]. Each partition still needs a majority of its primaries.
    pub fn allow_incomplete(mut self) -> Keys {
        self.request.options.allow_incomplete = true;
        self
    }

    /// The time limit of this page, including retries.
    pub fn timeout(mut self, timeout: Duration) -> Keys {
        self.timeout = timeout;
        self
    }

    /// Sends the request, as `.await` does.
    ///
    /// # Errors
    /// [`Error`], which distinguishes more kinds of failure than the [`ClientError`] that `.await` returns.
    pub async fn send(self) -> Result<KeysPage, Error> {
        self.listing().await.map(|listing| listing.found)
    }

    /// Sends the request, and also returns whether the page may be incomplete.
    ///
    /// # Errors
    /// Like [`Keys::send`].
    pub async fn listing(self) -> Result<Listing<KeysPage>, Error> {
        let (client, keys) = (self.client, self.request);
        let call = move |node: Connection, context| {
            let keys = keys.clone();
            async move { node.keys(context, keys).await }
        };
        let mut context = client.request(Target::AnyNode, Access::Read, self.timeout);
        // Wait longer than for other requests, because another node would have to start the page from scratch.
        context.patience = context.patience.saturating_add(PAGE_TIME);
        Ok(Listing::new(client.router.call(&context, call).await?.answer))
    }
}

impl IntoFuture for Keys {
    type Output = Result<KeysPage, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().map_err(Error::into_details).boxed()
    }
}
