//! Counts what each node sends. A reply or a cancellation has the kind of its call.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tarpc::RequestName as _;
use tarpc::trace::TraceId;

use crate::kernel::network::HostId;
use crate::kernel::time;
use crate::message_decoder::{Body, CallId, Message};
use crate::scenario::ScalePhase;

pub const GOSSIP: &str = "gossip";
/// Attempts to connect, and handshakes.
pub const CONNECT: &str = "connect";
/// A `clock` call for a page of a scan. All other `clock` calls are heartbeats.
pub const SCAN_PING: &str = "scan_ping";

/// What the nodes have sent, by phase, kind and node.
#[derive(Default, Serialize, Deserialize)]
pub struct Traffic(BTreeMap<ScalePhase, BTreeMap<String, BTreeMap<usize, Sent>>>);

#[derive(Default, Clone, Copy, Serialize, Deserialize)]
struct Sent {
    messages: usize,
    bytes: usize,
}

/// Per node and second.
#[derive(Clone, Copy)]
pub struct Rate {
    pub mean: f64,
    pub busiest: f64,
}

pub struct Rates {
    pub messages: Rate,
    pub bytes: Rate,
}

impl Traffic {
    pub fn kinds(&self, phase: ScalePhase) -> impl Iterator<Item = &str> {
        self.0.get(&phase).into_iter().flatten().map(|(kind, _)| kind.as_str())
    }

    /// The sum of the selected kinds. The mean is over the nodes that have sent anything in the phase.
    pub fn rates(&self, phase: ScalePhase, is_selected: impl Fn(&str) -> bool) -> Rates {
        let rate = |amount: fn(&Sent) -> usize| {
            let mut totals: BTreeMap<usize, usize> = BTreeMap::new();
            for (kind, nodes) in self.0.get(&phase).into_iter().flatten() {
                for (node, sent) in nodes {
                    *totals.entry(*node).or_default() += if is_selected(kind) { amount(sent) } else { 0 };
                }
            }
            let rates = totals.values().map(|total| *total as f64 / phase.duration().as_secs_f64());
            Rate { mean: rates.clone().sum::<f64>() / totals.len().max(1) as f64, busiest: rates.fold(0.0, f64::max) }
        };
        Rates { messages: rate(|sent| sent.messages), bytes: rate(|sent| sent.bytes) }
    }
}

/// Clones share their counts.
#[derive(Clone)]
pub struct TrafficCounter {
    nodes: usize,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    traffic: Traffic,
    /// The kind of each call.
    calls: BTreeMap<CallId, String>,
    /// The traces of the requests that ping members.
    scans: HashSet<TraceId>,
}

impl TrafficCounter {
    pub fn new(nodes: usize) -> TrafficCounter {
        TrafficCounter { nodes, state: Arc::default() }
    }

    pub fn count_message(&self, message: &Message, bytes: usize) {
        let kind = message.call.and_then(|call| self.kind_of(call, message));
        self.count(message.from, kind.as_deref().unwrap_or(CONNECT), bytes);
    }

    /// Ignores clients, and the time outside the phases.
    pub fn count(&self, from: HostId, kind: &str, bytes: usize) {
        let now = time::now();
        let phase = ScalePhase::ALL.into_iter().find(|phase| (phase.start()..phase.end()).contains(&now));
        let Some(phase) = phase.filter(|_| from.0 < self.nodes) else { return };
        let mut state = self.lock();
        let sent =
            state.traffic.0.entry(phase).or_default().entry(kind.to_owned()).or_default().entry(from.0).or_default();
        sent.messages += 1;
        sent.bytes += bytes;
    }

    pub fn take(&self) -> Traffic {
        std::mem::take(&mut self.lock().traffic)
    }

    fn kind_of(&self, call: CallId, message: &Message) -> Option<String> {
        let State { calls, scans, .. } = &mut *self.lock();
        let mut kind = match &message.body {
            Body::PeerRequest(request) => request.name().replace("PeerService.", ""),
            Body::ClientRequest(request) => request.name().replace("DataService", "client"),
            Body::ControlRequest(request) => request.name().replace("ControlService", "control"),
            // A cancellation and a reply can cross, so the kind of an answered call is kept too.
            Body::PeerResponse(_)
            | Body::ClientResponse(_)
            | Body::ControlResponse
            | Body::Rejected(_)
            | Body::Cancelled => {
                return calls.get(&call).cloned();
            }
            Body::Hello { .. } | Body::HelloReply { .. } => return None,
        };
        match (kind.as_str(), message.trace) {
            ("client.scan" | "client.feed", Some(trace)) => scans.extend([trace]),
            ("clock", Some(trace)) if scans.contains(&trace) => SCAN_PING.clone_into(&mut kind),
            _ => {}
        }
        calls.insert(call, kind.clone());
        Some(kind)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
