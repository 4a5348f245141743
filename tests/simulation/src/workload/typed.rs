//! The clients' work on counters, sets or maps. It runs beside their work on plain values, over connections of its own.
//!
//! Each key has a plan that says which client makes which change, and when. So a reduced run keeps its remaining changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_checker::{Operation, OperationKind, Session};
use starling_client::{Client, ClientError, Context};
use starling_core::datatype::DataType;
use starling_core::name::{BucketType, ObjectKey};
use starling_core::quorum::Level;
use starling_recorder::{ContextChoice, SessionLog, TypedChange, TypedRequest};

use super::write::result_of_error;
use super::{Levels, bucket_name, connect, draw_levels, has_sloppy_buckets};
use crate::availability::{Access, Failure, Request, is_without_faults};
use crate::kernel::network::NetworkHandle;
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time;
use crate::names;
use crate::scenario::Scenario;
use crate::transcript::Transcript;

const KEYS: usize = 4;

/// What all clients did to typed keys. Clones share one log.
#[derive(Clone, Default)]
pub struct TypedLog(Arc<Mutex<TypedHistory>>);

#[derive(Default)]
pub struct TypedHistory {
    pub operations: Vec<Operation>,
    pub requests: Vec<Request>,
}

/// For each key, a context that a client has left for the next client, in any region.
pub type TypedContexts = Arc<Mutex<BTreeMap<ObjectKey, Context>>>;

pub struct TypedClient {
    pub number: usize,
    pub scenario: Arc<Scenario>,
    pub log: TypedLog,
    pub contexts: TypedContexts,
    pub transcript: Transcript,
}

struct PlannedChange {
    /// Since the start of the load.
    at: Duration,
    client: usize,
    change: TypedChange,
}

/// The typed keys of a run. They share a bucket, which is named after its type.
pub fn typed_keys(seed: u64) -> Vec<ObjectKey> {
    let types = [BucketType::Counters, BucketType::Sets, BucketType::Maps];
    let bucket = bucket_name(types.choose(&mut rng_for(seed, "bucket type")).expect("not empty").as_str());
    (0..KEYS).map(|number| ObjectKey::new(bucket.clone(), format!("t{number}")).expect("a valid key")).collect()
}

impl TypedLog {
    pub fn take(&self) -> TypedHistory {
        self.update(std::mem::take)
    }

    fn update<T>(&self, update: impl FnOnce(&mut TypedHistory) -> T) -> T {
        update(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl TypedClient {
    /// Works on all typed keys at once, until the load ends.
    pub async fn run(self, network: NetworkHandle) {
        let Some(client) = connect(&self.scenario, &network).await else { return };
        let mut keys = Vec::new();
        for key in self.scenario.typed_keys() {
            keys.push(self.follow_plan(&client, key));
        }
        futures::future::join_all(keys).await;
    }

    async fn follow_plan(&self, client: &Client, key: &ObjectKey) {
        let mut rng = rng_for(self.scenario.seed, &format!("client {} on {}", self.number, names::key(key)));
        let mut planned = plan(&self.scenario, key);
        planned.retain(|planned| planned.client == self.scenario.client_in_run(self.number));
        planned.truncate(self.scenario.active_operations);
        let mut known = None;
        for PlannedChange { at, change, .. } in planned {
            tokio::time::sleep((self.scenario.setup + at).saturating_sub(time::now().since_start())).await;
            if time::now() >= self.scenario.load_end() {
                return;
            }
            let (read, write) = (self.request(client, key, &mut rng), self.request(client, key, &mut rng));
            let reads_first = match change.context {
                ContextChoice::None => rng.random_bool(0.4),
                ContextChoice::Fresh => true,
                ContextChoice::Earlier => known.is_none(),
            };
            if reads_first {
                known = self.read(&read).await.or(known);
            }
            let context = if change.context == ContextChoice::None { None } else { known.take() };
            known = self.write(&write, change, context).await.or(known);
            if self.scenario.is_linked_at(time::now()) {
                known = known.and_then(|own| self.exchange(key, own));
            }
        }
    }

    fn exchange(&self, key: &ObjectKey, own: Context) -> Option<Context> {
        self.contexts.lock().unwrap_or_else(PoisonError::into_inner).insert(key.clone(), own)
    }

    fn request<'a>(&'a self, client: &'a Client, key: &'a ObjectKey, rng: &mut SimRng) -> TypedRequest<'a> {
        let (Levels { replicas, primaries }, timeout) =
            (draw_levels(rng), Duration::from_secs(rng.random_range(1..=3)));
        // The recorder does not know the settings of buckets.
        let primaries = if primaries == Level::Default && has_sloppy_buckets() { Level::SLOPPY } else { primaries };
        let ttl = self.scenario.typed_ttl().filter(|(expiring, _)| expiring == key).map(|(_, ttl)| ttl);
        let extends_ttl = ttl.is_some() && self.scenario.extends_typed_ttl();
        TypedRequest { client, log: self, key, replicas, primaries, timeout, ttl, extends_ttl }
    }

    async fn read(&self, request: &TypedRequest<'_>) -> Option<Context> {
        let what = format!("read {} r={} pr={}", names::key(request.key), request.replicas, request.primaries);
        let invoked = self.now();
        let result = request.read().await;
        let failure = result.as_ref().err().map(failure_of);
        self.note(&what, request, Access::Read, invoked, failure, result)
    }

    async fn write(
        &self,
        request: &TypedRequest<'_>,
        change: TypedChange,
        context: Option<Context>,
    ) -> Option<Context> {
        let (key, has_context) = (names::key(request.key), context.is_some());
        let with = if has_context { " with a context" } else { "" };
        let what = format!("{key}: {change}{with} w={} pw={}", request.replicas, request.primaries);
        let invoked = self.now();
        let result = request.write(change, context).await;
        let failure = result.as_ref().err().map(|error| match failure_of(error) {
            // The key need not have forgotten anything. The retry has found no earlier attempt, as for an increment
            // (R20).
            Failure::Forgotten if change.is_only_confirmed(has_context) => Failure::Unknown,
            other => other,
        });
        self.note(&what, request, Access::AtFirstPrimary, invoked, failure, result)
    }

    fn note(
        &self,
        what: &str,
        sent: &TypedRequest<'_>,
        access: Access,
        invoked: u64,
        failure: Option<Failure>,
        result: Result<Option<Context>, ClientError>,
    ) -> Option<Context> {
        let answer = result.as_ref().map_or_else(ToString::to_string, |_| "done".to_owned());
        let request = Request {
            session: self.number,
            key: sent.key.clone(),
            during: invoked..=self.now(),
            timeout: sent.timeout,
            direct: None,
            is_repeated: false,
            levels: Levels { replicas: sent.replicas, primaries: sent.primaries },
            access,
            failure,
            description: format!("{what} → {answer}"),
        };
        self.transcript.note(&format!("c{}", self.number + 1), request.description.clone());
        self.log.update(|history| history.requests.push(request));
        result.ok().flatten()
    }
}

impl SessionLog for TypedClient {
    fn now(&self) -> u64 {
        time::now().0
    }

    fn had_no_fault_since(&self, invoked: u64) -> bool {
        is_without_faults(&self.scenario, self.number, invoked..=self.now())
    }

    fn append(&self, key: &ObjectKey, invoked: u64, kind: OperationKind) {
        let session = Session(u32::try_from(self.scenario.client_in_run(self.number) + 1).unwrap_or(u32::MAX));
        let operation = Operation { session, key: key.clone(), invoked, ended: self.now(), kind };
        self.log.update(|history| history.operations.push(operation));
    }
}

/// The client lists the refusals of the nodes that it has tried only as text.
fn failure_of(error: &ClientError) -> Failure {
    if error.to_string().contains("the context covers writes") {
        return Failure::StaleContext;
    }
    Failure::of_write(&result_of_error(error)).unwrap_or(Failure::Other)
}

/// Spreads the changes of a key over the load. Many changes are simultaneous. A key often rests after a delete, so that the
/// next change comes before, during or after its tombstone GC.
fn plan(scenario: &Scenario, key: &ObjectKey) -> Vec<PlannedChange> {
    let data_type = DataType::of(key.bucket().bucket_type()).expect("the key is typed");
    let mut rng = rng_for(scenario.run_seed(), &format!("changes of {}", names::key(key)));
    let (mut planned, mut ticks) = (Vec::new(), 1_u32);
    for number in 0..TypedChange::PER_KEY {
        let change = TypedChange::draw(data_type, number, &mut rng);
        planned.push((ticks, rng.random_range(0..scenario.clients * scenario.region_count()), change));
        let pause: u32 = match rng.random_range(0..10) {
            0..4 => 0,
            4..8 if change.is_delete() => rng.random_range(200..1_000),
            _ => rng.random_range(0..200),
        };
        ticks += pause;
    }
    let tick = scenario.load / (ticks + 1);
    planned.into_iter().map(|(ticks, client, change)| PlannedChange { at: tick * ticks, client, change }).collect()
}
