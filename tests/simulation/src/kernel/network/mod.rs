//! A simulated network with TCP connections and datagrams.
//!
//! TCP is reliable and in order: a lost segment is retransmitted and arrives later, and segments that reach a cut link
//! wait there until the link is repaired. A datagram that is lost, or reaches a cut link, is gone.
//!
//! When a process ends, its host resets its connections. A host that loses power is silent. Once it is up again, it
//! resets connections that it does not know any more.
//!
//! A silenced connection loses all packets, until TCP gives it up.
//!
//! Each region has a private network with the same addresses. Its hosts also have a public address for other regions.
//!
//! Left out: bandwidth, duplicated datagrams (the seal drops them), and the timeout after which TCP gives up a
//! connection over a cut link.

mod connection;
mod datagrams;
mod state;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub use datagrams::GossipTransport;
use starling_proto::zone_delays::ZoneDelays;
use state::{Power, State};
pub use stream::NetworkHandle;

use super::rng::SimRng;
use super::time::SimTime;

#[cfg(test)]
mod tests;

/// The most hosts of a region.
const REGION_HOSTS: usize = 250;

/// A *local* id is the number of a host within its region. A [*public*](HostId::in_region) id also names the region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub usize);

impl HostId {
    /// The public id of the host that has this local id in a region.
    pub fn in_region(self, region: usize) -> HostId {
        HostId((region + 1) * REGION_HOSTS + self.0)
    }

    /// None for a local id.
    pub fn region(self) -> Option<usize> {
        (self.0 / REGION_HOSTS).checked_sub(1)
    }

    pub fn zone(self) -> &'static str {
        ["z1", "z2", "z3"][self.0 % 3]
    }

    pub fn local(self) -> HostId {
        HostId(self.0 % REGION_HOSTS)
    }

    pub fn address(self) -> SocketAddr {
        let byte = |number: usize| u8::try_from(number).expect("a simulation has few hosts");
        SocketAddr::from(([127, 0, byte(self.0 / REGION_HOSTS), byte(self.local().0 + 1)], 7400))
    }

    /// The host's address with a DNS name in place of the IP address.
    pub fn named_address(self) -> String {
        format!("host-{}:7400", self.0 + 1)
    }

    /// The host with this address, which may have a name or an IP address.
    pub fn from_address(address: &str) -> Option<HostId> {
        let host = address.strip_suffix(":7400")?;
        let (subnet, number) = match host.strip_prefix("host-") {
            Some(number) => ("0", number),
            None => host.strip_prefix("127.0.")?.split_once('.')?,
        };
        Some(HostId(subnet.parse::<usize>().ok()? * REGION_HOSTS + number.parse::<usize>().ok()?.checked_sub(1)?))
    }
}

/// One direction between two hosts: from the first to the second.
pub type Link = (HostId, HostId);

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LinkQuality {
    /// The minimum latency.
    pub delay: Duration,
    /// The mean of the additional latency, which is distributed exponentially.
    pub jitter: Duration,
    /// The probability that a packet is lost.
    pub loss: f64,
}

impl LinkQuality {
    /// A healthy network within one rack.
    pub const HEALTHY: LinkQuality =
        LinkQuality { delay: Duration::from_micros(300), jitter: Duration::from_micros(400), loss: 0.0 };

    pub fn worst_of(self, other: LinkQuality) -> LinkQuality {
        LinkQuality {
            delay: self.delay.max(other.delay),
            jitter: self.jitter.max(other.jitter),
            loss: self.loss.max(other.loss),
        }
    }
}

/// What a faulty link does to a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkIncident {
    Retransmitted,
    HeldAtCut,
    DatagramDroppedAtCut,
    Silenced,
}

/// Observes all traffic.
pub trait NetworkObserver: Send {
    fn connection_opened(&mut self, _connection: u64, _from: HostId, _to: HostId) {}
    fn bytes_sent(&mut self, _connection: u64, _from_dialer: bool, _bytes: &[u8]) {}
    fn datagram_sent(&mut self, _datagram: &[u8], _is_lost: bool) {}
    /// Whether to call [`NetworkObserver::gossip_sent`], which needs each message to be serialised.
    fn measures_gossip(&self) -> bool {
        false
    }
    /// `bytes` is the size on a real network, without the seal.
    fn gossip_sent(&mut self, _from: HostId, _bytes: usize) {}
    fn link_incident(&mut self, _link: Link, _incident: LinkIncident) {}
}

/// Clones share the same network.
#[derive(Clone)]
pub struct Network {
    state: Arc<Mutex<State>>,
    /// The region to which local ids refer. None in a run without regions.
    region: Option<usize>,
}

impl Network {
    pub fn new(hosts: usize, rng: SimRng, observer: Box<dyn NetworkObserver>) -> Network {
        Network { state: Arc::new(Mutex::new(State::new(hosts, rng, observer))), region: None }
    }

    /// One network, as each of `count` regions sees it. The observer gets public ids.
    pub fn of_regions(count: usize, wan: LinkQuality, rng: SimRng, observer: Box<dyn NetworkObserver>) -> Vec<Network> {
        let whole = Network::new((count + 1) * REGION_HOSTS, rng, observer);
        whole.lock().wan_quality = wan;
        (0..count).map(|region| Network { region: Some(region), ..whole.clone() }).collect()
    }

    fn locate(&self, host: HostId) -> HostId {
        self.region.filter(|_| host.region().is_none()).map_or(host, |region| host.in_region(region))
    }

    fn locate_link(&self, (from, to): Link) -> Link {
        (self.locate(from), self.locate(to))
    }

    fn locate_links(&self, links: &BTreeSet<Link>) -> BTreeSet<Link> {
        links.iter().map(|link| self.locate_link(*link)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The quality of all links that [`Network::set_link_qualities`] does not name.
    pub fn set_default_quality(&self, quality: LinkQuality) {
        self.lock().default_quality = quality;
    }

    /// Adds to the latency of all links between zones, also of faulty links.
    pub fn set_zone_delays(&self, delays: ZoneDelays) {
        self.lock().zone_delays = Some(delays);
    }

    /// Sets the links that deviate from the default quality, and replaces all earlier such settings of this region.
    pub fn set_link_qualities(&self, qualities: BTreeMap<Link, LinkQuality>) {
        let mut state = self.lock();
        state.link_qualities.retain(|(from, _), _| from.region() != self.region);
        state.link_qualities.extend(qualities.into_iter().map(|(link, quality)| (self.locate_link(link), quality)));
    }

    /// Nothing passes a cut link. A link can be cut several times, and works again after as many repairs.
    pub fn cut(&self, link: Link) {
        *self.lock().cuts.entry(self.locate_link(link)).or_insert(0) += 1;
    }

    pub fn repair(&self, link: Link) {
        self.lock().repair(self.locate_link(link));
    }

    /// Breaks all connections between two hosts, like a firewall that has lost its connection table.
    pub fn reset_connections(&self, a: HostId, b: HostId) {
        self.lock().reset_connections(self.locate(a), self.locate(b));
    }

    /// Makes open connections silently lose what is sent over these links, like a firewall that has forgotten them.
    /// With `only`, just one connection is affected; the value, from 0 to 1, is its relative position among the open
    /// connections. Returns whether any connection was affected.
    pub fn silence_connections(&self, links: &BTreeSet<Link>, only: Option<f64>) -> bool {
        self.lock().silence_connections(&self.locate_links(links), only)
    }

    /// Delays what the dialers of the open connections send over these links, like a stalled proxy. The data still
    /// arrives after its sender has given up. New connections have no delay.
    pub fn delay_connections(&self, links: &BTreeSet<Link>, delay: Duration) {
        self.lock().delay_connections(&self.locate_links(links), delay);
    }

    /// Starts a process on a host, which also gets its power back. The process uses the network through the returned
    /// handle.
    pub fn attach_process(&self, host: HostId) -> NetworkHandle {
        let host = self.locate(host);
        let process = self.lock().start_process(host);
        NetworkHandle { network: self.clone(), host, process }
    }

    /// Ends the process of a host. The host stays up and resets its connections.
    pub fn end_process(&self, host: HostId) {
        self.lock().end_process(self.locate(host), Power::On);
    }

    /// Cuts the power of a host, so that it falls silent without resetting its connections.
    pub fn power_off(&self, host: HostId) {
        self.lock().end_process(self.locate(host), Power::Off);
    }

    /// True if the host has neither sent nor received anything for some milliseconds.
    pub fn is_idle(&self, host: HostId, now: SimTime) -> bool {
        now >= self.lock().host(self.locate(host)).active_until
    }

    /// Delivers all packets that are due.
    pub fn deliver(&self, now: SimTime) {
        let mut state = self.lock();
        state.deliver(now);
        let wakers = std::mem::take(&mut state.to_wake);
        drop(state);
        wakers.into_iter().for_each(std::task::Waker::wake);
    }
}
