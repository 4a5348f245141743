//! What a reader sees of a strict key or a lock. [`crate::strict`] has the rules for writes.

use super::Behaviour;
use crate::expiry::ExpiryTime;
use crate::object::{CausalContext, Object, Sibling};
use crate::strict::{Register, Version};
use crate::wall::WallTime;

pub(super) struct Strict;

impl Behaviour for Strict {
    fn name(&self) -> &'static str {
        "strict"
    }

    fn orders_by_time(&self) -> bool {
        false
    }

    fn superseded(&self, object: &Object, _: CausalContext) -> CausalContext {
        object.seen()
    }

    /// The time is ignored, because the read has already decided whether the value has expired.
    fn visible<'a>(&self, object: &'a Object, _: WallTime) -> Vec<&'a Sibling> {
        Register::value_of(object).into_iter().collect()
    }

    fn combined(&self, object: &Object, _: WallTime) -> Option<Sibling> {
        Register::value_of(object).map(|value| Sibling { dot: Version::of(value).dot(), ..value.clone() })
    }

    fn context(&self, object: &Object, _: &ExpiryTime) -> CausalContext {
        Register::value_of(object).map_or(Version::ABSENT, Version::of).context()
    }
}
