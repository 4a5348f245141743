//! The final checks of a run with indexes: the entries on each disk, and the answers to queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use starling_client::index::{Match, Source};
use starling_client::{Bucket, Client, ClientOptions, Error};
use starling_core::index::Catalog;
use starling_core::name::BucketName;
use starling_core::wall::WallTime;
use starling_storage::MemoryEngine;
use starling_storage::inspect::{self, IndexEntry};

use super::{OPERATOR_TASK, Simulation, lock};
use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::time;
use crate::workload::tags::{self, Tag};
use crate::workload::{self, INDEX};

/// The network of some runs loses packets even without a fault.
const ATTEMPTS: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

type Matches = BTreeSet<(Tag, Bytes)>;

/// The matches when the queries begin, and those of them that cannot expire during the queries.
struct ExpectedMatches {
    at_most: Matches,
    at_least: Matches,
}

impl Simulation {
    /// An index that has survived the load stays as it is.
    pub(super) fn create_missing_indexes(&mut self) -> Option<String> {
        if !workload::has_indexes() {
            return None;
        }
        let (seeds, buckets) = (self.scenario.seed_addresses(), self.scenario.indexed_buckets());
        self.run_operator("creates the missing indexes", |network| async move {
            let client = connect(network, seeds).await?;
            for name in buckets {
                let bucket = &client.bucket_named(name);
                insist(bucket, || bucket.begin_index(INDEX, Source::Riak)).await?;
            }
            Ok(())
        })
    }

    pub(super) fn check_indexes(&mut self) -> Option<String> {
        if !workload::has_indexes() {
            return None;
        }
        // A build may be the first to read a damaged record. Its node then gets a new disk.
        self.wait_until_none(|run| run.divergence().or_else(|| run.index_mismatch())).or_else(|| self.query_indexes())
    }

    fn index_mismatch(&self) -> Option<String> {
        let nodes = self.serving_nodes();
        let catalog = self.servers[*nodes.first()?].store()?.catalog();
        nodes.into_iter().find_map(|node| Some(format!("n{} {}", node + 1, self.index_flaw(node, &catalog)?)))
    }

    /// Nothing may remain of a dropped index, or of the replaced values of strict keys.
    fn index_flaw(&self, node: usize, catalog: &Catalog) -> Option<String> {
        if *self.servers[node].store()?.catalog() != *catalog {
            return Some("has other indexes than the first member".to_owned());
        }
        let engine = MemoryEngine::open(self.servers[node].disk.memory.copy());
        let builds = inspect::index_builds(&engine).expect("only records are damaged");
        let states: BTreeMap<_, _> = builds.iter().map(|(id, build)| (*id, build.is_done())).collect();
        let all_done: BTreeMap<_, _> = catalog.definitions().map(|(_, index)| (index.id, true)).collect();
        if states != all_done {
            return Some(format!("has not finished building or deleting an index: {builds:?}"));
        }
        let stored = inspect::index_entries(&engine).map(|entry| entry.expect("only records are damaged"));
        let (stored, expected) = (stored.collect::<BTreeSet<_>>(), self.expected_entries(HostId(node), catalog));
        let wrong = stored.symmetric_difference(&expected).next()?;
        Some(format!("{} {wrong:?}", if stored.contains(wrong) { "still has" } else { "lacks" }))
    }

    fn expected_entries(&self, host: HostId, catalog: &Catalog) -> BTreeSet<IndexEntry> {
        let (witness, mut entries) = (lock(&self.witness), BTreeSet::new());
        for record in witness.disk(host).records() {
            let key = &record.place.key;
            for index in &catalog.of(key.bucket()).definitions {
                let entry = |term| IndexEntry { index: index.id, is_marker: false, term, key: key.key().clone() };
                if index.source == Source::Riak {
                    entries.extend(tags::of(record.object.siblings()).into_iter().map(tags::term).map(entry));
                } else {
                    entries.extend(index.source.terms_of(key, &record.object).into_iter().map(entry));
                }
            }
        }
        entries
    }

    fn query_indexes(&mut self) -> Option<String> {
        let (seeds, mut expected) = (self.scenario.seed_addresses(), Vec::new());
        for name in self.scenario.indexed_buckets() {
            let at_most = self.matches_at(&name, time::wall());
            let at_least = self.matches_at(&name, time::wall().after(OPERATOR_TASK));
            expected.push((name, ExpectedMatches { at_most, at_least }));
        }
        self.run_operator("queries all indexes", |network| async move {
            let client = connect(network, seeds).await?;
            for (name, expected) in expected {
                check_queries(&client.bucket_named(name), expected).await?;
            }
            Ok(())
        })
    }

    fn matches_at(&self, bucket: &BucketName, at: WallTime) -> Matches {
        let (witness, mut matches) = (lock(&self.witness), Matches::new());
        for key in self.scenario.keys.iter().filter(|key| key.bucket() == bucket) {
            let mut primaries = witness.primaries(key).into_iter().filter(|primary| !self.is_away(*primary));
            if let Some(record) = primaries.find_map(|primary| witness.disk(HostId(primary)).record(key)) {
                matches.extend(
                    witness.shown_tags(key, &record.object, at).into_iter().map(|tag| (tag, key.key().clone())),
                );
            }
        }
        matches
    }
}

pub(super) async fn connect(network: NetworkHandle, seeds: Vec<String>) -> Result<Client, String> {
    Client::connect_over(Arc::new(network), seeds, ClientOptions::default()).await.map_err(|error| error.to_string())
}

async fn check_queries(bucket: &Bucket, ExpectedMatches { at_most, at_least }: ExpectedMatches) -> Result<(), String> {
    let name = bucket.name();
    for query in [workload::query_all(bucket), workload::query_all(bucket).reverse().keys_only()] {
        let page = insist(bucket, || query.clone().into_future()).await?;
        let shown: Matches = page.matches.iter().filter_map(position).collect();
        if shown.len() != page.matches.len() || !shown.is_superset(&at_least) || !shown.is_subset(&at_most) {
            return Err(format!("a query of {name} shows {shown:?} instead of {at_most:?}"));
        }
    }
    let count = insist(bucket, || workload::query_all(bucket).count()).await?.found;
    if !(at_least.len()..=at_most.len()).contains(&(count as usize)) {
        return Err(format!("a query of {name} counts {count} matches instead of {}", at_most.len()));
    }
    Ok(())
}

fn position(found: &Match) -> Option<(Tag, Bytes)> {
    Some((tags::in_term(&found.term)?, found.entry.key().clone()))
}

async fn insist<T, F: Future<Output = Result<T, Error>>>(bucket: &Bucket, call: impl Fn() -> F) -> Result<T, String> {
    let mut failure = String::new();
    for _ in 0..ATTEMPTS {
        match call().await {
            Ok(answer) => return Ok(answer),
            Err(error) => failure = error.to_string(),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    Err(format!("the index of {} is not available, although all faults are healed: {failure}", bucket.name()))
}
