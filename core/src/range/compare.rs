//! Merges the pages of several replicas, and finds the keys on which the replicas agree.

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Direction, SparsePage, Stretch};
use crate::clock::Clock;
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::object::Object;
use crate::paging::Horizon;
use crate::strict::{Held, Survey};
use crate::tree::Fingerprint;

/// With more unsettled keys than this, another step costs less than reading each key by itself.
const MAX_UNSETTLED_BESIDE_OMITTED: usize = 16;

/// What a replica sends of each record, besides its key and its fingerprint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Detail {
    Nothing,
    Outline,
    Object,
}

/// The first records that a replica has in a span, including expired values.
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
    pub page: SparsePage,
}

/// The keys that any replica has sent for the first part of a span.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// In the order of the range.
    pub keys: Vec<(Bytes, Copies)>,
    /// How many tombstones the replicas have left out between these keys.
    pub omitted: u64,
    pub end: StepEnd,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Copies {
    Agreed(Object),
    /// The key has to be read like a get, and from the nodes that have named it (R55).
    Unsettled(Vec<NamedCopy>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NamedCopy {
    pub node: NodeId,
    pub is_primary: bool,
    pub fingerprint: Fingerprint,
}

/// What follows the last key of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepEnd {
    EndOfSpan,
    /// A replica has stopped early (R39).
    Horizon,
    /// The primaries have left out different strict tombstones, so the next step must omit nothing (R57).
    UnprovenTombstones,
}

impl Step {
    /// Whether repeating the step with all tombstones costs less than reading each unsettled key. A primary of version
    /// 0.1.4 sends all its tombstones, and each of them is unsettled if another primary has left it out.
    pub fn is_cheaper_in_full(&self) -> bool {
        let unsettled = self.keys.iter().filter(|(_, copies)| matches!(copies, Copies::Unsettled(_)));
        self.omitted > 0 && unsettled.count() > MAX_UNSETTLED_BESIDE_OMITTED
    }
}

/// Merges the replies of a quorum. For a linearizable read, pass the empty `survey` of the group's primaries: equal
/// copies of a strict key count only if their votes prove that the state is chosen (R25).
pub fn compare(replies: Vec<Reply>, direction: Direction, survey: Option<&Survey>) -> Step {
    let pages = || replies.iter().map(|reply| &reply.page.sent);
    let ends = pages().map(|page| (page.records.back().map(|record| &record.key), page.has_more));
    let horizon = Horizon::of(ends, direction);
    let mut keys = Vec::with_capacity(pages().next().map_or(0, |page| page.records.len()));
    let mut readers: Vec<Reader> = replies
        .into_iter()
        .map(|reply| Reader { has_omitted: !reply.page.omitted.is_empty(), reply, position: 0 })
        .collect();
    let mut omitted = 0;
    let mut named = Vec::new();
    let end = loop {
        if horizon.last().is_some() && keys.last().map(|(key, _)| key) == horizon.last() {
            break StepEnd::Horizon;
        }
        let Some(count) = take_omitted(&mut readers) else { break StepEnd::UnprovenTombstones };
        omitted += count;
        let firsts = readers.iter().filter_map(|reader| reader.next_record()).map(|record| &record.key);
        let Some(key) = firsts.min_by(|one, other| direction.order(one, other)).cloned() else {
            break StepEnd::EndOfSpan;
        };
        let copies = take_copies(&mut readers, &key, survey.cloned(), &mut named);
        keys.push((key, copies));
    };
    Step { keys, omitted, end }
}

/// The rest of a reply.
struct Reader {
    reply: Reply,
    /// How many records are taken.
    position: usize,
    has_omitted: bool,
}

impl Reader {
    fn next_record(&self) -> Option<&RangeRecord> {
        self.reply.page.sent.records.front()
    }

    fn take_record(&mut self, key: &Bytes) -> Option<RangeRecord> {
        self.reply.page.sent.records.pop_front_if(|record| record.key == *key).inspect(|_| self.position += 1)
    }

    fn take_stretch(&mut self) -> Option<Stretch> {
        self.reply.page.omitted.pop_front_if(|stretch| stretch.position == self.position)
    }
}

/// Removes the tombstones before the next record of each primary, and returns their number. None if their hashes differ.
fn take_omitted(readers: &mut [Reader]) -> Option<u64> {
    let (mut count, mut common_hash) = (0, None);
    for reader in readers.iter_mut().filter(|reader| reader.reply.is_primary) {
        let stretch = reader.take_stretch();
        let hash = stretch.map_or(0, |stretch| stretch.hash);
        if *common_hash.get_or_insert(hash) != hash && !fault::is_on(Fault::TrustOmittedTombstones) {
            return None;
        }
        count = count.max(stretch.map_or(0, |stretch| stretch.count));
    }
    Some(count)
}

/// Removes the key from the front of all replies. `named` is only a buffer.
fn take_copies(readers: &mut [Reader], key: &Bytes, mut survey: Option<Survey>, named: &mut Vec<NamedCopy>) -> Copies {
    let (mut object, mut is_same) = (None, true);
    named.clear();
    for reader in readers {
        let Reply { node, is_primary, .. } = reader.reply;
        let Some(record) = reader.take_record(key) else {
            is_same &= !is_primary;
            // The primary may have left out a tombstone that replaces the other copies.
            if reader.has_omitted {
                named.push(NamedCopy { node, is_primary, fingerprint: Fingerprint::of(&Clock::default()) });
            }
            continue;
        };
        is_same &= named.first().is_none_or(|first| first.fingerprint == record.fingerprint);
        named.push(NamedCopy { node, is_primary, fingerprint: record.fingerprint });
        object = object.or(record.object);
        if let Some((survey, held)) = survey.as_mut().zip(record.held) {
            survey.note(node, Ok(held));
        }
    }
    let is_proven = |object: &Object| survey.as_ref().is_none_or(|survey| survey.chosen(object).is_some());
    let agreed = object.filter(|object| (is_same && is_proven(object)) || fault::is_on(Fault::RangeFromOneCopy));
    agreed.map_or_else(|| Copies::Unsettled(named.clone()), Copies::Agreed)
}
