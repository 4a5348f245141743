//! What a node has not shipped yet.

use proptest::prelude::*;
use starling_core::feed::{LogItem, LogPage, LogPosition};
use starling_core::region::{Lane, MAX_SET_ASIDE, SetAside, Undelivered};
use starling_core::wall::WallTime;

use super::{clock, key};
use crate::support::{NOW, cases};

/// A page of a log in which the lane selects every second item.
fn page(from: LogPosition, length: usize) -> LogPage {
    let selected = (1..=length).map(|at| from.plus(at)).filter(|after| after.number.is_multiple_of(2));
    let items = selected.map(|after| (after, LogItem::Changed { key: key(0), clock: clock(&[1]), author: None }));
    LogPage { items: items.collect(), next: from.plus(length), ..LogPage::default() }
}

fn set_aside(keys: usize) -> SetAside {
    let mut aside = SetAside::default();
    assert!((0..keys).all(|number| aside.note((key(number), clock(&[2])), Err(Undelivered::TooLarge), NOW)));
    aside
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn a_lane_counts_each_waiting_change_once(steps in prop::collection::vec((0..3, 0..6usize), 0..30)) {
        let (mut lane, mut counting_from) = (Lane::at(LogPosition::START), LogPosition::START);
        for (step, length) in steps {
            match step {
                0 => counting_from = lane.counted,
                1 => lane.count(counting_from, &page(counting_from, length)),
                _ => lane.finish(&page(lane.done, length)),
            }
            prop_assert!(lane.done <= lane.counted);
            prop_assert_eq!(lane.waiting, lane.counted.number / 2 - lane.done.number / 2);
        }
    }
}

#[test]
fn a_page_with_uncounted_changes_does_not_hide_a_later_change() {
    let (mut lane, first) = (Lane::at(LogPosition::START), page(LogPosition::START, 10));
    lane.count(LogPosition::START, &page(first.next, 2));
    lane.finish(&first);
    assert_eq!(lane.waiting, 1);
}

#[test]
fn a_key_stays_set_aside_until_its_latest_failed_version_is_delivered_or_gone() {
    for outcome in [Ok(()), Err(Undelivered::NotHeld)] {
        let mut aside = set_aside(1);
        for counter in [3, 1] {
            aside.note((key(0), clock(&[counter])), Err(Undelivered::Mismatch), WallTime(NOW.0 + 1));
        }
        aside.note((key(0), clock(&[2])), outcome, NOW);
        assert_eq!(aside.oldest(), Some((&key(0), Undelivered::Mismatch, NOW)));
        aside.note((key(0), clock(&[3])), outcome, NOW);
        assert_eq!(aside.count(), 0);
    }
}

#[test]
fn keys_take_turns_in_retries() {
    let mut aside = set_aside(3);
    let mut retry = |limit| aside.next_retry(limit).into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    assert_eq!(retry(2), [0, 1].map(key));
    assert_eq!(retry(2), [2, 0].map(key));
    assert_eq!(retry(9), [1, 2, 0].map(key));
}

#[test]
fn at_the_limit_no_new_key_is_set_aside() {
    let mut aside = set_aside(MAX_SET_ASIDE);
    assert!(!aside.note((key(MAX_SET_ASIDE), clock(&[1])), Err(Undelivered::TooLarge), NOW));
    assert!(aside.note((key(0), clock(&[3])), Err(Undelivered::TooLarge), NOW));
    assert_eq!(aside.count(), MAX_SET_ASIDE);
}

#[test]
fn a_permanent_failure_does_not_hold_the_position_in_the_log() {
    let mut aside = set_aside(1);
    assert!(!aside.holds_position());
    aside.note((key(1), clock(&[1])), Err(Undelivered::Mismatch), NOW);
    assert!(aside.holds_position());
}
