//! Strict keys on which each step is chosen at once.

use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Duration;

use starling_core::codec;
use starling_core::cut::CutId;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::{Object, Sibling, Value};
use starling_core::ring::Epoch;
use starling_core::strict::{Ballot, Change, Moment, Outcome, Register, Write};
use starling_core::tombstone_gc::GcFence;
use starling_core::transaction::{Call, Chosen, Cleanup, Obstacle, Reply};
use starling_core::wall::WallTime;

use super::hash_of;
use super::reference::Values;
use crate::support::ensure;
use crate::support::programs::interpret;
use crate::support::strict_model::scenarios::write;

pub const START: WallTime = WallTime(1_000_000);
pub const WINDOW: Duration = Duration::from_secs(10);

pub const KEYS: usize = 3;
pub static NAMES: LazyLock<[ObjectKey; KEYS]> = LazyLock::new(|| ["a", "b", "c"].map(strict_key));

#[derive(Clone)]
pub struct Keys {
    /// The keys of [`NAMES`], and then the other keys that were used.
    states: Vec<Rc<KeyState>>,
    pub now: WallTime,
    /// The keys whose values have expired, until the caller takes them.
    pub expired: Vec<usize>,
    /// What the acceptors of the keys of [`NAMES`] know.
    pub open_cuts: [Option<CutId>; 3],
    last_closed_cut: CutId,
}

pub struct KeyState {
    pub key: ObjectKey,
    pub obstacles: Vec<Obstacle>,
    object: Object,
    /// The highest ballot so far. It survives tombstone GC (R27).
    ballot: Ballot,
    fence: GcFence,
    fingerprint: u64,
}

pub fn strict_key(name: &str) -> ObjectKey {
    ObjectKey::new("b".parse::<BucketName>().unwrap().with_type(BucketType::Strict), name.to_owned()).unwrap()
}

pub fn number_in(value: &Sibling) -> i64 {
    str::from_utf8(value.value.bytes().unwrap()).unwrap().parse().unwrap()
}

impl Keys {
    pub fn new(initial: Values, ttl: Option<Duration>) -> Keys {
        let mut keys = Keys {
            states: NAMES.iter().map(KeyState::unwritten).collect(),
            now: START,
            expired: Vec::new(),
            open_cuts: [None; 3],
            last_closed_cut: CutId::default(),
        };
        for (key, number) in NAMES.iter().zip(initial).filter_map(|(key, number)| Some((key, number?))) {
            let value = Value::new(number.to_string().into(), ttl.map(|ttl| START.after(ttl)), Default::default());
            // The receipt of this write is too old to hold up tombstone GC.
            keys.now = START.before(2 * WINDOW);
            keys.write(key, &Write { date: keys.now, ..write(1, Change::Set(value)) });
        }
        Keys { now: START, ..keys }
    }

    pub fn states(&self) -> impl Iterator<Item = &KeyState> {
        self.states.iter().map(|state| &**state)
    }

    /// Ignores intents.
    pub fn values(&self) -> Values {
        [0, 1, 2].map(|key| Register::value_of(&self.states[key].object).map(number_in))
    }

    pub fn call(&mut self, call: &Call) -> Reply {
        let reply = self.run_round(&call.key, |register, ballot| register.take_step(&call.step, ballot));
        reply.after(NAMES.iter().position(|name| *name == call.key).and_then(|key| self.open_cuts[key]))
    }

    pub fn ballot(&self, key: usize) -> Ballot {
        self.states[key].ballot
    }

    /// Also removes the marks, as the sweepers do.
    pub fn close_cut(&mut self, cut: CutId) {
        self.open_cuts = [None; 3];
        self.last_closed_cut = cut;
        for (place, state) in self.states.clone().into_iter().enumerate() {
            if Register::mark_of(&state.object).unwrap().is_some() {
                let ballot = state.ballot.plus(1);
                let object = self.open(place).into_object(ballot);
                self.states[place] = KeyState::new(&state.key, object, state.obstacles.clone(), ballot, state.fence);
            }
        }
    }

    pub fn call_all(&mut self, calls: &[Call]) -> Vec<Option<Reply>> {
        calls.iter().map(|call| Some(self.call(call))).collect()
    }

    pub fn write(&mut self, key: &ObjectKey, write: &Write) -> Outcome {
        self.run_round(key, |register, _| register.apply(write).outcome)
    }

    pub fn read(&mut self, key: &ObjectKey) -> Chosen {
        self.run_round(key, |_, _| ());
        let place = self.place_of(key);
        Chosen { object: self.states[place].object.clone(), fence: (Epoch(1), self.states[place].fence), now: self.now }
    }

    pub fn may_collect(&self, key: usize) -> bool {
        self.states[key].is_tombstone() && self.open(key).may_be_collected()
    }

    pub fn collect(&mut self, key: usize) {
        let state = &self.states[key];
        self.states[key] =
            KeyState::new(&state.key, Object::default(), Vec::new(), state.ballot, GcFence(state.fence.0 + 1));
    }

    pub fn clean_up(&mut self, mut next: Option<Cleanup>) {
        while let Some(cleanup) = next {
            let replies = self.call_all(&cleanup.calls());
            next = cleanup.advance(&replies);
        }
    }

    /// Sweeps each key once, checks that nothing stays for ever, and returns the values.
    pub fn recover(mut self) -> Result<Values, String> {
        // Nothing expires at this time.
        self.now = START;
        for state in self.states.clone() {
            for obstacle in &state.obstacles {
                self.clean_up(Some(Cleanup::of(state.key.clone(), obstacle.clone())));
            }
        }
        self.close_cut(CutId(u64::MAX));
        self.now = START.after(100 * WINDOW);
        for (key, state) in self.states.iter().enumerate() {
            let is_clean = state.obstacles.is_empty() && (!state.is_tombstone() || self.may_collect(key));
            ensure!(is_clean, "key {key} keeps the remains of a transaction");
        }
        Ok(self.values())
    }

    fn run_round<T>(&mut self, key: &ObjectKey, apply: impl FnOnce(&mut Register, Ballot) -> T) -> T {
        let place = self.place_of(key);
        let (before, mut register) = (Rc::clone(&self.states[place]), self.open(place));
        let ballot = before.ballot.plus(1);
        let result = apply(&mut register, ballot);
        if register.has_changed() {
            let object = register.into_object(ballot);
            let obstacles = Register::obstacles_of(&object).unwrap();
            self.states[place] = KeyState::new(key, object, obstacles, ballot, before.fence);
            if Register::has_expired(&before.object, self.now) && self.states[place].is_tombstone() {
                self.expired.push(place);
            }
        }
        result
    }

    fn open(&self, key: usize) -> Register {
        let moment = Moment { now: self.now, retry_window: WINDOW, lapsed: None };
        let register = Register::open(BucketType::Strict, &self.states[key].object, moment).unwrap();
        register.with_interpreter(interpret).with_closed_cut(self.last_closed_cut)
    }

    fn place_of(&mut self, key: &ObjectKey) -> usize {
        self.states.iter().position(|state| state.key == *key).unwrap_or_else(|| {
            self.states.push(KeyState::unwritten(key));
            self.states.len() - 1
        })
    }
}

impl Hash for Keys {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.states.iter().for_each(|state| state.fingerprint.hash(hasher));
        (self.now, self.open_cuts, self.last_closed_cut).hash(hasher);
    }
}

impl KeyState {
    fn new(key: &ObjectKey, object: Object, obstacles: Vec<Obstacle>, ballot: Ballot, fence: GcFence) -> Rc<KeyState> {
        let fingerprint = hash_of((key, codec::encode(&object), ballot, fence));
        Rc::new(KeyState { key: key.clone(), obstacles, object, ballot, fence, fingerprint })
    }

    fn unwritten(key: &ObjectKey) -> Rc<KeyState> {
        KeyState::new(key, Object::default(), Vec::new(), Ballot::default(), GcFence::default())
    }

    fn is_tombstone(&self) -> bool {
        !self.object.is_unwritten() && Register::value_of(&self.object).is_none()
    }
}
