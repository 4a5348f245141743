//! A scan by ascending key: requests the pages that the merge (`merge.rs`) needs, each from a primary of its partition.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use starling_core::name::ObjectKey;
use starling_core::token::Partition;
use starling_proto::scan::{ScanEntry, ScanPage, ScanPosition, key_after};
use tokio::task::JoinSet;

use super::merge::{Merge, WantedPage};
use super::{Entry, Scan, task_failed};
use crate::error::Error;
use crate::listing::Listing;

/// The bytes of keys and values in one page of every partition. The merge holds up to two pages of each.
const ROUND_BYTES: usize = 64 << 20;
/// About the memory of an entry without its key and values. It limits the number of entries in a page.
const ENTRY_BYTES: usize = 256;
/// The largest page, and the size of the opening page.
const MAX_PAGE_BYTES: usize = 512 << 10;

pub(super) fn batches(scan: Scan, after: Option<Bytes>) -> BoxStream<'static, Result<Listing<Vec<Entry>>, Error>> {
    let batches = |ordered| {
        stream::try_unfold(ordered, |mut ordered: Ordered| async move {
            Ok::<_, Error>(ordered.next_batch().await?.map(|batch| (batch, ordered)))
        })
    };
    stream::once(Ordered::open(scan, after)).map_ok(batches).try_flatten().boxed()
}

struct Ordered {
    /// Has the size of a page.
    scan: Scan,
    routes: BTreeMap<Partition, ObjectKey>,
    merge: Merge,
    /// Each task returns a run of the merge, and its next page.
    in_flight: JoinSet<Result<(usize, ScanPage), Error>>,
    /// Whether a page since the last batch may be incomplete.
    may_be_incomplete: bool,
}

impl Ordered {
    /// Begins with one page in storage order, so that a small bucket does not cost a request for each partition.
    async fn open(scan: Scan, after: Option<Bytes>) -> Result<Ordered, Error> {
        let first_key = after.as_deref().map(key_after).unwrap_or_default();
        let ScanPage { entries: mut known, next, options } =
            with_page_size(scan.clone(), MAX_PAGE_BYTES).send(None).await?;
        known.retain(|entry| entry.key >= first_key);
        let routes = next.as_ref().map(|next| scan.routes(next.partition..=scan.last())).unwrap_or_default();
        let start = |partition: &Partition| {
            let start = ScanPosition { partition: *partition, key: first_key.clone() };
            next.iter().cloned().fold(start, ScanPosition::max)
        };
        let merge = Merge::new(known, routes.keys().map(start));
        let page_bytes = (ROUND_BYTES / routes.len().max(1)).min(MAX_PAGE_BYTES);
        Ok(Ordered {
            scan: with_page_size(scan, page_bytes),
            routes,
            merge,
            in_flight: JoinSet::new(),
            may_be_incomplete: options.may_be_incomplete,
        })
    }

    async fn next_batch(&mut self) -> Result<Option<Listing<Vec<Entry>>>, Error> {
        loop {
            while let Some(arrived) = self.in_flight.try_join_next() {
                let (run, page) = arrived.map_err(task_failed)??;
                self.add(run, page);
            }
            let batch: Vec<ScanEntry> = self.merge.take_batch();
            while self.in_flight.len() < self.scan.at_once {
                let Some(wanted) = self.merge.next_wanted() else { break };
                self.request(wanted);
            }
            if !batch.is_empty() || self.may_be_incomplete {
                let may_be_incomplete = std::mem::take(&mut self.may_be_incomplete);
                return Ok(Some(Listing { found: batch.into_iter().map(Entry).collect(), may_be_incomplete }));
            }
            let Some(arrived) = self.in_flight.join_next().await else { return Ok(None) };
            let (run, page) = arrived.map_err(task_failed)??;
            self.add(run, page);
        }
    }

    fn add(&mut self, run: usize, page: ScanPage) {
        self.may_be_incomplete |= page.options.may_be_incomplete;
        self.merge.add(run, page);
    }

    fn request(&mut self, WantedPage { run, from, oversized_up_to }: WantedPage) {
        let (mut scan, route) = (self.scan.clone(), self.routes.get(&from.partition).cloned());
        scan.request.last = Some(from.partition);
        scan.request.from = from;
        scan.request.options.oversized_up_to = Some(oversized_up_to);
        self.in_flight.spawn(async move { Ok((run, scan.send(route).await?)) });
    }
}

/// The scan with pages that never exceed this size.
fn with_page_size(mut scan: Scan, bytes: usize) -> Scan {
    scan.request.bytes = bytes;
    scan.request.limit = scan.request.limit.min(bytes / ENTRY_BYTES);
    scan.request.options.oversized_up_to = Some(Bytes::new());
    scan
}
