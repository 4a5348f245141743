//! Reads whose replicas agree.

use std::time::Duration;

use crate::support::transcript::read_plan;
use crate::support::versions::{rival, version};
use crate::support::{NOW, cases, read_quorum};
use proptest::prelude::*;
use starling_core::agreement::{PrimaryReply, agreed};
use starling_core::get::{Action, Answer, Event, GetMachine, ReplicaState};
use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::quorum::Quorum;

const TOOK: Duration = Duration::from_millis(3);

#[derive(Debug, Clone)]
struct Reply {
    node: NodeId,
    state: ReplicaState,
    object: Option<Object>,
}

fn reply(node: u64, state: ReplicaState, object: Option<Object>) -> Reply {
    Reply { node: NodeId(node), state, object }
}

/// The first replica provides the values.
fn agreement_of(replies: Vec<Reply>, quorum: Quorum) -> Option<Answer> {
    let short = |Reply { node, state, object }| PrimaryReply {
        node,
        state,
        clock: object.map(|object| object.clock().clone()),
        took: TOOK,
    };
    agreed(replies[0].object.clone(), replies.into_iter().map(short).collect(), quorum, NOW)
}

/// The answer of the get machine after exactly these replies; none if it does not answer yet.
fn answer_of_machine(replies: &[Reply], quorum: Quorum) -> Option<Answer> {
    let (mut machine, _) = GetMachine::start(read_plan(quorum));
    let mut actions = Vec::new();
    for Reply { node, state, object } in replies.iter().cloned() {
        actions = machine.step(TOOK, Event::Reply { from: node, standing: state, object });
    }
    actions.into_iter().find_map(|action| match action {
        Action::Answer(answer) => Some(answer),
        Action::Ask { .. } | Action::Repair { .. } => None,
    })
}

fn objects() -> impl Strategy<Value = Option<Object>> {
    prop_oneof![Just(None), Just(Some(version(1))), Just(Some(version(2))), Just(Some(rival()))]
}

fn replies() -> impl Strategy<Value = Vec<Reply>> {
    let state = prop_oneof![5 => Just(ReplicaState::Complete), 1 => Just(ReplicaState::Rebuilding)];
    prop::collection::vec((state, objects()), 1..=3)
        .prop_map(|all| (1..).zip(all).map(|(node, (state, object))| reply(node, state, object)).collect())
}

proptest! {
    #![proptest_config(cases(500))]

    #[test]
    fn an_agreement_gives_the_answer_of_the_machine(replies in replies(), r in 1..=3_u8) {
        let quorum = read_quorum(&r.to_string(), "default", 3);
        if replies.len() == usize::from(r) && let Some(answer) = agreement_of(replies.clone(), quorum) {
            let mut expected = answer_of_machine(&replies, quorum).expect("the quorum is met by these replies");
            // The get machine has also asked the other replicas, so drop them from its report.
            expected.replicas.truncate(replies.len());
            prop_assert_eq!(answer, expected);
        }
    }
}

#[test]
fn replicas_agree_only_if_they_are_enough_and_complete_and_hold_the_same() {
    let of = |replies: Vec<Reply>| agreement_of(replies, read_quorum("2", "default", 3)).map(|answer| answer.object);
    let complete = |node, object| reply(node, ReplicaState::Complete, object);
    let v1 = || Some(version(1));
    assert_eq!(of(vec![complete(1, v1()), complete(2, v1())]), v1());
    assert_eq!(of(vec![complete(1, None), complete(2, None)]), Some(Object::default()));
    assert_eq!(of(vec![complete(1, v1())]), None);
    assert_eq!(of(vec![complete(1, v1()), complete(2, Some(version(2)))]), None);
    assert_eq!(of(vec![complete(1, v1()), complete(2, None)]), None);
    assert_eq!(of(vec![complete(1, v1()), reply(2, ReplicaState::Rebuilding, v1())]), None);
}
