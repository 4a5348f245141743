//! Merges the pages of several replicas, and finds the keys on which the replicas agree.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Direction;
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::object::Object;
use crate::strict::{Held, Survey};
use crate::tree::Fingerprint;

/// What a replica sends of each record, besides its key and its fingerprint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Detail {
    Nothing,
    Outline,
    Object,
}

/// The first records that a replica has in a span, including tombstones and expired values.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReplicaPage {
    pub records: VecDeque<RangeRecord>,
    /// The replica has stopped at a limit. Never set without records.
    pub has_more: bool,
}

impl ReplicaPage {
    /// The bytes of keys and objects.
    pub fn weight(&self) -> usize {
        self.records.iter().map(|record| record.key.len() + record.object.as_ref().map_or(0, Object::weight)).sum()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRecord {
    pub key: Bytes,
    pub fingerprint: Fingerprint,
    /// As much of the object as the requested [`Detail`] includes. A replica may leave out a large object.
    pub object: Option<Object>,
    /// The vote on a strict key, without the object.
    pub held: Option<Held>,
}

#[derive(Debug, Clone)]
pub struct Reply {
    pub node: NodeId,
    /// A fallback has only some keys, so a key that it lacks does not count as a disagreement.
    pub is_primary: bool,
    pub page: ReplicaPage,
}

/// All keys that any replica has in the first part of a span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// In the order of the range. A key without an object has to be read like a get.
    pub keys: Vec<(Bytes, Option<Object>)>,
    /// The span may have keys after the last of `keys`.
    pub has_more: bool,
}

/// Merges the replies of a quorum. For a linearizable read, pass the empty `survey` of the group's primaries: equal
/// copies of a strict key count only if their votes prove that the state is chosen (R25).
pub fn compare(mut replies: Vec<Reply>, direction: Direction, survey: Option<&Survey>) -> Step {
    let mut keys = Vec::with_capacity(replies.first().map_or(0, |reply| reply.page.records.len()));
    // A replica that has stopped early may have any of the later keys (R39).
    while !replies.iter().any(|Reply { page, .. }| page.has_more && page.records.is_empty()) {
        let firsts = replies.iter().filter_map(|reply| reply.page.records.front()).map(|record| &record.key);
        let Some(key) = firsts.min_by(|one, other| direction.order(one, other)).cloned() else {
            return Step { keys, has_more: false };
        };
        let agreed = take_agreed(&mut replies, &key, survey.cloned());
        keys.push((key, agreed));
    }
    Step { keys, has_more: true }
}

/// Removes the key from the front of all replies, and returns its object if they agree.
fn take_agreed(replies: &mut [Reply], key: &Bytes, mut survey: Option<Survey>) -> Option<Object> {
    let (mut object, mut fingerprint, mut is_same) = (None, None, true);
    for Reply { node, is_primary, page } in replies {
        let Some(record) = page.records.pop_front_if(|record| record.key == *key) else {
            is_same &= !*is_primary;
            continue;
        };
        is_same &= *fingerprint.get_or_insert(record.fingerprint) == record.fingerprint;
        object = object.or(record.object);
        if let Some((survey, held)) = survey.as_mut().zip(record.held) {
            survey.note(*node, Ok(held));
        }
    }
    let is_proven = |object: &Object| survey.as_ref().is_none_or(|survey| survey.chosen(object).is_some());
    object.filter(|object| (is_same && is_proven(object)) || fault::is_on(Fault::RangeFromOneCopy))
}
