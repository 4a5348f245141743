//! The calls that carry many keys.
//!
//! These calls take much longer than single calls, so they add nothing to the latencies by which single requests hedge.
//! Large messages go over the bulk connection, where they delay no single request.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use starling_core::fault::{self, Fault};
use starling_core::range::{Detail, Omit, SparsePage};
use starling_core::report::{Failure, Refusal};
use starling_proto::bulk::{MAX_BULK_BYTES, MAX_BULK_KEYS, Results};
use starling_proto::data::WithOptions;
use starling_proto::peer::{PeerClient, Read, ReadReply, Store};
use starling_proto::range::{ReadRange, ReadRangeOptions};
use starling_proto::trace::Trace;

use super::{Link, is_served, peer_failure, time_to_send};

/// A message with more bytes of values is large.
const LARGE_BYTES: usize = 64 << 10;
/// The size that is assumed for an object before it is read.
const USUAL_OBJECT_BYTES: usize = 1 << 10;
/// The same for a record without its values.
const USUAL_OUTLINE_BYTES: usize = 128;
/// The messages of one [`Link::store_many`] that are in flight at once.
const MESSAGES_AT_ONCE: usize = 4;

impl Link {
    /// Sends many objects for the peer to merge, and returns the result of each, as [`Link::store`] does. Works with any
    /// number of objects of any size. The timeout applies to each message.
    pub async fn store_many(&self, requests: Vec<Store>, trace: Trace, timeout: Duration) -> Results<(), Failure> {
        let stored = stream::iter(messages_of(requests)).map(|message| self.store_message(message, trace, timeout));
        stored.buffered(MESSAGES_AT_ONCE).concat().await
    }

    /// Reads the peer's copies of the first keys: at least one, and no more than fit into a reply.
    pub async fn read_many(
        &self,
        reads: Vec<Read>,
        trace: Trace,
        timeout: Duration,
    ) -> Result<Results<ReadReply, Failure>, Failure> {
        let link = self.link_for(reads.iter().filter(|read| !read.digest_only).count() * USUAL_OBJECT_BYTES);
        let call = |client: Arc<PeerClient>, context| async move { client.read_many(context, reads.into()).await };
        let replies = link.counted_call(trace, timeout, call, is_served).await?.map_err(peer_failure)?;
        Ok(replies.into_iter().map(|reply| reply.map_err(peer_failure)).collect())
    }

    /// The peer's records for a step of a range.
    pub async fn read_range(
        &self,
        read: ReadRange,
        omit: Omit,
        trace: Trace,
        timeout: Duration,
    ) -> Result<SparsePage, Failure> {
        let each = if read.detail == Detail::Object { USUAL_OBJECT_BYTES } else { USUAL_OUTLINE_BYTES };
        let link = self.link_for(read.limit.saturating_mul(each));
        let call = |client: Arc<PeerClient>, context| async move {
            let reply =
                client.read_range(context, WithOptions { body: read, options: ReadRangeOptions { omit } }).await?;
            Ok(reply.body.map(|sent| SparsePage { sent, omitted: reply.options.omitted }).into())
        };
        link.timed(&self.ranges, trace, timeout, call).await?.map_err(peer_failure)
    }

    async fn store_message(&self, message: Vec<Store>, trace: Trace, timeout: Duration) -> Results<(), Failure> {
        let count = message.len();
        match self.send_message(message, trace, timeout).await {
            Ok(_) if fault::is_on(Fault::AcknowledgeWholeBulk) => vec![Ok(()); count],
            Ok(results) if results.len() == count => results,
            // The peer may have stored the objects, as after a broken connection.
            Ok(_) => vec![Err(Failure::Disconnected); count],
            Err(failure) => vec![Err(failure); count],
        }
    }

    async fn send_message(
        &self,
        message: Vec<Store>,
        trace: Trace,
        timeout: Duration,
    ) -> Result<Results<(), Failure>, Failure> {
        let bytes: usize = message.iter().map(|store| store.object.weight()).sum();
        let link = self.link_for(bytes);
        let link = match message.as_slice() {
            [only] => link.carrier_of(&only.key, &only.object).ok_or(Failure::Refused(Refusal::TooLarge))?,
            _ => link,
        };
        let call = |client: Arc<PeerClient>, context| async move { client.store_many(context, message.into()).await };
        let stored = link.counted_call(trace, timeout + time_to_send(bytes), call, is_served).await?;
        Ok(stored.map_err(peer_failure)?.into_iter().map(|stored| stored.map_err(peer_failure)).collect())
    }

    /// The connection for a bulk call with this many bytes of values.
    pub fn link_for(&self, bytes: usize) -> &Link {
        self.bulk.as_deref().filter(|bulk| bytes > LARGE_BYTES && bulk.is_connected()).unwrap_or(self)
    }
}

/// Divides objects into messages within the limits of a bulk, in their order. An object above the limit travels alone.
fn messages_of(requests: Vec<Store>) -> Vec<Vec<Store>> {
    let (mut messages, mut bytes, count) = (Vec::<Vec<Store>>::new(), 0, requests.len());
    for (index, request) in requests.into_iter().enumerate() {
        let size = request.object.weight();
        if messages.last().is_none_or(|last| last.len() == MAX_BULK_KEYS || bytes + size > MAX_BULK_BYTES) {
            let expected = (count - index).min(MAX_BULK_KEYS).min(MAX_BULK_BYTES / size.max(1));
            messages.push(Vec::with_capacity(expected));
            bytes = 0;
        }
        bytes += size;
        messages.last_mut().expect("a message was begun").push(request);
    }
    messages
}
