//! Finds the keys that a `WHERE` clause can match. The lookups may cover more items than match, because the clause is
//! applied to each item afterwards. They never cover fewer, and they never overlap.

use std::cmp::Ordering;

use starling_core::index::Attribute;
use starling_core::range::Direction;

use super::syntax::{Path, Predicate, Term, Test, Where};
use super::{Mistake, Place};
use crate::expression::{KeyTest, Operator};
use crate::json::shortened;
use crate::key::{MAX_PARTITION_KEY_BYTES, check_value};
use crate::table::KeySchema;
use crate::value::Value;

/// The most combinations of tests on key attributes. `a IN [1, 2] AND b IN [3, 4, 5]` has six.
const MAX_ALTERNATIVES: usize = 1000;

/// The items with these values in the first attributes of a key.
pub(super) struct Lookup {
    pub equal: Vec<Value>,
    /// A test of the next attribute.
    pub range: Option<KeyTest>,
}

/// A comparison of a key attribute with a value.
#[derive(Clone, Copy)]
struct Bound<'a> {
    place: Place,
    attribute: &'a Attribute,
    operator: Operator,
    value: &'a Value,
}

/// One way in which the clause can hold. An item must then be within all of these bounds.
type Alternative<'a> = Vec<Bound<'a>>;

/// The lookups in the order of their keys. None if only a scan can find the items.
pub(super) fn lookups(selection: &Where, key: &KeySchema) -> Result<Option<Vec<Lookup>>, Mistake> {
    let alternatives = alternatives(&selection.predicate, key).ok_or_else(|| {
        selection.place.mistake(format_args!(
            "Too many decomposed read operations: the clause names more than {MAX_ALTERNATIVES} combinations of keys"
        ))
    })?;
    let fixed = |bounds| key.attributes().map_while(move |attribute| find(bounds, attribute, &[Operator::Equal]));
    let width = alternatives.iter().map(|bounds| fixed(bounds).count()).min().unwrap_or(0);
    if width < key.partition.len() {
        return Ok(None);
    }
    let mut all = Vec::new();
    for bounds in &alternatives {
        let equal = fixed(bounds).take(width).map(Bound::checked).collect::<Result<_, _>>()?;
        let range = key.attributes().nth(width).map(|attribute| range_of(bounds, attribute)).transpose()?.flatten();
        all.push(Lookup { equal, range });
    }
    all.sort_by(|left, right| left.compare(right, &[]));
    all.dedup_by(|later, kept| {
        let overlaps = later.equal == kept.equal;
        kept.range.take_if(|range| overlaps && later.range.as_ref() != Some(range));
        overlaps
    });
    Ok(Some(all))
}

/// Sorts the lookups for an `ORDER BY`, and returns the direction within each lookup.
pub(super) fn sort(lookups: &mut [Lookup], order: &[(Path, Direction)], key: &KeySchema) -> Result<Direction, Mistake> {
    let first = &lookups[0].equal;
    let is_constant = |at: usize| at < first.len() && lookups.iter().all(|lookup| lookup.equal[at] == first[at]);
    let mut varying = key.attributes().enumerate().filter(|(at, _)| !is_constant(*at));
    let mut directions = vec![Direction::Ascending; first.len()];
    let mut within = None;
    for (path, direction) in order {
        let found = key.attributes().position(|attribute| attribute.name == path.attribute && path.steps.is_empty());
        let at = found.ok_or_else(|| {
            let name = shortened(&path.attribute);
            path.place.mistake(format_args!("Variable reference {name} in ORDER BY clause must be part of the key"))
        })?;
        if is_constant(at) {
            continue;
        }
        match varying.next() {
            Some((next, _)) if next == at => {}
            Some((next, attribute)) if next < at => {
                let name = &attribute.name;
                return Err(path
                    .place
                    .mistake(format_args!("ORDER BY must name {name} first, which has several values")));
            }
            Some(_) | None => return Err(path.place.mistake("ORDER BY names this attribute twice")),
        }
        if let Some(of_lookups) = directions.get_mut(at) {
            *of_lookups = *direction;
        } else if within.replace(*direction).is_some_and(|earlier| earlier != *direction) {
            return Err(path.place.mistake("ORDER BY needs one direction for all attributes of the sort key"));
        }
    }
    lookups.sort_by(|left, right| left.compare(right, &directions));
    Ok(within.unwrap_or(Direction::Ascending))
}

/// Whether the lookups find exactly the items that match.
pub(super) fn are_exact(lookups: &[Lookup], selection: &Where) -> bool {
    let [Lookup { equal, range }] = lookups else { return false };
    selection.predicate.conjuncts() == Some(equal.len() + usize::from(range.is_some()))
}

impl Lookup {
    /// An attribute without a direction ascends.
    fn compare(&self, other: &Lookup, directions: &[Direction]) -> Ordering {
        let mut orders = self.equal.iter().zip(&other.equal).enumerate().filter_map(|(at, (own, other))| {
            if directions.get(at) == Some(&Direction::Descending) { other.compare(own) } else { own.compare(other) }
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

impl Bound<'_> {
    fn checked(self) -> Result<Value, Mistake> {
        check_value(self.attribute, self.value, MAX_PARTITION_KEY_BYTES).map_err(|error| self.place.mistake(error))?;
        Ok(self.value.clone())
    }
}

/// The ways in which the predicate can hold. None if there are more than `MAX_ALTERNATIVES`.
fn alternatives<'a>(predicate: &'a Predicate, key: &'a KeySchema) -> Option<Vec<Alternative<'a>>> {
    let mut all = Vec::new();
    match predicate {
        Predicate::Test(test) => all = alternatives_of_test(test, key),
        Predicate::Not(_) => all.push(Vec::new()),
        Predicate::Or(parts) => {
            for part in parts {
                all.extend(alternatives(part, key)?);
                if all.len() > MAX_ALTERNATIVES {
                    return None;
                }
            }
        }
        Predicate::And(parts) => {
            all.push(Vec::new());
            for part in parts {
                let factor = alternatives(part, key)?;
                if all.len() * factor.len() > MAX_ALTERNATIVES {
                    return None;
                }
                all = all.iter().flat_map(|left| factor.iter().map(|right| both(left, right))).collect();
            }
        }
    }
    // An alternative without bounds includes all others.
    Some(if all.iter().any(Vec::is_empty) { vec![Vec::new()] } else { all })
}

/// Keeps one bound for each attribute and operator, so that an alternative stays small.
fn both<'a>(left: &[Bound<'a>], right: &[Bound<'a>]) -> Alternative<'a> {
    let new = right.iter().filter(|bound| find(left, bound.attribute, &[bound.operator]).is_none());
    left.iter().chain(new).copied().collect()
}

fn alternatives_of_test<'a>(test: &'a Test, key: &'a KeySchema) -> Vec<Alternative<'a>> {
    let bound = |subject: &Term, operator, argument: &'a Term| {
        let (Term::Path(path), Term::Value(value)) = (subject, argument) else { return None };
        let attribute = key.attributes().find(|attribute| attribute.name == path.attribute && path.steps.is_empty())?;
        Some(Bound { place: test.place, attribute, operator, value })
    };
    let subject = &test.subject;
    match (test.operator, test.arguments.as_slice()) {
        (Operator::In, all) => all.iter().map(|one| Vec::from_iter(bound(subject, Operator::Equal, one))).collect(),
        (Operator::Between, [low, high]) => {
            let low = bound(subject, Operator::AtLeast, low);
            let high = bound(subject, Operator::AtMost, high);
            vec![low.zip(high).map_or_else(Vec::new, |(low, high)| vec![low, high])]
        }
        (Operator::BeginsWith, [prefix]) => vec![Vec::from_iter(bound(subject, Operator::BeginsWith, prefix))],
        (operator, [other]) => {
            let either = |mirrored| bound(subject, operator, other).or_else(|| bound(other, mirrored, subject));
            vec![Vec::from_iter(mirror(operator).and_then(either))]
        }
        _ => vec![Vec::new()],
    }
}

/// The comparator for swapped operands. None for an operator that gives no bound.
fn mirror(operator: Operator) -> Option<Operator> {
    match operator {
        Operator::Equal => Some(Operator::Equal),
        Operator::Less => Some(Operator::Greater),
        Operator::AtMost => Some(Operator::AtLeast),
        Operator::Greater => Some(Operator::Less),
        Operator::AtLeast => Some(Operator::AtMost),
        _ => None,
    }
}

fn find<'a>(bounds: &[Bound<'a>], attribute: &Attribute, operators: &[Operator]) -> Option<Bound<'a>> {
    bounds.iter().find(|bound| bound.attribute == attribute && operators.contains(&bound.operator)).copied()
}

fn range_of(bounds: &[Bound<'_>], attribute: &Attribute) -> Result<Option<KeyTest>, Mistake> {
    // A query refuses an empty string as a bound. The clause still applies such a bound to the items.
    let usable = |operators| {
        let bound = find(bounds, attribute, operators).filter(|bound| bound.value.size() > 0);
        bound.map(|bound| Ok((bound.operator, bound.checked()?))).transpose()
    };
    let low = usable(&[Operator::Greater, Operator::AtLeast])?;
    let high = usable(&[Operator::Less, Operator::AtMost])?;
    Ok(Some(match (usable(&[Operator::Equal])?, usable(&[Operator::BeginsWith])?, low, high) {
        (Some((_, value)), ..) => KeyTest::Equal(value),
        (_, Some((_, prefix)), ..) => KeyTest::BeginsWith(prefix),
        // No item matches, but a query refuses reversed bounds. So look up one value, which the clause then rejects.
        (_, _, Some((_, low)), Some((_, high))) if low.compare(&high) == Some(Ordering::Greater) => KeyTest::Equal(low),
        (_, _, Some((_, low)), Some((_, high))) => KeyTest::Between(low, high),
        (_, _, Some((Operator::Greater, low)), None) => KeyTest::Greater(low),
        (_, _, Some((_, low)), None) => KeyTest::AtLeast(low),
        (_, _, None, Some((Operator::Less, high))) => KeyTest::Less(high),
        (_, _, None, Some((_, high))) => KeyTest::AtMost(high),
        (None, None, None, None) => return Ok(None),
    }))
}
