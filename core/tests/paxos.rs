//! Each entry of the layout log is chosen only once, although messages get lost and nodes crash.

use crate::support::cases;
use crate::support::paxos_model::{Proposed, scenarios};
use proptest::prelude::*;
use starling_core::ids::NodeId;
use starling_core::paxos::{Action, Ballot, Event, Overtaken, Proposer, Vote};

fn ballot(round: u64, proposer: u64) -> Ballot {
    Ballot { round, proposer: NodeId(proposer), nonce: 0 }
}

fn acceptors(count: u64) -> std::collections::BTreeSet<NodeId> {
    (1..=count).map(NodeId).collect()
}

proptest! {
    #![proptest_config(cases(4000))]

    #[test]
    fn at_most_one_value_is_chosen_and_without_further_failures_exactly_one(scenario in scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}

#[test]
fn a_proposal_is_chosen_by_a_majority() {
    let (mut proposer, actions) = Proposer::start(NodeId(1), 7, acceptors(3), Proposed::regular(1));
    let first = Ballot { round: 1, proposer: NodeId(1), nonce: 7 };
    assert_eq!(actions, [Action::Prepare { ballot: first }]);
    let promised = |by| Event::Promised { by: NodeId(by), ballot: first, accepted: None };
    assert_eq!(proposer.step(promised(1)), []);
    assert_eq!(proposer.step(promised(1)), [], "a repeated promise counts once");
    assert_eq!(proposer.step(promised(9)), [], "not an acceptor");
    assert_eq!(proposer.progress(), (1, 2));
    assert_eq!(proposer.step(promised(3)), [Action::Accept { ballot: first, value: Proposed::regular(1) }]);
    let accepted = |by| Event::Accepted { by: NodeId(by), ballot: first };
    assert_eq!(proposer.step(accepted(2)), []);
    assert_eq!(proposer.step(accepted(9)), [], "not an acceptor");
    assert_eq!(proposer.step(accepted(1)), [Action::Chosen(Proposed::regular(1))]);
    assert_eq!(proposer.step(accepted(3)), []);
    assert!(proposer.is_done());
    assert_eq!(proposer.step(Event::Tick), [], "no further round");
}

#[test]
fn a_proposer_continues_with_a_value_that_may_have_been_chosen() {
    let (mut proposer, _) = Proposer::start(NodeId(1), 7, acceptors(3), Proposed::regular(1));
    let first = Ballot { round: 1, proposer: NodeId(1), nonce: 7 };
    proposer.step(Event::Promised {
        by: NodeId(2),
        ballot: first,
        accepted: Some((ballot(1, 2), Proposed::regular(2))),
    });
    let actions = proposer.step(Event::Promised {
        by: NodeId(3),
        ballot: first,
        accepted: Some((ballot(0, 9), Proposed::regular(3))),
    });
    assert_eq!(actions, [Action::Accept { ballot: first, value: Proposed::regular(2) }]);
}

#[test]
fn an_overtaken_proposer_backs_off_and_returns_with_a_higher_ballot() {
    let (mut proposer, _) = Proposer::start(NodeId(1), 7, acceptors(3), Proposed::regular(1));
    let first = Ballot { round: 1, proposer: NodeId(1), nonce: 7 };
    let overtaken = Event::Overtaken { ballot: first, promised: ballot(8, 2) };
    assert_eq!(proposer.step(overtaken.clone()), [Action::BackOff]);
    assert_eq!(proposer.step(overtaken), []);
    let ninth = Ballot { round: 9, ..first };
    assert_eq!(proposer.step(Event::Tick), [Action::Prepare { ballot: ninth }]);
    assert_eq!(
        proposer.step(Event::Promised { by: NodeId(2), ballot: first, accepted: None }),
        [],
        "a reply to an earlier ballot"
    );
}

#[test]
fn a_proposer_backs_off_once_in_each_round() {
    let (mut proposer, _) = Proposer::start(NodeId(1), 7, acceptors(3), Proposed::regular(1));
    let first = Ballot { round: 1, proposer: NodeId(1), nonce: 7 };
    let overtaken = Event::Overtaken { ballot: first, promised: ballot(1, 2) };
    assert_eq!(proposer.step(overtaken.clone()), [Action::BackOff]);
    assert_eq!(proposer.step(overtaken.clone()), [], "another acceptor refuses the same round");
    assert_eq!(proposer.step(Event::Tick), [Action::Prepare { ballot: Ballot { round: 2, ..first } }]);
    assert_eq!(proposer.step(overtaken), [], "a late refusal of the first round");
}

#[test]
fn an_acceptor_keeps_its_promise() {
    let mut vote = Vote::default();
    assert_eq!(vote.promise(ballot(2, 1)), Ok(None));
    assert_eq!(vote.accept(ballot(1, 3), Proposed::regular(4)), Err(Overtaken { promised: ballot(2, 1) }));
    assert_eq!(vote.accept(ballot(2, 1), Proposed::regular(1)), Ok(()));
    assert_eq!(vote.promise(ballot(1, 9)), Err(Overtaken { promised: ballot(2, 1) }));
    assert_eq!(vote.promise(ballot(3, 2)), Ok(Some((ballot(2, 1), Proposed::regular(1)))));
    assert_eq!(vote.accepted(), Some(&Proposed::regular(1)));
}

#[test]
fn an_acceptor_that_missed_the_prepare_message_refuses_earlier_ballots_too() {
    let mut vote = Vote::default();
    assert_eq!(vote.accept(ballot(2, 1), Proposed::regular(1)), Ok(()));
    assert_eq!(vote.promise(ballot(1, 2)), Err(Overtaken { promised: ballot(2, 1) }));
}

#[test]
fn an_acceptor_of_a_regular_value_may_adopt_another() {
    let mut vote = Vote::default();
    assert_eq!(vote.accept(ballot(1, 1), Proposed::regular(1)), Ok(()));
    assert!(vote.may_adopt(&Proposed::regular(2), None));
    assert!(!vote.is_bound_by_force());
}

/// Sends the proposer these promises, one after another.
fn all_promise(
    proposer: &mut Proposer<Proposed>,
    ballot: Ballot,
    accepted: &[(u64, Option<(Ballot, Proposed)>)],
) -> Vec<Action<Proposed>> {
    let promised = |(by, accepted): &(u64, Option<(Ballot, Proposed)>)| Event::Promised {
        by: NodeId(*by),
        ballot,
        accepted: accepted.clone(),
    };
    accepted.iter().map(promised).flat_map(|event| proposer.step(event)).collect()
}

fn forced(survivors: &[u64], plan: Proposed) -> (Proposer<Proposed>, Ballot) {
    let survivors = survivors.iter().copied().map(NodeId).collect();
    let (proposer, actions) = Proposer::start(NodeId(1), 7, survivors, plan);
    let [Action::Prepare { ballot }] = actions[..] else { panic!("a proposer starts with a prepare message") };
    (proposer, ballot)
}

#[test]
fn a_forced_value_needs_all_survivors_and_ignores_regular_values() {
    let plan = Proposed::forced(1, [3, 4, 5]);
    let (mut proposer, ballot) = forced(&[1, 2], plan.clone());
    assert!(ballot.is_forced() && ballot > highest_regular());
    let regular = Some((highest_regular(), Proposed::regular(9)));
    assert_eq!(
        all_promise(&mut proposer, ballot, &[(1, regular), (2, None)]),
        [Action::Accept { ballot, value: plan.clone() }]
    );
    let accepted = |by| Event::Accepted { by: NodeId(by), ballot };
    assert_eq!(proposer.step(accepted(1)), []);
    assert_eq!(proposer.step(accepted(2)), [Action::Chosen(plan)]);
}

/// Close to the highest ballot that a regular proposal can reach.
fn highest_regular() -> Ballot {
    ballot(u64::MAX >> 1, 9)
}

#[test]
fn a_proposer_continues_with_an_earlier_forced_value_that_excludes_as_many_acceptors_or_more() {
    let same = Proposed::forced(2, [3, 4, 5]);
    let (mut proposer, first) = forced(&[1, 2], Proposed::forced(1, [3, 4, 5]));
    let promises = [(1, Some((first, same.clone()))), (2, Some((first, same.clone())))];
    assert_eq!(all_promise(&mut proposer, first, &promises), [Action::Accept { ballot: first, value: same }]);

    let more = Proposed::forced(2, [2, 3, 4, 5]);
    let (mut proposer, first) = forced(&[1, 2], Proposed::forced(1, [3, 4, 5]));
    let promises = [(1, Some((first, more.clone()))), (2, None)];
    assert_eq!(all_promise(&mut proposer, first, &promises), [Action::Bound(more)]);
    assert!(proposer.is_done());

    // The value that excludes more members needs a member that has not accepted it and never will.
    let (own, more) = (Proposed::forced(1, [4, 5]), Proposed::forced(2, [3, 4, 5]));
    let (mut proposer, first) = forced(&[1, 2, 3], own.clone());
    let promises = [(1, Some((first, more))), (2, None), (3, None)];
    assert_eq!(all_promise(&mut proposer, first, &promises), [Action::Accept { ballot: first, value: own }]);

    // The value that excludes fewer members needs a member that is now excluded.
    let (own, less) = (Proposed::forced(1, [2, 3, 4, 5]), Proposed::forced(2, [3, 4, 5]));
    let (mut proposer, first) = forced(&[1], own.clone());
    let promises = [(1, Some((first, less)))];
    assert_eq!(all_promise(&mut proposer, first, &promises), [Action::Accept { ballot: first, value: own }]);
}

#[test]
fn a_proposer_is_bound_by_the_latest_forced_value_that_may_be_chosen() {
    // Members 1 to 3 agreed to the earlier value. Then members 2 to 4 agreed to the later value, which excludes member
    // 1.
    let (earlier, later) = (Proposed::forced(2, [4, 5]), Proposed::forced(3, [1, 5]));
    let (mut proposer, third) = forced(&[1, 2, 3, 4], Proposed::forced(1, [5]));
    let (first, second) = (Ballot { nonce: 1, ..third }, Ballot { nonce: 2, ..third });
    let agreed = Some((second, later.clone()));
    let promises = [(1, Some((first, earlier))), (2, agreed.clone()), (3, agreed.clone()), (4, agreed)];
    assert_eq!(all_promise(&mut proposer, third, &promises), [Action::Bound(later)]);
}

#[test]
fn an_acceptor_that_is_bound_by_force_joins_no_regular_ballot_and_adopts_no_other_value() {
    let (_, force) = forced(&[1, 2], Proposed::forced(1, [3]));
    let (mut vote, agreed) = (Vote::default(), Proposed::forced(1, [3]));
    assert_eq!(vote.promise(force), Ok(None));
    assert!(vote.is_bound_by_force());
    assert_eq!(vote.accept(highest_regular(), Proposed::regular(1)), Err(Overtaken { promised: force }));
    assert!(vote.may_adopt(&Proposed::regular(1), None), "it has only promised");
    assert_eq!(vote.accept(force, agreed.clone()), Ok(()));
    assert!(vote.may_adopt(&agreed, None) && !vote.may_adopt(&Proposed::regular(1), None));
    assert!(!vote.may_adopt(&Proposed::regular(1), Some(NodeId(3))), "an excluded member proves nothing");
    assert!(
        vote.may_adopt(&Proposed::regular(1), Some(NodeId(2))),
        "the forced value needs this member, which has adopted another"
    );

    // The other acceptors can still be a majority.
    let (mut proposer, _) = Proposer::start(NodeId(1), 7, acceptors(3), Proposed::regular(1));
    let first = Ballot { round: 1, proposer: NodeId(1), nonce: 7 };
    assert_eq!(proposer.step(Event::Overtaken { ballot: first, promised: force }), []);
    let promised = |by| Event::Promised { by: NodeId(by), ballot: first, accepted: None };
    assert_eq!(proposer.step(promised(1)), []);
    assert_eq!(proposer.step(promised(2)), [Action::Accept { ballot: first, value: Proposed::regular(1) }]);
}
