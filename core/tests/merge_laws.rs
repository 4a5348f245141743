//! Merges, sibling modes, request ids and limits, checked on objects that real histories produce.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::Index;
use starling_core::clock::{Clock, Dot, History};
use starling_core::condition::{Condition, ConditionNotMet, RequestIdentity};
use starling_core::coordinate::{Coordinated, Mutation, ObjectLimits, WriteRefused, coordinate};
use starling_core::dot_generator::OwnCounter;
use starling_core::expiry::KnownClocks;
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::object::{CausalContext, GcReason, Object, Sibling, Value};
use starling_core::request::RING_SIZE;
use starling_core::tombstone_gc::can_write;
use starling_core::wall::WallTime;

use crate::support::reachable::{minter, states, steps};
use crate::support::{NOW, UNLIMITED, cases, includes};

fn kind() -> impl Strategy<Value = ValueKind> {
    prop_oneof![Just(ValueKind::Siblings), Just(ValueKind::LastWriteWins)]
}

/// All states of one history.
fn history() -> impl Strategy<Value = Vec<Object>> {
    (steps(), kind()).prop_map(|(steps, kind)| states(&steps, kind))
}

fn last_write_wins_history() -> impl Strategy<Value = Vec<Object>> {
    steps().prop_map(|steps| states(&steps, ValueKind::LastWriteWins))
}

fn merged(one: &Object, other: &Object) -> Object {
    let mut both = one.clone();
    both.merge(other);
    both
}

/// A request that no generated history contains.
const NEW: u64 = 1_000_000;

/// A write by a node whose clock is behind. It starts a history named after the request.
fn write(request: u64, value: &[u8], seen: &CausalContext, kind: ValueKind) -> Mutation {
    Mutation {
        value: Value::live(value.to_vec().into()),
        seen: seen.clone(),
        request: RequestId(request.into()),
        condition: None,
        kind,
        wall: Hlc::from_millis(0),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(NEW + request),
    }
}

fn write_after(request: u64, value: &[u8], seen: &CausalContext) -> Mutation {
    write(request, value, seen, ValueKind::Siblings)
}

fn blind_write(request: u64, value: &[u8]) -> Mutation {
    write_after(request, value, &CausalContext::default())
}

/// A last-write-wins write without a context.
fn lww(request: u64, value: &[u8], wall: u64) -> Mutation {
    Mutation {
        wall: Hlc::from_millis(wall),
        ..write(request, value, &CausalContext::default(), ValueKind::LastWriteWins)
    }
}

fn at(replica: usize, object: &mut Object, write: Mutation) -> Result<Coordinated, WriteRefused> {
    coordinate(object, &mut None, write, &minter(replica), &UNLIMITED)
}

/// The merge of writes that were coordinated by different replicas at the same time.
fn concurrent(writes: impl IntoIterator<Item = Mutation>) -> Object {
    let mut all = Object::default();
    for (replica, write) in writes.into_iter().enumerate() {
        let mut copy = Object::default();
        at(replica, &mut copy, write).expect("without limits no write is refused");
        all.merge(&copy);
    }
    all
}

fn expiring(until: u64) -> Value {
    Value::live("v".into()).expiring_at(WallTime(until))
}

fn shown(object: &Object) -> Vec<String> {
    let mut values: Vec<String> = object.present(ValueKind::Siblings, NOW).into_iter().map(text).collect();
    values.sort();
    values
}

fn winner(object: &Object) -> Vec<String> {
    object.present(ValueKind::LastWriteWins, NOW).into_iter().map(text).collect()
}

fn text(sibling: &Sibling) -> String {
    sibling.value.bytes().map_or("deleted".into(), |bytes| String::from_utf8_lossy(bytes)).into_owned()
}

proptest! {
    #![proptest_config(cases(400))]

    #[test]
    fn merge_is_commutative_associative_and_idempotent(
        states in history(), picks in prop::collection::vec(any::<[Index; 3]>(), 8)
    ) {
        for [a, b, c] in picks {
            let (a, b, c) = (a.get(&states), b.get(&states), c.get(&states));
            prop_assert_eq!(merged(a, b), merged(b, a));
            prop_assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
            prop_assert_eq!(&merged(a, a), a);
            prop_assert_eq!(merged(&merged(a, b), b), merged(a, b));
        }
    }

    #[test]
    fn a_merge_changes_nothing_exactly_if_the_clock_covers_the_other_clock(
        states in history(), picks in prop::collection::vec(any::<[Index; 2]>(), 16)
    ) {
        for [a, b] in picks {
            let (a, b) = (a.get(&states), b.get(&states));
            let both = merged(a, b);
            prop_assert_eq!(includes(a, b), both == *a);
            prop_assert!(includes(&both, a) && includes(&both, b));
        }
    }

    #[test]
    fn the_order_of_merges_does_not_matter(states in history(), seed in any::<u64>()) {
        let forwards = states.iter().fold(Object::default(), |all, state| merged(&all, state));
        let mut shuffled: Vec<&Object> = states.iter().collect();
        shuffled.sort_by_key(|state| xxhash_rust::xxh3::xxh3_64_with_seed(format!("{state:?}").as_bytes(), seed));
        let backwards = shuffled.into_iter().fold(Object::default(), |all, state| merged(&all, state));
        prop_assert_eq!(backwards, forwards);
    }

    #[test]
    fn the_clock_covers_every_sibling(states in history()) {
        for state in states {
            prop_assert!(state.siblings().iter().all(|sibling| state.clock().covers(&sibling.dot)));
            prop_assert_eq!(state.is_unwritten(), state.siblings().is_empty());
        }
    }

    #[test]
    fn with_last_write_wins_readers_see_the_greatest_timestamp_and_nothing_if_it_is_a_delete(
        states in last_write_wins_history()
    ) {
        for state in states {
            let first_try = |sibling: &Sibling| state.traces_of(sibling.request).map(|trace| trace.stamp).min();
            let mut by_age: Vec<&Sibling> = state.siblings().iter().collect();
            by_age.sort_by_key(|sibling| (first_try(sibling), sibling.dot));
            let winner = by_age.pop().filter(|sibling| sibling.is_live(NOW));
            prop_assert_eq!(state.present(ValueKind::LastWriteWins, NOW), Vec::from_iter(winner));
        }
    }

    #[test]
    fn with_last_write_wins_a_write_wins_over_all_that_its_coordinator_held_even_if_its_clock_is_behind(
        states in last_write_wins_history(), pick in any::<Index>(), wall in 0u64..40
    ) {
        let before = pick.get(&states);
        let mut after = before.clone();
        let last = write(NEW, b"the last", &CausalContext::default(), ValueKind::LastWriteWins);
        let last = Mutation { wall: Hlc::from_millis(wall), ..last };
        prop_assert_eq!(at(0, &mut after, last), Ok(Coordinated::Minted));
        prop_assert_eq!(after.siblings().len(), 1, "it covers all that was held");
        let shown = after.present(ValueKind::LastWriteWins, NOW);
        prop_assert_eq!(shown.len(), 1);
        prop_assert_eq!(&shown[0].value, &Value::live("the last".into()));
        prop_assert!(before.greatest_stamp().is_none_or(|greatest| shown[0].stamp > greatest));
        prop_assert!(before.siblings().iter().all(|superseded| shown[0].stamp > superseded.stamp));
        for earlier in &states {
            if includes(before, earlier) {
                let both = merged(&after, earlier);
                prop_assert_eq!(both.present(ValueKind::LastWriteWins, NOW), shown.clone());
            }
        }
    }

    #[test]
    fn a_write_with_a_context_removes_exactly_what_the_context_covers(
        states in steps().prop_map(|steps| states(&steps, ValueKind::Siblings)), picks in any::<[Index; 2]>()
    ) {
        let (before, context) = (picks[0].get(&states), picks[1].get(&states).seen());
        let mut after = before.clone();
        prop_assert_eq!(at(0, &mut after, write_after(NEW, b"new", &context)), Ok(Coordinated::Minted));
        let is_new = |sibling: &&Sibling| sibling.request == RequestId(NEW.into());
        let (new, old): (Vec<_>, Vec<_>) = after.siblings().iter().partition(is_new);
        prop_assert_eq!(new.len(), 1);
        let kept: Vec<&Sibling> = before.siblings().iter().filter(|sibling| !context.clock.covers(&sibling.dot)).collect();
        prop_assert_eq!(old, kept);
    }

    #[test]
    fn limits_refuse_only_writes_that_add_siblings_or_bytes(
        states in history(), pick in any::<Index>(), context in any::<Option<Index>>(),
        siblings in 0usize..6, bytes in 0usize..80, size in 0usize..40, kind in kind()
    ) {
        let before = pick.get(&states);
        let limits = ObjectLimits { siblings, bytes };
        let seen = context.map(|context| context.get(&states).seen()).unwrap_or_default();
        let write = write(NEW, &vec![b'n'; size], &seen, kind);
        let (mut after, mut own_counter) = (before.clone(), None);
        let (mut unlimited, mut unlimited_counter) = (before.clone(), None);
        coordinate(&mut unlimited, &mut unlimited_counter, write.clone(), &minter(0), &UNLIMITED)
            .map_err(|refused| TestCaseError::fail(refused.to_string()))?;
        let (count, total) = (unlimited.siblings().len(), unlimited.value_bytes());
        match coordinate(&mut after, &mut own_counter, write, &minter(0), &limits) {
            Ok(_) => {
                prop_assert_eq!(&after, &unlimited);
                prop_assert!(count <= siblings.max(before.siblings().len()));
                prop_assert!(total <= bytes.max(before.value_bytes()));
            }
            Err(WriteRefused::TooManySiblings { siblings: told, limit }) => {
                prop_assert!(told == count && limit == siblings && count > siblings && count > before.siblings().len());
                prop_assert_eq!((&after, own_counter), (before, None));
            }
            Err(WriteRefused::TooLarge { bytes: told, limit }) => {
                prop_assert!(told == total && limit == bytes && total > bytes && total > before.value_bytes());
                prop_assert_eq!((&after, own_counter), (before, None));
            }
            Err(refused) => prop_assert!(false, "{}", refused),
        }
    }

    #[test]
    fn siblings_can_be_resolved_above_the_limits(
        states in history(), pick in any::<Index>(), siblings in 1usize..4, bytes in 1usize..80
    ) {
        let crowded = states.iter().fold(pick.get(&states).clone(), |all, state| merged(&all, state));
        let limits = ObjectLimits { siblings, bytes };
        let mut resolved = crowded.clone();
        let resolution = write_after(NEW, b"r", &crowded.seen());
        prop_assert_eq!(coordinate(&mut resolved, &mut None, resolution, &minter(0), &limits), Ok(Coordinated::Minted));
        prop_assert_eq!(resolved.siblings().len(), 1);

        let mut deleted = crowded.clone();
        let deletion = Mutation { value: Value::Tombstone, ..write_after(NEW, b"", &crowded.seen()) };
        prop_assert_eq!(coordinate(&mut deleted, &mut None, deletion, &minter(0), &limits), Ok(Coordinated::Minted));
        prop_assert!(deleted.is_deleted(ValueKind::Siblings, NOW));
    }

    #[test]
    fn a_retry_changes_nothing(
        states in history(), pick in any::<Index>(), kind in kind()
    ) {
        let state = pick.get(&states);
        for sibling in state.siblings() {
            let (value, request) = (sibling.value.clone(), sibling.request);
            let repeated = Mutation { value, request, ..write(NEW, b"", &CausalContext::default(), kind) };
            let mut after = state.clone();
            prop_assert_eq!(at(0, &mut after, repeated), Ok(Coordinated::Repeated));
            prop_assert_eq!(&after, state);
        }
    }

    #[test]
    fn a_conditional_write_succeeds_exactly_if_its_condition_holds(
        states in history(), picks in any::<[Index; 2]>(), kind in kind()
    ) {
        let (before, read) = (picks[0].get(&states), picks[1].get(&states));
        let conditions =
            [(Condition::Absent, before.present(kind, NOW).is_empty()), (Condition::Unchanged, includes(read, before))];
        for (condition, met) in conditions {
            let write = write(NEW, b"new", &read.seen(), kind);
            let write = Mutation { condition: Some(condition), wall: Hlc::from_millis(NOW.0), ..write };
            let asked = RequestIdentity { request: write.request, value_hash: write.value.hash() };
            let after_read = condition.before_write(asked, before, &write.seen, kind, NOW);
            prop_assert_eq!(after_read, if met { Ok(Some(condition)) } else { Err(ConditionNotMet { condition }) });
            let (mut after, mut own_counter) = (before.clone(), None);
            let written = coordinate(&mut after, &mut own_counter, write.clone(), &minter(0), &UNLIMITED);
            if met {
                prop_assert_eq!(written, Ok(Coordinated::Minted));
                prop_assert_eq!(at(0, &mut after, write), Ok(Coordinated::Repeated), "a retry sees its own write and still succeeds");
            } else {
                prop_assert_eq!(written, Err(WriteRefused::ConditionNotMet(ConditionNotMet { condition })));
                prop_assert_eq!((&after, own_counter), (before, None));
            }
        }
    }

    #[test]
    fn a_retry_of_a_conditional_write_succeeds_if_another_replica_has_carried_it_out(
        states in history(), picks in any::<[Index; 2]>(), kind in kind()
    ) {
        let (own, elsewhere) = (picks[0].get(&states), picks[1].get(&states));
        let found = merged(own, elsewhere);
        let is_remembered = |sibling: &&Sibling| found.traces_of(sibling.request).next().is_some();
        for sibling in elsewhere.siblings().iter().filter(is_remembered) {
            let asked = RequestIdentity { request: sibling.request, value_hash: sibling.value_hash };
            for condition in [Condition::Absent, Condition::Unchanged] {
                let left = condition.before_write(asked, &found, &CausalContext::default(), kind, NOW);
                let (value, request) = (sibling.value.clone(), sibling.request);
                let again = Mutation { condition: left.unwrap(), value, request, ..write(NEW, b"", &CausalContext::default(), kind) };
                let mut after = own.clone();
                prop_assert!(at(0, &mut after, again).is_ok());
            }
        }
    }

    #[test]
    fn an_outline_compares_and_merges_like_its_object(states in history(), picks in any::<[Index; 2]>()) {
        let (a, b) = (picks[0].get(&states), picks[1].get(&states));
        let (outline, other) = (a.outline(), b.outline());
        prop_assert_eq!(outline.value_bytes(), 0);
        prop_assert_eq!(outline.clock(), a.clock());
        prop_assert_eq!(includes(&outline, &other), includes(a, b));
        prop_assert_eq!(merged(&outline, &other), merged(a, b).outline());
    }
}

#[test]
fn a_merge_ignores_the_limits() {
    let limits = ObjectLimits { siblings: 1, bytes: 3 };
    let (mut here, mut there) = (Object::default(), Object::default());
    let limited = |replica, object: &mut Object, write| coordinate(object, &mut None, write, &minter(replica), &limits);
    assert_eq!(limited(0, &mut here, blind_write(1, b"abc")), Ok(Coordinated::Minted));
    assert_eq!(limited(1, &mut there, blind_write(2, b"xyz")), Ok(Coordinated::Minted));
    here.merge(&there);
    assert_eq!((here.siblings().len(), here.value_bytes()), (2, 6));
    let refused = limited(0, &mut here, blind_write(3, b"more"));
    assert_eq!(refused, Err(WriteRefused::TooManySiblings { siblings: 3, limit: 1 }));
}

#[test]
fn a_request_id_cannot_be_used_for_another_value() {
    let reused = Err(WriteRefused::RequestReused(RequestId(1)));
    let mut object = Object::default();
    at(0, &mut object, blind_write(1, b"one")).unwrap();
    assert_eq!(at(0, &mut object, blind_write(1, b"other")), reused);
    let overwrite = write_after(2, b"new", &object.seen());
    at(0, &mut object, overwrite).unwrap();
    assert_eq!(at(0, &mut object, blind_write(1, b"other")), reused, "from the ring");
}

#[test]
fn two_values_with_one_request_id_are_both_shown() {
    let (mut here, mut there) = (Object::default(), Object::default());
    at(0, &mut here, blind_write(1, b"one")).unwrap();
    at(1, &mut there, blind_write(1, b"other")).unwrap();
    let overwrite = write_after(2, b"new", &here.seen());
    here.merge(&there);
    assert_eq!(shown(&here), ["one", "other"], "both were acknowledged, and neither was superseded");
    for value in [b"one".as_slice(), b"other"] {
        assert_eq!(at(0, &mut here, blind_write(1, value)), Ok(Coordinated::Repeated));
    }
    at(0, &mut here, overwrite).unwrap();
    assert_eq!(shown(&here), ["new", "other"], "only `one` was superseded");
}

#[test]
fn a_late_retry_of_a_superseded_write_stays_hidden_until_the_next_write_removes_it() {
    let (mut here, mut there) = (Object::default(), Object::default());
    at(0, &mut here, blind_write(1, b"x")).unwrap();
    let overwrite = write_after(2, b"y", &here.seen());
    at(0, &mut here, overwrite).unwrap();
    at(1, &mut there, blind_write(1, b"x")).unwrap();
    there.merge(&here);
    assert_eq!(there.siblings().len(), 2);
    assert_eq!(shown(&there), ["y"]);

    let next = write_after(3, b"z", &there.seen());
    at(1, &mut there, next).unwrap();
    assert_eq!(there.siblings().len(), 1);
    assert_eq!(shown(&there), ["z"]);
}

#[test]
fn a_context_carries_the_requests_that_it_supersedes() {
    let (mut here, mut there, mut elsewhere) = (Object::default(), Object::default(), Object::default());
    at(0, &mut here, blind_write(1, b"x")).unwrap();
    let delete = Mutation { value: Value::Tombstone, ..write_after(2, b"", &here.seen()) };
    at(1, &mut there, delete).unwrap();
    // The third replica learns everything from the second, which never had `x`.
    elsewhere.merge(&there);
    assert_eq!(
        at(2, &mut elsewhere, blind_write(1, b"x")),
        Ok(Coordinated::Repeated),
        "the deleted value does not come back"
    );
    here.merge(&there);
    assert_eq!(here, there, "equal clocks are equal objects");
}

#[test]
fn a_write_whose_context_has_only_a_clock_leaves_the_requests_that_it_supersedes_in_the_ring() {
    let mut object = Object::default();
    at(0, &mut object, blind_write(1, b"x")).unwrap();
    let overwrite = write_after(2, b"y", &object.clock().clone().into());
    at(0, &mut object, overwrite).unwrap();
    assert_eq!(at(0, &mut object, blind_write(1, b"x")), Ok(Coordinated::Repeated));
}

/// A marked retry of the request 1.
fn retry(kind: ValueKind, wall: u64) -> Mutation {
    Mutation { kind, is_retry: true, fresh_birth: Birth(wall), ..lww(1, b"old", wall) }
}

#[test]
fn a_repeated_retry_leaves_a_receipt_that_hides_a_late_hedge() {
    for kind in [ValueKind::Siblings, ValueKind::LastWriteWins] {
        // The retry comes after `retried_at` later writes, and their coordinator gets its receipt after `merged_at`.
        for (retried_at, merged_at) in [(0, 0), (0, 1), (0, 20), (1, 1), (RING_SIZE as u64, 20)] {
            let (mut busy, mut winner) =
                (concurrent([Mutation { is_retry: false, ..retry(kind, 1) }]), Object::default());
            for later in 0..=20 {
                if later == retried_at {
                    winner = busy.clone();
                    assert_eq!(at(1, &mut winner, retry(kind, 2)), Ok(Coordinated::Repeated));
                    assert!(winner.siblings() == busy.siblings() && !includes(&busy, &winner));
                    assert_eq!(Condition::Unchanged.check(&winner, &busy.seen(), kind, NOW), Ok(()));
                }
                let next = write(later + 2, b"new", &busy.seen(), kind);
                if later == merged_at {
                    busy.merge(&winner);
                }
                at(0, &mut busy, next).unwrap();
            }
            let with_hedge = merged(&busy, &concurrent([retry(kind, 3)]));
            assert_eq!(with_hedge.present(kind, NOW), busy.present(kind, NOW));
            let before = busy.clone();
            assert_eq!((at(2, &mut busy, retry(kind, 4)), busy), (Ok(Coordinated::Repeated), before));
        }
    }
}

#[test]
fn a_request_for_a_receipt_adds_no_sibling_and_is_refused_without_a_receipt() {
    for kind in [ValueKind::Siblings, ValueKind::LastWriteWins] {
        let mut busy = concurrent([Mutation { is_retry: false, ..retry(kind, 1) }]);
        for later in 0..=RING_SIZE + 1 {
            for is_retry in [true, false] {
                let mut after = busy.clone();
                let result = at(1, &mut after, Mutation { is_retry, receipt_only: true, ..retry(kind, 2) });
                if is_retry && later <= RING_SIZE {
                    assert_eq!(result, Ok(Coordinated::Repeated));
                    assert!(after.has_receipts() && after.siblings() == busy.siblings());
                } else {
                    assert_eq!((result, &after), (Err(WriteRefused::NoReceipt), &busy));
                }
            }
            let next = write(later as u64 + 2, b"new", &busy.seen(), kind);
            at(0, &mut busy, next).unwrap();
        }
    }
}

#[test]
fn a_context_that_covers_a_forgotten_write_gets_it_a_receipt() {
    for kind in [ValueKind::Siblings, ValueKind::LastWriteWins] {
        for value in [Value::live("old".into()), Value::Tombstone] {
            let attempt = |wall| Mutation { value: value.clone(), ..retry(kind, wall) };
            let mut busy = concurrent([Mutation { is_retry: false, ..attempt(1) }]);
            let for_receipt = Mutation { receipt_only: true, seen: busy.seen(), ..attempt(100) };
            for later in 2..20 {
                let next = write(later, b"new", &busy.seen(), kind);
                at(0, &mut busy, next).unwrap();
                let mut after = busy.clone();
                assert_eq!(at(1, &mut after, for_receipt.clone()), Ok(Coordinated::Repeated));
                assert!(!includes(&busy, &after));
                assert_eq!(merged(&busy, &after), after);
                let with_hedge = merged(&after, &concurrent([attempt(200)]));
                assert_eq!(with_hedge.present(kind, NOW), busy.present(kind, NOW));
            }
            let other_value = Mutation { value: Value::live("other".into()), ..for_receipt };
            assert_eq!(at(1, &mut busy, other_value), Err(WriteRefused::NoReceipt));
        }
    }
}

#[test]
fn a_request_for_a_receipt_never_hides_a_write_that_is_not_superseded() {
    let mut written = concurrent([blind_write(1, b"old")]);
    let for_receipt = Mutation { receipt_only: true, seen: written.seen(), ..retry(ValueKind::Siblings, 2) };
    for mut behind in [Object::default(), concurrent([blind_write(2, b"other")])] {
        assert_eq!(at(1, &mut behind, for_receipt.clone()), Err(WriteRefused::NoReceipt));
    }
    assert_eq!(at(1, &mut written, for_receipt), Ok(Coordinated::Repeated));
    assert_eq!(shown(&written), ["old"]);
}

#[test]
fn a_context_does_not_cover_the_dot_of_a_receipt_that_it_leaves_out() {
    let value = Value::live("old".into()).expiring_at(WallTime(10));
    let first = concurrent([Mutation { value: value.clone(), is_retry: false, ..retry(ValueKind::Siblings, 1) }]);
    let mut with_receipt = first.clone();
    at(1, &mut with_receipt, Mutation { value, ..retry(ValueKind::Siblings, 2) }).unwrap();
    let alone =
        KnownClocks { own: WallTime(1 << 40), offsets: Vec::new(), has_peers: true, uptime: Default::default() };
    let mut other = first.clone();
    at(2, &mut other, write_after(2, b"new", &with_receipt.seen_at(&alone.into()))).unwrap();
    assert!(other.has(&first.siblings()[0].dot) && !other.has_receipts());
    assert!(!other.clock().covers_all(with_receipt.clock()));
}

#[test]
fn a_hidden_retry_with_a_ttl_is_kept_until_it_expires() {
    let value = Value::live("old".into()).expiring_at(WallTime(50));
    let attempt = |wall| concurrent([Mutation { value: value.clone(), ..retry(ValueKind::Siblings, wall) }]);
    let mut object = attempt(1);
    at(0, &mut object, Mutation { value: Value::Tombstone, ..lww(2, b"", 5) }).unwrap();
    assert_eq!(merged(&object, &attempt(9)).gc_reason(), Some(GcReason::Expires { at: WallTime(50) }));
}

#[test]
fn a_hidden_retry_beside_a_tombstone_expires_with_the_last_write() {
    let [mut object, hedge] = [1, 9].map(|wall| concurrent([retry(ValueKind::Siblings, wall)]));
    assert_eq!(merged(&object, &hedge).gc_reason(), None);
    at(0, &mut object, Mutation { value: Value::Tombstone, ..lww(2, b"", 5) }).unwrap();
    object.merge(&hedge);
    assert_eq!(object.siblings().len(), 2);
    assert_eq!([object.gc_reason(), object.outline().gc_reason()], [Some(GcReason::Expires { at: WallTime(9) }); 2]);

    let earlier_delete = concurrent([Mutation { value: Value::Tombstone, fresh_birth: Birth(0), ..lww(2, b"", 0) }]);
    assert_eq!(merged(&object, &earlier_delete).gc_reason(), None, "last-write-wins shows the retry");
}

#[test]
fn dropping_a_hidden_retry_reaches_a_copy_without_receipts_and_keeps_a_concurrent_write() {
    let [mut object, hedge] = [1, 9].map(|wall| concurrent([retry(ValueKind::Siblings, wall)]));
    let (dot, _) = minter(1).mint(None, Birth(NEW));
    assert_eq!(merged(&object, &hedge).without_hidden_retries(dot), None, "the retry is live");
    at(0, &mut object, Mutation { value: Value::Tombstone, ..lww(2, b"", 5) }).unwrap();
    object.merge(&hedge);
    let dropped = object.without_hidden_retries(dot).unwrap();
    assert!(dropped.is_tombstone() && !object.clock().covers_all(dropped.clock()));
    assert_eq!(dropped.without_hidden_retries(dot), None);

    let later = concurrent([lww(3, b"new", 6)]);
    assert_eq!(winner(&merged(&dropped, &later)), ["new"]);
    object.drop_receipts();
    assert!(merged(&object, &dropped).is_tombstone());
}

#[test]
fn a_retry_that_the_ring_has_forgotten_adds_one_sibling() {
    let mut object = Object::default();
    for request in 0..=RING_SIZE as u64 + 1 {
        let next = write_after(request, b"v", &object.seen());
        at(0, &mut object, next).unwrap();
    }
    assert_eq!(at(0, &mut object.clone(), blind_write(1, b"v")), Ok(Coordinated::Repeated), "the oldest in the ring");
    let forgotten = Mutation { fresh_birth: Birth(1), ..blind_write(0, b"v") };
    assert_eq!(at(0, &mut object, forgotten), Ok(Coordinated::Minted));
    assert_eq!(shown(&object), ["v", "v"]);
}

#[test]
fn the_timestamp_of_a_write_is_greater_than_all_that_it_supersedes() {
    let by_a_fast_clock = Mutation { wall: Hlc::from_millis(1000), ..blind_write(1, b"x") };
    let (mut here, mut there) = (Object::default(), Object::default());
    at(0, &mut here, by_a_fast_clock).unwrap();
    at(1, &mut there, write_after(2, b"y", &here.seen())).unwrap();
    there.merge(&here);
    assert_eq!(shown(&there), ["y"]);
    let next = write_after(3, b"z", &there.seen());
    at(1, &mut there, next).unwrap();
    let stamps: Vec<Hlc> = (1..=3).flat_map(|request| there.traces_of(RequestId(request))).map(|t| t.stamp).collect();
    assert!(stamps[2] > stamps[0] && stamps[2] > stamps[1], "{stamps:?}");
}

#[test]
fn with_last_write_wins_a_late_retry_does_not_win_over_a_write_that_had_superseded_it() {
    let (mut here, mut there) = (Object::default(), Object::default());
    at(0, &mut here, lww(1, b"retried", 10)).unwrap();
    at(0, &mut here, lww(2, b"later", 11)).unwrap();
    // The first attempt arrives late, at a replica that knows neither write.
    at(1, &mut there, lww(1, b"retried", 12)).unwrap();
    there.merge(&here);
    assert_eq!(winner(&there), ["later"]);
}

#[test]
fn with_last_write_wins_two_writes_that_superseded_each_others_attempts_leave_one_value() {
    let (mut here, mut there) = (Object::default(), Object::default());
    at(0, &mut here, lww(1, b"one", 10)).unwrap();
    at(0, &mut here, lww(2, b"two", 11)).unwrap();
    at(1, &mut there, lww(2, b"two", 12)).unwrap();
    at(1, &mut there, lww(1, b"one", 13)).unwrap();
    here.merge(&there);
    assert_eq!(winner(&here), ["two"]);
}

#[test]
fn with_last_write_wins_another_value_with_the_same_request_id_does_not_make_a_write_older() {
    let object = concurrent([lww(1, b"one", 10), lww(2, b"two", 11), lww(1, b"other", 12)]);
    assert_eq!(winner(&object), ["other"]);
}

#[test]
fn a_key_is_deleted_if_it_has_only_tombstones() {
    let mut object = Object::default();
    assert!(!object.is_deleted(ValueKind::Siblings, NOW), "the key was never written");
    assert!(!object.is_tombstone() && !object.may_be_present(NOW));
    at(0, &mut object, Mutation { value: Value::Tombstone, ..blind_write(1, b"") }).unwrap();
    assert!(object.is_deleted(ValueKind::Siblings, NOW));
    assert!(object.is_tombstone() && !object.may_be_present(NOW));
    at(0, &mut object, blind_write(2, b"v")).unwrap();
    assert!(!object.is_deleted(ValueKind::Siblings, NOW));
    assert!(!object.is_tombstone() && object.may_be_present(NOW));
    assert_eq!(shown(&object), ["v"]);
}

#[test]
fn an_own_counter_that_is_behind_the_object_is_not_used() {
    let (mut object, mut own_counter) = (Object::default(), None);
    coordinate(&mut object, &mut own_counter, blind_write(1, b"one"), &minter(0), &UNLIMITED).unwrap();
    let old_counter: Option<OwnCounter> = own_counter;
    coordinate(&mut object, &mut own_counter, blind_write(2, b"two"), &minter(0), &UNLIMITED).unwrap();

    let (before, mut copied) = (object.clone(), old_counter);
    let refused = coordinate(&mut object, &mut copied, blind_write(3, b"three"), &minter(0), &UNLIMITED);
    assert!(matches!(refused, Err(WriteRefused::DirectoryCopied(_))), "{refused:?}");
    assert_eq!((object, copied), (before, old_counter));
}

#[test]
fn a_counter_of_zero_adds_nothing_to_a_clock() {
    let history = History { directory: DirectoryId(1), birth: Birth(1) };
    let mut clock = Clock::default();
    clock.advance(history, 0);
    assert!(clock.is_empty());
    assert_eq!(clock, [(history, 0)].into_iter().collect());
    assert!(!clock.covers(&Dot { history, counter: 1 }));
}

#[test]
fn a_clock_with_a_counter_of_zero_is_rejected() {
    let history = |birth| History { directory: DirectoryId(1), birth: Birth(birth) };
    assert!(Clock::try_from(BTreeMap::from([(history(1), 0), (history(2), 1)])).is_err());
}

#[test]
fn removing_a_dot_also_removes_the_later_dots_of_its_history() {
    let history = History { directory: DirectoryId(1), birth: Birth(1) };
    let mut clock: Clock = [(history, 3)].into_iter().collect();
    clock.remove_from(&Dot { history, counter: 2 });
    assert_eq!(clock.counter(&history), 1);
    clock.remove_from(&Dot { history, counter: 3 });
    assert_eq!(clock.counter(&history), 1, "dot 3 was already removed with dot 2");
}

#[test]
fn a_retried_write_expires_with_its_last_attempt() {
    for attempts in [[500, 2_000], [2_000, 500]] {
        let object = concurrent(attempts.map(|until| Mutation { value: expiring(until), ..blind_write(1, b"") }));
        for kind in [ValueKind::Siblings, ValueKind::LastWriteWins] {
            let shown = |now| object.present(kind, WallTime(now)).len();
            assert_eq!([499, 500, 1_999, 2_000].map(shown), [1, 1, 1, 0], "{kind:?}");
        }
        assert_eq!(object.gc_reason(), Some(GcReason::Expires { at: WallTime(2_000) }));
    }
}

#[test]
fn a_retried_write_does_not_expire_if_one_of_its_attempts_does_not() {
    let expires = Mutation { value: expiring(500), ..blind_write(1, b"") };
    let stays = blind_write(1, b"v");
    for attempts in [[expires.clone(), stays.clone()], [stays, expires]] {
        let object = concurrent(attempts);
        for kind in [ValueKind::Siblings, ValueKind::LastWriteWins] {
            assert_eq!([499, 500].map(|now| object.present(kind, WallTime(now)).len()), [1, 1], "{kind:?}");
        }
    }
}

#[test]
fn an_expired_winner_still_hides_older_values() {
    let mut object = Object::default();
    at(0, &mut object, blind_write(1, b"older")).unwrap();
    let mut there = Object::default();
    at(1, &mut there, Mutation { value: expiring(500), wall: Hlc(u64::MAX / 2), ..blind_write(2, b"") }).unwrap();
    object.merge(&there);
    assert!(object.present(ValueKind::LastWriteWins, NOW).is_empty());
    assert!(object.is_deleted(ValueKind::LastWriteWins, NOW));
    assert_eq!(shown(&object), ["older"], "with siblings, the other value is shown");
    assert_eq!(object.gc_reason(), None, "the key still has a value");
}

#[test]
fn a_guard_without_its_values_takes_no_receipt() {
    let guard = concurrent([blind_write(2, b"other")]).outline();
    let write = retry(ValueKind::LastWriteWins, 3);
    assert!(can_write(&guard, &write));
    assert!(!can_write(&guard, &Mutation { receipt_only: true, ..write }));
}
