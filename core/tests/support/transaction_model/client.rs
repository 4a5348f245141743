//! The clients of the model, each with its coordinator. They drive the state machines in place of a node.

use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use starling_core::codec;
use starling_core::ids::{NodeId, RequestId};
use starling_core::object::Sibling;
use starling_core::strict::{Attempt, ClaimRefused, Outcome, Write};
use starling_core::transaction::{
    Action, Answer, AttemptId, Call, Chosen, Cleanup, Coordination, Ending, KeyRead, Observation, Reply, Snapshot,
    SnapshotProgress, Transaction,
};

use super::keys::{NAMES, START, WINDOW, number_in};
use super::reference::Op;
use super::{Event, World, hash_of};
use crate::support::ensure;

#[derive(Debug, Clone)]
pub struct Request {
    pub kind: Kind,
    pub operations: Vec<(usize, Op)>,
    /// The random part of the request id.
    pub id: u64,
    pub name: Option<u64>,
    pub sent_as: Attempt,
    /// How far the client's clock is ahead.
    pub ahead: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Transaction,
    SingleWrite,
    Snapshot,
    ReadWithIntents,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    Prompt,
    /// The sender gets no reply. The step arrives at any later time, or never.
    Delayed,
    /// The step is delayed, and a second proposer answers a copy of the step. That proposer does not wait for an
    /// obstacle.
    Duplicated,
}

#[derive(Clone)]
pub struct Client {
    state: State,
    calls: Rc<[Call]>,
    /// None for a call that is still open.
    replies: Vec<Option<Option<Reply>>>,
    /// A hash of the inputs that have led to the state.
    inputs: u64,
}

#[derive(Clone)]
enum State {
    Coordinating(Coordination),
    Cleaning(Cleanup),
    Writing,
    Reading(Box<Reader>),
    Done,
}

/// Reads one key after the other.
#[derive(Clone, Default)]
struct Reader {
    snapshot: Snapshot,
    pass: Vec<Observation>,
    /// The first read of the current key, and the next step.
    open: Option<(Chosen, KeyRead)>,
}

impl Request {
    /// Requests with the same identity are one transaction.
    pub fn identity(&self) -> u64 {
        self.name.unwrap_or(self.id)
    }

    pub fn is_read(&self) -> bool {
        matches!(self.kind, Kind::Snapshot | Kind::ReadWithIntents)
    }

    fn request_id(&self) -> RequestId {
        RequestId::dated(START.after(self.ahead), self.id)
    }
}

impl Client {
    pub fn new(request: &Request, nonce: u64) -> Client {
        let first = AttemptId { date: START, nonce };
        let actions = request.operations.iter().map(|(key, op)| (NAMES[*key].clone(), op.action()));
        let state = match request.kind {
            Kind::Transaction => {
                let mut transaction = Transaction::new(actions.collect()).unwrap();
                if let Some(name) = request.name {
                    transaction = transaction.named(&name.to_string(), WINDOW).unwrap();
                }
                State::Coordinating(Coordination::write(
                    transaction,
                    request.request_id(),
                    request.sent_as,
                    NodeId(1),
                    first,
                ))
            }
            Kind::ReadWithIntents => State::Coordinating(
                Coordination::read(actions.map(|(key, _)| key).collect(), NodeId(1), first).unwrap(),
            ),
            Kind::SingleWrite => State::Writing,
            Kind::Snapshot => State::Reading(Box::default()),
        };
        Client::in_state(state, 0)
    }

    pub fn cleaning(cleanup: Option<Cleanup>) -> Client {
        let inputs = hash_of(&cleanup);
        Client::in_state(cleanup.map_or(State::Done, State::Cleaning), inputs)
    }

    pub fn is_done(&self) -> bool {
        matches!(self.state, State::Done)
    }

    pub(super) fn events(&self, client: usize, may_fail: bool) -> Vec<Event> {
        let deliveries: &[Delivery] = match self.state {
            State::Writing | State::Reading(_) => {
                return vec![Event::Call { client, call: 0, delivery: Delivery::Prompt }];
            }
            _ if may_fail => &[Delivery::Prompt, Delivery::Delayed, Delivery::Duplicated],
            _ => &[Delivery::Prompt],
        };
        let calls = self
            .open_calls()
            .flat_map(|call| deliveries.iter().map(move |&delivery| Event::Call { client, call, delivery }));
        let may_give_up = may_fail && matches!(self.state, State::Coordinating(_));
        calls.chain(may_give_up.then_some(Event::GiveUp { client })).collect()
    }

    fn in_state(state: State, inputs: u64) -> Client {
        let calls = match &state {
            State::Coordinating(coordination) => coordination.calls(),
            State::Cleaning(cleanup) => cleanup.calls(),
            State::Writing | State::Reading(_) | State::Done => Vec::new(),
        };
        Client { state, replies: vec![None; calls.len()], calls: calls.into(), inputs }
    }

    fn open_calls(&self) -> impl Iterator<Item = usize> {
        (0..self.replies.len()).filter(|call| self.replies[*call].is_none())
    }
}

impl Hash for Client {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.inputs.hash(hasher);
    }
}

impl World<'_> {
    /// Returns false if the client has to wait.
    pub(super) fn continue_client(&mut self, number: usize, call: usize, delivery: Delivery) -> Result<bool, String> {
        let client = Client::clone(&self.clients[number]);
        if matches!(client.state, State::Coordinating(_) | State::Reading(_)) {
            self.reference.watch(number);
        }
        let next = match client.state {
            State::Writing => self.write(number)?,
            State::Reading(reader) => self.read(number, reader, client.inputs)?,
            State::Coordinating(_) | State::Cleaning(_) | State::Done => self.send(number, client, call, delivery)?,
        };
        Ok(next.map(|next| self.clients[number] = Rc::new(next)).is_some())
    }

    /// Makes the coordinator give up. Its open calls may still arrive.
    pub(super) fn give_up(&mut self, number: usize) -> Result<(), String> {
        let client = Rc::clone(&self.clients[number]);
        let State::Coordinating(coordination) = client.state.clone() else { unreachable!() };
        self.reference.watch(number);
        self.delayed.extend(client.open_calls().map(|call| Rc::new(client.calls[call].clone())));
        self.clients[number] = Rc::new(self.end(number, coordination.give_up())?);
        Ok(())
    }

    fn send(
        &mut self,
        number: usize,
        mut client: Client,
        place: usize,
        delivery: Delivery,
    ) -> Result<Option<Client>, String> {
        let mut call = client.calls[place].clone();
        if delivery != Delivery::Prompt {
            self.delayed.push(Rc::new(call.clone()));
            call.step.note_attempt(Attempt::Retry);
        }
        let reply = if delivery == Delivery::Delayed { None } else { Some(self.deliver(&call)?) };
        if delivery == Delivery::Prompt && call.may_wait && matches!(reply, Some(Reply::Blocked(_))) {
            return Ok(None);
        }
        // The order in which parallel replies arrive does not matter.
        client.inputs ^= hash_of((place, codec::encode(&reply)));
        client.replies[place] = Some(reply);
        if client.open_calls().next().is_some() {
            return Ok(Some(client));
        }
        let replies: Vec<_> = client.replies.into_iter().flatten().collect();
        Ok(Some(match client.state {
            State::Coordinating(mut coordination) => match coordination.advance(replies, self.keys.now) {
                Some(ending) => self.end(number, ending)?,
                None => {
                    let next = Client::in_state(State::Coordinating(coordination), 0);
                    // The calls show whether the time has mattered.
                    Client { inputs: hash_of((client.inputs, codec::encode(&&*next.calls))), ..next }
                }
            },
            State::Cleaning(cleanup) => Client::cleaning(cleanup.advance(&replies)),
            State::Writing | State::Reading(_) | State::Done => unreachable!(),
        }))
    }

    fn end(&mut self, number: usize, Ending { answer, cleanup }: Ending) -> Result<Client, String> {
        let requests = &self.scenario.requests;
        let identity = requests[number].identity();
        let senders: Vec<usize> = (0..requests.len()).filter(|other| requests[*other].identity() == identity).collect();
        let has_verdict = matches!(answer, Answer::Committed { .. } | Answer::Failed(_));
        match answer {
            Answer::Committed { repeated } => self.reference.check_committed(number, identity, repeated)?,
            Answer::Failed(failure) => {
                self.reference.check_failed(
                    &senders,
                    identity,
                    failure,
                    requests[number].operations[failure.action],
                )?;
            }
            Answer::Values(values) => self.check_read(number, &values)?,
            Answer::NothingDone | Answer::Refused(ClaimRefused::Misdated) => {
                self.reference.check_nothing_done(number, identity)?;
            }
            Answer::Unknown | Answer::Refused(ClaimRefused::Forgotten) => {}
            Answer::CommittedBeforeRestore => return Err("a commit is doubted without a restore".to_owned()),
            Answer::NameInUse { .. } | Answer::Refused(ClaimRefused::Reused) => {
                return Err("a retry is taken for another transaction".to_owned());
            }
        }
        // Without a verdict, a retry may still report a failure that this client has met.
        if has_verdict || senders.len() == 1 {
            self.reference.unwatch(number);
        }
        Ok(Client::cleaning(cleanup))
    }

    fn write(&mut self, number: usize) -> Result<Option<Client>, String> {
        let request = &self.scenario.requests[number];
        let (key, op) = request.operations[0];
        let Action { precondition, change } = op.action();
        let write = Write {
            request: request.request_id(),
            date: START,
            attempt: request.sent_as,
            precondition,
            change: change.unwrap(),
        };
        match self.keys.write(&NAMES[key], &write) {
            Outcome::Blocked => return Ok(None),
            Outcome::Done { .. } => self.reference.apply(&request.operations)?,
            Outcome::Misdated => {}
            _ => ensure!(op.apply(self.reference.values[key]).is_err(), "{op:?} fails wrongly"),
        }
        Ok(Some(Client::cleaning(None)))
    }

    fn read(&mut self, number: usize, mut reader: Box<Reader>, inputs: u64) -> Result<Option<Client>, String> {
        let operations = &self.scenario.requests[number].operations;
        let (first, next) = self.read_key(operations[reader.pass.len()].0, reader.open.take())?;
        let inputs = hash_of((inputs, codec::encode(&first.object), first.now, format!("{next:?}")));
        match next {
            KeyRead::Blocked(_) => {
                // The reader waits for the intent to go, and a sweeper may remove the intent. A new read would follow.
                self.reference.unwatch(number);
                return Ok(Some(Client::cleaning(None)));
            }
            KeyRead::Inquire(_) | KeyRead::ReadAgain => reader.open = Some((first, next)),
            KeyRead::Done(observation) => reader.pass.push(observation),
        }
        if reader.pass.len() == operations.len() {
            let progress = reader.snapshot.after_pass(std::mem::take(&mut reader.pass));
            if let SnapshotProgress::Done(values) = &progress {
                self.check_read(number, values)?;
            }
            if progress != SnapshotProgress::ReadAgain {
                self.reference.unwatch(number);
                return Ok(Some(Client::cleaning(None)));
            }
        }
        // Between two keys, only the observations matter.
        let inputs =
            if reader.open.is_some() { inputs } else { hash_of(format!("{:?}", (&reader.snapshot, &reader.pass))) };
        Ok(Some(Client::in_state(State::Reading(reader), inputs)))
    }

    fn read_key(&mut self, key: usize, open: Option<(Chosen, KeyRead)>) -> Result<(Chosen, KeyRead), String> {
        let (next, first) = match open {
            None => {
                let first = self.keys.read(&NAMES[key]);
                (KeyRead::after_first_read(&NAMES[key], &first), first)
            }
            Some((first, KeyRead::Inquire(call))) => {
                let Reply::Fate(fate) = self.deliver(&call)? else { unreachable!() };
                (KeyRead::after_inquiry(&first, fate), first)
            }
            Some((first, _)) => (KeyRead::after_second_read(&self.keys.read(&NAMES[key])), first),
        };
        self.note_expiries();
        Ok((first, next.unwrap()))
    }

    fn check_read(&self, number: usize, values: &[Option<Sibling>]) -> Result<(), String> {
        let numbers: Vec<_> = values.iter().map(|value| value.as_ref().map(number_in)).collect();
        self.reference.check_read(number, &self.scenario.requests[number].operations, &numbers)
    }
}
