//! Read-modify-write of plain and strict keys.

use std::time::{Duration, Instant};

use bytes::Bytes;
use starling_core::backoff::Backoff;
use starling_core::metadata::{CONTENT_ENCODING, CONTENT_TYPE};
use starling_proto::deadline_in;

use crate::error::invalid;
use crate::{Bucket, ClientError, Error, ErrorKind, Fetched, Metadata, Stored};

/// The pauses after the conflicts of an update.
pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(4), Duration::from_millis(250));

impl Bucket {
    /// Replaces the value of a key with the result of `change`, and keeps its metadata and expiry time. If another
    /// client writes in between, `change` is called again with the new value.
    ///
    /// Of the updates that have read the same value, at most one succeeds, as with [`Put::if_absent`](crate::Put::if_absent).
    /// For a sloppy quorum, call this method on [`Bucket::sloppy`].
    ///
    /// # Errors
    /// [`ErrorKind::UnresolvedSiblings`] if the key has several values; [`Bucket::update_siblings`] can merge them.
    /// [`ErrorKind::ConditionNotMet`] if other writers were faster until the client's timeout. [`ErrorKind::ConcurrentWrite`]
    /// if the result is stored beside that of another writer, so that calling `change` again would apply it twice.
    /// [`ErrorKind::Invalid`] for counters, sets, maps and locks. Otherwise the errors of a get and a put.
    pub async fn update<V: Into<Bytes>>(
        &self,
        key: impl Into<Bytes>,
        mut change: impl FnMut(Option<&Bytes>) -> V,
    ) -> Result<Stored, Error> {
        self.read_modify_write(key.into(), Metadata::default(), move |read| match read.siblings().len() {
            0 | 1 => Ok(change(read.values().next()).into()),
            siblings => Err(Error::unresolved_siblings(siblings)),
        })
        .await
    }

    /// Like [`Bucket::update`], but `change` gets the whole read, and its result replaces all siblings.
    ///
    /// The new value has the latest expiry time of the siblings, and the content type and encoding of the newest sibling.
    /// The other metadata fields are merged, and the newest value of each field wins.
    ///
    /// # Errors
    /// As for [`Bucket::update`], except that siblings are not an error.
    pub async fn update_siblings<V: Into<Bytes>>(
        &self,
        key: impl Into<Bytes>,
        mut change: impl FnMut(&Fetched) -> V,
    ) -> Result<Stored, Error> {
        self.read_modify_write(key.into(), Metadata::default(), move |read| Ok(change(read).into())).await
    }

    /// The fields of `added` replace those of the old value.
    pub(crate) async fn read_modify_write(
        &self,
        key: Bytes,
        added: Metadata,
        mut change: impl FnMut(&Fetched) -> Result<Bytes, Error>,
    ) -> Result<Stored, Error> {
        let bucket_type = self.name.bucket_type();
        if !(bucket_type.properties().has_opaque_values() || bucket_type.properties().holds_items()) {
            return Err(
                invalid(format!("`update` needs a plain or a strict bucket: use `Client::{bucket_type}`")).into()
            );
        }
        let (retry_until, mut backoff) = (deadline_in(self.client.timeout), BACKOFF);
        loop {
            let read = self.get(key.clone()).send().await?;
            let put = self.put(key.clone(), change(&read)?).metadata(merged_metadata(&read, &added)?);
            match put.keep_ttl().if_unchanged(read.context()).send().await {
                Err(error) if error.kind() == ErrorKind::ConditionNotMet && Instant::now() < retry_until => {}
                result => return result,
            }
            tokio::time::sleep(backoff.advance().mul_f64(rand::random())).await;
        }
    }
}

fn merged_metadata(read: &Fetched, added: &Metadata) -> Result<Metadata, ClientError> {
    let siblings = read.siblings().iter().enumerate();
    let mut oldest_first: Vec<_> = siblings.map(|(index, sibling)| (sibling.stamp, read.metadata(index))).collect();
    oldest_first.sort_by_key(|(stamp, _)| *stamp);
    let (_, newest) = oldest_first.pop().unwrap_or_default();
    let older = oldest_first.iter().flat_map(|(_, metadata)| metadata.fields());
    let inherited = older.filter(|(name, _)| !matches!(*name, CONTENT_TYPE | CONTENT_ENCODING));
    Metadata::new(inherited.chain(newest.fields()).chain(added.fields())).map_err(invalid)
}
