//! Counters, sets and maps as kinds of values. [`crate::datatype`] has their rules.

use super::Behaviour;
use crate::datatype::{self, DataType};
use crate::expiry::ExpiryTime;
use crate::metadata::Metadata;
use crate::object::{CausalContext, Object, Sibling, Value};
use crate::wall::WallTime;

impl Behaviour for DataType {
    fn name(&self) -> &'static str {
        self.as_str()
    }

    /// Timestamps decide between the registers of a map.
    fn orders_by_time(&self) -> bool {
        *self == DataType::Map
    }

    /// No write replaces all siblings up to some clock, because resets outlive even a delete.
    fn superseded(&self, _: &Object, _: CausalContext) -> CausalContext {
        CausalContext::default()
    }

    fn visible<'a>(&self, object: &'a Object, now: WallTime) -> Vec<&'a Sibling> {
        datatype::visible(object, now).collect()
    }

    fn combined(&self, object: &Object, now: WallTime) -> Option<Sibling> {
        let latest = datatype::visible(object, now).max_by_key(|sibling| sibling.stamp)?;
        let until = datatype::expiry_of(object, now)?;
        let metadata = Metadata::new([("content-type", "application/json")]).expect("this metadata is valid");
        let value = Value::new(self.read(object, now).to_json().into(), until, metadata);
        Some(Sibling { value_hash: value.hash(), value, ..*latest })
    }

    fn context(&self, object: &Object, time: &ExpiryTime) -> CausalContext {
        CausalContext { totals: datatype::seen_totals(object, time.now), ..object.seen_at(time).clock.into() }
    }
}
