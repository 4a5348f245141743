//! Merges this node's records with the outlines of other replicas, and works out which values have to be fetched.
//!
//! An outline has an empty value in place of each real value. When two objects have the same sibling, [`Object::merge`] keeps the
//! value of the first. So the outlines are always merged *into* the objects that have values, and an entry is returned only if
//! none of its values comes from an outline.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use starling_core::clock::Dot;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_proto::peer::ListReply;
use starling_proto::scan::key_after;
use starling_storage::store::scans::Scanned;

use crate::services::coordinator::listing::horizon_of;

pub(super) struct Merge {
    /// This node's records, and the objects that were fetched. It ends where the first replica has stopped.
    held: Scanned,
    /// The outlines that have writes which this node's records lack.
    newer: BTreeMap<Bytes, Vec<(NodeId, Object)>>,
    fetched: BTreeMap<Bytes, Object>,
    needs_values: bool,
    /// The keys whose copies have different clocks.
    pub differing: BTreeSet<Bytes>,
}

impl Merge {
    pub fn new(mut own: Scanned, listed: Vec<(NodeId, ListReply)>, needs_values: bool) -> Merge {
        if let Some(last) = horizon_of(listed.iter().map(|(_, reply)| reply)).last() {
            end_before(&mut own, key_after(last));
        }
        let mut newer: BTreeMap<Bytes, Vec<(NodeId, Object)>> = BTreeMap::new();
        let mut differing = BTreeSet::new();
        for (node, reply) in listed {
            let mut records = own.records.iter().peekable();
            let outlines =
                reply.keys.into_iter().take_while(|(key, _)| own.next.as_ref().is_none_or(|next| key < next));
            for (key, outline) in outlines {
                while records.next_if(|(held, _)| *held < key).is_some() {}
                let record = records.next_if(|(held, _)| *held == key);
                let known = record.map(|(_, object)| object).or_else(|| Some(&newer.get(&key)?.first()?.1));
                if known.is_some_and(|known| known.clock() != outline.clock()) {
                    differing.insert(key.clone());
                }
                if !record.is_some_and(|(_, object)| object.clock().covers_all(outline.clock())) {
                    newer.entry(key).or_default().push((node, outline));
                }
            }
        }
        Merge { held: own, newer, fetched: BTreeMap::new(), needs_values, differing }
    }

    /// For each replica, the first keys, up to `most`, for which it has a value that this node needs.
    pub fn lacking(&self, most: usize) -> BTreeMap<NodeId, Vec<Bytes>> {
        let mut lacking: BTreeMap<NodeId, Vec<Bytes>> = BTreeMap::new();
        for (key, outlines) in self.newer.iter().filter(|_| self.needs_values) {
            let found = self.held.records.binary_search_by(|(held, _)| held.cmp(key));
            let held = found.map(|index| self.held.records[index].1.clone()).unwrap_or_default();
            for dot in missing_values(&held, &with_outlines(&held, outlines)) {
                let Some((node, _)) = outlines.iter().find(|(_, outline)| outline.has(&dot)) else { continue };
                let keys = lacking.entry(*node).or_default();
                if keys.len() < most && keys.last() != Some(key) {
                    keys.push(key.clone());
                }
            }
        }
        lacking
    }

    pub fn add_values(&mut self, objects: Vec<(ObjectKey, Object)>) {
        for (key, object) in objects {
            self.fetched.entry(key.key().clone()).or_default().merge(&object);
        }
    }

    /// The merged records. They end before the first key that still lacks a value, because that value did not fit into the
    /// replica's answer, or has been handed off since its outline was read.
    pub fn finish(mut self) -> Scanned {
        let mut own = std::mem::take(&mut self.held.records).into_iter().peekable();
        let mut records = Vec::with_capacity(own.len());
        for (key, outlines) in self.newer {
            records.extend(std::iter::from_fn(|| own.next_if(|(held, _)| *held < key)));
            let mut held = own.next_if(|(held, _)| *held == key).map(|(_, object)| object).unwrap_or_default();
            if let Some(fetched) = self.fetched.get(&key) {
                held.merge(fetched);
            }
            let merged = with_outlines(&held, &outlines);
            if self.needs_values && missing_values(&held, &merged).next().is_some() {
                return Scanned { records, next: Some(key), is_full: false };
            }
            records.push((key, merged));
        }
        records.extend(own);
        Scanned { records, ..self.held }
    }
}

pub(super) fn end_before(scanned: &mut Scanned, end: Bytes) {
    if scanned.next.as_ref().is_none_or(|next| end < *next) {
        scanned.records.truncate(scanned.records.partition_point(|(key, _)| *key < end));
        (scanned.next, scanned.is_full) = (Some(end), false);
    }
}

fn with_outlines(held: &Object, outlines: &[(NodeId, Object)]) -> Object {
    let mut merged = held.clone();
    outlines.iter().for_each(|(_, outline)| merged.merge(outline));
    merged
}

/// The siblings of `merged` whose values are not in `held`. Expired values count too, so that the result does not depend on
/// the time.
fn missing_values(held: &Object, merged: &Object) -> impl Iterator<Item = Dot> {
    let values = merged.siblings().iter().filter(|sibling| !sibling.is_tombstone());
    values.map(|sibling| sibling.dot).filter(|dot| !held.has(dot))
}

#[cfg(test)]
pub(super) mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};
    use starling_core::coordinate::{Mutation, ObjectLimits, coordinate};
    use starling_core::dot_generator::{DotGenerator, TrustedCounters};
    use starling_core::hlc::Hlc;
    use starling_core::ids::{Birth, DirectoryId, RequestId};
    use starling_core::kind::ValueKind;
    use starling_core::object::Value;
    use starling_core::wall::WallTime;

    use super::*;

    pub const NOW: WallTime = WallTime(2_000);

    type Replica = BTreeMap<Bytes, Object>;

    /// The object after write `number`, which replaces all its siblings.
    pub fn written(before: &Object, number: u64, value: Value) -> Object {
        let minter = DotGenerator { directory: DirectoryId(1), run: 1, trusted: TrustedCounters::OfThisRun };
        let write = Mutation {
            value,
            seen: before.seen(),
            request: RequestId(number.into()),
            condition: None,
            kind: ValueKind::Siblings,
            wall: Hlc::from_millis(1_000),
            typed: None,
            exceeds_limits: false,
            is_retry: false,
            remembered_since: None,
            receipt_only: false,
            fresh_birth: Birth(number),
        };
        let mut object = before.clone();
        coordinate(&mut object, &mut None, write, &minter, &ObjectLimits { siblings: 99, bytes: 999 }).unwrap();
        object
    }

    /// Three replicas, each of which has missed some puts and deletes.
    fn diverged(random: &mut SmallRng) -> [Replica; 3] {
        let mut replicas = <[Replica; 3]>::default();
        for number in 1..60 {
            let key = Bytes::from(random.random_range(0..20).to_string());
            let value =
                if random.random_ratio(1, 4) { Value::Tombstone } else { Value::live(number.to_string().into()) };
            let object =
                written(&replicas[random.random_range(0..3)].get(&key).cloned().unwrap_or_default(), number, value);
            for replica in replicas.iter_mut().filter(|_| random.random_ratio(2, 3)) {
                replica.entry(key.clone()).or_default().merge(&object);
            }
        }
        replicas
    }

    /// A step from the key `from` on, in which every node stops after a random number of records.
    fn step(replicas: &[Replica; 3], from: &Bytes, random: &mut SmallRng) -> Scanned {
        let [own, one, other] = replicas.each_ref().map(|replica| {
            let mut rest = replica.range(from.clone()..).map(|(key, object)| (key.clone(), object.clone()));
            let records = rest.by_ref().take(random.random_range(1..9)).collect();
            Scanned { records, next: rest.next().map(|(key, _)| key), is_full: false }
        });
        let outlines = |Scanned { records, next, .. }| ListReply {
            keys: records.into_iter().map(|(key, object)| (key, object.outline())).collect(),
            more: next.is_some(),
        };
        let mut merge = Merge::new(own, vec![(NodeId(1), outlines(one)), (NodeId(2), outlines(other))], true);
        for (node, keys) in merge.lacking(random.random_range(1..4)) {
            let object = |key: Bytes| {
                let object = replicas[usize::try_from(node.0).unwrap()][&key].clone();
                assert!(!replicas[0].get(&key).is_some_and(|own| own.clock().covers_all(object.clock())));
                (ObjectKey::new("b".parse().unwrap(), key).unwrap(), object)
            };
            merge.add_values(keys.into_iter().map(object).collect());
        }
        merge.finish()
    }

    #[test]
    fn the_steps_together_are_the_merge_of_all_replicas_with_all_values() {
        for seed in 0..200 {
            let random = &mut SmallRng::seed_from_u64(seed);
            let replicas = diverged(random);
            let mut expected = Replica::new();
            replicas.iter().flatten().for_each(|(key, object)| expected.entry(key.clone()).or_default().merge(object));
            let (mut found, mut next) = (Vec::new(), Some(Bytes::new()));
            while let Some(from) = next {
                let scanned = step(&replicas, &from, random);
                assert!(!scanned.records.is_empty(), "seed {seed}: each step makes progress");
                found.extend(scanned.records);
                next = scanned.next;
            }
            assert_eq!(found, Vec::from_iter(expected), "seed {seed}");
        }
    }

    #[test]
    fn a_step_ends_before_a_value_that_its_replica_no_longer_has() {
        let object = written(&Object::default(), 1, Value::live("apples".into()));
        let own =
            Scanned { records: vec![("a".into(), object.clone()), ("c".into(), object.clone())], ..Scanned::default() };
        let listed = vec![(NodeId(1), ListReply { keys: vec![("b".into(), object.outline())], more: false })];
        let with_values = Merge::new(own.clone(), listed.clone(), true).finish();
        assert_eq!((with_values.records.len(), with_values.next), (1, Some("b".into())));
        let keys_only = Merge::new(own, listed, false);
        assert!(keys_only.lacking(9).is_empty());
        assert_eq!(keys_only.finish().records.len(), 3);
    }
}
