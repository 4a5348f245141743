//! An exhaustive model of one strict key. It visits every interleaving of a few rounds, a script of cluster events, copies
//! between replicas, and reads. Any message can be lost, or delayed for any time.
//!
//! The rules are the shipped ones: `Promises`, `Replica`, `Poll`, `Register`, `Losses`, `Rebuild` and `Ring`. The model adds
//! the *lineage* of each proposal: the writes that have led to it. Answers are linearizable if their lineages form one
//! chain, if each contains all that was answered before its request began, and if no write occurs twice.

#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod acceptor;
mod events;
pub mod scenarios;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash as _, Hasher as _};
use std::rc::Rc;
use std::time::Duration;

use starling_core::ids::{NodeId, RequestId};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::preference::Primaries;
use starling_core::ring::Ring;
use starling_core::strict::{Ballot, Moment, Poll, Prepare, Register, Survey, Write};
use starling_core::token::Partition;

use self::acceptor::Acceptor;
use self::events::Event;
use super::rings::ring_of;
use super::{NOW, ensure};

pub const MOMENT: Moment = Moment { now: NOW, retry_window: Duration::from_secs(10), lapsed: None };

type Lineage = Vec<RequestId>;

#[derive(Debug, Clone)]
pub struct Scenario {
    /// Each client's write, with the counter of its ballot. A client without a write reads.
    clients: Vec<Option<(u64, Write)>>,
    script: Vec<Event>,
    /// How often anti-entropy or handoff copies the key.
    copies: u8,
}

/// A ring, and the place of the key in it.
struct View {
    ring: Ring,
    key: ObjectKey,
    partition: Partition,
    primaries: Primaries,
}

#[derive(Clone)]
struct World {
    view: Rc<View>,
    nodes: BTreeMap<NodeId, Rc<Acceptor>>,
    clients: Vec<Option<Rc<Client>>>,
    events_done: usize,
    copies_done: u8,
    /// The tombstone of the GC round.
    collecting: Object,
    lineages: Rc<BTreeMap<Ballot, Lineage>>,
    /// The longest lineage that a client was told of.
    answered: Lineage,
}

#[derive(Clone)]
struct Client {
    view: Rc<View>,
    /// The length of [`World::answered`] when the request began.
    answered_before: usize,
    phase: Phase,
}

#[derive(Clone)]
enum Phase {
    Asking(Option<Prepare>, Survey),
    Accepting(Object, Poll<()>),
    Done,
}

impl Scenario {
    /// Returns the number of states, or the first violation with the steps that lead to it.
    pub fn check(&self) -> Result<usize, String> {
        let (mut seen, mut furthest) = (BTreeSet::new(), (0, 0));
        self.visit(&World::new(self), &mut seen, &mut furthest)?;
        assert!(furthest.0 == self.script.len() && furthest.1 > 1, "the script cannot end with a write: {furthest:?}");
        Ok(seen.len())
    }

    fn visit(&self, world: &World, seen: &mut BTreeSet<u64>, furthest: &mut (usize, usize)) -> Result<(), String> {
        if !seen.insert(world.fingerprint()) {
            return Ok(());
        }
        *furthest = (world.events_done, world.answered.len()).max(*furthest);
        for step in world.steps(self)? {
            let mut next = world.clone();
            let visited = next.take(self, step).and_then(|()| self.visit(&next, seen, furthest));
            visited.map_err(|violation| format!("{step:?}\n{violation}"))?;
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Begin {
        client: usize,
    },
    /// The client's current message reaches an acceptor. A late reply is the same as a client that pauses.
    Deliver {
        client: usize,
        to: NodeId,
    },
    /// A read without any delay returns this ballot.
    Read(Ballot),
    Copy {
        from: NodeId,
        to: NodeId,
    },
    Event(Event),
}

impl View {
    fn of(ring: Ring) -> Rc<View> {
        let key = ObjectKey::new("b".parse::<BucketName>().unwrap().with_type(BucketType::Strict), "k").unwrap();
        Rc::new(View { partition: ring.read().partition_of(&key), primaries: ring.primaries(&key), key, ring })
    }
}

impl World {
    /// n1, n2 and n3 have accepted a first value. n4 may join.
    fn new(scenario: &Scenario) -> World {
        let view = View::of(ring_of(1..=3));
        let mut world = World {
            nodes: (1..=4).map(NodeId).map(|id| (id, Rc::new(Acceptor::new(id, &view)))).collect(),
            view: Rc::clone(&view),
            clients: vec![None; scenario.clients.len()],
            events_done: 0,
            copies_done: 0,
            collecting: Object::default(),
            lineages: Rc::new([(Ballot::default(), Vec::new())].into()),
            answered: vec![RequestId(0)],
        };
        let first = world.propose(&Object::default(), world.ballot(0), &scenarios::add(0)).unwrap();
        (1..=3).for_each(|node| world.node(NodeId(node)).accept(&view, &first).unwrap());
        world
    }

    fn steps(&self, scenario: &Scenario) -> Result<Vec<Step>, String> {
        let mut steps = Vec::from_iter(self.check_majorities()?.into_iter().map(Step::Read));
        for (client, state) in self.clients.iter().enumerate() {
            match state {
                None => steps.push(Step::Begin { client }),
                Some(state) => steps.extend(state.unasked().into_iter().map(|to| Step::Deliver { client, to })),
            }
        }
        for to in self.view.primaries.all().into_iter().filter(|_| self.copies_done < scenario.copies) {
            let ahead = self.nodes.iter().filter(|(_, from)| from.ballot() > self.nodes[&to].ballot());
            steps.extend(ahead.map(|(from, _)| Step::Copy { from: *from, to }));
        }
        steps.extend(scenario.script.get(self.events_done).copied().map(Step::Event));
        Ok(steps)
    }

    fn take(&mut self, scenario: &Scenario, step: Step) -> Result<(), String> {
        match step {
            Step::Begin { client } => self.begin(scenario, client),
            Step::Deliver { client, to } => self.deliver(scenario, client, to)?,
            Step::Read(ballot) => self.answer(ballot, self.answered.len())?,
            Step::Copy { from, to } => {
                self.copy(from, to);
                self.copies_done += 1;
            }
            Step::Event(event) => self.events_done += usize::from(self.happen(event)),
        }
        Ok(())
    }

    fn begin(&mut self, scenario: &Scenario, client: usize) {
        let view = Rc::clone(&self.view);
        let gc_fence = self.nodes.values().map(|node| node.gc_fence(&view)).max().unwrap();
        let phase = match &scenario.clients[client] {
            Some((counter, _)) => Phase::Asking(
                Some(Prepare { ballot: self.ballot(*counter), gc_fence }),
                Poll::of_round(&view.primaries),
            ),
            None => Phase::Asking(None, Survey::of_read(&view.primaries)),
        };
        self.clients[client] = Some(Rc::new(Client { view, answered_before: self.answered.len(), phase }));
    }

    /// A declined message has the effect of a lost one on the proposer.
    fn deliver(&mut self, scenario: &Scenario, index: usize, to: NodeId) -> Result<(), String> {
        let (mut client, unwritten) = (Client::clone(self.clients[index].as_ref().unwrap()), Object::default());
        match &mut client.phase {
            Phase::Asking(prepare, survey) => {
                let Ok(held) = self.node(to).read(&client.view, *prepare) else { return Ok(()) };
                survey.note(to, Ok(held));
                if let Some((prepare, (_, write))) = prepare.zip(scenario.clients[index].as_ref()) {
                    if let Some(highest) = survey.highest(&unwritten) {
                        let proposal = self.propose(highest, prepare.ballot, write)?;
                        client.phase = Phase::Accepting(proposal, Poll::of_round(&client.view.primaries));
                    }
                } else if let Some(chosen) = survey.chosen(&unwritten) {
                    self.answer(Ballot::of(chosen), std::mem::take(&mut client.answered_before))?;
                    client.phase = Phase::Done;
                }
            }
            Phase::Accepting(proposal, poll) => {
                let Ok(()) = self.node(to).accept(&client.view, proposal) else { return Ok(()) };
                poll.note(to, Ok(()));
                if poll.is_won() {
                    self.answer(Ballot::of(proposal), std::mem::take(&mut client.answered_before))?;
                }
            }
            Phase::Done => {}
        }
        self.clients[index] = Some(Rc::new(client));
        Ok(())
    }

    fn propose(&mut self, base: &Object, ballot: Ballot, write: &Write) -> Result<Object, String> {
        let mut register = Register::open(BucketType::Strict, base, MOMENT).unwrap();
        let mut lineage = self.lineages[&Ballot::of(base)].clone();
        if !register.apply(write).repeated {
            ensure!(!lineage.contains(&write.request), "{:?} is applied twice", write.request);
            lineage.push(write.request);
        }
        ensure!(Rc::make_mut(&mut self.lineages).insert(ballot, lineage).is_none(), "{ballot:?} is proposed twice");
        Ok(register.into_object(ballot))
    }

    fn answer(&mut self, ballot: Ballot, answered_before: usize) -> Result<(), String> {
        let lineage = &self.lineages[&ballot];
        let is_one_chain = lineage.starts_with(&self.answered) || self.answered.starts_with(lineage);
        ensure!(is_one_chain && lineage.len() >= answered_before, "{lineage:?} is answered after {:?}", self.answered);
        if lineage.len() > self.answered.len() {
            self.answered.clone_from(lineage);
        }
        Ok(())
    }

    /// Checks that a further round could begin, and would keep all answers with any majority. Returns what reads could return.
    fn check_majorities(&self) -> Result<BTreeSet<Ballot>, String> {
        let (view, unwritten, mut readable) = (&self.view, Object::default(), BTreeSet::new());
        let held = |node: &NodeId| Some((*node, self.nodes[node].held(view).ok()?));
        let replies: Vec<_> = view.primaries.read().iter().filter_map(held).collect();
        for left_out in 0..=replies.len() {
            let mut survey = Survey::of_read(&view.primaries);
            let asked = replies.iter().enumerate().filter(|(place, _)| *place != left_out);
            asked.for_each(|(_, (node, held))| survey.note(*node, Ok(held.clone())));
            let Some(highest) = survey.highest(&unwritten).map(Ballot::of) else { continue };
            let lineage = &self.lineages[&highest];
            ensure!(
                lineage.starts_with(&self.answered),
                "a round would build on {lineage:?} after {:?}",
                self.answered
            );
            ensure!(highest.next_in(view.ring.epoch()).is_some(), "no ballot is above {highest:?}");
            readable.extend(survey.chosen(&unwritten).map(Ballot::of));
        }
        Ok(readable)
    }

    fn copy(&mut self, from: NodeId, to: NodeId) {
        let view = Rc::clone(&self.view);
        self.node(from).adopt(&view).unwrap();
        let source = Rc::clone(&self.nodes[&from]);
        self.node(to).copy_from(&view, &source);
    }

    fn ballot(&self, counter: u64) -> Ballot {
        Ballot::default().next_in(self.view.ring.epoch()).unwrap().plus(10 * counter)
    }

    fn node(&mut self, id: NodeId) -> &mut Acceptor {
        Rc::make_mut(self.nodes.get_mut(&id).unwrap())
    }

    fn fingerprint(&self) -> u64 {
        let hasher = &mut xxhash_rust::xxh3::Xxh3Default::new();
        (&self.nodes, self.events_done, self.copies_done, Ballot::of(&self.collecting), &self.lineages, &self.answered)
            .hash(hasher);
        for client in &self.clients {
            client
                .as_ref()
                .map(|client| (client.view.ring.tip().0, client.answered_before, client.unasked()))
                .hash(hasher);
            match client.as_ref().map(|client| &client.phase) {
                Some(Phase::Asking(prepare, survey)) => {
                    let replies =
                        survey.replies().iter().flat_map(|(by, reply)| reply.iter().map(move |held| (by, held)));
                    // Only a read looks at votes and earlier prepares.
                    let essence = replies
                        .map(|(by, held)| (by, (held.ballot, prepare.is_none().then_some((held.vote, held.prepared)))));
                    (prepare, BTreeMap::from_iter(essence)).hash(hasher);
                }
                Some(Phase::Accepting(proposal, _)) => Ballot::of(proposal).hash(hasher),
                Some(Phase::Done) | None => {}
            }
        }
        hasher.finish()
    }
}

impl Client {
    fn unasked(&self) -> Vec<NodeId> {
        let mut nodes = self.view.primaries.all();
        nodes.retain(|node| match &self.phase {
            Phase::Asking(_, survey) => survey.replies().iter().all(|(by, _)| by != node),
            Phase::Accepting(_, poll) => poll.replies().iter().all(|(by, _)| by != node),
            Phase::Done => false,
        });
        nodes
    }
}
