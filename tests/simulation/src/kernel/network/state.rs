//! What is in flight, and what happens when it arrives.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::net::SocketAddr;
use std::task::Waker;
use std::time::Duration;

use rand::RngExt as _;
use starling_proto::zone_delays::ZoneDelays;

use super::connection::{Connection, Handshake, Segment, Side};
use super::datagrams::Envelopes;
use super::{HostId, Link, LinkIncident, LinkQuality, NetworkObserver};
use crate::kernel::rng::SimRng;
use crate::kernel::time::{self, SimTime};

/// Maximum number of connections that wait to be accepted. Further connections are refused.
const MAX_BACKLOG: usize = 128;
/// Maximum number of unread datagrams. Further datagrams are dropped.
const MAX_DATAGRAMS: usize = 256;
/// The first retransmission timeout of TCP: RFC 6298 says one second, but Linux starts lower.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_RETRANSMISSION_TIMEOUT: Duration = Duration::from_secs(4);
/// After a host sends or receives, the simulator runs it on every tick for this long. Idle hosts skip ticks. Most disk
/// syncs finish within this time.
const ACTIVE_FOR: Duration = Duration::from_millis(5);
/// TCP gives up a silenced connection after this time (`proto/src/network.rs` sets it).
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Power {
    Off,
    On,
}

pub struct Host {
    pub active_until: SimTime,
    pub power: Power,
    /// The number of the running process. Handles of earlier processes have lower numbers and no longer work.
    pub process: Option<u64>,
    pub processes_started: u64,
    pub is_listening: bool,
    pub backlog: VecDeque<u64>,
    pub acceptor: Option<Waker>,
    pub has_datagram_socket: bool,
    pub datagrams: VecDeque<(SocketAddr, Vec<u8>)>,
    pub datagram_reader: Option<Waker>,
}

enum Packet {
    Syn(u64),
    SynAck(u64),
    Refusal(u64),
    /// The next segment in flight to this side.
    Segment(u64, Side),
    Reset(u64, Side),
    /// A pseudo-packet: TCP gives up a connection on which nothing is acknowledged.
    TimedOut(u64, Side),
    Datagram(Vec<u8>),
}

struct Delivery {
    at: SimTime,
    /// Packets that arrive at the same time are delivered in the order in which they were sent.
    order: u64,
    link: Link,
    packet: Packet,
}

impl PartialEq for Delivery {
    fn eq(&self, other: &Delivery) -> bool {
        self.order == other.order
    }
}

impl Eq for Delivery {}

impl PartialOrd for Delivery {
    fn partial_cmp(&self, other: &Delivery) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Delivery {
    fn cmp(&self, other: &Delivery) -> std::cmp::Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

pub struct State {
    pub default_quality: LinkQuality,
    /// The default between regions.
    pub wan_quality: LinkQuality,
    pub zone_delays: Option<ZoneDelays>,
    pub link_qualities: BTreeMap<Link, LinkQuality>,
    pub cuts: BTreeMap<Link, usize>,
    pub connections: BTreeMap<u64, Connection>,
    pub envelopes: Envelopes,
    /// Tasks to wake once the lock on this state is released, because a waker may need the lock.
    pub to_wake: Vec<Waker>,
    hosts: Vec<Host>,
    pub observer: Box<dyn NetworkObserver>,
    rng: SimRng,
    deliveries: BinaryHeap<Reverse<Delivery>>,
    /// Packets that wait at cut links, in the order in which they got there.
    held: BTreeMap<Link, Vec<Packet>>,
    connections_opened: u64,
    packets_sent: u64,
}

impl State {
    pub fn new(hosts: usize, rng: SimRng, observer: Box<dyn NetworkObserver>) -> State {
        let host = |_| Host {
            active_until: SimTime::default(),
            power: Power::On,
            process: None,
            processes_started: 0,
            is_listening: false,
            backlog: VecDeque::new(),
            acceptor: None,
            has_datagram_socket: false,
            datagrams: VecDeque::new(),
            datagram_reader: None,
        };
        State {
            default_quality: LinkQuality::HEALTHY,
            wan_quality: LinkQuality::HEALTHY,
            zone_delays: None,
            link_qualities: BTreeMap::new(),
            cuts: BTreeMap::new(),
            connections: BTreeMap::new(),
            envelopes: Envelopes::default(),
            to_wake: Vec::new(),
            hosts: (0..hosts).map(host).collect(),
            observer,
            rng,
            deliveries: BinaryHeap::new(),
            held: BTreeMap::new(),
            connections_opened: 0,
            packets_sent: 0,
        }
    }

    pub fn has_host(&self, host: HostId) -> bool {
        host.0 < self.hosts.len()
    }

    pub fn host(&mut self, host: HostId) -> &mut Host {
        &mut self.hosts[host.0]
    }

    pub fn is_running(&self, host: HostId, process: u64) -> bool {
        self.hosts[host.0].process == Some(process)
    }

    pub fn start_process(&mut self, host: HostId) -> u64 {
        let host = self.host(host);
        host.power = Power::On;
        host.processes_started += 1;
        host.process = Some(host.processes_started);
        host.active_until = time::now() + ACTIVE_FOR;
        host.processes_started
    }

    /// Ends the process of a host. If the host keeps its power, it resets the connections.
    pub fn end_process(&mut self, id: HostId, power: Power) {
        let host = self.host(id);
        host.power = power;
        host.process = None;
        host.is_listening = false;
        host.has_datagram_socket = false;
        host.backlog.clear();
        host.datagrams.clear();
        let wakers = host.acceptor.take().into_iter().chain(host.datagram_reader.take());
        self.to_wake.extend(wakers);
        for (connection, side) in self.endpoints_on(id) {
            self.abandon(connection, side, power);
        }
    }

    fn endpoints_on(&self, host: HostId) -> Vec<(u64, Side)> {
        let endpoints = self.connections.iter().flat_map(|(id, connection)| {
            Side::BOTH.into_iter().filter(move |side| connection.host(*side) == host).map(move |side| (*id, side))
        });
        endpoints.collect()
    }

    fn abandon(&mut self, id: u64, side: Side, power: Power) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if std::mem::replace(&mut connection.endpoint(side).closed, true) {
            return;
        }
        self.to_wake.extend(connection.take_wakers(side));
        let peer = connection.host(side.other());
        match power {
            Power::On => self.send_reset(id, side.other()),
            // The peer's keepalive probes find out.
            Power::Off => {
                self.schedule(time::now() + TCP_USER_TIMEOUT, (peer, peer), Packet::TimedOut(id, side.other()))
            }
        }
    }

    pub fn reset_connections(&mut self, a: HostId, b: HostId) {
        let is_between = |connection: &Connection| {
            let hosts = (connection.host(Side::Dialer), connection.host(Side::Acceptor));
            hosts == (a, b) || hosts == (b, a)
        };
        let ids: Vec<u64> = self.connections.iter().filter(|(_, c)| is_between(c)).map(|(id, _)| *id).collect();
        for id in ids {
            Side::BOTH.into_iter().for_each(|side| self.receive_reset(id, side));
        }
    }

    pub fn delay_connections(&mut self, links: &BTreeSet<Link>, delay: Duration) {
        for connection in self.connections.values_mut().filter(|open| links.contains(&open.link_to(Side::Acceptor))) {
            connection.endpoint(Side::Acceptor).delay = delay;
        }
    }

    /// Silences the connections over these links. Returns whether there were any.
    pub fn silence_connections(&mut self, links: &BTreeSet<Link>, only: Option<f64>) -> bool {
        let mut ids = Vec::new();
        for (id, connection) in &mut self.connections {
            let is_open = Side::BOTH.into_iter().all(|side| !connection.endpoint(side).closed);
            let is_on_link = Side::BOTH.into_iter().any(|side| links.contains(&connection.link_to(side)));
            if connection.handshake == Handshake::Established && is_open && is_on_link {
                ids.push(*id);
            }
        }
        if let Some(position) = only {
            let chosen = ids.get((ids.len() as f64 * position) as usize).copied();
            ids = chosen.into_iter().collect();
        }
        for id in &ids {
            self.silence(*id, links);
        }
        !ids.is_empty()
    }

    fn silence(&mut self, id: u64, links: &BTreeSet<Link>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        for side in Side::BOTH {
            connection.endpoint(side).is_silenced |= links.contains(&connection.link_to(side));
        }
        let hosts = Side::BOTH.map(|side| (side, connection.host(side)));
        for (side, host) in hosts {
            // The timeout is local to each host, so this packet crosses no link.
            self.schedule(time::now() + TCP_USER_TIMEOUT, (host, host), Packet::TimedOut(id, side));
        }
    }

    fn is_silenced(&mut self, packet: &Packet) -> bool {
        let (Packet::Segment(id, side) | Packet::Reset(id, side)) = packet else { return false };
        self.connections.get_mut(id).is_some_and(|connection| connection.endpoint(*side).is_silenced)
    }

    /// Loses a packet on a silenced connection. Its bytes keep filling the sender's window, because they are never
    /// acknowledged.
    fn lose(&mut self, link: Link, packet: &Packet) {
        self.observer.link_incident(link, LinkIncident::Silenced);
        if let Packet::Segment(id, side) = packet {
            if let Some(connection) = self.connections.get_mut(id) {
                connection.endpoint(*side).in_flight.pop_front();
            }
            self.forget_if_over(*id);
        }
    }

    pub fn open(&mut self, from: HostId, to: HostId) -> u64 {
        self.connections_opened += 1;
        let id = self.connections_opened;
        self.connections.insert(id, Connection::new(from, to));
        self.observer.connection_opened(id, from, to);
        self.send((from, to), Packet::Syn(id));
        id
    }

    pub fn send_segment(&mut self, id: u64, from: Side, segment: Segment) {
        let to = from.other();
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let link = connection.link_to(to);
        let receiver = connection.endpoint(to);
        if let Segment::Data(bytes) = &segment {
            receiver.pending_bytes += bytes.len();
            self.observer.bytes_sent(id, from == Side::Dialer, bytes);
        }
        receiver.in_flight.push_back(segment);
        let (last_arrival, delay) = (receiver.last_arrival, receiver.delay);
        let at = (self.arrival(link) + delay).max(last_arrival);
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.endpoint(to).last_arrival = at;
        }
        self.schedule(at, link, Packet::Segment(id, to));
    }

    pub fn send_datagram(&mut self, from: HostId, to: HostId, datagram: &[u8]) {
        let link = (from, to);
        let loss = self.quality(link).loss;
        let is_lost = self.rng.random_bool(loss);
        self.observer.datagram_sent(datagram, is_lost);
        if !is_lost {
            self.send(link, Packet::Datagram(datagram.to_vec()));
        }
    }

    /// The process closes its side of a connection.
    pub fn close(&mut self, id: u64, side: Side) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let endpoint = connection.endpoint(side);
        if !std::mem::replace(&mut endpoint.closed, true) {
            let is_reset = endpoint.received_reset;
            self.to_wake.extend(connection.take_wakers(side));
            if !is_reset {
                self.send_segment(id, side, Segment::Fin);
            }
        }
        self.forget_if_over(id);
    }

    pub fn repair(&mut self, link: Link) {
        let Some(cuts) = self.cuts.get_mut(&link) else { return };
        *cuts -= 1;
        if *cuts > 0 {
            return;
        }
        self.cuts.remove(&link);
        // Senders notice that the link works again at their next retransmission.
        let at = time::now() + RETRANSMISSION_TIMEOUT.mul_f64(self.rng.random_range(0.1..1.5));
        for packet in self.held.remove(&link).unwrap_or_default() {
            self.schedule(at, link, packet);
        }
    }

    pub fn deliver(&mut self, now: SimTime) {
        while self.deliveries.peek().is_some_and(|Reverse(delivery)| delivery.at <= now) {
            let Some(Reverse(Delivery { link, packet, .. })) = self.deliveries.pop() else { return };
            if self.is_silenced(&packet) {
                self.lose(link, &packet);
            } else if self.cuts.contains_key(&link) {
                self.stop_at_cut(link, packet);
            } else {
                self.receive(link, packet);
            }
        }
    }

    fn stop_at_cut(&mut self, link: Link, packet: Packet) {
        if matches!(packet, Packet::Datagram(_)) {
            self.observer.link_incident(link, LinkIncident::DatagramDroppedAtCut);
        } else {
            self.observer.link_incident(link, LinkIncident::HeldAtCut);
            self.held.entry(link).or_default().push(packet);
        }
    }

    fn receive(&mut self, (from, to): Link, packet: Packet) {
        self.host(to).active_until = time::now() + ACTIVE_FOR;
        match packet {
            Packet::Syn(id) => self.receive_syn(id, (from, to)),
            Packet::SynAck(id) => self.end_handshake(id, Handshake::Established),
            Packet::Refusal(id) => self.end_handshake(id, Handshake::Refused),
            Packet::Segment(id, side) => self.receive_segment(id, side),
            Packet::Reset(id, side) | Packet::TimedOut(id, side) => self.receive_reset(id, side),
            Packet::Datagram(datagram) => {
                let host = self.host(to);
                if host.has_datagram_socket && host.datagrams.len() < MAX_DATAGRAMS {
                    host.datagrams.push_back((from.local().address(), datagram));
                    let reader = host.datagram_reader.take();
                    self.to_wake.extend(reader);
                }
            }
        }
    }

    fn receive_syn(&mut self, id: u64, (from, to): Link) {
        let host = self.host(to);
        if host.power == Power::Off {
            return;
        }
        if host.is_listening && host.backlog.len() < MAX_BACKLOG {
            host.backlog.push_back(id);
            let acceptor = host.acceptor.take();
            self.to_wake.extend(acceptor);
            self.send((to, from), Packet::SynAck(id));
        } else {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.endpoint(Side::Acceptor).closed = true;
            }
            self.send((to, from), Packet::Refusal(id));
        }
    }

    fn end_handshake(&mut self, id: u64, handshake: Handshake) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.handshake = handshake;
            self.to_wake.extend(connection.dialer.take());
        }
        self.forget_if_over(id);
    }

    fn receive_segment(&mut self, id: u64, side: Side) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let host = connection.host(side);
        let endpoint = connection.endpoint(side);
        let segment = endpoint.in_flight.pop_front();
        if endpoint.closed {
            // A host that is up resets connections that it does not know.
            if matches!(segment, Some(Segment::Data(_))) && self.hosts[host.0].power == Power::On {
                self.send_reset(id, side.other());
            }
            return self.forget_if_over(id);
        }
        match segment {
            Some(Segment::Data(bytes)) => endpoint.unread.push_back(bytes),
            Some(Segment::Fin) => endpoint.received_fin = true,
            None => {}
        }
        self.to_wake.extend(endpoint.reader.take());
    }

    fn receive_reset(&mut self, id: u64, side: Side) {
        if let Some(connection) = self.connections.get_mut(&id) {
            let endpoint = connection.endpoint(side);
            endpoint.received_reset = true;
            endpoint.unread.clear();
            self.to_wake.extend(connection.take_wakers(side));
        }
        self.forget_if_over(id);
    }

    fn send_reset(&mut self, id: u64, to: Side) {
        if let Some(connection) = self.connections.get_mut(&id) {
            let (link, delay) = (connection.link_to(to), connection.endpoint(to).delay);
            let at = self.arrival(link) + delay;
            self.schedule(at, link, Packet::Reset(id, to));
        }
    }

    fn forget_if_over(&mut self, id: u64) {
        if self.connections.get(&id).is_some_and(Connection::is_over) {
            self.connections.remove(&id);
        }
    }

    fn quality(&self, link: Link) -> LinkQuality {
        let usual = if link.0.region() == link.1.region() { self.default_quality } else { self.wan_quality };
        self.link_qualities.get(&link).copied().unwrap_or(usual)
    }

    fn send(&mut self, link: Link, packet: Packet) {
        // Datagrams are never retransmitted, so only the latency applies. Lost datagrams were already dropped.
        let is_datagram = matches!(packet, Packet::Datagram(_));
        let at = if is_datagram { time::now() + self.latency(link) } else { self.arrival(link) };
        self.schedule(at, link, packet);
    }

    /// The arrival time of a packet that is sent now, including retransmissions after random losses.
    fn arrival(&mut self, link: Link) -> SimTime {
        let loss = self.quality(link).loss;
        let mut waited = Duration::ZERO;
        let mut timeout = RETRANSMISSION_TIMEOUT;
        while timeout < MAX_RETRANSMISSION_TIMEOUT && self.rng.random_bool(loss) {
            self.observer.link_incident(link, LinkIncident::Retransmitted);
            waited += timeout;
            timeout *= 2;
        }
        time::now() + waited + self.latency(link)
    }

    fn latency(&mut self, link: Link) -> Duration {
        let quality = self.quality(link);
        let exponential = -self.rng.random_range(f64::EPSILON..1.0).ln();
        let round_trip = self.zone_delays.map(|delays| delays.round_trip(link.0.zone(), link.1.zone()));
        round_trip.unwrap_or_default() / 2 + quality.delay + quality.jitter.mul_f64(exponential)
    }

    fn schedule(&mut self, at: SimTime, link: Link, packet: Packet) {
        self.host(link.0).active_until = time::now() + ACTIVE_FOR;
        self.packets_sent += 1;
        self.deliveries.push(Reverse(Delivery { at, order: self.packets_sent, link, packet }));
    }
}
