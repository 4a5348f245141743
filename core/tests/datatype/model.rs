//! Each type equals a model that remembers every addition, and which of them were removed.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use starling_core::coordinate::Mutation;
use starling_core::datatype::{DataType, FieldType, Map, Update, UpdateRefused};
use starling_core::kind::ValueKind;
use starling_core::object::{Object, Value};
use starling_core::wall::WallTime;

use super::{Node, nodes};

const NODES: usize = 3;

/// A field, its type, and a number: the increment, the register's text or the element.
type Item = (&'static str, FieldType, i64);

#[derive(Debug, Clone)]
enum Step {
    /// With the context of any earlier state of any replica.
    Write(Write, Index),
    /// Merges any earlier state of any replica.
    Merge(Index),
    Crash,
    /// A fallback hands its copy off, and deletes it.
    HandOff,
}

#[derive(Debug, Clone)]
enum Write {
    Update { add: Option<Item>, remove: Option<Item>, is_whole_field: bool },
    Delete,
}

/// Additions are numbered by their step.
#[derive(Clone, Default)]
struct Model {
    added: BTreeMap<usize, Item>,
    removed: BTreeSet<usize>,
}

impl Model {
    fn write(&mut self, step: usize, write: &Write, seen: &Model) {
        let Write::Update { add, remove, is_whole_field } = *write else {
            return self.removed.extend(seen.added.keys());
        };
        let matching = |model: &Model, (field, of, number): Item, is_whole_field: bool| -> Vec<usize> {
            let is_match = |item: &Item| {
                (item.0, item.1) == (field, of) && (is_whole_field || of != FieldType::Set || item.2 == number)
            };
            model.added.iter().filter(|(_, item)| is_match(item)).map(|(step, _)| *step).collect()
        };
        self.removed.extend(remove.into_iter().flat_map(|item| matching(seen, item, is_whole_field)));
        if let Some(item) = add.filter(|item| item.1 != FieldType::Counter) {
            self.removed.extend(matching(self, item, false));
        }
        self.added.extend(add.map(|item| (step, item)));
    }

    fn merge(&mut self, other: &Model) {
        self.added.extend(&other.added);
        self.removed.extend(&other.removed);
    }

    fn value(&self) -> Option<Map> {
        let mut map = Map::default();
        for (_, &(field, of, number)) in self.added.iter().filter(|(step, _)| !self.removed.contains(step)) {
            match of {
                FieldType::Counter => *map.counters.entry(field.into()).or_default() += number,
                FieldType::Flag => map.flags.extend([field.to_owned()]),
                FieldType::Register => map.registers.extend([(field.to_owned(), number.to_string())]),
                _ => map.sets.entry(field.into()).or_default().extend([number.to_string()]),
            }
        }
        Some(map).filter(|map| *map != Map::default())
    }
}

fn request(node: &mut Node, write: &Write) -> Mutation {
    let Write::Update { add, remove, is_whole_field } = *write else { return node.request(Value::Tombstone, None) };
    node.update_request(|update: &mut Update| {
        match add {
            Some((field, FieldType::Counter, by)) => update.increment(field, by),
            Some((field, FieldType::Flag, _)) => update.enable(field),
            Some((field, FieldType::Register, number)) => update.assign(field, number.to_string()),
            Some((field, _, number)) => update.add_element(field, number.to_string()),
            None => {}
        }
        match remove {
            Some((field, FieldType::Set, number)) if !is_whole_field => {
                update.remove_element(field, number.to_string())
            }
            Some((field, of, _)) => update.remove_field(field, of),
            None => {}
        }
    })
}

fn steps(fields: &'static [&'static str], types: &'static [FieldType]) -> impl Strategy<Value = Vec<(usize, Step)>> {
    let item = move || (select(fields), select(types), -1..3_i64).prop_map(Some);
    let changes = prop_oneof![4 => (item(), Just(None)), 2 => (Just(None), item()), 1 => (item(), item())];
    let update = (changes, any::<bool>()).prop_map(|((add, remove), is_whole_field)| Write::Update {
        add,
        remove,
        is_whole_field,
    });
    let write = prop_oneof![10 => update, 1 => Just(Write::Delete)];
    let step = prop_oneof![
        12 => (write, any::<Index>()).prop_map(|(write, seen)| Step::Write(write, seen)),
        8 => any::<Index>().prop_map(Step::Merge),
        1 => Just(Step::Crash),
        1 => Just(Step::HandOff),
    ];
    vec((0..NODES, step), 1..60)
}

fn check(data_type: DataType, steps: Vec<(usize, Step)>) {
    let mut replicas = nodes::<NODES>(data_type).map(|node| (node, Model::default()));
    let mut states = vec![replicas[0].clone()];
    for (number, (at, step)) in steps.into_iter().enumerate() {
        let (node, model) = &mut replicas[at];
        node.now = WallTime(number as u64 + 1);
        match step {
            Step::Write(write, seen) => {
                let (reader, seen) = seen.get(&states);
                let request = Mutation { seen: reader.context(), ..request(node, &write) };
                if let Err(refused) = node.apply(request.clone()) {
                    assert_eq!(refused, UpdateRefused::UnseenContext.into());
                    node.learn(reader);
                    model.merge(seen);
                    node.apply(request).unwrap();
                }
                model.write(number, &write, seen);
            }
            Step::Merge(state) => {
                node.learn(&state.get(&states).0);
                model.merge(&state.get(&states).1);
            }
            Step::Crash => node.minter.run += 1,
            Step::HandOff => (node.object, node.own_counter, *model) = (Object::default(), None, Model::default()),
        }
        assert_equal(node, model);
        states.push(replicas[at].clone());
    }
    let [(forwards, model), (backwards, _), _] = &mut replicas;
    for ((early, its_model), (late, _)) in states.iter().zip(states.iter().rev()) {
        forwards.learn(early);
        model.merge(its_model);
        backwards.learn(late);
        assert_equal(forwards, model);
    }
    assert_eq!(forwards.object, backwards.object);
}

fn assert_equal(node: &Node, model: &Model) {
    let is_listed = !node.object.outline().present(ValueKind::Typed(node.data_type), node.now).is_empty();
    assert_eq!(is_listed.then(|| node.data_type.read(&node.object, node.now).into_fields()), model.value());
    assert_eq!(node.object.gc_reason().is_some(), !is_listed && !node.object.is_unwritten());
}

proptest! {
    #[test]
    fn a_counter_equals_its_model_under_any_order_and_repetition_of_merges(steps in steps(&[""], &[FieldType::Counter])) {
        check(DataType::Counter, steps);
    }

    #[test]
    fn a_set_equals_its_model_under_any_order_and_repetition_of_merges(steps in steps(&[""], &[FieldType::Set])) {
        check(DataType::Set, steps);
    }

    #[test]
    fn a_map_equals_its_model_under_any_order_and_repetition_of_merges(steps in steps(&["a", "b"], FieldType::ALL)) {
        check(DataType::Map, steps);
    }
}
