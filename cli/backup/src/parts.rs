//! Merges can make a set or a map too large for one put. Restores and imports write such a value in *parts*. The puts of all
//! parts have the same context, so none of them replaces another.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Serialize;
use starling_core::datatype::{DataType, MAX_PUT_ENTRIES, Map, TypedValue};
use starling_core::name::BucketName;

/// The most JSON in a part, unless the part has only one entry.
const PART_BYTES: usize = 5 << 20;

/// A field of a map, or an element of a set. Its JSON is longer than its share of a value's JSON.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
enum Entry {
    Counter(String, i64),
    Flag(String),
    Register(String, String),
    Element(String, String),
}

impl Entry {
    /// Stays the same when a client changes a counter or a register.
    fn name(&self) -> (&str, &str, &str) {
        match self {
            Entry::Counter(field, _) => ("counter", field, ""),
            Entry::Flag(field) => ("flag", field, ""),
            Entry::Register(field, _) => ("register", field, ""),
            Entry::Element(field, element) => ("set", field, element),
        }
    }
}

/// The values of the puts that write `saved`. Most values have one part.
pub fn parts_of(bucket: &BucketName, saved: &Bytes) -> Vec<Bytes> {
    match split(bucket, saved) {
        Some((data_type, parts)) => parts.into_iter().map(|part| json_of(data_type, part)).collect(),
        None => vec![saved.clone()],
    }
}

/// Whether `live` is exactly some parts of `saved`, as after an interrupted command.
pub fn is_partly_written(bucket: &BucketName, saved: &[u8], live: &[u8]) -> bool {
    let Some((data_type, parts)) = split(bucket, saved) else { return false };
    let Some(live) = entries_of(data_type, live) else { return false };
    let written = Vec::from_iter(parts.iter().filter(|part| part.is_subset(&live)).map(BTreeSet::len));
    written.len() < parts.len() && written.iter().sum::<usize>() == live.len()
}

/// Whether `live` has most of one part of `saved`, and lacks most of another. An interrupted command and a later change by
/// a client leave such a value. But a client may also have removed the entries, so only the operator can decide.
pub fn may_be_partly_written(bucket: &BucketName, saved: &[u8], live: &[u8]) -> bool {
    let Some((data_type, parts)) = split(bucket, saved) else { return false };
    let Some(live) = entries_of(data_type, live) else { return false };
    let names = BTreeSet::from_iter(live.iter().map(Entry::name));
    let found = |part: &BTreeSet<Entry>| part.iter().filter(|entry| names.contains(&entry.name())).count();
    (1..parts.len()).contains(&parts.iter().filter(|part| 2 * found(part) > part.len()).count())
}

/// None if one put takes the value, or if the value is invalid and the cluster will refuse it.
fn split(bucket: &BucketName, json: &[u8]) -> Option<(DataType, Vec<BTreeSet<Entry>>)> {
    let data_type = bucket.properties().data_type()?;
    if json.len() <= PART_BYTES && json.split(|byte| *byte == b',').count() <= MAX_PUT_ENTRIES {
        return None;
    }
    let (mut parts, mut bytes) = (Vec::<BTreeSet<Entry>>::new(), 0);
    for entry in entries_of(data_type, json)? {
        let size = serde_json::to_vec(&entry).expect("an entry has only text and numbers").len();
        if parts.last().is_none_or(|part| part.len() == MAX_PUT_ENTRIES || bytes + size > PART_BYTES) {
            parts.push(BTreeSet::new());
            bytes = 0;
        }
        bytes += size;
        parts.last_mut()?.insert(entry);
    }
    (parts.len() > 1).then_some((data_type, parts))
}

fn entries_of(data_type: DataType, json: &[u8]) -> Option<BTreeSet<Entry>> {
    let Map { counters, flags, registers, sets, .. } = TypedValue::from_json(data_type, json).ok()?.into_fields();
    let mut entries = BTreeSet::from_iter(counters.into_iter().map(|(field, sum)| Entry::Counter(field, sum)));
    entries.extend(flags.into_iter().map(Entry::Flag));
    entries.extend(registers.into_iter().map(|(field, text)| Entry::Register(field, text)));
    for (field, elements) in sets {
        entries.extend(elements.into_iter().map(|element| Entry::Element(field.clone(), element)));
    }
    Some(entries)
}

fn json_of(data_type: DataType, entries: BTreeSet<Entry>) -> Bytes {
    let mut fields = Map::default();
    for entry in entries {
        match entry {
            Entry::Counter(field, sum) => fields.counters.extend([(field, sum)]),
            Entry::Flag(field) => fields.flags.extend([field]),
            Entry::Register(field, text) => fields.registers.extend([(field, text)]),
            Entry::Element(field, element) => fields.sets.entry(field).or_default().extend([element]),
        }
    }
    TypedValue::of_fields(data_type, fields).to_json().into()
}
