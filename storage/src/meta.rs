//! What a node knows about itself, its peers and the ring, in [`Space::Meta`].
//!
//! | key | value |
//! | --- | --- |
//! | `identity`, `run`, `retired`, `successor` | this directory; the format of `identity` is the [`StoreFormat`] |
//! | `restored-log`, `left-out` | the layout log that the directory's successor begins with, and the partitions that it must not take over |
//! | `peer-run/`, `forked/` + directory | the last known start of another directory, and the directories that were copied |
//! | `runs`, `commits/` + slot | where the last runs of this directory began, and its count of commits (`commit_count.rs`) |
//! | `watermarks` | how far the directories of peers and of linked regions have come |
//! | `addresses` | where the members were last reached |
//! | `layout/` + 1 | the first layout, with which the layout log begins |
//! | `decree/` + epoch, `vote/` + epoch | further entries of the log, and this node's vote on the next one |
//! | `staged`, `copied`, `pull/` + partition + source, `breadths` | how far this node is with a change of the ring |
//! | `filling/` + partition | the rebuild of a partition, and with which primaries it was compared |
//! | `bound/`, `rounds-over/`, `last-round/` + partition | tombstone GC |
//! | `ballot-ceiling`, `losses` | strict keys: the upper limit of all promises, and the closed partitions |
//! | `transactions` | present once a record has had the state of a transaction |
//! | `tables` | present once the store has had a record of the table catalog |
//! | `settings/` + bucket | the settings of a bucket; the name of a typed bucket follows its type and a zero byte |
//! | `indexes/` + type + `/` + bucket, `build/` + index id | the index catalog, and the state of each index (`store/catalog.rs`) |
//! | `terms` | the version of the index entries, and the last run that has kept them in this version (`store/renewal.rs`) |
//! | `table/` + name | the copy of a table's entry (`store/tables.rs`) |
//! | `requests/` + chunk | the hashes of recent requests, after a clean stop (`store/request_memory.rs`) |
//! | `receipt/` + request id + timestamp | a receipt that its key has dropped (`receipt_log.rs`) |
//! | `cut` | the last cut that this node knows of (`store/cut.rs`) |
//! | `features` | the feature bits that all members have |
//! | `feeds`, `change-ledger`, `change/` + position | the change log (`change_log.rs`) |
//! | `compared/` + origin | the last complete comparison with another region (`store/regions.rs`) |
//! | `shipped/` + origin | the position up to which the change log is shipped to another region (`store/regions.rs`) |
//! | `trees` | format 1 if the saved sums of the hash trees are current, and 2 if they are outdated |
//!
//! Numbers in keys are big-endian. Each value begins with a format byte.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use starling_core::change::Change;
use starling_core::codec;
use starling_core::cut::Cut;
use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::index::{BucketIndexes, Catalog, IndexId};
use starling_core::layout::{Layout, LayoutVersion, MAX_LAYOUT_BYTES};
use starling_core::name::BucketName;
use starling_core::paxos::Vote;
use starling_core::rebuild::Rebuild;
use starling_core::ring::{Epoch, LogDecree, LogEntry, Ring};
use starling_core::rollback::{RunChain, Witnessed};
use starling_core::settings::{Registers, Settings};
use starling_core::strict::{Ballot, Losses};
use starling_core::table_fence::TableCopy;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, GcPromise, RoundId};
use starling_core::transition::Pull;
use starling_core::tree::ReplicationClass;

use crate::compat::StoreFormat;
use crate::directory::Identity;
use crate::engine::{Batch, Engine, EngineError, Space};
use crate::key_range::KeyRange;
use crate::store::{Build, Pulled};

const FORMAT: u8 = 1;
const SUMS_OUTDATED: u8 = 2;
const IDENTITY: &[u8] = b"identity";
const RUN: &[u8] = b"run";
const RUN_CHAIN: &[u8] = b"runs";
const COMMIT_SLOT: &[u8] = b"commits/";
const WITNESSED: &[u8] = b"watermarks";
const RETIRED: &[u8] = b"retired";
const SUCCESSOR: &[u8] = b"successor";
const RESTORED_LOG: &[u8] = b"restored-log";
const LEFT_OUT: &[u8] = b"left-out";
const PEER_RUN: &[u8] = b"peer-run/";
const FORKED: &[u8] = b"forked/";
const ADDRESSES: &[u8] = b"addresses";
const LAYOUT: &[u8] = b"layout/";
const DECREE: &[u8] = b"decree/";
const VOTE: &[u8] = b"vote/";
const STAGED: &[u8] = b"staged";
const COPIED: &[u8] = b"copied";
const PULL: &[u8] = b"pull/";
const REPLICATION_CLASSES: &[u8] = b"breadths";
const REBUILD: &[u8] = b"filling/";
const GC_PROMISE: &[u8] = b"bound/";
const ROUNDS_OVER: &[u8] = b"rounds-over/";
const ENDED_ROUND: &[u8] = b"last-round/";
const BALLOT_CEILING: &[u8] = b"ballot-ceiling";
const LOSSES: &[u8] = b"losses";
const TRANSACTIONS: &[u8] = b"transactions";
const TABLES: &[u8] = b"tables";
const TABLE: &[u8] = b"table/";
const FEATURES: &[u8] = b"features";
const CUT: &[u8] = b"cut";
const SETTINGS: &[u8] = b"settings/";
const INDEXES: &[u8] = b"indexes/";
const BUILD: &[u8] = b"build/";
const TERMS: &[u8] = b"terms";
const TREES: &[u8] = b"trees";

/// A vote can contain a layout, and little else.
const MAX_VALUE_BYTES: usize = MAX_LAYOUT_BYTES + (1 << 16);

/// One start of this directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnRun {
    pub counter: u64,
    pub nonce: u64,
    pub stopped_cleanly: bool,
    /// All runs from this run number up to the previous run have stopped cleanly, and peers have confirmed each
    /// start in between. So the counters of these runs can be continued.
    pub clean_since: u64,
}

impl OwnRun {
    /// The run that begins now. `drawn` is random.
    pub fn next(previous: Option<OwnRun>, drawn: u32) -> OwnRun {
        let nonce = Run::nonce_after(previous.map(|previous| previous.nonce), drawn);
        let counter = previous.map_or(1, |previous| previous.counter + 1);
        let clean_since = match previous {
            Some(previous) if previous.stopped_cleanly => previous.clean_since,
            _ => counter,
        };
        OwnRun { counter, nonce, stopped_cleanly: false, clean_since }
    }
}

/// The owner of the store. It reveals a store that was moved into another data directory.
pub(crate) fn read_identity(engine: &dyn Engine) -> Result<Option<(NodeId, DirectoryId)>, EngineError> {
    let decode_owner = |entry: Bytes| split_format(&entry, StoreFormat::after).and_then(|(_, body)| decode_body(body));
    engine.get(Space::Meta, IDENTITY)?.map(decode_owner).transpose()
}

/// The format in which the store's identity has to be written from now on.
pub(crate) fn read_store_format(engine: &dyn Engine) -> Result<StoreFormat, EngineError> {
    let Some(entry) = engine.get(Space::Meta, IDENTITY)? else { return Ok(StoreFormat::default()) };
    Ok(split_format(&entry, StoreFormat::after)?.0)
}

pub(crate) fn write_identity(batch: &mut Batch, format: StoreFormat, owner: &Identity) {
    batch.put(Space::Meta, IDENTITY, codec::encode(&(format.0, owner.node, owner.directory)));
}

pub(crate) fn read_run(engine: &dyn Engine) -> Result<Option<OwnRun>, EngineError> {
    read(engine, RUN)
}

pub(crate) fn write_run(batch: &mut Batch, run: &OwnRun) {
    write(batch, RUN, run);
}

pub(crate) fn read_run_chain(engine: &dyn Engine) -> Result<RunChain, EngineError> {
    Ok(read(engine, RUN_CHAIN)?.unwrap_or_default())
}

pub(crate) fn write_run_chain(batch: &mut Batch, chain: &RunChain) {
    write(batch, RUN_CHAIN, chain);
}

pub(crate) fn read_commit_slots(engine: &dyn Engine) -> Result<BTreeMap<usize, u64>, EngineError> {
    read_all::<(usize, u64), _>(engine, COMMIT_SLOT)
}

pub(crate) fn write_commit_slot(batch: &mut Batch, slot: usize, commits: u64) {
    write(batch, &numbered(COMMIT_SLOT, slot as u64), &(slot, commits));
}

pub(crate) fn read_witnessed(engine: &dyn Engine) -> Result<Witnessed, EngineError> {
    Ok(read(engine, WITNESSED)?.unwrap_or_default())
}

pub(crate) fn write_witnessed(batch: &mut Batch, witnessed: &Witnessed) {
    write(batch, WITNESSED, witnessed);
}

/// Why this directory must never serve again.
pub(crate) fn read_retired(engine: &dyn Engine) -> Result<Option<String>, EngineError> {
    read(engine, RETIRED)
}

pub(crate) fn is_retirement(key: &[u8]) -> bool {
    key == RETIRED
}

pub(crate) fn write_retired(batch: &mut Batch, reason: &str) {
    write(batch, RETIRED, &reason);
}

/// The directory that will replace this one.
pub(crate) fn read_successor(engine: &dyn Engine) -> Result<Option<DirectoryId>, EngineError> {
    read(engine, SUCCESSOR)
}

pub(crate) fn write_successor(batch: &mut Batch, directory: DirectoryId) {
    write(batch, SUCCESSOR, &directory);
}

/// The layout log of the cluster in which the copies of all members continue.
pub(crate) fn read_restored_log(engine: &dyn Engine) -> Result<Option<Vec<LogEntry>>, EngineError> {
    read(engine, RESTORED_LOG)
}

pub(crate) fn write_restored_log(batch: &mut Batch, log: &[LogEntry]) {
    write(batch, RESTORED_LOG, &log);
}

/// Partitions whose objects the successor of this directory must not get.
pub(crate) fn read_left_out(engine: &dyn Engine) -> Result<BTreeSet<Partition>, EngineError> {
    Ok(read(engine, LEFT_OUT)?.unwrap_or_default())
}

pub(crate) fn write_left_out(batch: &mut Batch, partitions: &BTreeSet<Partition>) {
    write(batch, LEFT_OUT, partitions);
}

/// Notes that the saved sums of the hash trees match their leaves.
pub(crate) fn write_sums_saved(batch: &mut Batch) {
    write(batch, TREES, &());
}

pub(crate) fn write_sums_outdated(batch: &mut Batch) {
    batch.put(Space::Meta, TREES, vec![SUMS_OUTDATED]);
}

pub(crate) fn read_sums_saved(engine: &dyn Engine) -> Result<bool, EngineError> {
    Ok(engine.get(Space::Meta, TREES)?.is_some_and(|note| *note == [FORMAT]))
}

pub(crate) fn read_peer_runs(engine: &dyn Engine) -> Result<BTreeMap<DirectoryId, Run>, EngineError> {
    let runs: Vec<Run> = read_all(engine, PEER_RUN)?;
    Ok(runs.into_iter().map(|run| (run.directory, run)).collect())
}

pub(crate) fn write_peer_run(batch: &mut Batch, run: &Run) {
    write(batch, &numbered(PEER_RUN, run.directory.0), run);
}

/// Directories that were copied, and whose original and copy have both been started.
pub(crate) fn read_forked(engine: &dyn Engine) -> Result<BTreeSet<DirectoryId>, EngineError> {
    read_all(engine, FORKED)
}

pub(crate) fn write_forked(batch: &mut Batch, directory: DirectoryId) {
    write(batch, &numbered(FORKED, directory.0), &directory);
}

pub(crate) fn read_addresses(engine: &dyn Engine) -> Result<BTreeMap<NodeId, SocketAddr>, EngineError> {
    Ok(read(engine, ADDRESSES)?.unwrap_or_default())
}

pub(crate) fn write_addresses(batch: &mut Batch, addresses: &BTreeMap<NodeId, SocketAddr>) {
    write(batch, ADDRESSES, addresses);
}

pub(crate) fn read_first_layout(engine: &dyn Engine) -> Result<Option<Layout>, EngineError> {
    read(engine, &numbered(LAYOUT, 1))
}

pub(crate) fn write_first_layout(batch: &mut Batch, layout: &Layout) {
    write(batch, &numbered(LAYOUT, 1), layout);
}

/// Writes the whole layout log into a store that has none yet, together with the rebuild that the store begins with.
pub(crate) fn write_log(batch: &mut Batch, first: &Layout, rest: &[LogEntry], rebuild: &Rebuild) {
    write_first_layout(batch, first);
    rest.iter().for_each(|entry| write_entry(batch, entry));
    rebuild.partitions().for_each(|at| write_rebuild(batch, at, rebuild.compared(at)));
}

/// Up to `limit` entries of the layout log after an epoch, without the first layout.
pub(crate) fn read_entries(engine: &dyn Engine, after: Epoch, limit: usize) -> Result<Vec<LogEntry>, EngineError> {
    let range = KeyRange::with_prefix(DECREE).after(Some(numbered(DECREE, after.0)));
    range.first(engine, Space::Meta, limit)?.iter().map(|(_, value)| decode(value)).collect()
}

pub(crate) fn write_entry(batch: &mut Batch, entry: &LogEntry) {
    batch.require(StoreFormat::for_decree(&entry.decree));
    write(batch, &numbered(DECREE, entry.epoch.0), entry);
}

/// The entry of the layout log that is stored under a key; none if the key belongs to something else.
pub(crate) fn decode_log_entry(key: &[u8], value: &[u8]) -> Result<Option<LogEntry>, EngineError> {
    if key.starts_with(LAYOUT) {
        return decode(value).map(Ring::first_entry).map(Some);
    }
    if key.starts_with(DECREE) { decode(value).map(Some) } else { Ok(None) }
}

/// This node's vote on the entry of an epoch.
pub(crate) fn read_vote(engine: &dyn Engine, epoch: Epoch) -> Result<Vote<LogDecree>, EngineError> {
    Ok(read(engine, &numbered(VOTE, epoch.0))?.unwrap_or_default())
}

pub(crate) fn write_vote(batch: &mut Batch, epoch: Epoch, vote: &Vote<LogDecree>) {
    batch.require(vote.accepted().map(StoreFormat::for_decree).unwrap_or_default());
    write(batch, &numbered(VOTE, epoch.0), vote);
}

pub(crate) fn delete_vote(batch: &mut Batch, epoch: Epoch) {
    batch.delete(Space::Meta, numbered(VOTE, epoch.0));
}

pub(crate) fn read_staged(engine: &dyn Engine) -> Result<Vec<Change>, EngineError> {
    Ok(read(engine, STAGED)?.unwrap_or_default())
}

pub(crate) fn write_staged(batch: &mut Batch, changes: &[Change]) {
    write(batch, STAGED, &changes);
}

/// The newest layout for which this node has copied all its data.
pub(crate) fn read_copied(engine: &dyn Engine) -> Result<Option<LayoutVersion>, EngineError> {
    read(engine, COPIED)
}

pub(crate) fn write_copied(batch: &mut Batch, version: LayoutVersion) {
    write(batch, COPIED, &version);
}

/// The progress of the pulls for this layout. Pulls for other layouts are left out.
pub(crate) fn read_pulls(engine: &dyn Engine, version: LayoutVersion) -> Result<BTreeMap<Pull, Pulled>, EngineError> {
    let pulls: Vec<(LayoutVersion, Pull, Pulled)> = read_all(engine, PULL)?;
    Ok(pulls.into_iter().filter(|(of, ..)| *of == version).map(|(_, pull, pulled)| (pull, pulled)).collect())
}

pub(crate) fn write_pull(batch: &mut Batch, version: LayoutVersion, pull: &Pull, pulled: &Pulled) {
    let key = [PULL, &pull.partition.0.to_be_bytes(), &pull.source.0.to_be_bytes()].concat();
    write(batch, &key, &(version, pull, pulled));
}

/// Deletes the progress of all pulls, once everything is copied.
pub(crate) fn delete_pulls(engine: &dyn Engine, batch: &mut Batch) -> Result<(), EngineError> {
    for entry in KeyRange::with_prefix(PULL).entries(engine, Space::Meta) {
        batch.delete(Space::Meta, entry?.0);
    }
    Ok(())
}

/// The replication class under which the leaves of each bucket are stored. Only buckets with a class of their own are
/// listed.
pub(crate) fn read_replication_classes(
    engine: &dyn Engine,
) -> Result<BTreeMap<BucketName, ReplicationClass>, EngineError> {
    Ok(read(engine, REPLICATION_CLASSES)?.unwrap_or_default())
}

pub(crate) fn write_replication_classes(batch: &mut Batch, classes: &BTreeMap<BucketName, ReplicationClass>) {
    write(batch, REPLICATION_CLASSES, classes);
}

pub(crate) fn read_rebuild(engine: &dyn Engine) -> Result<Rebuild, EngineError> {
    read_all(engine, REBUILD).map(Rebuild::from_parts)
}

/// Notes with which primaries a partition was compared. `None` ends the rebuild of the partition.
pub(crate) fn write_rebuild(batch: &mut Batch, partition: Partition, compared: Option<&BTreeSet<NodeId>>) {
    let key = of_partition(REBUILD, partition);
    match compared {
        Some(compared) => write(batch, &key, &(partition, compared)),
        None => batch.delete(Space::Meta, key),
    }
}

/// The partition whose rebuild is stored under a key; none if the key belongs to something else.
pub(crate) fn partition_of_rebuild(key: &[u8]) -> Option<Partition> {
    let number = key.strip_prefix(REBUILD)?.try_into().ok()?;
    Some(Partition(u16::from_be_bytes(number)))
}

pub(crate) fn read_gc_promises(engine: &dyn Engine) -> Result<Vec<GcPromise>, EngineError> {
    read_all(engine, GC_PROMISE)
}

pub(crate) fn decode_gc_promise(key: &[u8], value: &[u8]) -> Result<Option<GcPromise>, EngineError> {
    key.starts_with(GC_PROMISE).then(|| decode(value)).transpose()
}

pub(crate) fn write_gc_promise(batch: &mut Batch, promise: &GcPromise) {
    promise.round.tombstones.keys().for_each(|key| batch.require(StoreFormat::for_bucket(key.bucket())));
    write(batch, &of_partition(GC_PROMISE, promise.round.id.partition), promise);
}

pub(crate) fn delete_gc_promise(batch: &mut Batch, partition: Partition) {
    batch.delete(Space::Meta, of_partition(GC_PROMISE, partition));
}

/// The last round of each partition whose promise has ended.
pub(crate) fn read_ended_rounds(engine: &dyn Engine) -> Result<Vec<RoundId>, EngineError> {
    read_all(engine, ENDED_ROUND)
}

pub(crate) fn write_ended_round(batch: &mut Batch, id: RoundId) {
    write(batch, &of_partition(ENDED_ROUND, id.partition), &id);
}

pub(crate) fn read_rounds_over(engine: &dyn Engine) -> Result<Vec<(Epoch, Partition, GcFence)>, EngineError> {
    read_all(engine, ROUNDS_OVER)
}

pub(crate) fn write_rounds_over(batch: &mut Batch, epoch: Epoch, partition: Partition, over: GcFence) {
    write(batch, &of_partition(ROUNDS_OVER, partition), &(epoch, partition, over));
}

pub(crate) fn read_ballot_ceiling(engine: &dyn Engine) -> Result<Ballot, EngineError> {
    Ok(read(engine, BALLOT_CEILING)?.unwrap_or_default())
}

pub(crate) fn write_ballot_ceiling(batch: &mut Batch, ceiling: Ballot) {
    write(batch, BALLOT_CEILING, &ceiling);
}

pub(crate) fn read_losses(engine: &dyn Engine) -> Result<Losses, EngineError> {
    Ok(read(engine, LOSSES)?.unwrap_or_default())
}

pub(crate) fn write_losses(batch: &mut Batch, losses: &Losses) {
    write(batch, LOSSES, losses);
}

pub(crate) fn read_seen_transactions(engine: &dyn Engine) -> Result<bool, EngineError> {
    Ok(engine.get(Space::Meta, TRANSACTIONS)?.is_some())
}

pub(crate) fn write_seen_transactions(batch: &mut Batch) {
    write(batch, TRANSACTIONS, &());
}

pub(crate) fn read_has_table_catalog(engine: &dyn Engine) -> Result<bool, EngineError> {
    Ok(engine.get(Space::Meta, TABLES)?.is_some())
}

pub(crate) fn write_has_table_catalog(batch: &mut Batch) {
    write(batch, TABLES, &());
}

pub(crate) fn read_settings(engine: &dyn Engine) -> Result<Settings, EngineError> {
    let buckets: Vec<(BucketName, Registers)> = read_all(engine, SETTINGS)?;
    Ok(Settings::from_parts(buckets))
}

pub(crate) fn write_settings(batch: &mut Batch, bucket: &BucketName, registers: &Registers) {
    batch.require(StoreFormat::for_bucket(bucket));
    let bucket_type = bucket.explicit_type().map(|of| format!("{of}\0")).unwrap_or_default();
    write(batch, &[SETTINGS, bucket_type.as_bytes(), bucket.as_str().as_bytes()].concat(), &(bucket, registers));
}

pub(crate) fn read_catalog(engine: &dyn Engine) -> Result<Catalog, EngineError> {
    let (mut catalog, buckets) =
        (Catalog::default(), read_all::<(BucketName, BucketIndexes), Vec<_>>(engine, INDEXES)?);
    buckets.into_iter().for_each(|(bucket, indexes)| catalog.learn(&bucket, indexes));
    for (name, copy) in read_all::<(BucketName, TableCopy), Vec<_>>(engine, TABLE)? {
        catalog.learn_table(&name, copy);
    }
    Ok(catalog)
}

pub(crate) fn decode_table(key: &[u8], value: &[u8]) -> Result<Option<(BucketName, TableCopy)>, EngineError> {
    key.starts_with(TABLE).then(|| decode(value)).transpose()
}

pub(crate) fn write_table(batch: &mut Batch, name: &BucketName, copy: Option<&TableCopy>) {
    batch.require(StoreFormat::WITH_TABLE_FENCE);
    let key = [TABLE, name.as_str().as_bytes()].concat();
    match copy {
        Some(copy) => write(batch, &key, &(name, copy)),
        None => batch.delete(Space::Meta, key),
    }
}

pub(crate) fn read_cut(engine: &dyn Engine) -> Result<Cut, EngineError> {
    Ok(read(engine, CUT)?.unwrap_or_default())
}

pub(crate) fn write_cut(batch: &mut Batch, cut: Cut) {
    batch.require(StoreFormat::WITH_CUTS);
    write(batch, CUT, &cut);
}

pub(crate) fn read_features(engine: &dyn Engine) -> Result<u64, EngineError> {
    Ok(read(engine, FEATURES)?.unwrap_or_default())
}

pub(crate) fn write_features(batch: &mut Batch, features: u64) {
    write(batch, FEATURES, &features);
}

pub(crate) fn read_terms(engine: &dyn Engine) -> Result<Option<(u32, u64)>, EngineError> {
    read(engine, TERMS)
}

pub(crate) fn write_terms(batch: &mut Batch, version: u32, run: u64) {
    write(batch, TERMS, &(version, run));
}

pub(crate) fn write_indexes(batch: &mut Batch, bucket: &BucketName, indexes: &BucketIndexes) {
    batch.require(StoreFormat::WITH_INDEXES);
    write(batch, &[INDEXES, format!("{}/{bucket}", bucket.bucket_type()).as_bytes()].concat(), &(bucket, indexes));
}

pub(crate) fn read_builds(engine: &dyn Engine) -> Result<Vec<(IndexId, Build)>, EngineError> {
    read_all(engine, BUILD)
}

pub(crate) fn write_build(batch: &mut Batch, id: IndexId, build: Option<&Build>) {
    batch.require(StoreFormat::WITH_INDEXES);
    match build {
        Some(build) => write(batch, &numbered(BUILD, id.0), &(id, build)),
        None => batch.delete(Space::Meta, numbered(BUILD, id.0)),
    }
}

fn numbered(prefix: &[u8], number: u64) -> Vec<u8> {
    [prefix, &number.to_be_bytes()].concat()
}

fn of_partition(prefix: &[u8], partition: Partition) -> Vec<u8> {
    [prefix, &partition.0.to_be_bytes()].concat()
}

pub(crate) fn read<T: DeserializeOwned>(engine: &dyn Engine, key: &[u8]) -> Result<Option<T>, EngineError> {
    engine.get(Space::Meta, key)?.map(|bytes| decode(&bytes)).transpose()
}

fn read_all<T: DeserializeOwned, C: FromIterator<T>>(engine: &dyn Engine, prefix: &[u8]) -> Result<C, EngineError> {
    KeyRange::with_prefix(prefix).entries(engine, Space::Meta).map(|entry| decode(&entry?.1)).collect()
}

pub(crate) fn write<T: Serialize>(batch: &mut Batch, key: &[u8], value: &T) {
    let mut bytes = vec![FORMAT];
    bytes.extend(codec::encode(value));
    batch.put(Space::Meta, key, bytes);
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, EngineError> {
    decode_body(split_format(bytes, |format| (format == FORMAT).then_some(()))?.1)
}

/// Splits a value into its format and its body. `known` returns none for a format that this build cannot read.
fn split_format<F>(bytes: &[u8], known: impl Fn(u8) -> Option<F>) -> Result<(F, &[u8]), EngineError> {
    let (&format, body) =
        bytes.split_first().ok_or_else(|| EngineError::Damaged("a meta value is empty".to_owned()))?;
    let newer = || EngineError::Newer(format!("a meta value has format {format}, newer than this build"));
    Ok((known(format).ok_or_else(newer)?, body))
}

fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, EngineError> {
    codec::decode(body, MAX_VALUE_BYTES, "a meta value").map_err(|error| EngineError::Damaged(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores keep these bytes. If the test fails, fix the code and not the test.
    #[test]
    fn the_copy_of_a_table_and_the_features_are_frozen() {
        let name = "pets".parse::<BucketName>().unwrap().with_type(starling_core::name::BucketType::Tables);
        let copy = TableCopy { revision: 5, live: Some(6), closed: None, purged: vec![7], entry: "e".into() };
        let mut batch = Batch::default();
        write_features(&mut batch, 9);
        assert_eq!(batch.format, StoreFormat::default(), "release 4 ignores the features");
        write_table(&mut batch, &name, Some(&copy));
        assert_eq!(batch.format, StoreFormat(5));
        let engine = crate::memory::MemoryEngine::open(crate::memory::MemoryDisk::default());
        engine.commit(batch).unwrap();
        let stored = |key: &[u8]| engine.get(Space::Meta, key).unwrap().unwrap();
        assert_eq!(stored(b"table/pets"), b"\x01\x0btables\0pets\x05\x01\x06\0\x01\x07\x01e"[..]);
        assert_eq!(stored(b"features"), b"\x01\x09"[..]);
        assert_eq!(read_catalog(&engine).unwrap().table(&name), Some(&copy));
    }

    #[test]
    fn the_last_cut_is_frozen_and_keeps_release_4_out() {
        let cut = Cut { id: starling_core::cut::CutId(9), epoch: Epoch(2), is_open: true, ..Cut::default() };
        let mut batch = Batch::default();
        write_cut(&mut batch, cut);
        assert_eq!(batch.format, StoreFormat(5));
        let engine = crate::memory::MemoryEngine::open(crate::memory::MemoryDisk::default());
        engine.commit(batch).unwrap();
        assert_eq!(engine.get(Space::Meta, b"cut").unwrap().unwrap(), b"\x01\x09\0\x02\x01"[..]);
        assert_eq!(read_cut(&engine).unwrap(), cut);
    }

    #[test]
    fn counters_are_trusted_back_to_the_last_unclean_stop() {
        let first = OwnRun::next(None, 7);
        assert_eq!((first.counter, first.clean_since), (1, 1));
        let after_clean = OwnRun::next(Some(OwnRun { stopped_cleanly: true, ..first }), 8);
        assert_eq!((after_clean.counter, after_clean.clean_since), (2, 1));
        let after_crash = OwnRun::next(Some(after_clean), 9);
        assert_eq!((after_crash.counter, after_crash.clean_since), (3, 3));
    }
}
