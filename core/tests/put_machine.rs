//! Transcripts of writes: events, and the actions with which the put machine responds.
//!
//! Unless a test says otherwise, n1 coordinates. Nodes and times are those of `support/transcript.rs`.

use std::time::Duration;

use proptest::prelude::*;
use starling_core::ids::NodeId;
use starling_core::preference::LayoutQuorum;
use starling_core::put::{Action, Answer, Event, PutMachine, PutPlan, Verdict};
use starling_core::quorum::Quorum;
use starling_core::report::{Failure, Refusal, Role};

use crate::support::put_model::scenarios;
use crate::support::transcript::{
    DEADLINE, GIVEN_UP, SLOW, candidate, describe, describe_result, fallbacks, name, primaries,
};
use crate::support::{cases, ms, write_quorum};

fn plan(quorum: Quorum) -> PutPlan {
    PutPlan {
        coordinator: NodeId(1),
        primaries: primaries(),
        fallbacks: fallbacks(),
        quorums: vec![LayoutQuorum { primaries: (1..=3).map(NodeId).collect(), quorum }],
        judges: None,
        deadline: ms(DEADLINE),
        give_up_after: ms(GIVEN_UP),
    }
}

/// A write, step by step.
#[derive(Clone)]
struct Transcript(PutMachine);

impl Transcript {
    fn of(plan: PutPlan) -> Transcript {
        let (put, actions) = PutMachine::start(plan);
        assert_eq!(describe(&actions, describe_action), "coordinate");
        Transcript(put)
    }

    fn with_w(w: &str) -> Transcript {
        Transcript::of(plan(write_quorum(w, "0", 3)))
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

fn stored(node: u64) -> Event {
    Event::Stored { by: NodeId(node) }
}

fn unreachable(node: u64) -> Event {
    Event::Failed { by: NodeId(node), failure: Failure::Unreachable }
}

fn refused(node: u64, refusal: Refusal) -> Event {
    Event::Failed { by: NodeId(node), failure: Failure::Refused(refusal) }
}

/// For instance `hint n4 for n2`. An answer ends with the outcome of each replica.
fn describe_action(action: &Action) -> String {
    match action {
        Action::Coordinate => "coordinate".to_owned(),
        Action::Store { to, role: Role::Primary } => format!("store {}", name(*to)),
        Action::Store { to, role: Role::Fallback { stands_in_for } } => {
            format!("hint {} for {}", name(*to), name(*stands_in_for))
        }
        Action::Answer(Answer { verdict, quorum: _, acknowledged, replicas }) => {
            let verdict = match verdict {
                Verdict::Acknowledged => "acknowledged".to_owned(),
                Verdict::Unknown => "unknown".to_owned(),
                Verdict::Opposed => "opposed".to_owned(),
                Verdict::NothingDone(refusal) => format!("nothing done, the coordinator {refusal}"),
            };
            format!("{verdict} by {}", describe_result(*acknowledged, replicas))
        }
    }
}

#[test]
fn replicas_get_the_write_only_after_the_coordinator_has_synced_it() {
    let mut write = Transcript::of(plan(write_quorum("2", "all", 3)));
    write.at(5, Event::Tick, "");
    write.at(500, Event::Tick, "");
    write.at(501, Event::Coordinated, "store n2, store n3");
}

#[test]
fn a_write_is_acknowledged_by_its_quorum_and_ends_when_all_have_answered() {
    let mut write = Transcript::with_w("2");
    write.at(1, Event::Coordinated, "store n2, store n3");
    write.at(2, stored(3), "acknowledged by 2+0 (n1 stored, n2 pending, n3 stored)");
    assert!(!write.0.is_done());
    write.at(3, stored(2), "");
    assert!(write.0.is_done());
    write.wakes(3, None);
}

#[test]
fn by_default_a_fallback_takes_a_hint_but_does_not_count() {
    let mut write = Transcript::of(plan(write_quorum("default", "default", 3)));
    write.at(1, Event::Coordinated, "store n2, store n3");
    write.at(2, unreachable(2), "hint n4 for n2");
    write.at(3, stored(4), "");
    write.at(4, stored(3), "acknowledged by 2+1 (n1 stored, n2 could not be reached, n3 stored, n4 stored)");
}

#[test]
fn a_write_has_a_shortage_only_if_too_many_primaries_are_confirmed_to_be_down() {
    let shortage = |pw, confirmed: &[u64]| {
        let mut plan = plan(write_quorum("default", pw, 3));
        plan.primaries[1..].iter_mut().for_each(|primary| primary.believed_down = true);
        plan.shortage(|node| confirmed.contains(&node.0)).map(|shortage| (shortage.up, shortage.needed, shortage.down))
    };
    assert_eq!(shortage("default", &[2, 3]), Some((1, 2, vec![NodeId(2), NodeId(3)])));
    assert_eq!([shortage("default", &[2]), shortage("0", &[2, 3])], [None, None]);
}

#[test]
fn a_conditional_write_is_acknowledged_only_if_a_majority_finds_it_unopposed() {
    let plan = plan(write_quorum("default", "default", 3));
    let mut write = Transcript::of(PutPlan { judges: plan.quorums.first().cloned(), ..plan });
    write.0.note_verdict(NodeId(1), true);
    write.at(1, Event::Coordinated, "store n2, store n3");
    let mut without_verdicts = write.clone();
    write.0.note_verdict(NodeId(2), false);
    write.at(2, stored(2), "");
    for (is_unopposed, verdict) in [(true, "acknowledged"), (false, "opposed")] {
        let mut write = write.clone();
        write.0.note_verdict(NodeId(3), is_unopposed);
        write.at(3, stored(3), &format!("{verdict} by 3+0 (n1 stored, n2 stored, n3 stored)"));
    }
    without_verdicts.at(2, stored(2), "");
    without_verdicts.at(3, stored(3), "unknown by 1+0 (n1 stored, n2 stored, n3 stored)");
}

#[test]
fn a_single_node_serves_writes() {
    let alone = PutPlan { primaries: vec![candidate(1)], fallbacks: vec![], ..plan(write_quorum("all", "all", 1)) };
    let mut write = Transcript::of(alone);
    write.at(1, Event::Coordinated, "acknowledged by 1+0 (n1 stored)");
    assert!(write.0.is_done());
}

#[test]
fn a_write_that_the_coordinator_refuses_is_sent_to_no_replica() {
    let mut write = Transcript::with_w("2");
    write.at(
        3,
        Event::NotCoordinated(Refusal::DiskFull),
        "nothing done, the coordinator has its disk full up to the reserve by 0+0 \
         (n1 has its disk full up to the reserve)",
    );
    assert!(write.0.is_done());
}

#[test]
fn a_failed_sync_at_the_coordinator_leaves_the_outcome_unknown() {
    let mut write = Transcript::with_w("2");
    write.at(3, Event::Failed { by: NodeId(1), failure: Failure::NoAnswer }, "unknown by 0+0 (n1 did not answer)");
    assert!(write.0.is_done());
}

#[test]
fn a_primary_that_seems_dead_is_asked_together_with_a_fallback() {
    let mut plan = plan(write_quorum("2", "0", 3));
    plan.primaries[1].believed_down = true;
    let mut write = Transcript::of(plan);
    write.at(1, Event::Coordinated, "store n2, hint n4 for n2, store n3");
    write.at(2, unreachable(2), "");
    write.at(3, stored(4), "acknowledged by 1+1 (n1 stored, n2 could not be reached, n4 stored, n3 pending)");
}

#[test]
fn fallbacks_that_seem_dead_are_asked_last() {
    let mut plan = plan(write_quorum("2", "0", 3));
    plan.fallbacks[0].believed_down = true;
    let mut write = Transcript::of(plan);
    write.at(1, Event::Coordinated, "store n2, store n3");
    write.at(2, unreachable(2), "hint n5 for n2");
    write.at(3, unreachable(5), "hint n6 for n2");
    write.at(4, unreachable(6), "hint n4 for n2");
    write.at(5, unreachable(4), "");
}

#[test]
fn a_slow_primary_is_hedged_before_the_answer_and_gets_a_hint_after_it_only_once_given_up() {
    let mut write = Transcript::with_w("2");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.wakes(0, Some(SLOW));
    write.at(SLOW, Event::Tick, "hint n4 for n2, hint n5 for n3");
    write.at(SLOW, Event::Tick, "");

    let mut write = Transcript::with_w("2");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(10, stored(2), "acknowledged by 2+0 (n1 stored, n2 stored, n3 pending)");
    write.wakes(10, Some(SLOW));
    write.at(SLOW, Event::Tick, "");
    write.wakes(SLOW, Some(GIVEN_UP));
    write.at(GIVEN_UP, Event::Tick, "hint n4 for n3");
    write.at(GIVEN_UP + 1, stored(4), "");
    assert!(write.0.is_done());
}

#[test]
fn after_the_answer_a_failed_fallback_is_replaced_only_if_its_primary_has_not_stored_the_write() {
    let mut write = Transcript::with_w("2");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(SLOW, Event::Tick, "hint n4 for n2, hint n5 for n3");
    write.at(21, stored(2), "acknowledged by 2+0 (n1 stored, n2 stored, n3 pending, n4 pending, n5 pending)");
    write.at(22, unreachable(4), "");
    write.at(23, unreachable(5), "hint n6 for n3");
}

#[test]
fn a_slow_primary_still_counts_after_its_hedge() {
    let mut write = Transcript::with_w("all");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, stored(3), "");
    write.at(SLOW, Event::Tick, "hint n4 for n2");
    write.at(21, stored(2), "acknowledged by 3+0 (n1 stored, n2 stored, n3 stored, n4 pending)");
    write.at(22, stored(4), "");
    assert!(write.0.is_done());
}

#[test]
fn a_due_tick_is_handled_with_the_next_event() {
    let mut write = Transcript::with_w("all");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.wakes(0, Some(SLOW));
    write.at(SLOW + 1, stored(3), "hint n4 for n2");
}

#[test]
fn a_silent_node_is_given_up_with_the_next_event() {
    let mut write = Transcript::with_w("2");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(SLOW + 1, stored(2), "acknowledged by 2+0 (n1 stored, n2 stored, n3 pending)");
    write.at(GIVEN_UP + 1, stored(2), "hint n4 for n3");
}

#[test]
fn fallbacks_replace_a_failed_primary_until_none_is_left() {
    let mut write = Transcript::with_w("all");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, unreachable(3), "hint n4 for n3");
    write.at(2, refused(4, Refusal::HintsFull), "hint n5 for n3");
    write.at(3, unreachable(2), "hint n6 for n2");
    write.at(4, stored(5), "");
    write.at(
        5,
        refused(6, Refusal::DiskFull),
        "unknown by 1+1 (n1 stored, n2 could not be reached, n3 could not be reached, \
         n4 holds the maximum number of hints, \
         n5 stored, n6 has its disk full up to the reserve)",
    );
    assert!(write.0.is_done());
}

#[test]
fn any_w_reachable_nodes_are_enough_for_a_write() {
    let mut write = Transcript::with_w("2");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, unreachable(2), "hint n4 for n2");
    write.at(1, unreachable(3), "hint n5 for n3");
    write.at(2, unreachable(4), "hint n6 for n2");
    write.at(3, unreachable(5), "");
    write.at(
        4,
        stored(6),
        "acknowledged by 1+1 (n1 stored, n2 could not be reached, n3 could not be reached, n4 could not be reached, \
         n5 could not be reached, n6 stored)",
    );
}

#[test]
fn pw_all_with_a_dead_primary_fails_once_the_others_have_answered() {
    let mut write = Transcript::of(plan(write_quorum("default", "all", 3)));
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, unreachable(3), "hint n4 for n3");
    write.at(2, stored(2), "");
    write.at(3, stored(4), "unknown by 2+1 (n1 stored, n2 stored, n3 could not be reached, n4 stored)");
    assert!(write.0.is_done(), "the hint stays, because the copies may survive");
}

#[test]
fn an_impossible_write_does_not_wait_for_slow_nodes() {
    let mut write = Transcript::of(plan(write_quorum("default", "all", 3)));
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, unreachable(3), "hint n4 for n3");
    write.at(2, stored(4), "");
    write.at(SLOW, Event::Tick, "unknown by 1+1 (n1 stored, n2 pending, n3 could not be reached, n4 stored)");
}

#[test]
fn after_the_deadline_a_failed_fallback_is_not_replaced() {
    let mut write = Transcript::of(PutPlan { deadline: ms(10), ..plan(write_quorum("2", "0", 3)) });
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, stored(2), "acknowledged by 2+0 (n1 stored, n2 stored, n3 pending)");
    let mut impatient = write.clone();
    write.at(9, unreachable(3), "hint n4 for n3");
    write.at(10, unreachable(4), "");
    assert!(write.0.is_done());

    // A primary that times out after the deadline still gets its first hint.
    impatient.at(GIVEN_UP, Event::Tick, "hint n4 for n3");
    impatient.at(GIVEN_UP + 1, unreachable(4), "");
    assert!(impatient.0.is_done());
}

#[test]
fn fallbacks_do_not_count_towards_pw() {
    let mut write = Transcript::of(plan(write_quorum("2", "2", 3)));
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, unreachable(2), "hint n4 for n2");
    write.at(2, stored(4), "");
    write.at(3, stored(3), "acknowledged by 2+1 (n1 stored, n2 could not be reached, n3 stored, n4 stored)");
}

#[test]
fn a_coordinator_that_is_a_fallback_holds_the_first_primarys_hint_itself() {
    let mut write = Transcript::of(PutPlan { coordinator: NodeId(5), ..plan(write_quorum("2", "0", 3)) });
    write.at(0, Event::Coordinated, "store n1, store n2, store n3");
    write.at(1, unreachable(1), "");
    write.at(2, unreachable(2), "hint n4 for n2");
    write.at(3, unreachable(3), "hint n6 for n3");
    write.at(
        4,
        stored(4),
        "acknowledged by 0+2 (n5 stored, n1 could not be reached, n2 could not be reached, n3 could not be reached, \
         n4 stored, n6 pending)",
    );
}

#[test]
fn a_fallback_coordinator_holds_the_hint_for_a_slow_or_dead_first_primary() {
    let mut plan = PutPlan { coordinator: NodeId(5), ..plan(write_quorum("2", "0", 3)) };
    plan.primaries[0].believed_down = true;
    let mut write = Transcript::of(plan);
    write.at(0, Event::Coordinated, "store n1, store n2, store n3");
    write.at(SLOW, Event::Tick, "hint n4 for n2, hint n6 for n3");
}

#[test]
fn a_write_without_its_quorum_is_unknown_at_the_deadline() {
    let patient = PutPlan { deadline: ms(90), ..plan(write_quorum("all", "0", 3)) };
    let mut write = Transcript::of(patient);
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, stored(2), "");
    write.at(SLOW, Event::Tick, "hint n4 for n3");
    write.wakes(SLOW, Some(2 * SLOW));
    write.at(2 * SLOW, Event::Tick, "hint n5 for n3");
    write.at(3 * SLOW, Event::Tick, "hint n6 for n3");
    write.at(4 * SLOW, Event::Tick, "");
    write.wakes(4 * SLOW, Some(90));
    write.at(90, Event::Tick, "unknown by 2+0 (n1 stored, n2 stored, n3 pending, n4 pending, n5 pending, n6 pending)");
    write.wakes(90, Some(GIVEN_UP));
}

#[test]
fn silent_nodes_are_given_up_one_by_one() {
    let mut write = Transcript::with_w("all");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, stored(2), "");
    write.at(20, Event::Tick, "hint n4 for n3");
    write.at(40, Event::Tick, "hint n5 for n3");
    write.at(60, Event::Tick, "hint n6 for n3");
    write.at(80, Event::Tick, "");
    for given_up in [100, 120, 140] {
        write.wakes(given_up - 1, Some(given_up));
        write.at(given_up, Event::Tick, "");
    }
    write.at(
        160,
        Event::Tick,
        "unknown by 2+0 (n1 stored, n2 stored, n3 did not answer, n4 did not answer, n5 did not answer, \
         n6 did not answer)",
    );
    assert!(write.0.is_done());
    write.wakes(160, None);
}

#[test]
fn a_slow_store_of_the_coordinator_leaves_the_outcome_unknown() {
    let mut write = Transcript::with_w("2");
    write.wakes(0, Some(DEADLINE));
    write.at(DEADLINE, Event::Tick, "unknown by 0+0 (n1 pending)");
    assert!(!write.0.is_done(), "the store will still answer");
    write.wakes(DEADLINE, None);
    write.at(DEADLINE + 5, Event::NotCoordinated(Refusal::DeadlinePassed), "");
    assert!(write.0.is_done());
}

#[test]
fn a_reply_after_the_timeout_still_counts() {
    let mut write = Transcript::with_w("all");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, stored(3), "");
    write.at(20, Event::Tick, "hint n4 for n2");
    write.at(40, Event::Tick, "hint n5 for n2");
    write.at(GIVEN_UP, Event::Tick, "hint n6 for n2");
    write.at(
        GIVEN_UP + 1,
        stored(2),
        "acknowledged by 3+0 (n1 stored, n2 stored, n3 stored, n4 pending, n5 pending, n6 pending)",
    );
}

#[test]
fn next_wake_may_be_in_the_past() {
    let mut write = Transcript::with_w("all");
    write.at(SLOW - 1, Event::Coordinated, "store n2, store n3");
    write.wakes(3 * SLOW, Some(2 * SLOW - 1));
    write.at(3 * SLOW, Event::Tick, "hint n4 for n2, hint n5 for n3");
    write.wakes(3 * SLOW, Some(4 * SLOW));
}

#[test]
fn after_every_kind_of_refusal_the_next_fallback_is_asked() {
    use Refusal::{DeadlinePassed, DiskFull, HintsFull, NotAMember, OtherLayout, Overloaded, Stopping, StorageFailed};
    for refusal in [Overloaded, DiskFull, HintsFull, Stopping, StorageFailed, NotAMember, OtherLayout, DeadlinePassed] {
        let mut write = Transcript::with_w("2");
        write.at(0, Event::Coordinated, "store n2, store n3");
        write.at(1, refused(2, refusal), "hint n4 for n2");
        write.at(2, refused(4, refusal), "hint n5 for n2");
    }
}

#[test]
fn repeated_events_change_nothing() {
    let mut write = Transcript::with_w("2");
    write.at(0, Event::Coordinated, "store n2, store n3");
    write.at(1, Event::Coordinated, "");
    write.at(2, unreachable(2), "hint n4 for n2");
    write.at(3, unreachable(2), "");
    write.at(4, stored(9), "");
    write.at(5, stored(3), "acknowledged by 2+0 (n1 stored, n2 could not be reached, n3 stored, n4 pending)");
    write.at(6, stored(3), "");
    write.at(7, Event::NotCoordinated(Refusal::Stopping), "");
}

#[test]
fn infinite_timeouts_are_possible() {
    let mut plan = PutPlan { give_up_after: Duration::MAX, ..plan(write_quorum("all", "0", 3)) };
    plan.primaries[1].slow_after = Duration::MAX;
    let mut write = Transcript::of(plan);
    write.at(1, Event::Coordinated, "store n2, store n3");
    write.wakes(1, Some(1 + SLOW));
    write.at(2, stored(3), "");
    write.wakes(2, Some(DEADLINE));
}

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn every_write_gets_one_correct_answer_in_time(scenario in scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}
