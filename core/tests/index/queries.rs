//! Queries over replicas that differ, compared with a sorted map.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds as _};

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use starling_core::index::{EntryChanges, EntryPage, InvalidQuery, Term, TermRange};
use starling_core::kind::ValueKind;
use starling_core::object::{Object, Value};
use starling_core::range::{Direction, Progress, Span};

use super::*;
use crate::support::versions::{merged, replaced};
use crate::support::{NOW, cases};

const FIELDS: [&str; 2] = ["a", "b"];
const KEYS: u8 = 6;

/// The fields `a` and `b`. None is a delete.
type Document = Option<(i32, Vec<i32>)>;

#[derive(Default)]
struct Replica {
    objects: BTreeMap<ObjectKey, Object>,
    entries: BTreeSet<Bytes>,
}

impl Replica {
    fn get(&self, key: &ObjectKey) -> Object {
        self.objects.get(key).cloned().unwrap_or_default()
    }

    fn store(&mut self, key: &ObjectKey, object: &Object) {
        let after = merged([self.get(key), object.clone()]);
        let changes = EntryChanges::new(&source(&FIELDS), key, &[self.get(key)], Some(&after));
        assert!(changes.added.iter().all(|term| self.entries.insert(term.entry(key.key()))));
        assert!(changes.removed.iter().all(|term| self.entries.remove(&term.entry(key.key()))));
        self.objects.insert(key.clone(), after);
    }

    fn page(&self, span: &Span, limit: usize) -> EntryPage {
        let mut all: Vec<_> = self.entries.iter().filter(|entry| (&span.from..&span.until).contains(entry)).collect();
        all.sort_by(|one, other| span.direction.order(one, other));
        EntryPage { has_more: all.len() > limit, entries: all.into_iter().take(limit).cloned().collect() }
    }
}

/// Each write reaches its coordinator and at most one other replica.
fn replicas_after(writes: &[(u8, Document, [usize; 2])]) -> [Replica; 3] {
    let mut replicas: [Replica; 3] = Default::default();
    for (number, (name, document, nodes)) in (0..).zip(writes) {
        let json = document.as_ref().map(|(a, b)| format!(r#"{{"a":{a},"b":{b:?}}}"#));
        let (key, value) = (key(vec![*name]), json.map_or(Value::Tombstone, |json| Value::live(json.into())));
        let object = replaced(replicas[nodes[0]].get(&key), number + 1, value);
        nodes.iter().for_each(|node| replicas[*node].store(&key, &object));
    }
    replicas
}

fn get(replicas: &[Replica], key: &ObjectKey) -> Object {
    merged(replicas.iter().map(|replica| replica.get(key)))
}

fn page(
    replicas: &[Replica],
    kind: ValueKind,
    range: &TermRange,
    limit: usize,
) -> (Vec<(Vec<Scalar>, u8)>, Option<Bytes>) {
    let (mut progress, mut found) = (Progress::new(range.span(&source(&FIELDS)).unwrap(), limit), Vec::new());
    'page: while let Some((span, room)) = progress.next_step() {
        let pages: Vec<EntryPage> = replicas.iter().map(|replica| replica.page(&span, room)).collect();
        let step = EntryPage::merge(pages.iter(), span.direction);
        for entry in step.entries {
            if progress.is_full() {
                break 'page;
            }
            let (term, name) = Term::split_entry(&entry).unwrap();
            let key = key(name);
            let matches = source(&FIELDS).matches(&key, &get(replicas, &key).present(kind, NOW), &term);
            found.extend(matches.then(|| (term.scalars(), key.key()[0])));
            progress.pass(entry, matches);
        }
        progress.end_step(step.has_more);
    }
    (found, progress.into_cursor())
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn the_pages_of_a_query_match_a_sorted_map(
        writes in vec((0..KEYS, option::weighted(0.8, (8..11, vec(8..12, 0..3))), [0..3_usize, 0..3]), 0..25),
        equal in vec(8..11, 0..=2),
        (from, to) in (option::of(8..10), option::of(9..12)),
        (is_inclusive, is_reverse, overwrites) in any::<(bool, bool, bool)>(),
        limit in 1..5_usize,
    ) {
        let (replicas, kind) = (replicas_after(&writes), if overwrites { ValueKind::LastWriteWins } else { ValueKind::Siblings });
        let [from, to] = [from, to].map(|bound| bound.filter(|_| equal.len() < 2));
        let to = to.map_or(Bound::Unbounded, if is_inclusive { Bound::Included } else { Bound::Excluded });
        let mut map = BTreeSet::new();
        for name in 0..KEYS {
            for sibling in get(&replicas, &key(vec![name])).present(kind, NOW) {
                let (a, all) = writes[sibling.request.0 as usize - 1].1.clone().unwrap();
                map.extend(all.into_iter().map(|b| ([a, b], name)));
            }
        }
        let bounds = (Bound::Included(from.unwrap_or(0)), to);
        map.retain(|(term, _)| term.starts_with(&equal) && term.get(equal.len()).is_none_or(|next| bounds.contains(next)));
        let mut expected: Vec<_> = map.into_iter().map(|(term, name)| (term.map(Scalar::from).to_vec(), name)).collect();
        let equal = equal.into_iter().map(Scalar::from).collect();
        let mut range = TermRange { equal, from: from.map(Scalar::from), to: to.map(Scalar::from), ..TermRange::default() };
        if is_reverse {
            range.direction = Direction::Descending;
            expected.reverse();
        }
        loop {
            let (found, next) = page(&replicas, kind, &range, limit);
            prop_assert_eq!(found, Vec::from_iter(expected.drain(..limit.min(expected.len()))));
            range.after = next;
            if range.after.is_none() {
                break;
            }
        }
        prop_assert_eq!(expected, []);
    }
}

fn span(change: fn(&mut TermRange)) -> Result<Span, InvalidQuery> {
    let mut range = TermRange::default();
    change(&mut range);
    range.span(&source(&["a"]))
}

#[test]
fn a_bound_or_a_prefix_matches_only_its_own_type() {
    let all = ["null", "false", "true", "-1", "0", "7", r#""""#, r#""a""#, r#""ab""#, r#""b""#];
    let found = |change| {
        let Span { from, until, .. } = span(change).unwrap();
        Vec::from_iter(
            all.into_iter().filter(|json| (&from..&until).contains(&&Term::of(&[scalar(json)]).entry(b"\xff"))),
        )
    };
    assert_eq!(found(|_| ()), all);
    assert_eq!(found(|range| range.from = Some(0.into())), ["0", "7"]);
    assert_eq!(found(|range| range.to = Bound::Included((-1).into())), ["-1"]);
    assert_eq!(found(|range| range.to = Bound::Included("a".into())), all[6..8]);
    assert_eq!(found(|range| range.prefix = Some("a".into())), all[7..9]);
    assert!(found(|range| range.left_out = true).is_empty());
}

#[test]
fn impossible_queries_are_refused() {
    let error = |change| span(change).unwrap_err();
    let too_many = InvalidQuery::TooManyFields { given: 2, fields: 1 };
    assert_eq!(error(|it| (it.equal, it.from) = (vec![1.into()], Some(1.into()))), too_many);
    assert_eq!(error(|it| (it.from, it.prefix) = (Some(1.into()), Some("1".into()))), InvalidQuery::MixedTypes);
    assert_eq!(
        error(|it| (it.from, it.to) = (Some(10.into()), Bound::Excluded(9.into()))),
        InvalidQuery::SwappedBounds
    );
    assert_eq!(error(|it| it.equal = vec!["x".repeat(4093).into()]), InvalidQuery::Length);
    assert_eq!(error(|it| it.after = Some("g/k".into())), InvalidQuery::ForeignCursor);
    assert_eq!(error(|it| (it.equal, it.left_out) = (vec![1.into()], true)), InvalidQuery::LeftOutWithCondition);
}
