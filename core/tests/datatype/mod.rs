//! Counters, sets and maps: against a model, in the cases that broke other databases, and at their limits.

#![allow(clippy::unwrap_used, reason = "these helpers are parts of tests")]

mod cases;
mod formats;
mod limits;
mod model;
mod retries;
mod ttl;

use starling_core::coordinate::{Coordinated, Mutation, WriteRefused, coordinate};
use starling_core::datatype::{DataType, ONLY_FIELD, TypedWrite, Update, UpdateAttempt};
use starling_core::dot_generator::{DotGenerator, OwnCounter, TrustedCounters};
use starling_core::expiry::ExpiryTime;
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::object::{CausalContext, Object, Value};
use starling_core::wall::WallTime;

use crate::support::UNLIMITED;

/// One replica of a typed key.
#[derive(Clone)]
struct Node {
    data_type: DataType,
    minter: DotGenerator,
    object: Object,
    own_counter: Option<OwnCounter>,
    now: WallTime,
    requests: u64,
    /// Whether the replica can read a majority before each write.
    reaches_majority: bool,
}

fn nodes<const N: usize>(data_type: DataType) -> [Node; N] {
    std::array::from_fn(|index| Node {
        data_type,
        minter: DotGenerator { directory: DirectoryId(index as u64), run: 1, trusted: TrustedCounters::OfThisRun },
        object: Object::default(),
        own_counter: None,
        now: WallTime(1),
        requests: 0,
        reaches_majority: true,
    })
}

impl Node {
    /// A new request, with the context of this replica.
    fn request(&mut self, value: Value, attempt: Option<UpdateAttempt>) -> Mutation {
        self.requests += 1;
        let typed = TypedWrite::new(self.data_type, &value, attempt, ExpiryTime::agreed(self.now)).unwrap();
        Mutation {
            typed: Some(typed.current_at(self.reaches_majority.then_some(self.now)).into()),
            value,
            seen: self.context(),
            request: RequestId((self.requests * 10 + self.minter.directory.0).into()),
            condition: None,
            kind: ValueKind::Typed(self.data_type),
            wall: Hlc::from_millis(self.now.0),
            exceeds_limits: false,
            is_retry: false,
            remembered_since: None,
            receipt_only: false,
            fresh_birth: Birth(self.requests),
        }
    }

    fn update_request(&mut self, change: impl FnOnce(&mut Update)) -> Mutation {
        self.request(encoded(change), Some(UpdateAttempt::Apply))
    }

    fn apply(&mut self, write: Mutation) -> Result<Coordinated, WriteRefused> {
        coordinate(&mut self.object, &mut self.own_counter, write, &self.minter, &UNLIMITED)
    }

    fn update(&mut self, change: impl FnOnce(&mut Update)) -> Result<Coordinated, WriteRefused> {
        let write = self.update_request(change);
        self.apply(write)
    }

    fn increment(&mut self, by: i64) {
        self.update(|update| update.increment(ONLY_FIELD, by)).unwrap();
    }

    fn delete(&mut self) {
        let write = self.request(Value::Tombstone, None);
        self.apply(write).unwrap();
    }

    fn learn(&mut self, other: &Node) {
        self.object.merge(&other.object);
    }

    fn context(&self) -> CausalContext {
        ValueKind::Typed(self.data_type).context(&self.object, &ExpiryTime::agreed(self.now))
    }

    /// The JSON that a client gets, or `none`.
    fn shown(&self) -> String {
        let combined = ValueKind::Typed(self.data_type).combined(&self.object, self.now);
        combined.map_or("none".into(), |sibling| String::from_utf8(sibling.value.bytes().unwrap().to_vec()).unwrap())
    }
}

fn encoded(change: impl FnOnce(&mut Update)) -> Value {
    let mut update = Update::default();
    change(&mut update);
    Value::live(update.encode())
}
