//! Turns messages into datagrams and back. Time and the session id come in as arguments.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use starling_core::keyring::Keyring;
use starling_core::name::NodeName;
use starling_core::wall::WallTime;

use super::SealMode;
use super::addressees::Addressees;
use super::cipher::Cipher;
use super::format::{self, Body, Forms, Header, Kind, MAX_DATAGRAM_BYTES, MAX_PAYLOAD_BYTES, SessionId};
use super::parts::Parts;
use super::rejection::Rejection;
use super::sessions::{self, Sessions};

/// How many sent messages are kept so that a proof can repeat them. If an older message is challenged, the proof is
/// empty and the message is lost.
const MAX_RECENT: usize = 32;
/// A proof repeats only messages younger than this, because the receiver treats the repeated message as fresh.
const REPEAT_WITHIN: Duration = Duration::from_secs(2);

pub struct Sealer {
    name: NodeName,
    mode: SealMode,
    session: SessionId,
    /// The counter of the next datagram. It continues when the key changes.
    counter: u64,
    cipher: Cipher,
    sessions: Sessions,
    addressees: Addressees,
    parts: Parts,
    recent: VecDeque<SentMessage>,
    rejections: BTreeMap<Rejection, u64>,
}

struct SentMessage {
    counter: u64,
    time: WallTime,
    bytes: Vec<u8>,
}

/// The outcome of one received datagram.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// A message for chitchat.
    pub message: Option<Vec<u8>>,
    /// A challenge or a proof, to be sent to the address that the datagram came from.
    pub reply: Option<Vec<u8>>,
    pub rejection: Option<Rejection>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a gossip message has at most {MAX_DATAGRAM_BYTES} bytes; this one has {0}")]
pub struct TooLarge(pub usize);

impl Sealer {
    pub fn new(name: NodeName, cluster_name: &str, mode: SealMode, keys: Keyring, session: SessionId) -> Sealer {
        Sealer {
            name,
            mode,
            session,
            counter: 0,
            cipher: Cipher::new(cluster_name, keys),
            sessions: Sessions::default(),
            addressees: Addressees::default(),
            parts: Parts::default(),
            recent: VecDeque::new(),
            rejections: BTreeMap::new(),
        }
    }

    pub fn set_keys(&mut self, keys: Keyring) {
        self.cipher.set_keys(keys);
    }

    /// The datagrams that carry `message`: one, unless it is large. None exceeds [`MAX_DATAGRAM_BYTES`].
    ///
    /// # Errors
    /// [`TooLarge`] if the message would not fit into a datagram without a seal either.
    pub fn seal(&mut self, to: SocketAddr, message: &[u8], now: WallTime) -> Result<Vec<Vec<u8>>, TooLarge> {
        if message.len() > MAX_DATAGRAM_BYTES {
            return Err(TooLarge(message.len()));
        }
        let mut datagrams = self.seal_in_parts(to, message, now);
        if self.mode == SealMode::Prefer {
            match format::join_forms(message, &datagrams[0]) {
                Some(both) => datagrams[0] = both,
                None => datagrams.push(message.to_vec()),
            }
        }
        Ok(datagrams)
    }

    /// Handles an incoming datagram, which is not authenticated yet.
    pub fn open(&mut self, from: SocketAddr, datagram: &[u8], now: WallTime) -> Opened {
        let opened = match (Forms::of(datagram), self.mode) {
            (Forms::Plain(plain) | Forms::Both { plain, .. }, SealMode::Prefer) => {
                Ok(Opened { message: Some(plain.to_vec()), ..Opened::default() })
            }
            (Forms::Plain(_), SealMode::Require) => Err(Rejection::Unsealed),
            (Forms::Sealed(sealed), _) | (Forms::Both { sealed, .. }, SealMode::Require) => {
                self.open_sealed(from, sealed, now)
            }
        };
        let opened = opened.unwrap_or_else(|reason| Opened { rejection: Some(reason), ..Opened::default() });
        if let Some(reason) = opened.rejection {
            self.count(reason);
        }
        opened
    }

    /// How many datagrams were refused for this reason.
    pub fn rejected(&self, reason: Rejection) -> u64 {
        self.rejections.get(&reason).copied().unwrap_or_default()
    }

    pub(super) fn count(&mut self, reason: Rejection) {
        *self.rejections.entry(reason).or_default() += 1;
    }

    fn seal_in_parts(&mut self, to: SocketAddr, message: &[u8], now: WallTime) -> Vec<Vec<u8>> {
        let addressee = self.addressees.next_message_to(to);
        let addressee = addressee.as_deref();
        if message.len() > MAX_PAYLOAD_BYTES {
            let (first, second) = message.split_at(message.len() / 2);
            let parts = [(Kind::FirstPart, first), (Kind::SecondPart, second)];
            return parts.map(|(kind, part)| self.datagram(addressee, kind, part, now)).into();
        }
        if self.recent.len() >= MAX_RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(SentMessage { counter: self.counter, time: now, bytes: message.to_vec() });
        vec![self.datagram(addressee, Kind::Message, message, now)]
    }

    fn datagram(&mut self, addressee: Option<&str>, kind: Kind, payload: &[u8], now: WallTime) -> Vec<u8> {
        let body = Body { time: now, sender: self.name.as_str(), addressee, kind, payload }.encode();
        let counter = self.counter;
        self.counter = counter.checked_add(1).expect("no process sends 2^64 datagrams");
        self.cipher.encrypt(self.session, counter, body)
    }

    fn open_sealed(&mut self, from: SocketAddr, sealed: &[u8], now: WallTime) -> Result<Opened, Rejection> {
        let (header, body) = self.cipher.decrypt(sealed)?;
        let body = Body::decode(&body).ok_or(Rejection::Malformed)?;
        if body.addressee.is_some_and(|addressee| addressee != self.name.as_str()) {
            return Err(Rejection::Misdirected);
        }
        match body.kind {
            // The datagram was meant for an earlier run of this node.
            Kind::Challenge { session, .. } | Kind::Proof { session, .. } if session != self.session => {
                return Err(Rejection::Replayed);
            }
            Kind::Challenge { refused, .. } => return self.answer_challenge(&header, body.sender, refused, now),
            Kind::Proof { challenge, .. } => {
                self.sessions.get_or_add(header.session, now).prove(challenge, header.counter, body.time, now);
            }
            Kind::Message | Kind::FirstPart | Kind::SecondPart => {}
        }
        match self.sessions.get_or_add(header.session, now).admit(header.counter, body.time, now) {
            Ok(()) => {
                self.addressees.heard(from, body.sender);
                Ok(Opened { message: self.message_of(&header, &body), ..Opened::default() })
            }
            Err(reason @ (Rejection::Unproven | Rejection::Old)) => {
                Ok(Opened { message: None, reply: self.challenge(&header, body.sender, now), rejection: Some(reason) })
            }
            Err(reason) => Err(reason),
        }
    }

    fn answer_challenge(
        &mut self,
        header: &Header,
        to: &str,
        refused: u64,
        now: WallTime,
    ) -> Result<Opened, Rejection> {
        if !self.sessions.get_or_add(header.session, now).begin_proof(header.counter) {
            return Err(Rejection::Replayed);
        }
        let is_refused =
            |sent: &SentMessage| sent.counter == refused && sessions::is_within(REPEAT_WITHIN, sent.time, now);
        let repeated = self.recent.iter().position(is_refused).and_then(|position| self.recent.remove(position));
        let payload = repeated.map(|sent| sent.bytes).unwrap_or_default();
        let kind = Kind::Proof { session: header.session, challenge: header.counter };
        Ok(Opened { reply: Some(self.datagram(Some(to), kind, &payload, now)), ..Opened::default() })
    }

    fn message_of(&mut self, header: &Header, body: &Body<'_>) -> Option<Vec<u8>> {
        match body.kind {
            Kind::Message | Kind::Proof { .. } => (!body.payload.is_empty()).then(|| body.payload.to_vec()),
            Kind::FirstPart => self.parts.add_first(header.session, header.counter, body.payload),
            Kind::SecondPart => self.parts.add_second(header.session, header.counter, body.payload),
            Kind::Challenge { .. } => None,
        }
    }

    fn challenge(&mut self, refused: &Header, to: &str, now: WallTime) -> Option<Vec<u8>> {
        let is_due = self.sessions.get_or_add(refused.session, now).begin_challenge(refused.counter, self.counter, now);
        let kind = Kind::Challenge { session: refused.session, refused: refused.counter };
        is_due.then(|| self.datagram(Some(to), kind, &[], now))
    }
}

#[cfg(test)]
mod tests;
