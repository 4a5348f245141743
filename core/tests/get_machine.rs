//! Transcripts of reads: events, and the actions with which the get machine responds.
//!
//! The versions v1, v2 and v3 of the key supersede each other in this order. Version x is concurrent with them. Nodes and
//! times are those of `support/transcript.rs`.

use std::time::Duration;

use crate::support::get_model::scenarios;
use crate::support::transcript::{DEADLINE, GIVEN_UP, SLOW, candidate, describe, describe_result, name, read_plan};
use crate::support::versions::{dated_rival, hot_version, merged, name_of, often_retried, rival, version};
use crate::support::{cases, ms, read_quorum};
use proptest::prelude::*;
use starling_core::get::{Action, Answer, Event, GetMachine, GetPlan, HintHolder, ReplicaState};
use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::preference::LayoutQuorum;
use starling_core::quorum::Quorum;
use starling_core::report::{Failure, Refusal, Role};

fn waiting(quorum: Quorum) -> GetPlan {
    GetPlan { holders: Some(quorum), ..read_plan(quorum) }
}

fn hinted(primary: u64, holder: u64) -> GetPlan {
    let hinted = vec![HintHolder { primary: NodeId(primary), holder: NodeId(holder) }];
    GetPlan { hinted, ..read_plan(r("2")) }
}

fn r(r: &str) -> Quorum {
    read_quorum(r, "0", 3)
}

/// A read, step by step.
#[derive(Clone)]
struct Transcript(GetMachine);

impl Transcript {
    #[track_caller]
    fn of(plan: GetPlan, expected: &str) -> Transcript {
        let (get, actions) = GetMachine::start(plan);
        assert_eq!(describe(&actions, describe_action), expected);
        Transcript(get)
    }

    /// A read that starts by asking all primaries.
    fn plain(plan: GetPlan) -> Transcript {
        Transcript::of(plan, "ask n1, ask n2, ask n3")
    }

    #[track_caller]
    fn at(&mut self, millis: u64, event: Event, expected: &str) {
        assert_eq!(describe(&self.0.step(ms(millis), event), describe_action), expected);
    }

    #[track_caller]
    fn wakes(&self, now: u64, expected: Option<u64>) {
        assert_eq!(self.0.next_wake(ms(now)), expected.map(ms));
    }
}

fn found(node: u64, object: Object) -> Event {
    Event::Reply { from: NodeId(node), standing: ReplicaState::Complete, object: Some(object) }
}

fn not_found(node: u64) -> Event {
    Event::Reply { from: NodeId(node), standing: ReplicaState::Complete, object: None }
}

fn rebuilding(node: u64, object: Option<Object>) -> Event {
    Event::Reply { from: NodeId(node), standing: ReplicaState::Rebuilding, object }
}

fn unreachable(node: u64) -> Event {
    Event::Failed { by: NodeId(node), failure: Failure::Unreachable }
}

fn repaired(node: u64) -> Event {
    Event::Repaired { node: NodeId(node) }
}

fn not_repaired(node: u64) -> Event {
    Event::RepairFailed { node: NodeId(node), failure: Failure::Refused(Refusal::DiskFull) }
}

/// For instance `repair n2 with v2`. An answer ends with the outcome of each replica.
fn describe_action(action: &Action) -> String {
    match action {
        Action::Ask { node } => format!("ask {}", name(*node)),
        Action::Repair { node, role: Role::Primary, object } => {
            format!("repair {} with {}", name(*node), name_of(object))
        }
        Action::Repair { node, role: Role::Fallback { stands_in_for }, object } => {
            format!("repair {} with {} for {}", name(*node), name_of(object), name(*stands_in_for))
        }
        Action::Answer(Answer { met, object, counted, replicas, .. }) => {
            let verdict = if *met { "answer" } else { "no quorum for" };
            format!("{verdict} {} by {}", name_of(object), describe_result(*counted, replicas))
        }
    }
}

#[test]
fn a_read_is_answered_by_its_quorum_and_ends_when_all_have_answered() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.wakes(0, Some(SLOW));
    read.at(1, found(2, version(2)), "");
    read.at(2, found(3, version(2)), "answer v2 by 2+0 (n1 pending, n2 found, n3 found)");
    read.wakes(2, Some(SLOW));
    read.at(3, found(1, version(2)), "");
    assert!(read.0.is_done());
    read.wakes(3, None);
}

#[test]
fn a_read_of_all_replicas_waits_only_until_a_majority_holds_its_result() {
    let majority = read_quorum("default", "default", 3);
    let mut read =
        Transcript::plain(GetPlan { holders: Some(majority), ..read_plan(read_quorum("all", "default", 3)) });
    read.at(1, found(1, version(2)), "");
    read.at(1, found(2, version(1)), "");
    read.at(1, found(3, version(1)), "repair n2 with v2, repair n3 with v2");
    read.at(2, not_repaired(2), "");
    read.at(3, repaired(3), "answer v2 by 2+0 (n1 found, n2 found, n3 found)");
}

#[test]
fn a_read_of_a_hot_key_returns_a_stable_copy_and_leaves_the_repair_to_the_writes() {
    let plan = waiting(read_quorum("default", "default", 3));
    let mut read = Transcript::plain(plan.clone());
    read.at(2, found(1, hot_version(3)), "");
    read.at(2, found(2, hot_version(1)), "");
    let mut without_n3 = read.clone();
    read.at(3, found(3, hot_version(2)), "answer v12 by 2+0 (n1 found, n2 found, n3 found)");
    assert!(read.0.is_done());

    without_n3.at(4, Event::Tick, "repair n2 with v13");
    without_n3.at(5, repaired(2), "answer v13 by 2+0 (n1 found, n2 found, n3 pending)");
    without_n3.at(6, found(3, hot_version(2)), "");
    assert!(without_n3.0.is_done());

    let cooled = GetPlan { wall: plan.wall.after(Duration::from_secs(2)), ..plan.clone() };
    for plan in [cooled, GetPlan { may_skip_repairs: false, ..plan }] {
        let mut read = Transcript::plain(plan);
        read.at(2, found(1, hot_version(3)), "");
        read.at(2, found(2, hot_version(1)), "");
        read.at(3, found(3, hot_version(2)), "repair n2 with v13, repair n3 with v13");
    }
}

#[test]
fn a_read_whose_repairs_fail_returns_the_copy_on_which_a_majority_agrees() {
    let mut read = Transcript::plain(waiting(read_quorum("default", "default", 3)));
    read.at(1, found(1, version(2)), "");
    read.at(1, found(2, version(1)), "");
    let mut without_n3 = read.clone();
    read.at(1, found(3, version(1)), "repair n2 with v2, repair n3 with v2");
    read.at(2, not_repaired(2), "");
    read.at(3, not_repaired(3), "answer v1 by 3+0 (n1 found, n2 found, n3 found)");
    assert!(read.0.is_done());
    without_n3.at(1, unreachable(3), "ask n4");
    without_n3.at(2, Event::Tick, "repair n2 with v2");
    let actions = without_n3.0.step(ms(DEADLINE), not_repaired(2));
    assert!(actions.iter().any(|action| matches!(action, Action::Answer(Answer { met: false, .. }))));
}

#[test]
fn a_single_node_serves_reads() {
    let alone = GetPlan { primaries: vec![candidate(1)], fallbacks: vec![], ..read_plan(read_quorum("all", "all", 1)) };
    let mut read = Transcript::of(alone, "ask n1");
    read.at(1, not_found(1), "answer nothing by 1+0 (n1 not found)");
    assert!(read.0.is_done());
}

#[test]
fn concurrent_versions_are_returned_together_and_sent_to_every_replica() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(2)), "");
    read.at(2, found(2, rival()), "answer v2|x by 2+0 (n1 found, n2 found, n3 pending)");
    read.at(3, found(3, version(1)), "repair n1 with v2|x, repair n2 with v2|x, repair n3 with v2|x");
    for node in 1..=3 {
        assert!(!read.0.is_done());
        read.at(4, repaired(node), "");
    }
    assert!(read.0.is_done());
}

#[test]
fn a_primarys_not_found_counts() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, not_found(1), "");
    read.at(2, not_found(2), "answer nothing by 2+0 (n1 not found, n2 not found, n3 pending)");
    read.at(3, found(3, version(1)), "repair n1 with v1, repair n2 with v1");
}

#[test]
fn a_late_reply_after_the_quorum_repairs_the_replica() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(3)), "");
    read.at(2, found(2, version(3)), "answer v3 by 2+0 (n1 found, n2 found, n3 pending)");
    read.at(90, found(3, version(1)), "repair n3 with v3");
    read.at(91, repaired(3), "");
    assert!(read.0.is_done());
}

#[test]
fn a_reply_after_the_node_was_given_up_repairs_the_replica_too() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(3)), "");
    read.at(2, found(2, version(3)), "answer v3 by 2+0 (n1 found, n2 found, n3 pending)");
    read.at(GIVEN_UP, Event::Tick, "");
    assert!(read.0.is_done());
    read.at(200, not_found(3), "repair n3 with v3");
    assert!(!read.0.is_done() || read.0.next_wake(ms(200)).is_none());
}

#[test]
fn a_newer_late_reply_repairs_the_replicas_that_replied_before() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(1)), "");
    read.at(2, found(2, version(2)), "answer v2 by 2+0 (n1 found, n2 found, n3 pending)");
    read.at(3, found(3, version(3)), "repair n1 with v3, repair n2 with v3");
}

#[test]
fn a_slow_primary_is_hedged_only_while_the_read_needs_its_reply() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(1)), "");
    read.at(SLOW, Event::Tick, "ask n4, ask n5");
    read.at(22, found(4, version(1)), "answer v1 by 1+1 (n1 found, n2 pending, n3 pending, n4 found, n5 pending)");

    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(1)), "");
    read.at(2, found(2, version(1)), "answer v1 by 2+0 (n1 found, n2 found, n3 pending)");
    read.at(SLOW, Event::Tick, "");
    read.at(GIVEN_UP, Event::Tick, "");
    assert!(read.0.is_done());
}

#[test]
fn the_time_that_a_node_took_is_counted_from_its_own_request() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(1)), "");
    read.at(SLOW, Event::Tick, "ask n4, ask n5");
    let actions = read.0.step(ms(SLOW + 2), found(4, version(1)));
    let [Action::Answer(answer)] = actions.as_slice() else { panic!("{actions:?}") };
    let took: Vec<Duration> = answer.replicas.iter().map(|replica| replica.took).collect();
    assert_eq!(took, [1, SLOW + 2, SLOW + 2, 2, 2].map(ms));
}

#[test]
fn a_due_tick_is_handled_with_the_next_event() {
    let mut read = Transcript::plain(read_plan(r("all")));
    read.at(1, found(1, version(1)), "");
    read.at(SLOW + 1, found(2, version(1)), "ask n4");
}

#[test]
fn next_wake_may_be_in_the_past() {
    let mut read = Transcript::plain(read_plan(r("all")));
    read.at(1, found(1, version(1)), "");
    read.wakes(3 * SLOW, Some(SLOW));
    read.at(3 * SLOW, Event::Tick, "ask n4, ask n5");
}

#[test]
fn a_silent_node_is_given_up_with_the_next_event() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(1)), "");
    read.at(2, found(2, version(1)), "answer v1 by 2+0 (n1 found, n2 found, n3 pending)");
    read.at(GIVEN_UP + 1, found(2, version(1)), "");
    assert!(read.0.is_done());
}

#[test]
fn a_primary_that_seems_dead_is_asked_together_with_a_fallback() {
    let mut plan = read_plan(r("2"));
    plan.primaries[0].believed_down = true;
    let mut read = Transcript::of(plan, "ask n1, ask n2, ask n3, ask n4");
    read.at(1, unreachable(1), "");
    read.at(2, found(4, version(1)), "");
    read.at(3, found(3, version(1)), "answer v1 by 1+1 (n1 could not be reached, n2 pending, n3 found, n4 found)");
}

#[test]
fn a_fallbacks_not_found_does_not_count() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, unreachable(1), "ask n4");
    read.at(2, not_found(4), "ask n5");
    read.at(3, not_found(2), "");
    read.at(4, not_found(5), "ask n6");
    read.at(
        5,
        found(6, version(1)),
        "answer v1 by 1+1 (n1 could not be reached, n2 not found, n3 pending, n4 not found, n5 not found, n6 found)",
    );
}

#[test]
fn after_the_answer_no_further_fallback_is_asked() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, unreachable(1), "ask n4");
    read.at(2, found(2, version(1)), "");
    read.at(3, found(3, version(1)), "answer v1 by 2+0 (n1 could not be reached, n2 found, n3 found, n4 pending)");
    read.at(4, not_found(4), "");
    assert!(read.0.is_done());
}

#[test]
fn a_read_asks_at_most_two_fallbacks_for_each_primary() {
    let alone = GetPlan { primaries: vec![candidate(1)], ..read_plan(read_quorum("1", "default", 1)) };
    let mut read = Transcript::of(alone, "ask n1");
    read.at(1, unreachable(1), "ask n4");
    read.at(2, not_found(4), "ask n5");
    read.at(3, not_found(5), "no quorum for nothing by 0+0 (n1 could not be reached, n4 not found, n5 not found)");
    assert!(read.0.is_done());
}

#[test]
fn an_impossible_pr_fails_once_the_other_nodes_have_replied_or_are_slow() {
    let mut read = Transcript::plain(read_plan(read_quorum("2", "2", 3)));
    read.at(1, unreachable(1), "ask n4");
    read.at(2, found(4, version(1)), "");
    read.at(3, found(2, version(1)), "");
    read.at(4, unreachable(3), "ask n5");
    let mut slow = read.clone();
    read.at(
        5,
        found(5, version(1)),
        "no quorum for v1 by 1+2 (n1 could not be reached, n2 found, n3 could not be reached, n4 found, n5 found)",
    );
    assert!(read.0.is_done());
    slow.at(
        4 + SLOW,
        Event::Tick,
        "no quorum for v1 by 1+1 (n1 could not be reached, n2 found, n3 could not be reached, n4 found, n5 pending)",
    );
}

#[test]
fn a_node_that_holds_hints_for_a_primary_is_asked_with_the_primaries() {
    let mut read = Transcript::of(hinted(1, 6), "ask n1, ask n2, ask n3, ask n6");
    read.at(1, found(2, version(2)), "");
    read.at(2, found(1, version(1)), "");
    read.at(3, found(6, version(3)), "answer v3 by 2+1 (n1 found, n2 found, n3 pending, n6 found)");
    read.at(4, found(3, version(2)), "repair n2 with v3, repair n1 with v3, repair n3 with v3");
}

#[test]
fn a_not_found_of_a_primary_that_lacks_writes_waits_for_the_node_with_its_hints() {
    let mut read = Transcript::of(hinted(1, 6), "ask n1, ask n2, ask n3, ask n6");
    read.at(1, not_found(1), "");
    read.at(2, not_found(2), "");
    read.at(3, not_found(3), "");
    read.at(
        4,
        found(6, version(1)),
        "answer v1 by 3+1 (n1 not found, n2 not found, n3 not found, n6 found), \
         repair n1 with v1, repair n2 with v1, repair n3 with v1",
    );
}

#[test]
fn a_primary_that_lacks_writes_counts_when_the_others_are_overdue() {
    let mut read = Transcript::of(hinted(1, 6), "ask n1, ask n2, ask n3, ask n6");
    read.at(1, found(1, version(1)), "");
    read.at(2, found(2, version(1)), "");
    read.wakes(2, Some(SLOW));
    read.at(SLOW, Event::Tick, "answer v1 by 2+0 (n1 found, n2 found, n3 pending, n6 pending)");
}

#[test]
fn a_primary_that_lacks_writes_counts_at_the_deadline() {
    let plan = GetPlan { deadline: ms(SLOW / 2), ..hinted(1, 6) };
    let mut read = Transcript::of(plan, "ask n1, ask n2, ask n3, ask n6");
    read.at(1, found(1, version(1)), "");
    read.at(2, found(2, version(1)), "");
    read.at(SLOW / 2, Event::Tick, "answer v1 by 2+0 (n1 found, n2 found, n3 pending, n6 pending)");
}

#[test]
fn a_rebuilding_replica_is_merged_and_not_counted() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, rebuilding(1, Some(rival())), "");
    read.at(2, found(2, version(1)), "");
    read.at(
        3,
        found(3, version(1)),
        "answer v1|x by 2+0 (n1 found, n2 found, n3 found), \
         repair n1 with v1|x, repair n2 with v1|x, repair n3 with v1|x",
    );
}

#[test]
fn with_too_many_rebuilding_replicas_fallbacks_are_asked_before_the_read_fails() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, rebuilding(1, None), "");
    read.at(2, rebuilding(2, None), "ask n4");
    read.at(3, found(3, version(1)), "");
    read.at(4, not_found(4), "ask n5");
    read.at(5, not_found(5), "ask n6");
    read.at(
        6,
        not_found(6),
        "no quorum for v1 by 1+0 (n1 not found, n2 not found, n3 found, n4 not found, n5 not found, n6 not found)",
    );
    assert!(read.0.is_done());
}

#[test]
fn a_fallback_is_asked_when_all_primaries_have_replied_and_none_counts() {
    let mut read = Transcript::plain(read_plan(r("1")));
    read.at(1, rebuilding(1, None), "");
    read.at(2, rebuilding(2, None), "");
    read.at(3, rebuilding(3, None), "ask n4");
}

#[test]
fn a_replica_that_does_not_count_is_not_replaced_at_the_deadline() {
    let mut read = Transcript::plain(GetPlan { deadline: ms(SLOW / 2), ..read_plan(r("2")) });
    read.at(1, rebuilding(1, None), "");
    read.at(SLOW / 2, rebuilding(2, None), "no quorum for nothing by 0+0 (n1 not found, n2 not found, n3 pending)");
}

#[test]
fn waiting_for_repair_answers_only_when_the_quorum_holds_it() {
    let mut read = Transcript::plain(waiting(r("2")));
    read.at(1, found(1, version(2)), "");
    read.at(2, found(2, version(1)), "");
    read.at(3, found(3, version(1)), "repair n2 with v2, repair n3 with v2");
    read.at(4, repaired(2), "answer v2 by 2+0 (n1 found, n2 found, n3 found)");
    read.at(5, repaired(3), "");
    assert!(read.0.is_done());
}

#[test]
fn a_get_reads_again_if_a_repair_has_spread_a_write_that_is_older_than_the_receipts() {
    let needs_reread = |first: Object, second: Object| {
        let (mut get, _) = GetMachine::start(waiting(r("2")));
        let events = [found(1, first), found(2, second), unreachable(3), repaired(1), repaired(2)];
        let answer = events.into_iter().flat_map(|event| get.step(ms(1), event)).find_map(|action| match action {
            Action::Answer(answer) => Some(answer),
            Action::Ask { .. } | Action::Repair { .. } => None,
        });
        get.needs_reread(&answer.unwrap())
    };
    assert!(needs_reread(dated_rival(1), often_retried()));
    assert!(!needs_reread(dated_rival(3), often_retried()), "the key would still have the receipt");
    assert!(!needs_reread(dated_rival(1), version(3)), "the key has dropped no receipt");
    let both = merged([dated_rival(1), often_retried()]);
    assert!(!needs_reread(both.clone(), both), "a majority has kept the write");
}

#[test]
fn waiting_for_repair_needs_no_repair_when_all_agree() {
    let mut read = Transcript::plain(waiting(r("2")));
    read.at(1, found(1, version(2)), "");
    read.at(2, found(2, version(2)), "answer v2 by 2+0 (n1 found, n2 found, n3 pending)");
    read.at(3, found(3, version(1)), "repair n3 with v2");
}

#[test]
fn waiting_for_repair_does_not_wait_for_slow_replicas_beyond_the_quorum() {
    let mut read = Transcript::plain(waiting(r("2")));
    read.at(1, found(1, version(2)), "");
    read.at(3, found(2, version(1)), "");
    read.wakes(3, Some(6));
    read.at(6, Event::Tick, "repair n2 with v2");
    read.at(7, repaired(2), "answer v2 by 2+0 (n1 found, n2 found, n3 pending)");
}

#[test]
fn waiting_for_repair_fails_if_the_repair_fails() {
    let mut read = Transcript::plain(waiting(r("2")));
    read.at(1, found(1, version(2)), "");
    read.at(2, found(2, version(1)), "");
    read.at(3, unreachable(3), "ask n4");
    read.at(4, not_found(4), "ask n5, repair n2 with v2");
    read.at(5, not_found(5), "ask n6");
    read.at(6, not_repaired(2), "");
    read.at(
        7,
        not_found(6),
        "no quorum for v2 by 1+0 (n1 found, n2 found, n3 could not be reached, n4 not found, n5 not found, \
         n6 not found)",
    );
}

#[test]
fn a_reply_during_the_repairs_counts_towards_the_quorum() {
    let begun = || {
        let mut read = Transcript::plain(waiting(r("2")));
        read.at(1, found(1, version(2)), "");
        read.at(1, found(2, version(1)), "");
        read.at(2, Event::Tick, "repair n2 with v2");
        read
    };
    let mut holds_it = begun();
    holds_it.at(3, found(3, version(2)), "answer v2 by 2+0 (n1 found, n2 found, n3 found)");

    let mut after_a_failure = begun();
    after_a_failure.at(3, not_repaired(2), "");
    after_a_failure.at(5, found(3, version(2)), "answer v2 by 2+0 (n1 found, n2 found, n3 found)");

    let mut is_repaired = begun();
    is_repaired.at(3, found(3, version(1)), "repair n3 with v2");
    is_repaired.at(4, not_repaired(2), "");
    is_repaired.at(5, repaired(3), "answer v2 by 2+0 (n1 found, n2 found, n3 found)");
}

#[test]
fn a_stale_fallback_counts_only_after_its_repair() {
    let mut read = Transcript::plain(waiting(r("2")));
    read.at(1, found(1, version(2)), "");
    read.at(2, unreachable(2), "ask n4");
    read.at(3, unreachable(3), "ask n5");
    read.at(4, found(4, version(1)), "");
    let mut refused = read.clone();
    read.at(8, Event::Tick, "repair n4 with v2 for n2");
    read.at(
        9,
        repaired(4),
        "answer v2 by 1+1 (n1 found, n2 could not be reached, n3 could not be reached, n4 found, n5 pending)",
    );

    refused.at(8, Event::Tick, "repair n4 with v2 for n2");
    refused.at(9, not_repaired(4), "");
    refused.at(10, not_found(5), "ask n6");
    refused.at(
        11,
        not_found(6),
        "no quorum for v2 by 1+0 (n1 found, n2 could not be reached, n3 could not be reached, n4 found, n5 not found, \
         n6 not found)",
    );
}

#[test]
fn after_a_failed_repair_a_late_reply_or_the_next_fallback_completes_the_quorum_of_another_layout() {
    let both = LayoutQuorum { primaries: vec![NodeId(1), NodeId(2)], quorum: r("2") };
    let primaries = vec![candidate(1), candidate(2)];
    let mut read =
        Transcript::of(GetPlan { primaries, repair_quorums: vec![both], ..waiting(r("1")) }, "ask n1, ask n2");
    read.at(1, found(1, version(2)), "");
    read.at(GIVEN_UP, Event::Tick, "ask n4");
    read.at(GIVEN_UP + 1, found(4, version(1)), "repair n4 with v2 for n2");
    read.at(GIVEN_UP + 2, not_repaired(4), "ask n5");
    let mut late_reply = read.clone();
    late_reply.at(GIVEN_UP + 3, found(2, version(2)), "answer v2 by 2+0 (n1 found, n2 found, n4 found, n5 pending)");
    read.at(GIVEN_UP + 3, found(5, version(1)), "repair n5 with v2 for n2");
    read.at(GIVEN_UP + 4, repaired(5), "answer v2 by 1+1 (n1 found, n2 did not answer, n4 found, n5 found)");
}

#[test]
fn while_no_replica_needs_a_repair_a_further_reply_becomes_part_of_the_result() {
    let both = LayoutQuorum { primaries: vec![NodeId(1), NodeId(2)], quorum: r("2") };
    let primaries = vec![candidate(1), candidate(2)];
    let mut read =
        Transcript::of(GetPlan { primaries, repair_quorums: vec![both], ..waiting(r("1")) }, "ask n1, ask n2");
    read.at(1, found(1, version(1)), "");
    read.at(2, Event::Tick, "");
    read.at(3, found(2, version(2)), "repair n1 with v2");
    read.at(4, repaired(1), "answer v2 by 2+0 (n1 found, n2 found)");
}

#[test]
fn a_read_does_not_repair_a_fallback_without_a_copy() {
    let mut read = Transcript::plain(read_plan(r("1")));
    read.at(1, unreachable(2), "ask n4");
    read.at(2, found(1, version(2)), "answer v2 by 1+0 (n1 found, n2 could not be reached, n3 pending, n4 pending)");
    read.at(3, not_found(4), "");
    read.at(4, found(3, version(2)), "");
    assert!(read.0.is_done());
}

#[test]
fn waiting_for_repair_fails_at_the_deadline_if_the_quorum_lacks_the_result() {
    let mut read = Transcript::plain(GetPlan { deadline: ms(SLOW / 2), ..waiting(r("2")) });
    read.at(1, found(1, version(2)), "");
    read.at(SLOW / 2 - 1, found(2, version(1)), "");
    read.at(SLOW / 2, Event::Tick, "repair n2 with v2, no quorum for v2 by 1+0 (n1 found, n2 found, n3 pending)");
}

#[test]
fn a_read_fails_at_the_deadline() {
    let mut read = Transcript::plain(GetPlan { deadline: ms(50), ..read_plan(r("2")) });
    read.at(1, found(1, version(1)), "");
    read.at(SLOW, Event::Tick, "ask n4, ask n5");
    read.at(40, Event::Tick, "ask n6");
    read.wakes(40, Some(50));
    read.at(
        50,
        Event::Tick,
        "no quorum for v1 by 1+0 (n1 found, n2 pending, n3 pending, n4 pending, n5 pending, n6 pending)",
    );
    assert!(read.0.is_done());
}

#[test]
fn repeated_events_change_nothing() {
    let mut read = Transcript::plain(read_plan(r("2")));
    read.at(1, found(1, version(1)), "");
    read.at(2, found(1, version(3)), "");
    read.at(3, unreachable(2), "ask n4");
    read.at(4, unreachable(2), "");
    read.at(5, found(9, version(3)), "");
    read.at(6, found(3, version(1)), "answer v1 by 2+0 (n1 found, n2 could not be reached, n3 found, n4 pending)");
    read.at(7, found(3, version(2)), "");
}

#[test]
fn infinite_timeouts_are_possible() {
    let mut plan = GetPlan { give_up_after: Duration::MAX, ..read_plan(r("all")) };
    plan.primaries[1].slow_after = Duration::MAX;
    let mut read = Transcript::plain(plan);
    read.wakes(1, Some(SLOW));
    read.at(2, found(1, version(1)), "");
    read.at(2, found(3, version(1)), "");
    read.wakes(2, Some(DEADLINE));
}

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn every_read_gets_one_correct_answer_in_time(scenario in scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}
