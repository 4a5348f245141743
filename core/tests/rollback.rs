//! Watermarks, and what their witnesses make of a lost one.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use starling_core::feed::{Cursor, LogGap, Selection};
use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::rollback::WatermarkCheck::{Kept, Lost};
use starling_core::rollback::{Audit, MAX_RUNS, RegionRecord, RunChain, Watermark, WatermarkCheck, Witnessed};
use starling_core::token::Partition;

use crate::support::rings::ring_of;

/// A watermark of n1.
fn at(counter: u64, commits: u64) -> Watermark {
    Watermark { run: Run { directory: DirectoryId(101), counter, nonce: 7 }, commits }
}

fn of_directory(directory: u64) -> Watermark {
    Watermark { run: Run { directory: DirectoryId(directory), ..at(1, 0).run }, commits: 0 }
}

#[derive(Debug, Clone)]
enum Step {
    Commit,
    Restart,
    GoBack(prop::sample::Index),
}

proptest! {
    #[test]
    fn a_directory_has_reached_exactly_the_watermarks_of_its_own_past(
        steps in vec(prop_oneof![3 => Just(Step::Commit), 1 => Just(Step::Restart), 1 => any::<prop::sample::Index>().prop_map(Step::GoBack)], 0..30),
    ) {
        let (mut chain, mut past) = (RunChain::default().with_run(at(1, 0)), vec![at(1, 0)]);
        let mut snapshots = vec![(chain.clone(), past.clone())];
        for (nonce, step) in (0..).zip(steps) {
            if let Step::GoBack(index) = &step {
                (chain, past) = index.get(&snapshots).clone();
            }
            let mut now = *past.last().unwrap();
            if let Step::Commit = step {
                now.commits += 1;
            } else {
                now.run = Run { counter: now.run.counter + 1, nonce, ..now.run };
                chain = chain.with_run(now);
            }
            past.push(now);
            snapshots.push((chain.clone(), past.clone()));
            for seen in snapshots.iter().map(|(_, past)| *past.last().unwrap()) {
                prop_assert_eq!(chain.has_reached(seen, now.commits), past.contains(&seen));
            }
        }
    }
}

#[test]
fn a_long_crash_loop_is_no_rollback() {
    let runs = 1..=MAX_RUNS as u64 + 5;
    let chain = runs.fold(RunChain::default(), |chain, counter| chain.with_run(at(counter, counter)));
    assert!(chain.has_reached(at(1, 2), 2000));
    assert!(!chain.has_reached(at(1, 7), 2000));
}

#[test]
fn a_new_run_replaces_a_watermark_only_after_the_directory_was_asked_about_it() {
    let (mut witnessed, peer) = (Witnessed::default(), NodeId(1));
    [at(1, 4), at(1, 9), at(1, 6), at(2, 20)].into_iter().for_each(|sent| witnessed.advance(peer, sent));
    witnessed.renew(peer, Some(at(1, 4)), at(2, 20));
    assert_eq!(witnessed.peers[&peer], at(1, 9));
    witnessed.renew(peer, Some(at(1, 9)), at(2, 20));
    assert_eq!(witnessed.peers[&peer], at(2, 20));
    witnessed.renew(peer, None, of_directory(201));
    assert_eq!(witnessed.peers[&peer], of_directory(201));
}

#[test]
fn a_member_that_was_down_learns_the_later_watermarks_and_the_verdict() {
    let mut record = RegionRecord { watermarks: vec![at(1, 4)], is_rolled_back: false };
    record.merge(RegionRecord { watermarks: vec![at(1, 9)], is_rolled_back: false });
    record.merge(RegionRecord { watermarks: vec![at(1, 6), of_directory(102)], is_rolled_back: true });
    assert_eq!(record, RegionRecord { watermarks: vec![at(1, 9), of_directory(102)], is_rolled_back: true });
    assert!(record.has_restarted(&[at(2, 20)]) && !record.has_restarted(&[at(2, 20), of_directory(102)]));
    record.renew(vec![at(2, 20)]);
    assert_eq!(record.watermarks, [at(2, 20), of_directory(102)]);
}

#[test]
fn one_old_disk_does_not_stop_a_link_and_a_majority_stops_it_for_good() {
    let audit = |members, checks: &[WatermarkCheck]| {
        let seen: Vec<_> = (101..=105).map(of_directory).collect();
        Audit::of(&ring_of(1..=members), &seen, &(1..).map(NodeId).zip(checks.iter().copied()).collect())
    };
    let kept = Kept(None);
    assert_eq!([audit(3, &[kept, kept]), audit(3, &[Lost, kept, kept])], [Audit::Passed, Audit::Passed]);
    assert_eq!(audit(3, &[kept]), Audit::TooFewAnswers);
    assert_eq!(audit(3, &[Lost, kept]), Audit::OldCopies(vec!["n1".parse().unwrap()]));
    assert!(matches!(audit(5, &[Lost, Lost, kept, kept, kept]), Audit::OldCopies(_)));
    assert_eq!([audit(3, &[Lost, Lost]), audit(1, &[Lost])], [Audit::RolledBack, Audit::RolledBack]);
}

#[test]
fn members_that_have_joined_after_a_rollback_do_not_hide_it() {
    let checks = [(NodeId(1), Lost), (NodeId(2), Kept(None)), (NodeId(3), Kept(None))].into();
    assert_eq!(Audit::of(&ring_of(1..=3), &[at(1, 9)], &checks), Audit::RolledBack);
}

#[test]
fn a_cursor_keeps_its_watermarks_until_a_member_loses_one_or_none_can_tell() {
    let selection =
        Selection { bucket: "carts".parse().unwrap(), prefix: "".into(), first: Partition(0), last: Partition(7) };
    let ring = ring_of(1..=3);
    let mut cursor = Cursor::at_ends(&ring, &selection, &BTreeMap::new());
    let without = cursor.encode();
    cursor.renew_watermarks(&ring, &[Kept(Some(at(2, 9))), Kept(None)]).unwrap();
    cursor.renew_watermarks(&ring, &[]).unwrap();

    // Version 2 is the body of version 1, followed by the watermarks: directory, run, nonce and commits.
    let with = cursor.encode();
    assert_eq!(with[..with.len() - 4], [&[2], &without[1..without.len() - 4], &[1, 101, 2, 7, 9]].concat());
    assert_eq!(Cursor::decode(&with, &ring, &selection), Ok(cursor.clone()));

    assert_eq!(cursor.clone().renew_watermarks(&ring, &[Lost]), Err(LogGap::RolledBack));
    assert_eq!(cursor.renew_watermarks(&ring_of(4..=6), &[Kept(None)]), Err(LogGap::RolledBack));
}
