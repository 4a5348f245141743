//! This node's part of [secondary indexes](starling_core::index).

use std::collections::BTreeMap;

use bytes::Bytes;
use starling_core::index::{BucketIndexes, Catalog, EntryPage, IndexId, MAX_UNINDEXED, Source, Term, UnindexedEntries};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::pacing::Urgency;
use starling_core::range::Direction;
use starling_core::report::Refusal;
use starling_core::strict::Ballot;
use starling_core::token::PartitionCount;
use starling_proto::index::{MarkedEntries, NodeEntries, NodeEntriesOptions, ReadIndex, ReadRetained, RetainedPage};
use starling_storage::store::Retained;
use starling_storage::{IndexWork, Store, StoreError};

use super::LocalStore;
use super::listing::may_lack_keys;

/// A page of retained entries ends once it has looked at this many entries, of any partition.
const RETAINED_PER_PAGE: usize = 1024;

pub(super) struct OwnEntries {
    page: EntryPage,
    unindexed: EntryPage,
}

impl LocalStore {
    pub(crate) async fn index_page(&self, read: ReadIndex) -> Result<MarkedEntries, StoreError> {
        let (&ReadIndex { epoch, ref bucket, index, partition, .. }, catalog) = (&read, self.catalog());
        let Some(definition) = catalog.of(bucket).definitions.iter().find(|known| known.id == index) else {
            return Ok(NodeEntries::Unknown(catalog.of(bucket).clone()).into());
        };
        let bucket = &bucket.clone();
        // Check for missing keys before the read. Otherwise a rebuild that ends during the read would make incomplete
        // entries look complete (R8).
        let may_lack = |partition| may_lack_keys(self, bucket, partition);
        let may_lack_any = || self.rebuilding_count() > 0 || self.closed_partitions().into_iter().any(may_lack);
        let is_partial = partition.map_or_else(may_lack_any, may_lack);
        let found = self.batches.entries.get(self, read).await?;
        if let Source::Attributes(attributes) = &definition.source {
            self.check_fence(bucket, &attributes.key_prefix)?;
        }
        self.check_epoch(epoch)?;
        let Some(OwnEntries { page, unindexed }) = found else { return Ok(NodeEntries::Building.into()) };
        let body = if is_partial { NodeEntries::Partial(page) } else { NodeEntries::Complete(page) };
        Ok(MarkedEntries { body, options: NodeEntriesOptions { unindexed } })
    }

    pub(crate) async fn retained_page(
        &self,
        partitions: PartitionCount,
        read: ReadRetained,
    ) -> Result<RetainedPage, StoreError> {
        self.read_in(read.epoch, move |store| read_retained(store, partitions, &read)).await
    }

    /// Retains the entries of a peer's page whose keys are wanted. An unknown index is left to its build.
    pub(crate) async fn retain_entries(
        &self,
        entries: Vec<(IndexId, Bytes)>,
        urgency: Urgency,
        is_wanted: impl Fn(&ObjectKey) -> bool,
    ) -> Result<(), StoreError> {
        let catalog = self.catalog();
        let indexes = strict_indexes(&catalog);
        let mut work: BTreeMap<IndexId, Vec<_>> = BTreeMap::new();
        for (id, entry) in entries {
            let retained = indexes.get(&id).and_then(|bucket| decode_entry(bucket, &entry));
            if let Some(Retained { key, term, .. }) = retained.filter(|retained| is_wanted(&retained.key)) {
                work.entry(id).or_default().push((key, IndexWork::Retain(term)));
            }
        }
        for (id, work) in work {
            self.do_index_work(id, work, urgency).await?;
        }
        Ok(())
    }

    /// Stores those of the chosen definitions that are new to this node.
    pub(crate) async fn merge_catalog(&self, mut chosen: Vec<(BucketName, BucketIndexes)>) -> Result<(), StoreError> {
        let catalog = self.catalog();
        chosen.retain(|(bucket, indexes)| indexes > catalog.of(bucket));
        if chosen.is_empty() { Ok(()) } else { self.change(move |store| store.learn_indexes(&chosen)).await }
    }

    /// Gives the work to the writers, in batches that yield to requests. It is safe to repeat after an error.
    pub(crate) async fn do_index_work(
        &self,
        id: IndexId,
        work: Vec<(ObjectKey, IndexWork)>,
        urgency: Urgency,
    ) -> Result<(), StoreError> {
        let epoch = self.ring().ok_or(StoreError::Refused(Refusal::NotAMember))?.epoch();
        self.in_batches(urgency, work, |batch| self.index_many(epoch, id, batch)).await.into_iter().collect()
    }
}

/// None unless this node has built the index. A write can replace an entry with a marker, or a marker with an entry. So the
/// markers are read both before and after the entries.
///
/// Until an upgraded node has its markers, it marks all left-out values. If there are too many of them, the index
/// counts as not built, so that the other replicas answer.
pub(super) fn read_entries(store: &Store, read: &ReadIndex) -> Result<Option<OwnEntries>, StoreError> {
    let lacks_markers = store.lacks_markers(read.index);
    let markers = || {
        if read.bucket.properties().holds_items() {
            return Ok(Some(EntryPage::default()));
        }
        if lacks_markers {
            let left_out = store.read_index(read.index, &UnindexedEntries::left_out(), MAX_UNINDEXED)?;
            return Ok(left_out.filter(|page| !page.has_more).as_ref().map(UnindexedEntries::markers_for));
        }
        store.read_index(read.index, &UnindexedEntries::markers(), MAX_UNINDEXED)
    };
    let Some(before) = markers()? else { return Ok(None) };
    let Some(page) = store.read_index(read.index, &read.span, read.limit)? else { return Ok(None) };
    let Some(after) = markers()? else { return Ok(None) };
    Ok(Some(OwnEntries { page, unindexed: EntryPage::merge([&before, &after].into_iter(), Direction::Ascending) }))
}

fn read_retained(store: &Store, partitions: PartitionCount, read: &ReadRetained) -> Result<RetainedPage, StoreError> {
    let catalog = store.catalog();
    let indexes = strict_indexes(&catalog);
    let built = indexes.keys().copied().filter(|id| store.index_build(*id).is_some_and(|build| build.is_done()));
    let mut page = RetainedPage { built: built.collect(), ..RetainedPage::default() };
    let mut looked_at = 0;
    for (&id, &bucket) in indexes.range(read.after.as_ref().map_or(IndexId(0), |(id, _)| *id)..) {
        let encode = |retained: &Retained| (id, retained.term.entry(retained.key.key()));
        let after = read.after.as_ref().filter(|(of, _)| *of == id);
        let mut after = after.and_then(|(_, entry)| decode_entry(bucket, entry));
        loop {
            let mut found = store.retained_entries(bucket, id, after.as_ref())?;
            looked_at += found.len();
            page.entries.extend(found.iter().filter(|it| partitions.place(&it.key) == read.partition).map(encode));
            after = found.pop();
            let Some(last) = &after else { break };
            if looked_at >= RETAINED_PER_PAGE {
                return Ok(RetainedPage { next: Some(encode(last)), ..page });
            }
        }
    }
    Ok(page)
}

fn strict_indexes(catalog: &Catalog) -> BTreeMap<IndexId, &BucketName> {
    let strict = catalog.definitions().filter(|(bucket, _)| bucket.properties().uses_paxos());
    strict.map(|(bucket, index)| (index.id, bucket)).collect()
}

/// An entry in a message has no ballot.
fn decode_entry(bucket: &BucketName, entry: &Bytes) -> Option<Retained> {
    let (term, key) = Term::split_entry(entry)?;
    Some(Retained { key: ObjectKey::new(bucket.clone(), key).ok()?, term, ballot: Ballot::default() })
}
