//! An exhaustive model of transactions. It visits every interleaving of a few clients, delayed messages, sweepers,
//! tombstone GC and a jump in time. Each step is atomic on its key; `strict_model.rs` checks that assumption.
//!
//! The model runs the production code: `Register`, `Coordination`, `Cleanup`, `KeyRead` and `Snapshot`. The model adds
//! a plain array of values, the *reference*, to which it applies each request at the instant of its commit. The history
//! is strictly serializable if all conditions hold at that instant, and if each answer fits the reference at some
//! instant of its request.
//!
//! In every state, the model also lets all coordinators die. Sweepers must then bring the keys to the reference.
//!
//! Some scenarios add a backup with a cut (`backup.rs`). Its whole point must be the result of some of the requests.

#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod backup;
mod client;
pub mod keys;
pub mod reference;
pub mod scenarios;

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher as _};
use std::rc::Rc;
use std::time::Duration;

use starling_core::codec;
use starling_core::transaction::{Call, Cleanup, Reply, Step, Verdict};

use self::backup::{Backup, BackupEvent};
use self::client::{Client, Delivery, Request};
use self::keys::{Keys, WINDOW};
use self::reference::{Reference, Values};
use super::ensure;

/// After this jump, tombstone GC may remove everything that is dated at the start.
const JUMP: Duration = Duration::from_secs(WINDOW.as_secs() + 3);
const TTL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Default)]
pub struct Scenario {
    initial: Values,
    /// The initial values expire during the jump in time. That jump is short, so that running attempts can still commit.
    has_ttl: bool,
    requests: Vec<Request>,
    /// Each writer starts only after the previous writer has ended.
    has_writers_in_sequence: bool,
    has_backup: bool,
    budget: Budget,
}

/// How often each disturbance may happen.
#[derive(Debug, Clone, Copy, Default, Hash)]
struct Budget {
    /// Delayed or duplicated messages, and coordinators that give up.
    mishaps: u8,
    sweeps: u8,
    collections: u8,
    jumps: u8,
    /// Cuts that close before the backup has ended.
    closings: u8,
    /// Scans of the backup while the cut of another worker is open.
    scans: u8,
    /// Ring changes that give all keys new acceptors.
    moves: u8,
}

#[derive(Clone)]
struct World<'a> {
    scenario: &'a Scenario,
    keys: Keys,
    reference: Reference,
    /// One client for each request, and then the sweepers.
    clients: Vec<Rc<Client>>,
    delayed: Vec<Rc<Call>>,
    budget: Budget,
    /// None once the backup has ended.
    backup: Option<Backup>,
    whole_points: u8,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Backup(BackupEvent),
    Call {
        client: usize,
        call: usize,
        delivery: Delivery,
    },
    GiveUp {
        client: usize,
    },
    Arrive {
        delayed: usize,
    },
    /// A sweeper or a blocked writer starts to remove an obstacle.
    Sweep {
        key: usize,
        obstacle: usize,
    },
    Collect {
        key: usize,
    },
    Jump,
}

#[derive(Default)]
struct Search {
    worlds: BTreeSet<u64>,
    /// The states of the keys whose recovery is checked.
    recovered: BTreeSet<u64>,
    has_committed: bool,
    has_whole_point: bool,
}

impl Scenario {
    /// Returns the number of states, or the first violation with the events that lead to it.
    pub fn check(&self) -> Result<usize, String> {
        let mut search = Search::default();
        search.visit(&World::new(self))?;
        assert!(search.has_committed, "no transaction of the scenario can commit");
        assert_eq!(search.has_whole_point, self.has_backup, "no point of the scenario is whole");
        Ok(search.worlds.len())
    }
}

impl Search {
    fn visit(&mut self, world: &World) -> Result<(), String> {
        self.has_whole_point |= world.whole_points > 0;
        // The search stops once the backup has ended. The states in which the backup never ends cover the later steps.
        if (world.scenario.has_backup && world.backup.is_none()) || !self.worlds.insert(world.fingerprint()) {
            return Ok(());
        }
        if self.recovered.insert(hash_of((&world.keys, world.reference.values))) {
            let (found, expected) = (world.keys.clone().recover()?, world.reference.values);
            ensure!(found == expected, "sweepers leave {found:?} instead of {expected:?}");
        }
        self.has_committed |= world.reference.has_commits();
        let mut can_proceed = world.clients.iter().all(|client| client.is_done());
        for event in world.events() {
            let (mut next, traced) = (world.clone(), |violation| format!("{event:?}\n{violation}"));
            if next.take(event).map_err(traced)? {
                can_proceed |= matches!(event, Event::Call { delivery: Delivery::Prompt, .. });
                self.visit(&next).map_err(traced)?;
            }
        }
        // Only a mishap may leave an intent that needs a sweeper.
        ensure!(can_proceed || world.budget.mishaps < world.scenario.budget.mishaps, "a deadlock");
        Ok(())
    }
}

impl World<'_> {
    fn new(scenario: &Scenario) -> World<'_> {
        let mut world = World {
            scenario,
            keys: Keys::new(scenario.initial, scenario.has_ttl.then_some(TTL)),
            reference: Reference::new(scenario.initial, scenario.has_backup),
            clients: (0..)
                .zip(&scenario.requests)
                .map(|(nonce, request)| Rc::new(Client::new(request, nonce)))
                .collect(),
            delayed: Vec::new(),
            budget: scenario.budget,
            backup: None,
            whole_points: 0,
        };
        world.backup = scenario.has_backup.then(|| Backup::new(&world));
        world
    }

    fn events(&self) -> Vec<Event> {
        let mut events: Vec<Event> = (0..self.delayed.len()).map(|delayed| Event::Arrive { delayed }).collect();
        for (number, client) in self.clients.iter().enumerate().filter(|(number, _)| self.may_run(*number)) {
            events.extend(client.events(number, self.budget.mishaps > 0));
        }
        for (key, state) in self.keys.states().enumerate() {
            if self.budget.sweeps > 0 {
                events.extend((0..state.obstacles.len()).map(|obstacle| Event::Sweep { key, obstacle }));
            }
            events
                .extend((self.budget.collections > 0 && self.keys.may_collect(key)).then_some(Event::Collect { key }));
        }
        events.extend((self.budget.jumps > 0).then_some(Event::Jump));
        events.extend(self.backup_events().into_iter().map(Event::Backup));
        events
    }

    fn may_run(&self, client: usize) -> bool {
        let mut earlier = self.scenario.requests.iter().zip(&self.clients).take(client);
        !self.scenario.has_writers_in_sequence || earlier.all(|(request, client)| request.is_read() || client.is_done())
    }

    /// Returns false if the event has to wait. The caller must then discard this world.
    fn take(&mut self, event: Event) -> Result<bool, String> {
        match event {
            Event::Backup(event) => return self.continue_backup(event),
            Event::Call { client, call, delivery } => {
                self.budget.mishaps -= u8::from(delivery != Delivery::Prompt);
                return self.continue_client(client, call, delivery);
            }
            Event::GiveUp { client } => {
                self.budget.mishaps -= 1;
                self.give_up(client)?;
            }
            Event::Arrive { delayed } => {
                let call = self.delayed.remove(delayed);
                self.deliver(&call)?;
            }
            Event::Sweep { key, obstacle } => {
                self.budget.sweeps -= 1;
                let state = self.keys.states().nth(key).unwrap();
                let cleanup = Cleanup::of(state.key.clone(), state.obstacles[obstacle].clone());
                self.clients.push(Rc::new(Client::cleaning(Some(cleanup))));
            }
            Event::Collect { key } => {
                self.budget.collections -= 1;
                self.keys.collect(key);
            }
            Event::Jump => {
                self.budget.jumps -= 1;
                self.keys.now = self.keys.now.after(if self.scenario.has_ttl { TTL } else { JUMP });
            }
        }
        Ok(true)
    }

    fn deliver(&mut self, call: &Call) -> Result<Reply, String> {
        let reply = self.keys.call(call);
        self.note_expiries();
        if let Step::Decide(decide) = &call.step
            && (reply == Reply::Decided(Ok(Verdict::Committed(decide.attempt)))
                || matches!(reply, Reply::CommittedAfter(_)))
        {
            let request = &self.scenario.requests[decide.attempt.nonce as usize];
            self.reference.commit(request.identity(), decide.attempt, &request.operations)?;
        }
        Ok(reply)
    }

    fn note_expiries(&mut self) {
        self.keys.expired.drain(..).for_each(|key| self.reference.expire(key));
    }

    fn fingerprint(&self) -> u64 {
        let delayed: Vec<_> = self.delayed.iter().map(|call| codec::encode(&**call)).collect();
        hash_of((&self.keys, &self.reference, &self.clients, delayed, self.budget, &self.backup))
    }
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = std::hash::DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
