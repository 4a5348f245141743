//! The operations on a bucket.

use bytes::Bytes;
use starling_core::name::BucketName;
use starling_core::quorum::Level;

use crate::client::Client;
use crate::get::Get;
use crate::keys::Keys;
use crate::many::Many;
use crate::put::{Delete, Put};

/// A bucket of a cluster: a namespace for keys, with settings of its own.
///
/// Each method returns a request. Set its options, and send it with `.await`.
#[derive(Clone)]
pub struct Bucket {
    pub(crate) client: Client,
    pub(crate) name: BucketName,
    /// The `pr` or `pw` with which each request begins.
    pub(crate) primaries: Level,
}

impl Bucket {
    pub fn name(&self) -> &BucketName {
        &self.name
    }

    /// The same bucket, with a [sloppy quorum](Put::sloppy) for all its gets, writes, ranges and [updates](Bucket::update).
    /// The settings of the bucket do not change.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::Error> {
    /// carts.sloppy().update_siblings("alice", |cart| cart.values().flatten().copied().collect::<Vec<u8>>()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn sloppy(&self) -> Bucket {
        Bucket { primaries: Level::SLOPPY, ..self.clone() }
    }

    /// Reads a key. The result has all siblings, and the context for the next write. With the default quorums, it has every
    /// write that was acknowledged before the read began, and no later read returns an older state.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::ClientError> {
    /// let cart = carts.get("alice").await?;
    /// for value in cart.values() {
    ///     println!("{} bytes", value.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn get(&self, key: impl Into<Bytes>) -> Get {
        Get::new(self.clone(), key.into())
    }

    /// Writes a value. With the context of a read, it replaces what that read returned. Without one, it adds a sibling.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::ClientError> {
    /// let cart = carts.get("alice").await?;
    /// carts.put("alice", "3 apples").context(cart.context()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Put {
        Put::new(self.clone(), key.into(), value.into())
    }

    /// Reads many keys, with few calls to each node. The results have the order of the keys.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::ClientError> {
    /// for cart in carts.get_many(["alice", "bob"]).await {
    ///     println!("{} siblings", cart?.siblings().len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn get_many<K: Into<Bytes>>(&self, keys: impl IntoIterator<Item = K>) -> Many<'_, Get> {
        let gets: Vec<Get> = keys.into_iter().map(|key| self.get(key)).collect();
        gets.into()
    }

    /// Writes many values, with few calls to each node. Each is a [`Bucket::put`] of its own, so some can succeed while
    /// others fail. Several values for one key are written in their order.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::ClientError> {
    /// use std::time::Duration;
    /// let carts = carts.put_many([("alice", "3 apples"), ("bob", "beans")]);
    /// for stored in carts.each(|put| put.ttl(Duration::from_secs(3600))).await {
    ///     println!("{} siblings", stored?.siblings());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn put_many<K: Into<Bytes>, V: Into<Bytes>>(&self, entries: impl IntoIterator<Item = (K, V)>) -> Many<'_, Put> {
        let puts: Vec<Put> = entries.into_iter().map(|(key, value)| self.put(key, value)).collect();
        puts.into()
    }

    /// Deletes a key. With the context of a read, it deletes what that read returned. Without one, the node reads first
    /// and deletes what it finds.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::ClientError> {
    /// carts.delete("alice").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn delete(&self, key: impl Into<Bytes>) -> Delete {
        Delete::new(self.clone(), key.into())
    }

    /// Lists keys in ascending order, one page at a time.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::ClientError> {
    /// let mut page = carts.keys().prefix("al").await?;
    /// while let Some(next) = page.next.take() {
    ///     page = carts.keys().prefix("al").after(next).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn keys(&self) -> Keys {
        Keys::new(self.clone())
    }
}
