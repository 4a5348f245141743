//! When a new directory may replace a member's registered directory.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::time::Duration;

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::replacement::{Claim, Holder, NotNow, difference, replaced_in, witnesses_since};
use starling_core::ring::{Epoch, LogDecree, Ring};

use crate::support::rings::{member, ring_of, successor};

const MAINTENANCE: Duration = Duration::from_secs(1800);

fn away(seconds: u64) -> Holder {
    Holder { may_be_alive: false, away: Duration::from_secs(seconds) }
}

#[test]
fn a_newcomer_waits_until_the_member_was_away_for_longer_than_maintenance_takes() {
    let check = |seconds| Claim::Newcomer.check(away(seconds), MAINTENANCE);
    assert_eq!(check(3), Err(NotNow::TooEarly { left: Duration::from_secs(1797) }));
    assert_eq!(check(1800), Ok(()));
    assert_eq!(Claim::Newcomer.check(away(0), Duration::ZERO), Ok(()), "where nobody has to wait");
}

#[test]
fn the_member_itself_and_an_operator_need_not_wait() {
    for claim in [Claim::Successor, Claim::Confirmed, Claim::TakenBack] {
        assert_eq!(claim.check(away(0), MAINTENANCE), Ok(()), "{claim:?}");
    }
}

#[test]
fn only_an_operator_who_gives_it_up_replaces_a_directory_that_may_be_in_use() {
    let alive = Holder { may_be_alive: true, away: MAINTENANCE };
    for claim in [Claim::Successor, Claim::Newcomer, Claim::Confirmed] {
        assert_eq!(claim.check(alive, Duration::ZERO), Err(NotNow::Alive), "{claim:?}");
    }
    assert_eq!(Claim::TakenBack.check(alive, MAINTENANCE), Ok(()));
}

#[test]
fn a_node_in_another_zone_or_at_another_address_is_told_apart_from_the_member() {
    let n2 = member(2);
    assert_eq!(difference(&n2, &n2.zone, &n2.address), None);
    let text = difference(&n2, &"y".parse().unwrap(), "10.0.0.9:7401").unwrap();
    assert_eq!(text, "zone y instead of z and address 10.0.0.9:7401 instead of 127.0.0.1:2");
}

#[test]
fn the_log_tells_since_when_another_directory_had_the_place() {
    let (node, first) = (NodeId(2), DirectoryId(102));
    let mut ring = ring_of([1, 2, 3]);
    let mut log = vec![Ring::first_entry((**ring.read()).clone())];
    for (of, directory) in [(3, 203), (2, 202), (2, 302), (2, 402)] {
        let entry = ring.entry(LogDecree::Register { node: NodeId(of), directory: DirectoryId(directory) });
        ring = ring.after(&entry).unwrap();
        log.push(entry);
    }
    let replaced = |directory, successor| replaced_in(&log, node, directory, DirectoryId(successor));
    assert_eq!(replaced(first, 202), None, "its successor has followed directly");
    assert_eq!(replaced(first, 302), Some(Epoch(3)));
    assert_eq!(replaced(DirectoryId(202), 402), Some(Epoch(4)));
    assert_eq!(replaced(DirectoryId(402), 502), None, "it has the place");
}

#[test]
fn only_living_members_that_kept_their_directory_know_of_all_rounds_since() {
    let mut ring = ring_of([1, 2, 3, 4]);
    let mut log = vec![Ring::first_entry((**ring.read()).clone())];
    let register = |node, directory| LogDecree::Register { node: NodeId(node), directory: DirectoryId(directory) };
    let without_n4 = LogDecree::Begin { layout: successor(&ring, [1, 2, 3]), dead: [NodeId(4)].into() };
    for decree in [without_n4, register(2, 202), register(3, 203)] {
        let entry = ring.entry(decree);
        ring = ring.after(&entry).unwrap();
        log.push(entry);
    }
    for since in [Epoch(3), Epoch(4)] {
        assert_eq!(witnesses_since(&log, since, NodeId(2)), [NodeId(1)].into(), "n3 has another disk since epoch 4");
    }
}
