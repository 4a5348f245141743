//! Scans: reading a whole bucket, a prefix or a range of partitions in large pages.
//!
//! Nodes store a bucket partition by partition, and by ascending key within each partition. [`Scan::page`] and
//! [`Scan::pages`] return the entries in this *storage order*. [`Scan::ordered`] merges the partitions in the client, and
//! returns the entries by ascending key.
//!
//! A scan is not a snapshot. It shows each key at most once. It shows every write that was acknowledged before the scan
//! began, or it fails. The exception is a page that says that it [may be incomplete](Page::may_be_incomplete).

mod cursor;
mod merge;
mod ordered;

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use starling_core::clock::Clock;
use starling_core::name::ObjectKey;
use starling_core::token::Partition;
use starling_proto::data::{PAGE_TIME, SiblingView};
use starling_proto::scan::{MAX_SCAN_KEYS, ScanEntry, ScanPage, ScanPosition, ScanRequest};
use tokio::task::{JoinError, JoinSet};

pub use self::cursor::{Cursor, InvalidCursor};
use crate::bucket::Bucket;
use crate::client::Client;
use crate::connection::Connection;
use crate::context::Context;
use crate::error::{ClientError, Error};
use crate::listing::Listing;
use crate::retry::Access;
use crate::router::Target;
use crate::tuple::{FromParts, InvalidTuple, split_key};

/// Default number of pages that [`Scan::ordered`] requests at once.
const DEFAULT_PAGES_AT_ONCE: usize = 8;

impl Bucket {
    /// Reads many keys in large pages, with or without their values.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::Error> {
    /// use futures::TryStreamExt as _;
    /// let mut pages = carts.scan().prefix("al").values().pages();
    /// while let Some(page) = pages.try_next().await? {
    ///     for cart in &page.entries {
    ///         println!("{:?} has {} siblings", cart.key(), cart.siblings().len());
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn scan(&self) -> Scan {
        let (client, request) = (self.client.clone(), ScanRequest::new(self.name.clone()));
        Scan { timeout: client.timeout, client, request, at_once: DEFAULT_PAGES_AT_ONCE }
    }
}

/// A scan of the live keys of a bucket. Set its options, and read it with [`Scan::page`], [`Scan::pages`] or
/// [`Scan::ordered`].
///
/// Keys need the permission `list`. Values, clocks and tombstones also need the permission `read`.
#[derive(Clone)]
#[must_use = "a scan reads nothing until its pages are requested"]
pub struct Scan {
    client: Client,
    request: ScanRequest,
    timeout: Duration,
    at_once: usize,
}

/// A page in storage order. It can be short, or even empty, and not be the last.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    pub entries: Vec<Entry>,
    /// Pass this to [`Scan::after`] to continue after this page. None after the last page.
    pub next: Option<Cursor>,
    /// Like [`Listing::may_be_incomplete`].
    pub may_be_incomplete: bool,
}

/// A key, with what the scan or the range has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry(pub(crate) ScanEntry);

impl Scan {
    /// Reads only keys with this prefix.
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Scan {
        self.request.prefix = prefix.into();
        self
    }

    /// Reads only these partitions, so that several workers can share a scan. Partitions are numbered from 0, and
    /// [`Client::layout`] has their count.
    pub fn partitions(mut self, partitions: RangeInclusive<u16>) -> Scan {
        self.request.from = self.request.from.max(ScanPosition::start_of(Partition(*partitions.start())));
        self.request.last = Some(Partition(*partitions.end()));
        self
    }

    /// Also returns the values of each key, with its context and its clock.
    pub fn values(self) -> Scan {
        self.values_only().clocks()
    }

    /// Like [`Scan::values`], but without contexts and clocks. This is faster, and suits a scan that writes nothing back.
    pub fn values_only(mut self) -> Scan {
        self.request.contents.values = true;
        self
    }

    /// Also returns the context and the clock of each key.
    pub fn clocks(mut self) -> Scan {
        self.request.contents.clocks = true;
        self
    }

    /// Also returns the keys that are deleted or have expired, until tombstone GC removes them.
    pub fn tombstones(mut self) -> Scan {
        self.request.contents.tombstones = true;
        self
    }

    /// Continues after the page that had this cursor as [`Page::next`]. Set the same prefix and partitions as for that page.
    pub fn after(mut self, cursor: Cursor) -> Scan {
        self.request.from = self.request.from.max(cursor.0);
        self
    }

    /// The maximum number of entries in a page, from 1 to [`MAX_SCAN_KEYS`].
    pub fn limit(mut self, limit: usize) -> Scan {
        self.request.limit = limit.clamp(1, MAX_SCAN_KEYS);
        self
    }

    /// See [`Keys::allow_incomplete`](crate::Keys::allow_incomplete).
    pub fn allow_incomplete(mut self) -> Scan {
        self.request.options.allow_incomplete = true;
        self
    }

    /// Shows only states that a majority of their primaries holds, as a get does. Use this for a copy that the change feed
    /// keeps current, because the feed has no event for a write that is lost with its only disk. Nodes of 0.1.5 ignore
    /// this option.
    pub fn wait_for_repair(mut self) -> Scan {
        self.request.options.wait_for_repair = true;
        self
    }

    /// How many pages [`Scan::ordered`] requests at once; at least 1.
    pub fn at_once(self, at_once: usize) -> Scan {
        Scan { at_once: at_once.max(1), ..self }
    }

    /// The time limit of each page, including retries.
    pub fn timeout(self, timeout: Duration) -> Scan {
        Scan { timeout, ..self }
    }

    /// Reads one page.
    ///
    /// # Errors
    /// [`Error`], of the kind [`Unsupported`](crate::ErrorKind::Unsupported) if the nodes are too old for scans.
    pub async fn page(self) -> Result<Page, Error> {
        let partition = self.request.from.partition;
        let route = self.routes(partition..=partition).remove(&partition);
        self.send(route).await.map(Page::new)
    }

    /// Reads all pages. The next page is fetched while the caller works on the current one. The stream ends after an error.
    pub fn pages(self) -> BoxStream<'static, Result<Page, Error>> {
        let routes = self.routes(self.request.from.partition..=self.last());
        let first = Some(self.request.from.clone());
        let pages = stream::try_unfold((self, routes, first, JoinSet::new()), |state| async move {
            let (scan, routes, first, mut ahead) = state;
            let fetch = |from: ScanPosition| scan.clone().page_of_primary(routes.get(&from.partition).cloned(), from);
            if let Some(first) = first {
                ahead.spawn(fetch(first));
            }
            let Some(page) = ahead.join_next().await else { return Ok(None) };
            let page = page.map_err(task_failed)??;
            if let Some(next) = page.next.clone() {
                ahead.spawn(fetch(next));
            }
            Ok(Some((Page::new(page), (scan, routes, None, ahead))))
        });
        pages.boxed()
    }

    /// Reads all entries by ascending key, in batches that are never empty. To resume, pass the last key that was read as
    /// `after`. The stream ends after an error.
    ///
    /// The first batch needs a page of every partition. The stream buffers up to 128 MiB of keys and values, and one
    /// further object of any size.
    pub fn ordered(self, after: Option<Bytes>) -> BoxStream<'static, Result<Vec<Entry>, Error>> {
        self.ordered_listing(after).map_ok(|batch| batch.found).try_filter(|entries| ready(!entries.is_empty())).boxed()
    }

    /// Like [`Scan::ordered`], and also returns whether the scan may be incomplete. If a batch has that flag, entries may be
    /// missing from that batch and from all later batches. A batch with the flag can be empty.
    pub fn ordered_listing(self, after: Option<Bytes>) -> BoxStream<'static, Result<Listing<Vec<Entry>>, Error>> {
        ordered::batches(self, after)
    }

    /// A page with values ends before the first partition that its node does not hold. Otherwise those values would cross the
    /// network twice.
    async fn page_of_primary(mut self, route: Option<ObjectKey>, from: ScanPosition) -> Result<ScanPage, Error> {
        let layout = self.client.layout();
        let primaries = |partition| layout.primaries(partition, layout.replicas_of(&self.request.bucket));
        let node =
            route.as_ref().filter(|_| self.request.contents.values).and_then(|_| primaries(from.partition).next());
        let foreign = node.and_then(|node| {
            let later = layout.partitions().all().skip(from.partition.0.into());
            later.take_while(|partition| *partition <= self.last()).find(|later| primaries(*later).all(|of| of != node))
        });
        self.request.from = from;
        self.request.last = foreign.map(|foreign| Partition(foreign.0 - 1)).or(self.request.last);
        let page = self.send(route).await?;
        Ok(ScanPage { next: page.next.or(foreign.map(ScanPosition::start_of)), ..page })
    }

    /// Sends the request to a primary of the key `route`, or to any node.
    async fn send(self, route: Option<ObjectKey>) -> Result<ScanPage, Error> {
        let Scan { client, request, timeout, .. } = self;
        let call = move |node: Connection, context| {
            let request = request.clone();
            async move { node.scan(context, request).await }
        };
        let mut context = client.request(route.map_or(Target::AnyNode, Target::Key), Access::Read, timeout);
        // Wait longer than for other requests, because another node would have to start the page from scratch.
        context.patience = context.patience.saturating_add(PAGE_TIME);
        Ok(client.router.call(&context, call).await?.answer)
    }

    fn last(&self) -> Partition {
        let of_ring = || self.client.layout().partitions().all().last().expect("a ring has partitions");
        self.request.last.unwrap_or_else(of_ring)
    }

    /// Some key of each of these partitions that the ring has. The router finds the primaries of a partition by a key.
    fn routes(&self, partitions: RangeInclusive<Partition>) -> BTreeMap<Partition, ObjectKey> {
        let layout = self.client.layout();
        let wanted = layout.partitions().all().filter(|partition| partitions.contains(partition)).count();
        let (mut routes, mut number) = (BTreeMap::new(), 0_u64);
        while routes.len() < wanted {
            let key = ObjectKey::new(self.request.bucket.clone(), number.to_string()).expect("a number is a valid key");
            let partition = layout.partition_of(&key);
            if partitions.contains(&partition) {
                routes.insert(partition, key);
            }
            number += 1;
        }
        routes
    }
}

impl Page {
    fn new(page: ScanPage) -> Page {
        Page {
            entries: page.entries.into_iter().map(Entry).collect(),
            next: page.next.map(Cursor),
            may_be_incomplete: page.options.may_be_incomplete,
        }
    }
}

impl Entry {
    pub fn key(&self) -> &Bytes {
        &self.0.key
    }

    /// The bytes after the first `/` of the key, for the bounds of a range. Empty if the key has no `/`.
    pub fn sort_key(&self) -> Bytes {
        let end_of_group = self.0.key.iter().position(|byte| *byte == b'/');
        end_of_group.map(|end| self.0.key.slice(end + 1..)).unwrap_or_default()
    }

    /// The parts of the key, as in `let (customer, number): (String, u64) = entry.parts()?`.
    ///
    /// # Errors
    /// As for [`split_key`].
    pub fn parts<T: FromParts>(&self) -> Result<T, InvalidTuple> {
        split_key(&self.0.key)
    }

    pub fn into_key(self) -> Bytes {
        self.0.key
    }

    /// The values of all siblings. Empty without [`Scan::values`].
    pub fn values(&self) -> impl Iterator<Item = &Bytes> {
        self.0.siblings.iter().map(|sibling| &sibling.value)
    }

    /// The values with their expiry times and metadata. Empty without [`Scan::values`].
    pub fn siblings(&self) -> &[SiblingView] {
        &self.0.siblings
    }

    /// The context for the next write of this key. None if only keys were asked for, or with [`Scan::values_only`].
    pub fn context(&self) -> Option<Context> {
        let expiry_times = self.0.siblings.iter().map(|sibling| sibling.expires);
        let longest_lived = expiry_times.max_by_key(|until| (until.is_none(), *until));
        self.0.context.clone().map(|bytes| Context::of_answer(bytes, longest_lived.flatten()))
    }

    /// The version vector of the key. None if only keys were asked for, or with [`Scan::values_only`].
    pub fn clock(&self) -> Option<&Clock> {
        self.0.clock.as_ref()
    }

    /// Whether the key was deleted or has expired. Only a scan with [`Scan::tombstones`] returns such keys.
    pub fn is_deleted(&self) -> bool {
        self.0.deleted
    }
}

/// Passes on the panic of a task that read ahead. A task is cancelled only when the runtime shuts down.
fn task_failed(error: JoinError) -> Error {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_cancelled) => ClientError::Unavailable { tried: Vec::new() }.into(),
    }
}
