//! Versions of one key for tests of reads: v1, v2 and v3 supersede each other in this order, and x is concurrent with
//! them.

use starling_core::coordinate::{Mutation, coordinate};
use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::object::{CausalContext, Object, Value};
use starling_core::request::MAX_RECEIPTS;
use starling_core::wall::WallTime;

use super::{NOW, UNLIMITED};

/// `v1`, `v2` or `v3`.
pub fn version(last: u64) -> Object {
    let (mut object, mut own_counter) = (Object::default(), None);
    for number in 1..=last {
        let write = write(&format!("v{number}"), number, object.seen());
        coordinate(&mut object, &mut own_counter, write, &minter(1), &UNLIMITED)
            .expect("without limits no write is refused");
    }
    object
}

/// `v11`, `v12` or `v13`. The key is hot at [`NOW`].
pub fn hot_version(last: u64) -> Object {
    version(10 + last)
}

/// `x`.
pub fn rival() -> Object {
    let mut object = Object::default();
    let write = write("x", 100, CausalContext::default());
    coordinate(&mut object, &mut None, write, &minter(2), &UNLIMITED).expect("without limits no write is refused");
    object
}

/// `retried`, after so many retried writes that the key has dropped a receipt.
pub fn often_retried() -> Object {
    let mut object = Object::default();
    let mut own_counter = None;
    for number in 1..=MAX_RECEIPTS as u64 + 1 {
        let retry = Mutation { is_retry: true, ..write("retried", number, object.seen()) };
        coordinate(&mut object, &mut own_counter, retry, &minter(1), &UNLIMITED)
            .expect("without limits no write is refused");
    }
    object
}

/// `late`, whose id has this date.
pub fn dated_rival(date: u64) -> Object {
    let mut object = Object::default();
    let request = RequestId::dated(WallTime(date), 0);
    let write = Mutation { request, ..write("late", date, CausalContext::default()) };
    coordinate(&mut object, &mut None, write, &minter(2), &UNLIMITED).expect("without limits no write is refused");
    object
}

/// Replaces all siblings of an object. `number` must be new, and also dates the write.
pub fn replaced(mut object: Object, number: u64, value: Value) -> Object {
    let write = Mutation { value, ..write("", number, object.seen()) };
    coordinate(&mut object, &mut None, write, &minter(number), &UNLIMITED).expect("without limits no write is refused");
    object
}

pub fn merged(objects: impl IntoIterator<Item = Object>) -> Object {
    let mut all = Object::default();
    for object in objects {
        all.merge(&object);
    }
    all
}

/// Deletes the key without having read it.
pub fn deletion() -> Mutation {
    Mutation { value: Value::Tombstone, ..write("", 1, CausalContext::default()) }
}

/// The tombstone that replaces all siblings of an object.
pub fn deleted(mut object: Object) -> Object {
    let delete = Mutation { value: Value::Tombstone, ..write("", 200, object.seen()) };
    coordinate(&mut object, &mut None, delete, &minter(3), &UNLIMITED).expect("without limits no write is refused");
    object
}

/// For instance `v2|x`, or `nothing`.
pub fn name_of(object: &Object) -> String {
    let shown = object.present(ValueKind::Siblings, NOW);
    let values = shown
        .iter()
        .map(|sibling| sibling.value.bytes().map_or("deleted".into(), |bytes| String::from_utf8_lossy(bytes)));
    let values: Vec<_> = values.collect();
    if values.is_empty() { "nothing".to_owned() } else { values.join("|") }
}

fn minter(directory: u64) -> DotGenerator {
    DotGenerator { directory: DirectoryId(directory), run: 1, trusted: TrustedCounters::OfThisRun }
}

fn write(value: &str, request: u64, seen: CausalContext) -> Mutation {
    Mutation {
        value: Value::live(value.to_owned().into()),
        seen,
        request: RequestId(request.into()),
        condition: None,
        kind: ValueKind::Siblings,
        wall: Hlc::from_millis(request),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(1),
    }
}
