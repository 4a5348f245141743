//! What a consumer has recently got. Each replica logs a write, and without this memory each would cause an event.

use std::collections::{BTreeMap, VecDeque};

use crate::clock::Clock;
use crate::name::ObjectKey;
use crate::token::Token;

/// A key's clock grows each time the key is deleted and rewritten. A clock that reaches this length is reset.
const MAX_HISTORIES: usize = 64;

/// The clocks of the latest events. Forgetting a clock causes a duplicate, and loses nothing.
#[derive(Debug, Clone, Default)]
pub struct Delivered {
    /// Two keys with the same token do no harm, because they have different histories.
    clocks: BTreeMap<Token, Clock>,
    /// The oldest key is first.
    order: VecDeque<Token>,
}

impl Delivered {
    /// Whether the consumer has got this state of the key, or a later one.
    pub fn covers(&self, key: &ObjectKey, clock: &Clock) -> bool {
        self.clocks.get(&Token::of(key)).is_some_and(|delivered| delivered.covers_all(clock))
    }

    pub fn note(&mut self, key: &ObjectKey, clock: &Clock) {
        let token = Token::of(key);
        let delivered = self.clocks.entry(token).or_insert_with(|| {
            self.order.push_back(token);
            Clock::default()
        });
        if delivered.len() >= MAX_HISTORIES {
            *delivered = Clock::default();
        }
        delivered.merge(clock);
    }

    /// Forgets the oldest keys, until at most this many are left.
    pub fn shrink_to(&mut self, keys: usize) {
        for token in self.order.drain(..self.order.len().saturating_sub(keys)) {
            self.clocks.remove(&token);
        }
        self.order.shrink_to(2 * keys);
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}
