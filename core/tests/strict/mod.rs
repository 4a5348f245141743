//! Strict keys and locks.

#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod locks;
mod model;
mod programs;
mod promises;
mod register;
mod request_memory;
mod voting;

use starling_core::name::BucketType;
use starling_core::object::Object;
use starling_core::strict::{Ballot, Moment, Outcome, Register, Write};

use crate::support::strict_model::MOMENT;

/// A key on which each write has a round of its own.
struct Key {
    bucket_type: BucketType,
    object: Object,
    moment: Moment,
}

impl Key {
    fn new(bucket_type: BucketType) -> Key {
        Key { bucket_type, object: Object::default(), moment: MOMENT }
    }

    fn open(&self) -> Register {
        Register::open(self.bucket_type, &self.object, self.moment).unwrap()
    }

    fn apply(&mut self, write: &Write) -> Outcome {
        let mut register = self.open();
        let applied = register.apply(write);
        self.object = register.into_object(Ballot::of(&self.object).plus(1));
        applied.outcome
    }

    /// The sum or the token.
    fn number(&mut self, write: &Write) -> Result<i64, Outcome> {
        match self.apply(write) {
            Outcome::Done { number: Some(number), .. } => Ok(number),
            outcome => Err(outcome),
        }
    }
}
