//! Reads of several keys at one instant.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::name::ObjectKey;
use starling_core::options::NoOptions;
use starling_proto::transaction::SnapshotRequest;

use super::target_of;
use crate::client::object_key;
use crate::connection::Connection;
use crate::retry::Access;
use crate::router::{Hedging, Reply};
use crate::{Bucket, Client, ClientError, Error, Fetched};

impl Client {
    /// Reads distinct strict keys at one instant, within the limits of a [`Transaction`](crate::Transaction). The results
    /// have the order of the keys. Each result has a context, even if its key is missing.
    ///
    /// ```no_run
    /// # async fn example(client: starling_client::Client) -> Result<(), starling_client::Error> {
    /// let stock = client.strict("stock")?;
    /// for article in client.snapshot([(&stock, "figs"), (&stock, "tea")]).await? {
    ///     println!("{:?}", article.values().next());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn snapshot<'a, K: Into<Bytes>>(&self, keys: impl IntoIterator<Item = (&'a Bucket, K)>) -> Snapshot {
        let keys = keys.into_iter().map(|(bucket, key)| object_key(&bucket.name, key.into())).collect();
        Snapshot { client: self.clone(), keys }
    }

    /// Like [`Client::snapshot`], for keys that include their buckets.
    pub fn snapshot_of(&self, keys: impl IntoIterator<Item = ObjectKey>) -> Snapshot {
        Snapshot { client: self.clone(), keys: Ok(keys.into_iter().collect()) }
    }
}

/// A read of several keys. Send it with `.await`.
#[must_use = "a request is sent when it is awaited"]
pub struct Snapshot {
    pub(super) client: Client,
    pub(super) keys: Result<Vec<ObjectKey>, ClientError>,
}

impl Snapshot {
    /// The time limit of the request, including retries.
    pub fn timeout(mut self, timeout: Duration) -> Snapshot {
        self.client.timeout = timeout;
        self
    }

    /// Sends the request, as `.await` does.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) beyond the limits. Otherwise the errors of a strict get.
    pub async fn send(self) -> Result<Vec<Fetched>, Error> {
        let (client, keys) = (self.client, self.keys?);
        let mut request = client.request(target_of(keys.iter())?, Access::Read, client.timeout);
        request.hedging = Hedging::Waiting { bytes: 0 };
        let call = |node: Connection, context| {
            let asked = SnapshotRequest { keys: keys.clone(), options: NoOptions {} };
            async move { node.snapshot(context, asked).await }
        };
        let Reply { answer, via, .. } = client.router.call(&request, call).await?;
        if answer.body.len() != keys.len() {
            let reason = format!("sent {} results for {} keys", answer.body.len(), keys.len());
            return Err(ClientError::Internal { address: via, reason }.into());
        }
        Ok(answer.body.into_iter().map(|reply| Fetched::new(reply, via.clone())).collect())
    }
}

impl IntoFuture for Snapshot {
    type Output = Result<Vec<Fetched>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}
