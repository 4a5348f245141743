//! Resolves DNS names, and keeps working while name servers are silent or fail.
//!
//! [`Names`] remembers the last addresses of each name. They stay in use until a lookup succeeds again, as RFC 8767
//! proposes. Lookups run in the background, and a caller waits for one only if no address is known.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::fault::{self, Fault};
use tokio::sync::{Semaphore, watch};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument as _;

use crate::network::{BoxedStream, Network, Tcp, connect_to_first};

/// The most names that are cached. At the limit, the least recently used name is forgotten.
const MAX_NAMES: usize = 1000;
/// The most concurrent lookups. In production each occupies a thread until the operating system gives up.
pub const MAX_LOOKUPS: usize = 8;
/// The minimum time between two lookups of a name that is in use.
const INTERVAL: Duration = Duration::from_secs(5);
/// After this long a name server counts as silent.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// The timeout of a lookup. The operating system usually gives up earlier.
const MAX_LOOKUP: Duration = Duration::from_secs(120);

/// Finds the addresses of a name. Production uses the resolver of the operating system.
pub trait Resolver: Send + Sync + 'static {
    /// The addresses of a `host:port`. The lookup may take minutes, or fail.
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;

    /// Whether this machine has the address.
    fn is_own(&self, address: IpAddr) -> bool {
        UdpSocket::bind((address, 0)).is_ok()
    }
}

/// The resolver of the operating system.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemResolver;

impl Resolver for SystemResolver {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        async move { Ok(tokio::net::lookup_host(address).await?.collect()) }.boxed()
    }
}

/// The last known addresses of names.
pub struct Names {
    resolver: Arc<dyn Resolver>,
    known: Mutex<BTreeMap<String, Name>>,
    lookups: Arc<Semaphore>,
    /// Signals each result of a lookup.
    results: watch::Sender<()>,
}

#[derive(Default)]
struct Name {
    /// The addresses from the last lookup that succeeded.
    resolved: Vec<SocketAddr>,
    /// Where the node with this name was last seen.
    seen: Option<SocketAddr>,
    /// Why the last lookup has failed.
    failure: Option<String>,
    looked_up: Option<Instant>,
    lookup: Option<AbortOnDropHandle<()>>,
    needed: Option<Instant>,
}

impl Name {
    /// All known addresses, the most recently learned first.
    fn addresses(&self) -> Vec<SocketAddr> {
        let seen = self.seen.filter(|seen| !self.resolved.contains(seen));
        let mut addresses: Vec<SocketAddr> = self.resolved.iter().copied().chain(seen).collect();
        if self.failure.is_some() {
            addresses.rotate_right(usize::from(seen.is_some()));
        }
        addresses
    }

    fn is_due(&self) -> bool {
        let is_old = |last: Instant| last.elapsed() >= INTERVAL && !fault::is_on(Fault::LookUpOnce);
        self.lookup.is_none() && self.looked_up.is_none_or(is_old)
    }
}

impl Names {
    pub fn new(resolver: Arc<dyn Resolver>) -> Arc<Names> {
        let (known, results) = (Mutex::default(), watch::Sender::new(()));
        Arc::new(Names { resolver, known, lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)), results })
    }

    /// The last known addresses of a `host:port`. An IP address is returned as it is.
    pub fn last_known(&self, address: &str) -> Vec<SocketAddr> {
        match address.parse() {
            Ok(address) => vec![address],
            Err(_) => self.known().get(address).map(Name::addresses).unwrap_or_default(),
        }
    }

    /// The address that other nodes should use for this `host:port`: its last known IP address if the name does not
    /// resolve now.
    pub fn current(self: &Arc<Self>, address: &str) -> String {
        self.look_up(address);
        let has_failed = self.known().get(address).is_some_and(|name| name.failure.is_some());
        let last = self.last_known(address).into_iter().next().filter(|_| has_failed);
        last.map_or_else(|| address.to_owned(), |last| last.to_string())
    }

    /// Notes where the node with this name was seen.
    pub fn note_seen(&self, address: &str, at: SocketAddr) {
        if address.parse::<SocketAddr>().is_err() {
            entry(&mut self.known(), address).seen = Some(at);
            self.results.send_replace(());
        }
    }

    /// Starts a lookup in the background, unless the name was looked up a moment ago.
    pub fn look_up(self: &Arc<Self>, address: &str) {
        if address.parse::<SocketAddr>().is_ok() {
            return;
        }
        let mut known = self.known();
        let name = entry(&mut known, address);
        if name.is_due() {
            let lookup = run_lookup(Arc::downgrade(self), Arc::clone(&self.resolver), address.to_owned());
            name.lookup = Some(AbortOnDropHandle::new(tokio::spawn(lookup.in_current_span())));
        }
    }

    /// The addresses of a name. Waits for a lookup only if none is known.
    ///
    /// # Errors
    /// Why the name does not resolve.
    pub async fn resolve(self: &Arc<Self>, address: &str) -> io::Result<Vec<SocketAddr>> {
        let mut results = self.results.subscribe();
        loop {
            self.look_up(address);
            let found = self.last_known(address);
            if !found.is_empty() {
                return Ok(found);
            }
            if let Some(failure) = self.failure_of(address) {
                return Err(io::Error::new(io::ErrorKind::NotFound, failure));
            }
            // This cannot fail: `self` holds the sender, so the channel stays open.
            drop(results.changed().await);
        }
    }

    /// The error of the last lookup. None while another lookup runs.
    fn failure_of(&self, address: &str) -> Option<String> {
        let known = self.known();
        let name = known.get(address).filter(|name| name.lookup.is_none())?;
        name.failure
            .as_ref()
            .map(|failure| format!("its name cannot be resolved; a stopped container has none ({failure})"))
    }

    /// Records the result of a lookup. Logs only a result that differs from the previous one.
    fn note_answer(&self, address: &str, answer: Result<Vec<SocketAddr>, String>) {
        let mut known = self.known();
        let name = entry(&mut known, address);
        let failed_before = name.failure.is_some();
        match answer {
            Ok(found) => (name.resolved, name.failure) = (found, None),
            Err(failure) => name.failure = Some(failure),
        }
        match (&name.failure, failed_before) {
            (Some(failure), false) => {
                let last = name.addresses();
                tracing::warn!(address, failure, ?last, "a name does not resolve; its last addresses stay in use");
            }
            (None, true) => tracing::info!(address, found = ?name.resolved, "a name resolves again"),
            (Some(_), true) | (None, false) => {}
        }
    }

    fn end_lookup(&self, address: &str) {
        let mut known = self.known();
        let name = entry(&mut known, address);
        name.looked_up = Some(Instant::now());
        // This code runs on the lookup's own task, so the task must be detached and not aborted.
        name.lookup.take().map(AbortOnDropHandle::detach);
        drop(known);
        self.results.send_replace(());
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<String, Name>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn entry<'a>(known: &'a mut BTreeMap<String, Name>, address: &str) -> &'a mut Name {
    if !known.contains_key(address) && known.len() >= MAX_NAMES {
        let oldest = known.iter().min_by_key(|(_, name)| name.needed).map(|(address, _)| address.clone());
        oldest.and_then(|oldest| known.remove(&oldest));
    }
    let name = known.entry(address.to_owned()).or_default();
    name.needed = Some(Instant::now());
    name
}

/// Repeats the lookup of a name for as long as anybody may need the name.
async fn run_lookup(names: Weak<Names>, resolver: Arc<dyn Resolver>, address: String) {
    let note = |answer: Result<io::Result<Vec<SocketAddr>>, Elapsed>| {
        let answer = match answer {
            Ok(Ok(found)) if found.is_empty() => Err("it has no address".to_owned()),
            Ok(answer) => answer.map_err(|error| error.to_string()),
            Err(_) => Err("no name server answers".to_owned()),
        };
        if let Some(names) = names.upgrade() {
            names.note_answer(&address, answer);
        }
    };
    let Some(lookups) = names.upgrade().map(|names| Arc::clone(&names.lookups)) else { return };
    // The semaphore is never closed.
    let permit = lookups.acquire().await;
    let mut lookup = resolver.resolve(&address);
    let first = timeout(PATIENCE, &mut lookup).await;
    let is_silent = first.is_err();
    note(first);
    if is_silent {
        note(timeout(MAX_LOOKUP, lookup).await);
    }
    drop(permit);
    if let Some(names) = names.upgrade() {
        names.end_lookup(&address);
    }
}

/// A network that reaches names at their last known addresses.
pub struct NamedNetwork {
    pub names: Arc<Names>,
    pub network: Arc<dyn Network>,
}

impl NamedNetwork {
    /// TCP, with the resolver of the operating system.
    pub fn tcp() -> NamedNetwork {
        NamedNetwork { names: Names::new(Arc::new(SystemResolver)), network: Arc::new(Tcp) }
    }
}

impl Network for NamedNetwork {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move {
            if address.parse::<SocketAddr>().is_ok() {
                return self.network.connect(address).await;
            }
            let hosts = self.names.resolve(address).await?;
            connect_to_first(&hosts, |host| async move { self.network.connect(&host.to_string()).await }).await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A resolver that returns these answers in reverse order.
    struct Answers(Mutex<Vec<Option<SocketAddr>>>);

    impl Resolver for Answers {
        fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
            let answer = self.0.lock().unwrap().pop().flatten();
            async move { answer.map(|found| vec![found]).ok_or_else(|| io::ErrorKind::NotFound.into()) }.boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_addresses_of_a_name_stay_in_use_until_it_resolves_again() {
        let [first, seen, moved] = [1, 2, 3].map(|host| SocketAddr::from(([10, 0, 0, host], 7401)));
        let names = Names::new(Arc::new(Answers(Mutex::new(vec![Some(moved), None, Some(first), None]))));
        let mut results = names.results.subscribe();
        assert!(names.resolve("n2:7401").await.is_err(), "nothing is known yet");
        let mut next_answer = async || {
            tokio::time::advance(INTERVAL).await;
            results.mark_unchanged();
            names.look_up("n2:7401");
            results.changed().await.unwrap();
            names.last_known("n2:7401")
        };
        assert_eq!(next_answer().await, [first]);
        assert_eq!(names.current("n2:7401"), "n2:7401");
        assert_eq!(next_answer().await, [first], "a failure changes nothing");
        assert_eq!(names.current("n2:7401"), first.to_string(), "others may not know the name");
        names.note_seen("n2:7401", seen);
        assert_eq!(names.last_known("n2:7401"), [seen, first], "the newest address is tried first");
        assert_eq!(next_answer().await, [moved, seen]);
        assert_eq!(names.resolve("10.0.0.1:7401").await.unwrap(), [first], "an IP address needs no lookup");
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_in_use_is_not_forgotten_for_many_others() {
        let names = Names::new(Arc::new(Answers(Mutex::default())));
        let address = SocketAddr::from(([10, 0, 0, 1], 7401));
        for number in 0..MAX_NAMES * 2 {
            names.note_seen("in-use:7401", address);
            tokio::time::advance(Duration::from_millis(1)).await;
            names.note_seen(&format!("pod-{number}:7401"), address);
            assert_eq!(names.last_known("in-use:7401"), [address]);
        }
        assert_eq!(names.known().len(), MAX_NAMES);
    }
}
