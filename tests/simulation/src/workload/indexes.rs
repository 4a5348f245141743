//! Creates, drops and queries indexes while the other clients write. The witness checks the pages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{join, join_all, join3};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_client::index::{Query, Source};
use starling_client::{Bucket, Client};

use super::{connect, tags};
use crate::kernel::network::NetworkHandle;
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::{self, SimTime};
use crate::scenario::{InjectedFault, Scenario};
use crate::transcript::Transcript;

/// The name of each bucket's index.
pub const INDEX: &str = "riak";
/// The second index of an ordered bucket. Its only field is `$group`, so a query asks one partition.
pub const GROUP_INDEX: &str = "by-group";
/// A build takes only milliseconds. So several readers repeat a query while an index is created (R40).
const RACING_READERS: usize = 3;
const QUERIES_PER_RACE: usize = 5;
/// A node that has missed writes is repaired within moments. So each client repeats its queries when a node returns (R55).
const PAUSE_AFTER_RESTART_MILLIS: u64 = 100;

pub struct IndexClient {
    pub number: usize,
    pub scenario: Arc<Scenario>,
    pub transcript: Transcript,
}

/// A query for all tags, with the values and clocks that the witness needs.
pub fn query_all(bucket: &Bucket) -> Query {
    bucket.query(INDEX).equal(tags::FIELD).contexts()
}

impl IndexClient {
    /// Works until the load ends. Only the first client creates and drops indexes.
    pub async fn run(self, network: NetworkHandle) {
        let Some(client) = connect(&self.scenario, &network).await else { return };
        let mut changes = Vec::new();
        if self.number == 0 {
            for name in self.scenario.indexed_buckets() {
                let bucket = client.bucket_named(name);
                changes.push(join(self.create_and_drop(bucket.clone()), self.create_group_index(bucket)));
            }
        }
        join3(self.send_queries(&client), self.query_after_restarts(&client), join_all(changes)).await;
    }

    async fn send_queries(&self, client: &Client) {
        let buckets = Vec::from_iter(self.scenario.indexed_buckets());
        let longest_pause = self.scenario.load.as_millis() as u64 / self.scenario.operations as u64 * 4;
        for number in 0..self.scenario.active_operations {
            let rng = &mut rng_for(self.scenario.seed, &format!("client {} query {number}", self.number));
            if !self.pause(rng.random_range(0..=longest_pause)).await {
                return;
            }
            let bucket = client.bucket_named(buckets.choose(rng).expect("not empty").clone());
            self.read_pages(&bucket, draw_query(&bucket, rng)).await;
        }
    }

    async fn query_after_restarts(&self, client: &Client) {
        let kills =
            self.scenario.faults.iter().filter(|scheduled| matches!(scheduled.fault, InjectedFault::Kill { .. }));
        let restarts: BTreeSet<SimTime> = kills.map(|scheduled| scheduled.start + scheduled.duration).collect();
        let buckets: Vec<Bucket> =
            self.scenario.indexed_buckets().into_iter().map(|name| client.bucket_named(name)).collect();
        for restart in restarts {
            if self.pause(restart.since_start().saturating_sub(time::now().since_start()).as_millis() as u64).await {
                join_all(buckets.iter().map(|bucket| self.repeat_query(bucket, PAUSE_AFTER_RESTART_MILLIS))).await;
            }
        }
    }

    async fn create_and_drop(&self, bucket: Bucket) {
        let rng = &mut rng_for(self.scenario.seed, &format!("index of {}", bucket.name()));
        let mut exists = false;
        while self.pause(rng.random_range(if exists { 2_000..6_000 } else { 500..2_500 })).await {
            if !exists {
                exists = self.create_during_queries(&bucket, rng).await;
            } else if rng.random_bool(0.5) {
                let dropped = bucket.drop_index(INDEX).await.map_err(|error| error.to_string());
                self.note(format!("drop the index of {} → {dropped:?}", bucket.name()));
                // If the index is created again immediately, some nodes learn of the drop and the creation together.
                exists = rng.random_bool(0.7) && self.create_during_queries(&bucket, rng).await;
            }
        }
    }

    async fn create_group_index(&self, bucket: Bucket) {
        while bucket.name().properties().has_ranges() && self.pause(1_000).await {
            let source = Source::of_fields(["$group"]).expect("the field is valid");
            let created = bucket.begin_index(GROUP_INDEX, source).await.map_err(|error| error.to_string());
            self.note(format!("create the group index of {} → {created:?}", bucket.name()));
            if created.is_ok() {
                return;
            }
        }
    }

    /// Returns whether the index is known to exist.
    async fn create_during_queries(&self, bucket: &Bucket, rng: &mut SimRng) -> bool {
        let mut readers = Vec::new();
        for _ in 0..RACING_READERS {
            readers.push(self.repeat_query(bucket, rng.random_range(0..8)));
        }
        let (created, _) = join(bucket.begin_index(INDEX, Source::Riak), join_all(readers)).await;
        let created = created.map_err(|error| error.to_string());
        self.note(format!("create the index of {} → {created:?}", bucket.name()));
        created.is_ok()
    }

    async fn repeat_query(&self, bucket: &Bucket, pause_millis: u64) {
        for _ in 0..QUERIES_PER_RACE {
            self.pause(pause_millis).await;
            self.read_pages(bucket, query_all(bucket).timeout(Duration::from_secs(1))).await;
        }
    }

    /// Follows the cursors. The query's limit applies to each page.
    async fn read_pages(&self, bucket: &Bucket, mut query: Query) {
        while time::now() < self.scenario.load_end() {
            let mut pages = query.clone().pages();
            match pages.next().await.expect("a query has at least one page") {
                Ok(page) if page.next.is_some() => query = query.after(page.next),
                Ok(_) => return,
                Err(error) => return self.note(format!("query {} → {error}", bucket.name())),
            }
        }
    }

    /// Returns whether the load is still running afterwards.
    async fn pause(&self, millis: u64) -> bool {
        let left = self.scenario.load_end().since_start().saturating_sub(time::now().since_start());
        tokio::time::sleep(Duration::from_millis(millis).min(left)).await;
        time::now() < self.scenario.load_end()
    }

    fn note(&self, text: String) {
        self.transcript.note(&format!("c{}", self.number + 1), text);
    }
}

fn draw_query(bucket: &Bucket, rng: &mut SimRng) -> Query {
    let low: tags::Tag = rng.random_range(tags::ALL);
    let high: tags::Tag = rng.random_range(low..=tags::ALL.end);
    let limit = *[1, 2, 3, 100].choose(rng).expect("not empty");
    let all = query_all(bucket).limit(limit);
    let kinds = if bucket.name().properties().has_ranges() { 12 } else { 8 };
    let query = match rng.random_range(0..kinds) {
        0..3 => all.equal(low),
        3 => all.from(low),
        4 => all.to(high),
        5 => all.from(low).to(high),
        6 => all.from(low).through(high),
        7 => all,
        _ => bucket.query(GROUP_INDEX).equal(tags::GROUPS.choose(rng).expect("not empty").0).contexts().limit(limit),
    };
    if rng.random_bool(0.5) { query.reverse() } else { query }
}
