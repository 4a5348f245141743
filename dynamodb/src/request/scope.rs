//! Which items a query or a scan covers, and how the node fetches them.

use std::ops::{Bound, RangeInclusive};
use std::time::Duration;

use bigdecimal::BigDecimal;
use bytes::Bytes;
use starling_core::index::{Attribute, Attributes, CursorCodec, IndexName, Scalar, TermRange};
use starling_core::name::ObjectKey;
use starling_core::object::Value as Stored;
use starling_core::range::{Direction, GroupRange, next_after};
use starling_core::token::RingPosition;
use starling_core::wall::WallTime;

use super::view::Target;
use crate::expression::{Expressions, KeyTest};
use crate::json::{Parameters, shortened};
use crate::key::{
    MAX_PARTITION_KEY_BYTES, MAX_SORT_KEY_BYTES, SCHEMA_MISMATCH, check_value, partition_bytes, sort_bytes,
};
use crate::table::{Index, KeySchema, Table};
use crate::value::{Item, Value};
use crate::{Error, PageOperation, Result};

const MAX_SEGMENTS: i64 = 1_000_000;
/// An older time in a TTL attribute is taken for a mistake, and never expires.
const MAX_TTL_AGE: Duration = Duration::from_secs(5 * 365 * 24 * 3600);
/// Applications match on this text, so it must not change.
const INVALID_START: &str = "The provided starting key is invalid";

/// A read of stored keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fetch {
    Range(GroupRange),
    /// If there is a `group`, only the partition of that key has results.
    Index {
        name: IndexName,
        range: TermRange,
        group: Option<ObjectKey>,
    },
    /// The partitions with these ring positions, in storage order.
    Scan {
        positions: RangeInclusive<u64>,
        after: Option<ObjectKey>,
    },
}

pub(super) enum Scope {
    Query {
        tests: Vec<(String, KeyTest)>,
        direction: Direction,
    },
    /// The ring positions of a table's items, or the hashes of an index's partition keys. No ring change moves them.
    Segment(RangeInclusive<u64>),
}

/// The items whose TTL attribute has passed, in the table's TTL index.
pub fn due_items(now: WallTime) -> TermRange {
    let seconds = |time: WallTime| Scalar::from(time.0 / 1000);
    let (from, to) = (Some(seconds(now.before(MAX_TTL_AGE))), Bound::Excluded(seconds(now)));
    TermRange { equal: vec![Attributes::hash_of(&[]).into()], from, to, ..TermRange::default() }
}

impl Scope {
    pub fn parse(
        operation: PageOperation,
        expressions: &mut Expressions,
        parameters: &mut Parameters<'_>,
    ) -> Result<Scope> {
        if operation == PageOperation::Query {
            let is_reverse = parameters.optional("ScanIndexForward")? == Some(false);
            let direction = if is_reverse { Direction::Descending } else { Direction::Ascending };
            return Ok(Scope::Query { tests: expressions.key_conditions(parameters)?, direction });
        }
        match (parameters.optional::<i64>("Segment")?, parameters.optional("TotalSegments")?) {
            (None, None) => Ok(Scope::Segment(0..=u64::MAX)),
            (Some(segment), Some(total @ 1..=MAX_SEGMENTS)) if (0..total).contains(&segment) => {
                let start = |segment: i64| (i128::from(segment) << u64::BITS) / i128::from(total);
                Ok(Scope::Segment(start(segment) as u64..=(start(segment + 1) - 1) as u64))
            }
            _ => Err(Error::validation(format!(
                "A parallel scan needs TotalSegments from 1 to {MAX_SEGMENTS}, and a Segment from 0 to TotalSegments - 1"
            ))),
        }
    }

    /// `start` is the `ExclusiveStartKey`.
    pub fn fetch(&self, target: Target<'_>, start: Option<&Item>) -> Result<Fetch> {
        if let Scope::Query { tests, .. } = self {
            check_tests(tests, target.key())?;
        }
        let after = start.map(|start| self.locate_start(target, start)).transpose()?;
        Ok(match (target.index, self) {
            (Some(index), _) => self.fetch_from_index(target.table, index, after.zip(start))?,
            (None, Scope::Segment(positions)) => Fetch::Scan { positions: positions.clone(), after },
            (None, Scope::Query { direction, .. }) => Fetch::Range(GroupRange {
                group: [target.table.id.key_prefix().to_vec(), self.partition_in(target.table)].concat().into(),
                direction: *direction,
                after: after.map(|key| key.key().clone()),
                ..self.tests_of(&target.key().sort).next().map(sort_range).unwrap_or_default()
            }),
        })
    }

    /// A segment can begin and end within a partition.
    pub fn has_position_of(&self, key: impl FnOnce() -> Option<ObjectKey>) -> bool {
        let Scope::Segment(positions) = self else { return true };
        key().is_some_and(|key| positions.contains(&RingPosition::of(&key).0.0))
    }

    /// Whether the item passes the key conditions. An index compares only the hash of its partition key.
    pub fn accepts(&self, item: &Item) -> bool {
        let Scope::Query { tests, .. } = self else { return true };
        tests.iter().all(|(name, test)| {
            let (range, bytes) = (sort_range(test), item.get(name).map(sort_bytes).unwrap_or_default());
            bytes.starts_with(&range.prefix) && range.from <= bytes && range.to.is_none_or(|to| to > bytes)
        })
    }

    fn locate_start(&self, target: Target<'_>, start: &Item) -> Result<ObjectKey> {
        let Target { table, index } = target;
        let has_types = table.key.has_types_in(start) && target.key().has_types_in(start);
        if !has_types || !start.iter().all(|(name, _)| target.is_in_cursor(name)) {
            let scans_table = index.is_none() && matches!(self, Scope::Segment(_));
            let reason = if scans_table { format!(": {SCHEMA_MISMATCH}") } else { String::new() };
            return Err(Error::validation(format!("{INVALID_START}{reason}")));
        }
        target.key().check_present(start)?;
        let key = table.stored_key(&table.key.item_key(start)?)?;
        let is_within = match (self, index) {
            (Scope::Query { .. }, _) => self.accepts(start),
            (Scope::Segment(_), None) => self.has_position_of(|| Some(key.clone())),
            (Scope::Segment(hashes), Some(index)) => {
                hashes.contains(&hash_of(index.key.partition.iter().filter_map(|of| start.get(&of.name))))
            }
        };
        let outside = || {
            Error::validation(match self {
                Scope::Segment(_) => "The provided starting key is invalid: it is outside the Segment",
                _ => "The provided starting key is outside query boundaries based on provided conditions",
            })
        };
        is_within.then_some(key).ok_or_else(outside)
    }

    fn fetch_from_index(&self, table: &Table, index: &Index, start: Option<(ObjectKey, &Item)>) -> Result<Fetch> {
        let (definition, mut range, mut group) = (table.definition_of(index), TermRange::default(), None);
        match self {
            Scope::Segment(hashes) => {
                (range.from, range.to) = (Some((*hashes.start()).into()), Bound::Included((*hashes.end()).into()));
            }
            Scope::Query { direction, .. } => {
                range.direction = *direction;
                range.equal.push(hash_of(self.tests_of(&index.key.partition).flat_map(operands)).into());
                self.tests_of(&index.key.sort).for_each(|test| narrow(&mut range, test));
                if index.is_local {
                    group = Some(table.stored_key(&[self.partition_in(table), vec![b'/']].concat())?);
                }
            }
        }
        if let Some((key, start)) = start {
            let term = definition.source.terms_of_value(&key, &Stored::live(start.to_json().into())).pop();
            let entry = term.ok_or_else(|| Error::validation(INVALID_START))?.entry(key.key());
            range.after = Some(CursorCodec::new(&table.name, &definition.name, &definition.source).encode(&entry));
        }
        Ok(Fetch::Index { name: definition.name, range, group })
    }

    fn partition_in(&self, table: &Table) -> Vec<u8> {
        self.tests_of(&table.key.partition).flat_map(operands).flat_map(partition_bytes).collect()
    }

    fn tests_of<'a>(&'a self, attributes: &'a [Attribute]) -> impl Iterator<Item = &'a KeyTest> {
        let tests = if let Scope::Query { tests, .. } = self { &tests[..] } else { &[] };
        attributes.iter().filter_map(|attribute| test_of(tests, attribute))
    }
}

/// The tests must cover the partition key and some leading attributes of the sort key. Only the last test of the sort key
/// may be something other than an equality.
fn check_tests(tests: &[(String, KeyTest)], key: &KeySchema) -> Result<()> {
    let known = tests.iter().filter(|(name, _)| key.includes(name)).count();
    for (position, attribute) in key.attributes().enumerate().take(known.max(key.partition.len())) {
        let (name, is_partition) = (&attribute.name, position < key.partition.len());
        let test = test_of(tests, attribute)
            .ok_or_else(|| Error::validation(format!("Query condition missed key schema element: {name}")))?;
        if (is_partition || position + 1 < known) && !matches!(test, KeyTest::Equal(_)) {
            return Err(Error::validation(format!("The key condition on {name} must be an equality")));
        }
        let room = if is_partition { MAX_PARTITION_KEY_BYTES } else { MAX_SORT_KEY_BYTES };
        operands(test).try_for_each(|value| check_value(attribute, value, room))?;
    }
    let Some((other, _)) = tests.iter().find(|(name, _)| !key.includes(name)) else { return Ok(()) };
    Err(Error::validation(format!(
        "The key condition names {}, which is not in the key: use a filter",
        shortened(other)
    )))
}

fn test_of<'a>(tests: &'a [(String, KeyTest)], attribute: &Attribute) -> Option<&'a KeyTest> {
    tests.iter().find(|(name, _)| *name == attribute.name).map(|(_, test)| test)
}

fn operands(test: &KeyTest) -> impl Iterator<Item = &Value> {
    let (first, second) = match test {
        KeyTest::Between(low, high) => (low, Some(high)),
        KeyTest::Equal(value)
        | KeyTest::Less(value)
        | KeyTest::AtMost(value)
        | KeyTest::Greater(value)
        | KeyTest::AtLeast(value)
        | KeyTest::BeginsWith(value) => (value, None),
    };
    [first].into_iter().chain(second)
}

fn sort_range(test: &KeyTest) -> GroupRange {
    let at = |value| Bytes::from(sort_bytes(value));
    let above = |value| Bytes::from(next_after(&sort_bytes(value)));
    let (from, to) = match test {
        KeyTest::Equal(value) => (at(value), Some(above(value))),
        KeyTest::Less(value) => (Bytes::new(), Some(at(value))),
        KeyTest::AtMost(value) => (Bytes::new(), Some(above(value))),
        KeyTest::Greater(value) => (above(value), None),
        KeyTest::AtLeast(value) => (at(value), None),
        KeyTest::Between(low, high) => (at(low), Some(above(high))),
        KeyTest::BeginsWith(value) => return GroupRange { prefix: at(value), ..GroupRange::default() },
    };
    GroupRange { from, to, ..GroupRange::default() }
}

fn narrow(range: &mut TermRange, test: &KeyTest) {
    match test {
        KeyTest::Equal(value) => range.equal.push(scalar(value)),
        KeyTest::Less(value) => range.to = Bound::Excluded(scalar(value)),
        KeyTest::AtMost(value) => range.to = Bound::Included(scalar(value)),
        KeyTest::Greater(value) => range.from = Some(scalar_above(value)),
        KeyTest::AtLeast(value) => range.from = Some(scalar(value)),
        KeyTest::Between(low, high) => (range.from, range.to) = (Some(scalar(low)), Bound::Included(scalar(high))),
        KeyTest::BeginsWith(value) => range.prefix = Some(text_of(value)),
    }
}

fn hash_of<'a>(partition_key: impl Iterator<Item = &'a Value>) -> u64 {
    Attributes::hash_of(&partition_key.map(scalar).collect::<Vec<_>>())
}

fn scalar(value: &Value) -> Scalar {
    if let Value::Number(number) = value { number_scalar(&number.to_string()) } else { text_of(value).into() }
}

/// A scalar between the value and the next possible value. No number has a digit in the 200th decimal place.
fn scalar_above(value: &Value) -> Scalar {
    let Value::Number(number) = value else { return (text_of(value) + "\0").into() };
    let decimal: BigDecimal = number.to_string().parse().expect("a number is written as a decimal");
    number_scalar(&(decimal + BigDecimal::new(1.into(), 200)).to_plain_string())
}

fn number_scalar(decimal: &str) -> Scalar {
    Scalar::from_json(decimal).expect("a number is written as valid JSON")
}

fn text_of(value: &Value) -> String {
    if let Value::Text(text) = value { text.clone() } else { Attributes::text_of(&sort_bytes(value)) }
}
