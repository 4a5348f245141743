//! Simulated DNS for the nodes. Clients are not affected by its outages.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_proto::names::Resolver;

use crate::kernel::network::HostId;

const LATENCY: Duration = Duration::from_millis(2);
/// The timeout and the number of attempts that glibc uses by default with a silent name server.
const TIMEOUT: Duration = Duration::from_secs(5);
const ATTEMPTS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NameOutage {
    /// If set, only the name of this host fails to resolve.
    pub only: Option<HostId>,
    pub is_silent: bool,
    /// Each host can still resolve its own name, as a container does from `/etc/hosts`.
    pub hosts_know_themselves: bool,
}

impl NameOutage {
    fn affects(&self, asking: HostId, asked: HostId) -> bool {
        let is_known = self.hosts_know_themselves && asking == asked;
        !is_known && self.only.is_none_or(|only| only == asked)
    }
}

/// Clones share the same service.
#[derive(Clone, Default)]
pub struct NameService(Arc<Mutex<Vec<NameOutage>>>);

impl NameService {
    pub fn begin(&self, outage: NameOutage) {
        self.outages().push(outage);
    }

    pub fn end(&self, ended: NameOutage) {
        let mut outages = self.outages();
        if let Some(index) = outages.iter().position(|outage| *outage == ended) {
            outages.remove(index);
        }
    }

    pub fn resolver_of(&self, host: HostId) -> HostResolver {
        HostResolver { service: self.clone(), host }
    }

    fn outages(&self) -> MutexGuard<'_, Vec<NameOutage>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Looks up names for one host.
pub struct HostResolver {
    service: NameService,
    host: HostId,
}

impl HostResolver {
    async fn look_up(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let asked = HostId::from_address(address).ok_or(io::ErrorKind::InvalidInput)?;
        for _ in 0..ATTEMPTS {
            tokio::time::sleep(LATENCY).await;
            let outage = self.service.outages().iter().find(|outage| outage.affects(self.host, asked)).copied();
            match outage {
                None => return Ok(vec![asked.address()]),
                Some(NameOutage { is_silent: false, .. }) => return Err(io::ErrorKind::NotFound.into()),
                Some(NameOutage { is_silent: true, .. }) => tokio::time::sleep(TIMEOUT).await,
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

impl Resolver for HostResolver {
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.look_up(address).boxed()
    }

    fn is_own(&self, address: IpAddr) -> bool {
        self.host.address().ip() == address
    }
}
