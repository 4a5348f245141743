//! Extensions of a TTL. All TTLs here are 100 ms.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use starling_core::coordinate::Mutation;
use starling_core::datatype::{
    DataType, MAX_ENTRY_BYTES, ONLY_FIELD, TypedWrite, Update, UpdateAttempt, UpdateRefused, drops_entries,
};
use starling_core::expiry::{ExpiryTime, KnownClocks};
use starling_core::kind::ValueKind;
use starling_core::object::GcReason;
use starling_core::wall::WallTime;

use super::{Node, encoded, nodes};

const TTL: u64 = 100;

impl Node {
    pub fn extend_at(&mut self, now: u64, change: impl FnOnce(&mut Update)) {
        self.update_at(ExpiryTime::agreed(WallTime(now)), TTL, true, change);
    }

    fn update_at(&mut self, time: ExpiryTime, ttl: u64, extends: bool, change: impl FnOnce(&mut Update)) {
        let write = self.update_with_ttl(time, ttl, extends, change);
        self.apply(write).unwrap();
    }

    fn update_with_ttl(
        &mut self,
        time: ExpiryTime,
        ttl: u64,
        extends: bool,
        change: impl FnOnce(&mut Update),
    ) -> Mutation {
        self.now = time.now;
        let (value, attempt) = (encoded(change).expiring_at(WallTime(time.now.0 + ttl)), Some(UpdateAttempt::Apply));
        let typed = TypedWrite::new(self.data_type, &value, attempt, time).unwrap().extending_ttl(extends);
        let mut write = self.request(value, attempt);
        write.typed = Some(typed.current_at(self.reaches_majority.then_some(self.now)).into());
        write
    }

    fn shown_at(&self, now: u64) -> String {
        Node { now: WallTime(now), ..self.clone() }.shown()
    }

    fn expiry(&self) -> Option<WallTime> {
        ValueKind::Typed(self.data_type).combined(&self.object, self.now).unwrap().value.until()
    }
}

fn add(element: impl ToString) -> impl FnOnce(&mut Update) {
    move |update| update.add_element(ONLY_FIELD, element.to_string())
}

fn increment(update: &mut Update) {
    update.increment(ONLY_FIELD, 1);
}

fn at(now: u64) -> ExpiryTime {
    ExpiryTime::agreed(WallTime(now))
}

#[test]
fn a_key_expires_one_ttl_after_its_last_change_also_for_listings_and_gc() {
    let [mut a] = nodes(DataType::Set);
    a.extend_at(1, add("figs"));
    a.extend_at(90, add("milk"));
    a.extend_at(180, |update| update.remove_element(ONLY_FIELD, "milk"));
    assert_eq!([a.shown_at(279), a.shown_at(280)], [r#"["figs"]"#, "none"]);
    assert_eq!((a.expiry(), a.object.siblings().len()), (Some(WallTime(280)), 2));
    let outline = a.object.outline();
    assert_eq!(outline.present(ValueKind::Typed(DataType::Set), WallTime(279)).len(), 1);
    assert_eq!(outline.gc_reason(), Some(GcReason::Expires { at: WallTime(280) }));
}

#[test]
fn an_extension_covers_a_concurrent_addition_and_undoes_no_concurrent_removal() {
    let [mut a, mut b] = nodes(DataType::Set);
    a.extend_at(1, add("figs"));
    b.learn(&a);
    b.update(add("tea")).unwrap();
    b.update(|update| update.remove_element(ONLY_FIELD, "figs")).unwrap();
    a.extend_at(90, add("milk"));
    a.learn(&b);
    assert_eq!([a.shown_at(189), a.shown_at(190)], [r#"["milk","tea"]"#, "none"]);
}

#[test]
fn a_replica_that_has_missed_an_extension_hides_the_entries_and_does_not_drop_them() {
    let [mut a, mut b] = nodes(DataType::Set);
    a.extend_at(1, add("figs"));
    b.learn(&a);
    a.extend_at(90, add("milk"));
    b.extend_at(150, add("tea"));
    assert_eq!(b.shown(), r#"["tea"]"#);
    b.learn(&a);
    assert_eq!([b.shown_at(249), b.shown_at(250)], [r#"["figs","milk","tea"]"#, "none"]);
}

#[test]
fn a_plain_update_keeps_the_entries_of_a_key_whose_first_extension_it_has_missed() {
    let [mut a, mut b] = nodes(DataType::Set);
    a.update_at(at(1), TTL, false, add("figs"));
    b.learn(&a);
    a.extend_at(90, add("milk"));
    b.now = WallTime(150);
    b.update(add("tea")).unwrap();
    assert_eq!(b.shown(), r#"["tea"]"#);
    b.learn(&a);
    assert_eq!(b.shown(), r#"["figs","milk","tea"]"#);
}

#[test]
fn an_update_keeps_a_retried_addition_whose_first_attempt_has_expired() {
    let [mut a, mut b] = nodes(DataType::Set);
    let first = a.request(encoded(add("figs")).expiring_at(WallTime(1 + TTL)), Some(UpdateAttempt::Apply));
    b.now = WallTime(250);
    let mut retry = b.request(encoded(add("figs")).expiring_at(WallTime(250 + TTL)), Some(UpdateAttempt::Apply));
    retry.request = first.request;
    a.apply(first).unwrap();
    b.apply(retry).unwrap();
    b.learn(&a);
    b.extend_at(300, add("milk"));
    assert_eq!(b.shown(), r#"["figs","milk"]"#);
    b.update(|update| update.remove_element(ONLY_FIELD, "figs")).unwrap();
    assert_eq!((b.shown(), b.shown_at(1)), (r#"["milk"]"#.to_owned(), r#"["milk"]"#.to_owned()));
}

#[test]
fn an_extension_neither_shortens_a_life_nor_outlives_a_delete() {
    let [mut a] = nodes(DataType::Set);
    a.update_at(at(1), 1000, true, add("figs"));
    a.extend_at(2, add("milk"));
    assert_eq!(a.expiry(), Some(WallTime(1001)));
    a.delete();
    assert!(a.object.is_tombstone());
}

#[test]
fn an_extension_of_a_key_that_never_expires_is_refused() {
    let [mut permanent] = nodes(DataType::Set);
    permanent.update(add("figs")).unwrap();
    let extension = permanent.update_with_ttl(at(2), TTL, true, add("milk"));
    assert_eq!(permanent.apply(extension).unwrap_err(), UpdateRefused::NeverExpires.into());
    assert_eq!(permanent.shown_at(999), r#"["figs"]"#);
}

#[test]
fn an_extension_keeps_both_totals_of_a_history() {
    let [mut a, mut b] = nodes(DataType::Counter);
    a.update_at(at(1), TTL, false, increment);
    b.update_at(at(2), TTL, false, increment);
    a.learn(&b);
    (3..6).for_each(|now| a.extend_at(now, increment));
    assert_eq!(a.shown_at(104), "5");
}

#[test]
fn a_node_with_an_unconfirmed_clock_replaces_an_extended_total() {
    let [mut a, mut b] = nodes(DataType::Counter);
    a.extend_at(1, increment);
    b.learn(&a);
    b.extend_at(90, increment);
    a.learn(&b);
    let alone = KnownClocks { own: WallTime(150), offsets: Vec::new(), has_peers: true, uptime: Duration::ZERO };
    a.update_at(alone.into(), TTL, true, increment);
    assert_eq!(a.shown(), "3");
}

#[test]
fn expired_entries_are_kept_only_within_the_limits_of_a_key() {
    let [mut a] = nodes(DataType::Set);
    a.extend_at(1, add("figs"));
    for now in 101..110 {
        a.update_at(at(now), 1, false, add(now.to_string().repeat(MAX_ENTRY_BYTES / 4)));
        assert!(a.object.value_bytes() <= 2 * MAX_ENTRY_BYTES);
    }
}

#[test]
fn an_update_reads_a_majority_only_if_it_can_then_drop_entries() {
    let [mut a] = nodes(DataType::Set);
    a.extend_at(1, add("figs"));
    let drops = |now, current_at| drops_entries(&a.object, WallTime(now), None, WallTime(current_at));
    assert_eq!([drops(50, 50), drops(200, 200), drops(201, 100), drops(201, 101)], [false, false, false, true]);
}

#[test]
fn without_a_majority_a_key_that_is_full_of_expired_entries_refuses_additions() {
    let [mut a] = nodes(DataType::Set);
    a.reaches_majority = false;
    let large = |now: u64| add(now.to_string().repeat(MAX_ENTRY_BYTES / 5));
    for now in [100, 300, 500, 700] {
        a.update_at(at(now), TTL, false, large(now));
    }
    for extends in [true, false] {
        let addition = a.update_with_ttl(at(900), TTL, extends, add("figs"));
        assert_eq!(a.apply(addition).unwrap_err(), UpdateRefused::UnconfirmedExpiry.into());
        let mut reconnected = Node { reaches_majority: true, ..a.clone() };
        reconnected.update_at(at(900), TTL, extends, add("figs"));
        assert!(reconnected.object.value_bytes() < 100);
    }
}

proptest! {
    #[test]
    fn replicas_in_sync_act_like_one_key_with_a_deadline_and_stay_small(
        steps in prop::collection::vec((0..3_usize, 0..130_u64, any::<bool>(), 0..5_u8), 1..60),
    ) {
        let (mut sets, mut counters) = (nodes::<3>(DataType::Set), nodes::<3>(DataType::Counter));
        let (mut now, mut deadline, mut elements, mut sum) = (1, 0, BTreeSet::new(), 0);
        for (node, pause, extends, element) in steps {
            now += pause;
            if now >= deadline {
                (elements, sum) = (BTreeSet::new(), 0);
            }
            if now >= deadline || extends {
                deadline = now + TTL;
            }
            elements.insert(element.to_string());
            sum += 1;
            sets[node].update_at(at(now), TTL, extends, add(element));
            counters[node].update_at(at(now), TTL, extends, increment);
            for (all, expected) in [(&mut sets, serde_json::to_string(&elements).unwrap()), (&mut counters, sum.to_string())] {
                let writer = all[node].clone();
                all.iter_mut().for_each(|other| other.learn(&writer));
                prop_assert_eq!([all[0].shown_at(now), all[0].shown_at(deadline - 1)], [expected.clone(), expected]);
                prop_assert_eq!(all[0].shown_at(deadline), "none");
                prop_assert!(all[0].object.siblings().len() <= 8);
            }
        }
    }

    #[test]
    fn a_key_that_is_extended_in_time_on_any_side_loses_no_increment(
        steps in prop::collection::vec((0..3_usize, 0..TTL), 1..60),
    ) {
        // Each replica learns of a write one step late.
        let (mut all, mut now) = (nodes::<3>(DataType::Counter), 1);
        let mut previous = all[0].clone();
        for (node, pause) in &steps {
            now += pause;
            all[*node].extend_at(now, increment);
            let late = std::mem::replace(&mut previous, all[*node].clone());
            all.iter_mut().for_each(|other| other.learn(&late));
        }
        all[0].learn(&previous);
        prop_assert_eq!(all[0].shown_at(now + TTL - 1), steps.len().to_string());
    }
}
