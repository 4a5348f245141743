//! Read-modify-write of plain and strict keys.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use starling_core::backoff::Backoff;
use starling_core::metadata::{CONTENT_ENCODING, CONTENT_TYPE, INDEX_PREFIX, LINK};
use starling_proto::deadline_in;

use crate::error::invalid;
use crate::json::is_json_type;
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
    /// It has the links and the index entries of all siblings. Of each other metadata field, the newest value wins.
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

    /// `added` is as for [`merged_metadata`].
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

/// The metadata of a value that replaces `read`. The fields of `added` win, but one JSON type does not replace another.
pub(crate) fn merged_metadata(read: &Fetched, added: &Metadata) -> Result<Metadata, ClientError> {
    let siblings = read.siblings().iter().enumerate();
    let mut oldest_first: Vec<_> = siblings.map(|(index, sibling)| (sibling.stamp, read.metadata(index))).collect();
    oldest_first.sort_by_key(|(stamp, _)| *stamp);
    let (_, newest) = oldest_first.pop().unwrap_or_default();
    let older = oldest_first.iter().flat_map(|(_, metadata)| metadata.fields());
    let inherited = older.filter(|(name, _)| !matches!(*name, CONTENT_TYPE | CONTENT_ENCODING));
    let mut fields: BTreeMap<&str, String> = BTreeMap::new();
    for (name, text) in inherited.chain(newest.fields()) {
        let earlier = fields.get(name).filter(|_| name == LINK || name.starts_with(INDEX_PREFIX));
        let merged = earlier.map_or_else(|| text.to_owned(), |earlier| union(earlier, text));
        fields.insert(name, merged);
    }
    let keeps_type = is_json_type(newest.content_type()) && is_json_type(added.content_type());
    let added = added.fields().filter(|(name, _)| !keeps_type || *name != CONTENT_TYPE);
    fields.extend(added.map(|(name, text)| (name, text.to_owned())));
    Metadata::new(fields).map_err(invalid)
}

/// A query finds a key by the terms of all its siblings, so the merged value needs the items of both lists.
fn union(earlier: &str, later: &str) -> String {
    let items = || earlier.split(", ");
    let new = later.split(", ").filter(|item| !items().any(|known| known == *item));
    items().chain(new).collect::<Vec<_>>().join(", ")
}
