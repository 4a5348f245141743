//! A model of a set on two sides of a partition. The majority extends the TTL in time. The minority sees the set expire, and
//! keeps adding to it.

use proptest::prelude::*;
use starling_core::coordinate::{Mutation, coordinate};
use starling_core::datatype::{DataType, ONLY_FIELD, TypedWrite, Update, UpdateAttempt};
use starling_core::dot_generator::{DotGenerator, OwnCounter, TrustedCounters};
use starling_core::expiry::ExpiryTime;
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::object::{CausalContext, Object, Value};
use starling_core::wall::WallTime;

use super::{UNLIMITED, ensure};

/// In milliseconds.
const TTL: u64 = 100;
const FIRST_ELEMENT: &str = "figs";

#[derive(Debug, Clone)]
pub struct Scenario {
    steps: Vec<Step>,
}

/// The majority extends the TTL after each pause.
#[derive(Debug, Clone)]
struct Step {
    pause: u64,
    minority_writes: bool,
    /// Whether the partition ends for a moment afterwards.
    heals: bool,
}

struct Side {
    minter: DotGenerator,
    object: Object,
    own_counter: Option<OwnCounter>,
    reaches_majority: bool,
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    let step = (1..TTL, any::<bool>(), prop::bool::weighted(0.1));
    let step = step.prop_map(|(pause, minority_writes, heals)| Step { pause, minority_writes, heals });
    prop::collection::vec(step, 1..30).prop_map(|steps| Scenario { steps })
}

impl Scenario {
    /// # Errors
    /// If the first element is gone although the set has never expired.
    pub fn run(&self) -> Result<(), String> {
        let mut majority = Side::new(1, true);
        let mut minority = Side::new(2, false);
        let mut now = WallTime(1);
        majority.add(FIRST_ELEMENT, now)?;
        minority.object.merge(&majority.object);
        for step in &self.steps {
            now = WallTime(now.0 + step.pause);
            majority.add("milk", now)?;
            if step.minority_writes {
                minority.add("tea", now)?;
            }
            if step.heals {
                majority.object.merge(&minority.object);
                minority.object.merge(&majority.object);
            }
        }
        majority.object.merge(&minority.object);
        let shown = ValueKind::Typed(DataType::Set).combined(&majority.object, now).ok_or("the set has expired")?;
        let json = String::from_utf8_lossy(shown.value.bytes().ok_or("the set is deleted")?);
        ensure!(json.contains(FIRST_ELEMENT), "a live element is lost: {json}");
        Ok(())
    }
}

impl Side {
    fn new(directory: u64, reaches_majority: bool) -> Side {
        let minter = DotGenerator { directory: DirectoryId(directory), run: 1, trusted: TrustedCounters::OfThisRun };
        Side { minter, object: Object::default(), own_counter: None, reaches_majority }
    }

    /// Adds an element, and extends the TTL.
    fn add(&mut self, element: &str, now: WallTime) -> Result<(), String> {
        let mut update = Update::default();
        update.add_element(ONLY_FIELD, element);
        let value = Value::live(update.encode()).expiring_at(WallTime(now.0 + TTL));
        let typed = TypedWrite::new(DataType::Set, &value, Some(UpdateAttempt::Apply), ExpiryTime::agreed(now));
        let typed = typed.map_err(|invalid| invalid.to_string())?.extending_ttl(true);
        let number = now.0 * 10 + self.minter.directory.0;
        let write = Mutation {
            typed: Some(Box::new(typed.current_at(self.reaches_majority.then_some(now)))),
            value,
            seen: CausalContext::default(),
            request: RequestId(number.into()),
            condition: None,
            kind: ValueKind::Typed(DataType::Set),
            wall: Hlc::from_millis(now.0),
            exceeds_limits: false,
            is_retry: false,
            remembered_since: None,
            receipt_only: false,
            fresh_birth: Birth(number),
        };
        let written = coordinate(&mut self.object, &mut self.own_counter, write, &self.minter, &UNLIMITED);
        written.map(drop).map_err(|refused| refused.to_string())
    }
}
