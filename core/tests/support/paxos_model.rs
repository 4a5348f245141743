//! A model of Paxos: proposers and acceptors on a network that loses, repeats and reorders messages. All of them can
//! crash, and some acceptors are excluded by force.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use starling_core::ids::NodeId;
use starling_core::paxos::{Action, Ballot, Event, Exclusion, Overtaken, Proposer, Vote};

use super::ensure;
use super::network::{NetworkStep, deliveries, losses};

/// A proposed value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Proposed {
    /// Different for each proposal.
    pub number: u64,
    /// The excluded acceptors; none for a regular value.
    pub excluded: Option<BTreeSet<NodeId>>,
}

impl Proposed {
    pub fn regular(number: u64) -> Proposed {
        Proposed { number, excluded: None }
    }

    pub fn forced(number: u64, excluded: impl IntoIterator<Item = u64>) -> Proposed {
        Proposed { number, excluded: Some(excluded.into_iter().map(NodeId).collect()) }
    }

    /// The acceptors that are not excluded.
    fn survivors(&self, all: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        all.iter().filter(|node| !self.excluded.iter().flatten().any(|out| out == *node)).copied().collect()
    }
}

impl Exclusion for Proposed {
    fn excluded(&self) -> Option<&BTreeSet<NodeId>> {
        self.excluded.as_ref()
    }
}

#[derive(Debug, Clone)]
pub struct Scenario {
    acceptors: u64,
    proposers: u64,
    steps: Vec<Step>,
}

#[derive(Debug, Clone)]
enum Step {
    Network(NetworkStep),
    /// A proposer has waited long enough.
    Tick(prop::sample::Index),
    /// A proposer crashes and restarts with another value.
    RestartProposer(prop::sample::Index),
    /// A proposer starts a forced proposal that excludes these acceptors.
    ForceProposal {
        which: prop::sample::Index,
        excluded: u8,
    },
    /// An acceptor learns a chosen value.
    LearnChosen(prop::sample::Index, prop::sample::Index),
    /// An acceptor learns the value that another acceptor has adopted.
    FollowAcceptor(prop::sample::Index, prop::sample::Index),
    /// An acceptor loses its disk and never answers again.
    LoseVote(prop::sample::Index),
}

pub fn scenarios() -> impl Strategy<Value = Scenario> {
    let which = any::<prop::sample::Index>;
    let step = prop_oneof![
        40 => deliveries().prop_map(Step::Network),
        3 => losses().prop_map(Step::Network),
        3 => which().prop_map(Step::Tick),
        1 => which().prop_map(Step::RestartProposer),
        1 => (which(), any::<u8>()).prop_map(|(which, excluded)| Step::ForceProposal { which, excluded }),
        3 => (which(), which()).prop_map(|(by, what)| Step::LearnChosen(by, what)),
        2 => (which(), which()).prop_map(|(by, whom)| Step::FollowAcceptor(by, whom)),
        1 => which().prop_map(Step::LoseVote),
    ];
    (1u64..=7, 1u64..=4, prop::collection::vec(step, 0..250)).prop_map(|(acceptors, proposers, steps)| Scenario {
        acceptors,
        proposers,
        steps,
    })
}

#[derive(Debug, Clone)]
enum Message {
    Prepare {
        to: NodeId,
        from: usize,
        ballot: Ballot,
    },
    Accept {
        to: NodeId,
        from: usize,
        ballot: Ballot,
        value: Proposed,
    },
    /// An answer. It counts only if the proposer has not restarted since it asked.
    Answer {
        to: usize,
        incarnation: u64,
        event: Event<Proposed>,
    },
}

struct Run {
    acceptors: BTreeSet<NodeId>,
    /// None for an acceptor that has lost its vote.
    votes: BTreeMap<NodeId, Option<Vote<Proposed>>>,
    /// The incarnation of each proposer, its state, and the acceptors that it asks.
    proposers: Vec<(u64, Proposer<Proposed>, BTreeSet<NodeId>)>,
    in_flight: Vec<Message>,
    /// For each ballot, its value and all acceptors that ever accepted it.
    ever_accepted: BTreeMap<Ballot, (Proposed, BTreeSet<NodeId>)>,
    /// The values that acceptors have adopted. These acceptors no longer vote.
    adopted: BTreeMap<NodeId, Proposed>,
    incarnations: u64,
}

impl Scenario {
    pub fn run(&self) -> Result<(), String> {
        let acceptors: BTreeSet<NodeId> = (1..=self.acceptors).map(NodeId).collect();
        let mut run = Run {
            votes: acceptors.iter().map(|node| (*node, Some(Vote::default()))).collect(),
            acceptors,
            proposers: Vec::new(),
            in_flight: Vec::new(),
            ever_accepted: BTreeMap::new(),
            adopted: BTreeMap::new(),
            incarnations: 0,
        };
        for number in 0..self.proposers as usize {
            run.begin(number, None);
        }
        for step in &self.steps {
            run.apply(step)?;
            run.check()?;
        }
        run.end_without_failures()
    }
}

impl Run {
    /// Starts a proposer, or restarts it with another value.
    fn begin(&mut self, number: usize, excluded: Option<BTreeSet<NodeId>>) {
        self.incarnations += 1;
        let node = NodeId(number as u64 + 1);
        let plan = Proposed { number: self.incarnations, excluded };
        let asked = plan.survivors(&self.acceptors);
        let (proposer, actions) = Proposer::start(node, self.incarnations, asked.clone(), plan);
        let entry = (self.incarnations, proposer, asked);
        if number < self.proposers.len() {
            self.proposers[number] = entry;
        } else {
            self.proposers.push(entry);
        }
        self.send(number, actions).expect("a new proposer has chosen nothing yet");
    }

    fn send(&mut self, from: usize, actions: Vec<Action<Proposed>>) -> Result<(), String> {
        for action in actions {
            let acceptors = self.proposers[from].2.iter().copied();
            match action {
                Action::Prepare { ballot } => {
                    self.in_flight.extend(acceptors.map(|to| Message::Prepare { to, from, ballot }));
                }
                Action::Accept { ballot, value } => {
                    self.in_flight.extend(acceptors.map(|to| Message::Accept {
                        to,
                        from,
                        ballot,
                        value: value.clone(),
                    }));
                }
                Action::BackOff => {}
                Action::Chosen(value) => {
                    let chosen: Vec<Proposed> = self.chosen().into_iter().map(|(_, plan)| plan).collect();
                    ensure!(
                        chosen.contains(&value),
                        "{value:?} is reported as chosen, but the chosen values are {chosen:?}"
                    );
                }
                Action::Bound(value) => {
                    let all_asked = value.survivors(&self.acceptors).is_subset(&self.proposers[from].2);
                    ensure!(all_asked, "{value:?} needs acceptors that were not asked");
                }
            }
        }
        Ok(())
    }

    fn apply(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Network(step) => {
                if let Some(message) = step.apply(&mut self.in_flight) {
                    self.deliver(message)?;
                }
            }
            Step::Tick(which) => {
                let number = which.index(self.proposers.len());
                self.send_event(number, Event::Tick)?;
            }
            Step::RestartProposer(which) => self.begin(which.index(self.proposers.len()), None),
            Step::ForceProposal { which, excluded } => {
                let number = which.index(self.proposers.len());
                let excluded: BTreeSet<NodeId> =
                    self.acceptors.iter().filter(|node| excluded >> node.0 & 1 == 1).copied().collect();
                if !excluded.is_empty() && excluded != self.acceptors {
                    self.begin(number, Some(excluded));
                }
            }
            Step::LearnChosen(by, what) => {
                let chosen = self.chosen();
                if !chosen.is_empty() {
                    let (_, plan) = chosen[what.index(chosen.len())].clone();
                    self.adopt(self.acceptor(by), plan, None);
                }
            }
            Step::FollowAcceptor(by, whom) => {
                let (by, whom) = (self.acceptor(by), self.acceptor(whom));
                if let Some(plan) = self.adopted.get(&whom).filter(|_| self.votes[&whom].is_some()) {
                    self.adopt(by, plan.clone(), Some(whom));
                }
            }
            Step::LoseVote(which) => {
                self.votes.insert(self.acceptor(which), None);
            }
        }
        Ok(())
    }

    fn acceptor(&self, which: &prop::sample::Index) -> NodeId {
        NodeId(which.index(self.acceptors.len()) as u64 + 1)
    }

    /// An acceptor learns that a value was chosen. `of` is the acceptor that has adopted it, if known.
    fn adopt(&mut self, by: NodeId, plan: Proposed, of: Option<NodeId>) {
        let Some(Some(vote)) = self.votes.get(&by) else { return };
        if plan.survivors(&self.acceptors).contains(&by) && vote.may_adopt(&plan, of) {
            self.adopted.entry(by).or_insert(plan);
        }
    }

    /// The vote of an acceptor, unless it has lost it or has adopted a value.
    fn vote(&mut self, of: NodeId) -> Option<&mut Vote<Proposed>> {
        if self.adopted.contains_key(&of) { None } else { self.votes.get_mut(&of)?.as_mut() }
    }

    fn send_event(&mut self, number: usize, event: Event<Proposed>) -> Result<(), String> {
        let actions = self.proposers[number].1.step(event);
        self.send(number, actions)
    }

    fn deliver(&mut self, message: Message) -> Result<(), String> {
        let (by, from, answer) = match message {
            Message::Answer { to, incarnation, event } => {
                return if self.proposers[to].0 == incarnation { self.send_event(to, event) } else { Ok(()) };
            }
            Message::Prepare { to, from, ballot } => {
                let Some(vote) = self.vote(to) else { return Ok(()) };
                let answer = vote.promise(ballot);
                (
                    to,
                    from,
                    answer.map_or_else(
                        |Overtaken { promised }| Event::Overtaken { ballot, promised },
                        |accepted| Event::Promised { by: to, ballot, accepted },
                    ),
                )
            }
            Message::Accept { to, from, ballot, value } => {
                let Some(vote) = self.vote(to) else { return Ok(()) };
                let answer = vote.accept(ballot, value.clone());
                if answer.is_ok() {
                    self.ever_accepted.entry(ballot).or_insert_with(|| (value, BTreeSet::new())).1.insert(to);
                }
                (
                    to,
                    from,
                    answer.map_or_else(
                        |Overtaken { promised }| Event::Overtaken { ballot, promised },
                        |()| Event::Accepted { by: to, ballot },
                    ),
                )
            }
        };
        debug_assert!(self.acceptors.contains(&by));
        let incarnation = self.proposers[from].0;
        self.in_flight.push(Message::Answer { to: from, incarnation, event: answer });
        Ok(())
    }

    /// All values that enough acceptors have accepted in one ballot.
    fn chosen(&self) -> Vec<(Ballot, Proposed)> {
        let majority = self.acceptors.len() / 2 + 1;
        let is_chosen = |plan: &Proposed, by: &BTreeSet<NodeId>| match plan.excluded {
            None => by.len() >= majority,
            Some(_) => by.is_superset(&plan.survivors(&self.acceptors)),
        };
        let accepted = self.ever_accepted.iter().filter(|(_, (plan, by))| is_chosen(plan, by));
        accepted.map(|(ballot, (plan, _))| (*ballot, plan.clone())).collect()
    }

    fn check(&self) -> Result<(), String> {
        let chosen = self.chosen();
        for (at, (_, earlier)) in chosen.iter().enumerate() {
            let agreed = earlier.survivors(&self.acceptors);
            for (_, later) in chosen[at + 1..].iter().filter(|(_, later)| later != earlier) {
                let leaves_out_any = later.excluded.as_ref().is_some_and(|out| !out.is_disjoint(&agreed));
                let is_over_regular = earlier.excluded.is_none() && later.excluded.is_some();
                let is_over = is_over_regular || !self.can_be_adopted(earlier);
                ensure!(leaves_out_any || is_over, "{earlier:?} and {later:?} are both chosen");
            }
            if earlier.excluded.is_some() {
                let has_adopted_regular = |node: &&NodeId| self.adopted.get(node).is_some_and(|p| p.excluded.is_none());
                let violator = agreed.iter().find(has_adopted_regular);
                ensure!(violator.is_none(), "{violator:?} has agreed to {earlier:?}, and has adopted a regular value");
            }
        }
        Ok(())
    }

    /// Whether an acceptor that agreed to a value has adopted it, or still may.
    fn can_be_adopted(&self, plan: &Proposed) -> bool {
        plan.survivors(&self.acceptors).iter().any(|node| match (self.adopted.get(node), &self.votes[node]) {
            (Some(adopted), _) => adopted == plan,
            (None, vote) => vote.as_ref().is_some_and(|vote| vote.may_adopt(plan, None)),
        })
    }

    /// From now on there are no failures, and only one proposer is active. If a majority still votes, a value has to be
    /// chosen. After a forced proposal, the survivors have to be able to choose a value that excludes the lost
    /// acceptors.
    fn end_without_failures(&mut self) -> Result<(), String> {
        self.in_flight.clear();
        if !self.adopted.is_empty() {
            // A value was chosen.
            return Ok(());
        }
        let is_forced = self.ever_accepted.keys().any(Ballot::is_forced) || self.has_promised_force();
        let lost = self.votes.iter().filter(|(_, vote)| vote.is_none()).map(|(node, _)| *node);
        let lost: BTreeSet<NodeId> = lost.collect();
        let none_is_lost = lost.is_empty();
        let mut excluded = Some(lost).filter(|lost| is_forced && !lost.is_empty());
        for _ in 0..10 {
            self.begin(0, excluded.clone());
            match self.run_to_the_end()? {
                Some(bound) => excluded = bound.excluded,
                None => break,
            }
        }
        let voters = self.votes.values().flatten().count();
        let too_few = !is_forced && voters <= self.acceptors.len() / 2 || voters == 0;
        let may_be_stuck = too_few || is_forced && none_is_lost;
        ensure!(!self.chosen().is_empty() || may_be_stuck, "{voters} acceptors vote, and nothing is chosen");
        Ok(())
    }

    fn has_promised_force(&mut self) -> bool {
        let first = Ballot { round: 1, proposer: NodeId(0), nonce: 0 };
        let refused = |vote: &Vote<Proposed>| vote.clone().promise(first).err();
        self.votes.values().flatten().filter_map(refused).any(|overtaken| overtaken.promised.is_forced())
    }

    /// Runs the first proposer until it ends. If the proposer is bound to another value, returns that value.
    fn run_to_the_end(&mut self) -> Result<Option<Proposed>, String> {
        for _ in 0..1000 {
            if self.proposers[0].1.is_done() {
                break;
            }
            let event = match self.in_flight.pop() {
                Some(Message::Answer { to: 0, incarnation, event }) if incarnation == self.proposers[0].0 => event,
                Some(message) => {
                    self.deliver(message)?;
                    continue;
                }
                None => Event::Tick,
            };
            let actions = self.proposers[0].1.step(event);
            if let [Action::Bound(plan)] = &actions[..] {
                return Ok(Some(plan.clone()));
            }
            self.send(0, actions)?;
            self.check()?;
        }
        Ok(None)
    }
}
