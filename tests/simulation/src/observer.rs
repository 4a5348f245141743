//! Watches the network: passes each message to the witness, and prints it in the transcript.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use starling_proto::data::DataServiceRequest;
use starling_proto::peer::{GcStep, PeerServiceRequest};

use crate::bulk_splitter::BulkSplitter;
use crate::describe::{Detail, MessageDescriber};
use crate::kernel::network::{HostId, Link, LinkIncident, NetworkObserver};
use crate::kernel::time::{self, SimTime};
use crate::message_decoder::{Body, CallId, Message, MessageDecoder};
use crate::names::{self, Names};
use crate::scale::{CONNECT, GOSSIP, TrafficCounter};
use crate::transcript::Transcript;
use crate::witness::Witness;

/// The same incident on the same link is printed at most once in this interval.
const INCIDENT_INTERVAL: Duration = Duration::from_secs(1);

pub struct MessageObserver {
    decoder: MessageDecoder,
    splitter: BulkSplitter,
    names: Arc<Names>,
    witness: Arc<Mutex<Witness>>,
    transcript: Transcript,
    traffic: Option<TrafficCounter>,
    /// The keys of each unanswered call, because responses do not repeat them.
    keys: BTreeMap<CallId, Vec<String>>,
    incidents: BTreeMap<(Link, LinkIncident), SimTime>,
}

impl MessageObserver {
    pub fn new(
        names: Arc<Names>,
        witness: Arc<Mutex<Witness>>,
        transcript: Transcript,
        traffic: Option<TrafficCounter>,
    ) -> MessageObserver {
        let (keys, incidents) = (BTreeMap::new(), BTreeMap::new());
        let (decoder, splitter) = (MessageDecoder::default(), BulkSplitter::default());
        MessageObserver { decoder, splitter, names, witness, transcript, traffic, keys, incidents }
    }

    fn print(&mut self, message: &Message) {
        if !self.transcript.is_printed() {
            return;
        }
        let keys = message.call.and_then(|call| self.keys_of(call, &message.body)).unwrap_or_default();
        let call = message.call.map(|call| format!("  ({call})")).unwrap_or_default();
        let link = || self.link((message.from, message.to));
        match (MessageDescriber { names: &self.names, keys: &keys }).describe(&message.body) {
            Some(Detail::Main(text)) => self.transcript.print(link, || format!("{text}{call}")),
            Some(Detail::Verbose(text)) => self.transcript.print_verbose(link, || format!("{text}{call}")),
            None => {}
        }
    }

    /// The keys that a call is about. Remembers the keys of a request until it is answered.
    fn keys_of(&mut self, call: CallId, body: &Body) -> Option<Vec<String>> {
        match requested_keys(body) {
            Some(keys) => {
                self.keys.insert(call, keys.clone());
                Some(keys)
            }
            // Keep the keys of a cancelled call, because a response may still follow.
            None if matches!(body, Body::Cancelled) => self.keys.get(&call).cloned(),
            None => self.keys.remove(&call),
        }
    }

    fn link(&self, (from, to): Link) -> String {
        format!("{} → {}", self.names.host(from), self.names.host(to))
    }
}

fn requested_keys(body: &Body) -> Option<Vec<String>> {
    let keys = match body {
        Body::PeerRequest(PeerServiceRequest::Read { request }) => vec![names::key(&request.body.key)],
        Body::PeerRequest(PeerServiceRequest::Store { request }) => vec![names::key(&request.body.key)],
        Body::PeerRequest(PeerServiceRequest::Forward { request }) => vec![names::key(&request.body.key)],
        Body::PeerRequest(PeerServiceRequest::StrictRead { request }) => vec![names::key(&request.body.key)],
        Body::PeerRequest(PeerServiceRequest::StrictAccept { request }) => vec![names::key(&request.body.key)],
        Body::PeerRequest(PeerServiceRequest::StrictPropose { request }) => vec![names::key(&request.body.key)],
        Body::PeerRequest(PeerServiceRequest::GcStep { request }) => match &request.body {
            GcStep::Ask(round) => round.tombstones.keys().map(names::key).collect(),
            GcStep::Mark { keys, .. } | GcStep::End { keys, .. } => keys.iter().map(names::key).collect(),
        },
        Body::PeerRequest(PeerServiceRequest::Offer { request }) => {
            request.body.hints.iter().map(|(key, _)| names::key(key)).collect()
        }
        Body::PeerRequest(PeerServiceRequest::Inspect { request }) => {
            request.body.tombstones.iter().map(|(key, _)| names::key(key)).collect()
        }
        Body::PeerRequest(PeerServiceRequest::Fetch { request }) => request.body.keys.iter().map(names::key).collect(),
        Body::ClientRequest(DataServiceRequest::Get { request }) => vec![names::key(&request.key)],
        Body::ClientRequest(DataServiceRequest::Put { request }) => vec![names::key(&request.key)],
        Body::ClientRequest(DataServiceRequest::Transact { request }) => {
            request.actions.iter().map(|action| names::key(&action.key)).collect()
        }
        Body::ClientRequest(DataServiceRequest::Snapshot { request }) => request.keys.iter().map(names::key).collect(),
        Body::ClientRequest(DataServiceRequest::Scan { request }) => vec![request.bucket.to_string()],
        Body::ClientRequest(DataServiceRequest::Range { request }) => vec![request.bucket.to_string()],
        Body::PeerRequest(PeerServiceRequest::ReadRange { request }) => vec![request.body.group.bucket().to_string()],
        Body::ClientRequest(DataServiceRequest::Query { request }) => vec![request.bucket.to_string()],
        Body::PeerRequest(PeerServiceRequest::ReadIndex { request }) => vec![request.body.bucket.to_string()],
        _ => return None,
    };
    Some(keys)
}

impl NetworkObserver for MessageObserver {
    fn connection_opened(&mut self, connection: u64, from: HostId, to: HostId) {
        self.decoder.connection_opened(connection, from, to);
        if let Some(traffic) = &self.traffic {
            traffic.count(from, CONNECT, 0);
        }
    }

    fn bytes_sent(&mut self, connection: u64, from_dialer: bool, bytes: &[u8]) {
        if !self.decoder.is_nondeterministic(connection, from_dialer) {
            self.transcript.add_to_fingerprint(bytes);
        }
        for (message, size) in self.decoder.decode(connection, from_dialer, bytes) {
            if let Some(traffic) = &self.traffic {
                traffic.count_message(&message, size);
            }
            for single in self.splitter.split(message) {
                self.print(&single);
                self.witness.lock().unwrap_or_else(PoisonError::into_inner).message_sent(&single);
            }
        }
    }

    fn datagram_sent(&mut self, datagram: &[u8], is_lost: bool) {
        self.transcript.add_to_fingerprint(&[u8::from(is_lost)]);
        self.transcript.add_to_fingerprint(datagram);
    }

    fn measures_gossip(&self) -> bool {
        self.traffic.is_some()
    }

    fn gossip_sent(&mut self, from: HostId, bytes: usize) {
        if let Some(traffic) = &self.traffic {
            traffic.count(from, GOSSIP, bytes);
        }
    }

    fn link_incident(&mut self, link: Link, incident: LinkIncident) {
        if incident == LinkIncident::Retransmitted {
            self.witness.lock().unwrap_or_else(PoisonError::into_inner).timeline.packet_lost(link, time::now());
        }
        let text = match incident {
            LinkIncident::Retransmitted => "(lost and retransmitted)",
            LinkIncident::HeldAtCut => "(held at the cut)",
            LinkIncident::Silenced => "(lost with its connection)",
            // Gossip sends too many datagrams to print them.
            LinkIncident::DatagramDroppedAtCut => return,
        };
        let last_printed = self.incidents.get(&(link, incident));
        if last_printed.is_some_and(|at| time::now() < *at + INCIDENT_INTERVAL) {
            return;
        }
        self.incidents.insert((link, incident), time::now());
        self.transcript.print_unless_filtered(|| self.link(link), || text.to_owned());
    }
}

/// Passes each connection to the observer of the region that accepts the connection.
pub struct RegionObservers {
    observers: Vec<MessageObserver>,
    regions: BTreeMap<u64, usize>,
}

impl RegionObservers {
    pub fn new(observers: Vec<MessageObserver>) -> RegionObservers {
        RegionObservers { observers, regions: BTreeMap::new() }
    }
}

impl NetworkObserver for RegionObservers {
    fn connection_opened(&mut self, connection: u64, from: HostId, to: HostId) {
        let (region, (from, to)) = seen_by_receiver((from, to));
        self.regions.insert(connection, region);
        self.observers[region].connection_opened(connection, from, to);
    }

    fn bytes_sent(&mut self, connection: u64, from_dialer: bool, bytes: &[u8]) {
        self.observers[self.regions[&connection]].bytes_sent(connection, from_dialer, bytes);
    }

    fn datagram_sent(&mut self, datagram: &[u8], is_lost: bool) {
        // Datagrams count only in the fingerprint, which all regions share.
        self.observers[0].datagram_sent(datagram, is_lost);
    }

    fn link_incident(&mut self, link: Link, incident: LinkIncident) {
        let (region, link) = seen_by_receiver(link);
        self.observers[region].link_incident(link, incident);
    }
}

/// The receiver's region, and the link with local ids for the hosts of that region.
fn seen_by_receiver((from, to): Link) -> (usize, Link) {
    let from = if from.region() == to.region() { from.local() } else { from };
    (to.region().expect("the network reports public ids"), (from, to.local()))
}
