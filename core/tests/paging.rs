//! The state machine of a paged read's step, and the clock of a page.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use starling_core::completeness::{QuorumUpgrade, WriteDefaults};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::paging::{
    Action, Ask, Event, Outcome, PageClock, PageState, Patience, Peers, Plan, Purpose, Reach, Scope, StepMachine,
    Uncovered,
};
use starling_core::report::Failure;
use starling_core::ring::{Epoch, LogDecree};
use starling_core::settings::Settings;

use crate::support::cases;
use crate::support::rings::ring_of;

/// Nodes have numbers: 0 to 2 are the primaries, best first, and 3 to 5 are fallbacks. Node 0 coordinates.
const NODES: usize = 6;
const SLOW_AFTER: u64 = 10;
const WARN_AFTER: u64 = 100;
const TIMEOUT: u64 = 1_000;
const PROMPT: Behaviour = (1, Outcome::Complete);
const SLOW: Behaviour = (50, Outcome::Complete);
const REFUSES: Behaviour = (1, Outcome::Failed(Failure::Unreachable));
const SILENT: Behaviour = (TIMEOUT, Outcome::Failed(Failure::NoAnswer));

/// After how many milliseconds a call ends, and how.
type Behaviour = (u64, Outcome);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Range,
    Delete,
    Scan,
    Query,
}

#[derive(Debug, Clone, Default)]
struct World {
    /// The other nodes are prompt.
    behaviours: Vec<(usize, Behaviour)>,
    down: Vec<usize>,
    /// These nodes are known to hold hints.
    holders: Vec<usize>,
    /// The only primary that the hints are for. None stands for all primaries.
    lacking: Option<usize>,
    excluded: Vec<usize>,
    /// This node has got a new disk in the second epoch.
    lost_disk: Option<usize>,
    /// These nodes were last heard of in the first epoch.
    long_absent: Vec<usize>,
    /// Without it, the bucket is sloppy.
    upgrade: Option<QuorumUpgrade>,
}

struct View<'a>(&'a World, Vec<NodeId>);

#[derive(Debug)]
struct Run {
    /// The time, the node and the call.
    asked: Vec<(u64, usize, Ask)>,
    /// The nodes that have sent their keys, with the times of the call and of the answer.
    answered: BTreeMap<usize, (u64, u64)>,
    ended: u64,
    /// Whether the page may be incomplete.
    result: Result<bool, Uncovered>,
}

impl View<'_> {
    fn number(&self, node: NodeId) -> usize {
        self.1.iter().position(|known| *known == node).unwrap()
    }
}

impl Peers for View<'_> {
    fn own(&self) -> NodeId {
        self.1[0]
    }

    fn is_up(&self, node: NodeId) -> bool {
        !self.0.down.contains(&self.number(node))
    }

    fn is_answering(&self, node: NodeId) -> bool {
        self.is_up(node)
    }

    fn holders_of_hints_for(&self, primary: NodeId) -> Vec<NodeId> {
        if self.0.lacking.is_some_and(|only| only != self.number(primary)) {
            return Vec::new();
        }
        self.0.holders.iter().map(|holder| self.1[*holder]).filter(|holder| self.is_up(*holder)).collect()
    }

    fn may_hold_unknown_hints(&self, _: NodeId) -> bool {
        false
    }

    fn last_epoch(&self, node: NodeId) -> Option<Epoch> {
        Some(Epoch(if self.0.long_absent.contains(&self.number(node)) { 1 } else { 2 }))
    }

    fn rank(&self, nodes: &mut [NodeId]) {
        nodes.sort_by_key(|node| self.number(*node));
    }
}

impl World {
    fn with(behaviours: &[(usize, Behaviour)]) -> World {
        World { behaviours: behaviours.to_vec(), ..World::default() }
    }

    fn run(&self, kind: Kind) -> Run {
        self.run_in(&mut PageState::default(), kind)
    }

    fn run_in(&self, page: &mut PageState, kind: Kind) -> Run {
        let mut ring = ring_of(1..=NODES as u64);
        let group = ObjectKey::new("b".parse::<BucketName>().unwrap().with_type(BucketType::Ordered), "g/").unwrap();
        let list = ring.read().preference_list(&group);
        let view = View(self, [list.primaries(), list.fallbacks()].concat());
        if let Some(lost) = self.lost_disk {
            let register = LogDecree::Register { node: view.1[lost], directory: DirectoryId(1) };
            ring = ring.after(&ring.entry(register)).unwrap();
        }
        let defaults =
            WriteDefaults { settings: &Settings::default(), upgrade: self.upgrade.unwrap_or(QuorumUpgrade::Running) };
        let reach = match kind {
            Kind::Range => Reach::Quorum { needed: 2, group: &group },
            Kind::Delete => Reach::AllMembers { needed: 2 },
            Kind::Scan => Reach::Listing,
            Kind::Query => Reach::Query,
        };
        let scope = Scope::of_bucket(&ring, defaults, group.bucket(), list.partition()..=list.partition(), reach);
        self.excluded.iter().for_each(|node| page.exclude(view.1[*node], Failure::NoAnswer));
        let plan = Plan::new(&scope, &view, page);
        let ms = Duration::from_millis;
        let patience = Patience { slow_after: ms(SLOW_AFTER), warn_after: ms(WARN_AFTER) };
        let (mut machine, mut actions) = StepMachine::start(&plan, page, patience);
        let mut run = Run { asked: Vec::new(), answered: BTreeMap::new(), ended: 0, result: Ok(false) };
        let mut running: BTreeMap<(u64, usize), (u64, Ask, Outcome)> = BTreeMap::new();
        loop {
            let now = run.ended;
            for action in actions {
                match action {
                    Action::Ask(ask) => {
                        let node = view.number(ask.node);
                        let (delay, outcome) =
                            self.behaviours.iter().find(|(of, _)| *of == node).map_or(PROMPT, |it| it.1);
                        run.asked.push((now, node, ask));
                        running.insert((now + delay, node), (now, ask, outcome));
                    }
                    Action::End(result) => return Run { result: result.map(|()| page.may_be_incomplete()), ..run },
                }
            }
            let next = running.keys().next().expect("a step that has not ended has a call").0;
            run.ended = machine.next_wake(ms(now)).map_or(next, |wake| next.min(wake.as_millis() as u64));
            let mut event = Event::Tick;
            if run.ended == next {
                let ((_, node), (asked, ask, outcome)) = running.pop_first().unwrap();
                if outcome == Outcome::Complete && ask.purpose != Purpose::Ping {
                    run.answered.insert(node, (asked, next));
                }
                event = Event::Ended(ask, outcome);
            }
            actions = machine.step(ms(run.ended), event);
        }
    }
}

impl Run {
    fn calls(&self) -> Vec<(u64, usize)> {
        self.asked.iter().map(|(at, node, _)| (*at, *node)).collect()
    }

    fn end(self) -> (u64, bool) {
        (self.ended, self.result.unwrap())
    }
}

#[test]
fn a_healthy_step_asks_no_more_nodes_than_its_kind_needs() {
    let calls = |kind| World::default().run(kind).calls();
    assert_eq!([calls(Kind::Range), calls(Kind::Query)], [[(0, 0), (0, 1)]; 2]);
    assert_eq!(calls(Kind::Scan).len(), NODES);
    assert_eq!(calls(Kind::Delete)[3..], [(1, 0), (1, 1), (1, 2)], "the primaries come last");
}

#[test]
fn a_spare_primary_replaces_a_failed_one_at_once_and_a_slow_one_as_a_hedge() {
    let spare = |behaviour| {
        let (at, node, ask) = World::with(&[(0, behaviour)]).run(Kind::Range).asked[2];
        (at, node, ask.is_source, ask.is_hedge)
    };
    assert_eq!([spare(REFUSES), spare(SILENT)], [(1, 2, true, false), (1 + SLOW_AFTER, 2, true, true)]);
}

#[test]
fn a_node_that_is_down_is_asked_only_if_the_step_would_fail_otherwise() {
    let world = World { down: vec![1], ..World::default() };
    assert!(world.run(Kind::Scan).calls().iter().all(|(_, node)| *node != 1));
    assert_eq!(World { behaviours: vec![(2, REFUSES)], ..world }.run(Kind::Range).calls(), [(0, 0), (0, 2), (1, 1)]);
}

#[test]
fn a_slow_node_is_awaited_only_while_its_answer_can_avoid_a_warning() {
    assert_eq!(World::with(&[(2, SILENT)]).run(Kind::Scan).end(), (1 + SLOW_AFTER, false));
    assert_eq!(World::with(&[(2, SLOW), (3, REFUSES)]).run(Kind::Scan).end(), (50, false));
    assert_eq!(World::with(&[(2, SILENT), (3, REFUSES)]).run(Kind::Scan).end(), (WARN_AFTER, true));
    assert_eq!(World { down: vec![3, 4], ..World::with(&[(2, SLOW)]) }.run(Kind::Scan).end(), (1 + SLOW_AFTER, true));
}

#[test]
fn a_primary_that_lacks_writes_counts_in_a_scan_only_with_the_holders_of_its_hints() {
    let run = |behaviour, kind| World { holders: vec![3], ..World::with(&[(3, behaviour)]) }.run(kind);
    assert_eq!(run(SLOW, Kind::Scan).end(), (51, false));
    assert_eq!(run(REFUSES, Kind::Scan).result.unwrap_err().failed.len(), 1);
    assert_eq!(run(SLOW, Kind::Range).end(), (SLOW_AFTER + 1, false));
}

#[test]
fn a_step_that_is_repeated_without_a_node_decides_its_warning_again() {
    let without = |down| World { excluded: vec![1], down, ..World::default() }.run(Kind::Query);
    assert_eq!(without(vec![]).calls(), [(0, 0), (0, 2)]);
    assert_eq!([without(vec![]).end().1, without(vec![3]).end().1], [false, true]);
}

#[test]
fn a_query_is_refused_if_it_lacks_only_nodes_that_are_building_the_index() {
    let building = (1, Outcome::Building);
    assert_eq!(World::with(&[(0, building)]).run(Kind::Query).end(), (2, false));
    assert_eq!(World::with(&[(0, building), (1, REFUSES)]).run(Kind::Query).result.unwrap_err().building.len(), 1);
    assert_eq!(
        World { down: vec![3], ..World::with(&[(0, building)]) }.run(Kind::Query).result.unwrap_err().building.len(),
        1
    );
    assert_eq!(World { down: vec![3, 4], ..World::with(&[(0, building)]) }.run(Kind::Query).end(), (2, true));
}

#[test]
fn a_step_that_lacks_only_a_fallback_which_it_has_not_awaited_is_worth_repeating() {
    let world = |fallback| World { holders: vec![3], lacking: Some(0), ..World::with(&[(3, fallback), (2, REFUSES)]) };
    assert!(world(SLOW).run(Kind::Scan).result.unwrap_err().is_worth_repeating);
    assert!(!world(REFUSES).run(Kind::Scan).result.unwrap_err().is_worth_repeating);
    let mut page = PageState::default();
    assert!(world(SLOW).run_in(&mut page, Kind::Scan).result.is_err());
    assert_eq!(world(SLOW).run_in(&mut page, Kind::Scan).end(), (51, false));
}

#[test]
fn a_primary_that_is_rebuilding_counts_towards_the_warning() {
    let rebuilding = World::with(&[(1, (1, Outcome::Partial))]);
    assert!(!rebuilding.run(Kind::Query).end().1);
    assert!(World { down: vec![3], ..rebuilding }.run(Kind::Query).end().1);
}

#[test]
fn a_lost_disk_counts_towards_the_warning_beside_a_node_that_has_been_away_since_before_the_loss() {
    for (lost, away) in [(1, 3), (3, 1)] {
        for kind in [Kind::Delete, Kind::Scan, Kind::Query] {
            let warns = |lost_disk, long_absent| {
                World { down: vec![away], lost_disk, long_absent, ..World::default() }.run(kind).result.unwrap()
            };
            let results = [warns(Some(lost), vec![away]), warns(Some(lost), vec![]), warns(None, vec![away])];
            assert_eq!(results, [true, false, false], "{kind:?} with {lost} lost and {away} away");
        }
    }
}

#[test]
fn a_page_with_a_zone_down_is_complete_by_default_and_refused_while_old_hints_may_exist() {
    for kind in [Kind::Delete, Kind::Scan, Kind::Query] {
        let world = |upgrade| World { down: vec![2, 3], upgrade: Some(upgrade), ..World::default() };
        assert_eq!(world(QuorumUpgrade::Ended).run(kind).result, Ok(false));
        let refused = world(QuorumUpgrade::HandingOff).run(kind).result.unwrap_err();
        assert!(refused.may_be_incomplete && refused.failed.len() == 2, "{refused:?}");
        assert_eq!(world(QuorumUpgrade::HandingOff).run_in(&mut PageState::new(true), kind).result, Ok(true));
    }
}

#[test]
fn by_default_a_holder_of_hints_is_asked_but_fails_no_page() {
    for kind in [Kind::Scan, Kind::Query] {
        for behaviour in [REFUSES, SILENT] {
            let world = World::with(&[(3, behaviour)]);
            let run = World { holders: vec![3], upgrade: Some(QuorumUpgrade::Ended), ..world }.run(kind);
            assert_eq!(run.calls()[0], (0, 3));
            assert_eq!(run.result, Ok(false));
        }
    }
}

#[test]
fn a_delete_gets_outlines_although_its_best_primary_fails() {
    let run = World::with(&[(0, REFUSES)]).run(Kind::Delete);
    assert!(run.asked.iter().any(|(_, node, ask)| ask.is_source && run.answered.contains_key(node)));
}

fn worlds() -> impl Strategy<Value = World> {
    let behaviours = vec(select(vec![PROMPT, PROMPT, PROMPT, (12, Outcome::Complete), SLOW, REFUSES, SILENT]), NODES);
    (behaviours, vec(1..NODES, 0..3), vec(3..NODES, 0..3), vec(0..NODES, 0..2)).prop_map(
        |(all, down, holders, excluded)| World {
            behaviours: all.into_iter().enumerate().collect(),
            down,
            holders,
            excluded,
            ..World::default()
        },
    )
}

proptest! {
    #![proptest_config(cases(2_000))]

    /// A fallback's answer counts only if enough primaries were asked after it, because its hint may have just moved to them.
    #[test]
    fn a_step_without_a_warning_has_read_one_node_of_every_write_quorum(
        world in worlds(),
        kind in select(vec![Kind::Delete, Kind::Scan, Kind::Query]),
    ) {
        let run = world.run(kind);
        let first_primary = run.answered.range(..3).map(|(_, (asked, _))| *asked).min();
        let was_read = |node: &usize| run.answered.get(node).is_some_and(|(_, at)| *node < 3 || Some(*at) <= first_primary);
        // Only a delete does not depend on gossip for the hints of a running node.
        let may_have_write = |node: &usize| *node < 3 || kind == Kind::Delete || world.holders.contains(node) || world.down.contains(node);
        let unread: BTreeSet<usize> = (0..NODES).filter(may_have_write).filter(|node| !was_read(node)).collect();
        prop_assert!(run.result != Ok(false) || unread.len() < 2, "{unread:?} in {run:?}");
        prop_assert!(run.result.is_err() || run.answered.range(..3).count() >= 2, "{run:?}");
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the test needs some instant")]
fn a_page_that_has_advanced_begins_no_step_that_would_end_too_late() {
    let began = Instant::now();
    let at = |millis| began + Duration::from_millis(millis);
    let clock = |deadline| PageClock::begin(began, Duration::from_millis(500), at(deadline));
    let mut quick = clock(5_000);
    assert_eq!([100, 300, 401].map(|now| quick.begin_step(at(now), true)), [true, true, false]);
    assert!(!clock(5_000).begin_step(at(300), true), "the next step would take as long as the first");
    assert!(clock(5_000).begin_step(at(900), false));
    assert_eq!([clock(100).limit(true), clock(100).limit(false)], [Some(at(50)), None]);
}
