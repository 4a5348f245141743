//! How a write is routed to its coordinator. A client is never told that nothing was done if a node may have applied
//! the write.

use proptest::prelude::*;
use starling_core::ids::NodeId;
use starling_core::write_routing::{Action, Answer, Coordinator, Event, Primary, RoutingPlan, WriteRouting};

use crate::support::routing_model::scenarios;
use crate::support::{cases, ms};

/// n1, n2 and n3; n3 is unavailable.
fn plan() -> RoutingPlan {
    let primary = |number| Primary {
        node: NodeId(number),
        is_available: number != 3,
        slow_after: ms(10),
        slow_write_after: ms(20),
    };
    RoutingPlan { primaries: (1..=3).map(primary).collect(), replica_timeout: ms(2_000), ..RoutingPlan::default() }
}

fn forward(node: u64, patience: u64) -> Coordinator {
    Coordinator::Primary { node: NodeId(node), patience: ms(patience) }
}

#[test]
fn a_fallback_coordinates_only_if_no_primary_accepts_the_write() {
    let mut routing = WriteRouting::default();
    assert_eq!(routing.begin(&plan(), ms(1_000)), forward(1, 40));
    assert_eq!(routing.step(Event::Refused, ms(900)), Action::Try(forward(2, 40)));
    assert_eq!(routing.step(Event::Overloaded, ms(30)), Action::Try(forward(3, 30)));
    assert_eq!(routing.step(Event::Refused, ms(20)), Action::Try(Coordinator::ThisNode));
    assert_eq!(routing.step(Event::NothingDone, ms(10)), Action::Answer(Answer::AsSaid));
}

#[test]
fn after_a_silent_coordinator_a_refusal_means_that_the_outcome_is_unknown() {
    let mut routing = WriteRouting::default();
    routing.begin(&plan(), ms(1_000));
    assert_eq!(routing.step(Event::Silent, ms(900)), Action::Try(forward(2, 40)));
    assert_eq!(routing.step(Event::NothingDone, ms(800)), Action::Answer(Answer::Unknown));
    assert_eq!(
        routing.begin(&RoutingPlan::forwarded_here(), ms(700)),
        Coordinator::ThisNode,
        "a newer ring is in effect"
    );
    assert_eq!(routing.step(Event::NothingDone, ms(600)), Action::Answer(Answer::Unknown));
}

#[test]
fn after_a_silent_coordinator_an_acknowledgement_may_be_for_its_attempt() {
    let mut routing = WriteRouting::default();
    routing.begin(&plan(), ms(1_000));
    assert_eq!(routing.clone().step(Event::Acknowledged, ms(900)), Action::Answer(Answer::AsSaid));
    routing.step(Event::Silent, ms(900));
    assert_eq!(routing.step(Event::Acknowledged, ms(800)), Action::Answer(Answer::AcknowledgedAfterRetry));
}

#[test]
fn a_conditional_write_goes_to_the_first_reachable_primary() {
    let mut routing = WriteRouting::default();
    let plan = RoutingPlan { is_conditional: true, own_place: Some(1), ..plan() };
    assert_eq!(routing.begin(&plan, ms(1_000)), forward(1, 500));
    assert_eq!(routing.clone().step(Event::Overloaded, ms(900)), Action::Answer(Answer::AsSaid));
    assert_eq!(routing.step(Event::Refused, ms(900)), Action::Try(Coordinator::ThisNode));
}

proptest! {
    #![proptest_config(cases(2_000))]

    #[test]
    fn no_client_is_told_that_nothing_was_done_if_a_node_has_applied_the_write(scenario in scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}
