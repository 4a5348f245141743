//! Sets of strings, numbers or binaries.

use std::cmp::Ordering;

use starling_core::index::ScalarKind;

use super::Value;
use crate::{Error, Result};

/// One or more distinct values of one scalar type, in ascending order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Set(Vec<Value>);

impl Set {
    pub fn new(mut members: Vec<Value>) -> Result<Set> {
        let kind = members.first().ok_or_else(|| Error::validation("A set may not be empty"))?.kind();
        if kind.is_none() || members.iter().any(|member| member.kind() != kind) {
            return Err(Error::validation("A set holds only strings, only numbers or only binaries"));
        }
        members.sort_unstable_by(order);
        if members.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(Error::validation("A set contains duplicates"));
        }
        Ok(Set(members))
    }

    pub fn members(&self) -> &[Value] {
        &self.0
    }

    pub fn contains(&self, value: &Value) -> bool {
        self.0.binary_search_by(|member| order(member, value)).is_ok()
    }

    pub(crate) fn tag(&self) -> &'static str {
        match self.0.first().and_then(Value::kind).expect("a set has a scalar member") {
            ScalarKind::Text => "SS",
            ScalarKind::Number => "NS",
            ScalarKind::Binary => "BS",
        }
    }

    pub(crate) fn union(&self, other: &Set) -> Result<Set> {
        Set::new(self.0.iter().chain(other.0.iter().filter(|member| !self.contains(member))).cloned().collect())
    }

    /// `None` if no member is left.
    pub(crate) fn without(&self, other: &Set) -> Option<Set> {
        let rest: Vec<_> = self.0.iter().filter(|member| !other.contains(member)).cloned().collect();
        (!rest.is_empty()).then_some(Set(rest))
    }
}

fn order(member: &Value, other: &Value) -> Ordering {
    member.compare(other).unwrap_or_else(|| member.kind().cmp(&other.kind()))
}
