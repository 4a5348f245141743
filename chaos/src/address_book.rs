//! Maps the addresses that nodes advertise to those at which this machine reaches them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_proto::hello::{Hello, HelloError, ServerHello};
use starling_proto::network::{BoxedStream, Network, Tcp};

/// Containers advertise names that only resolve inside their own network. For each advertised name, this holds every
/// address at which the node was ever reached, with the current address last.
pub struct AddressBook {
    addresses: RwLock<BTreeMap<String, Vec<String>>>,
    network: Arc<dyn Network>,
}

/// An address book for existing nodes, which are reached with this process's credentials.
impl Default for AddressBook {
    fn default() -> AddressBook {
        AddressBook { addresses: RwLock::default(), network: starling_admin::network::current() }
    }
}

impl AddressBook {
    /// An address book for the nodes that an experiment starts. These nodes have no security, so this process's
    /// credentials are not used.
    pub fn of_open_nodes() -> AddressBook {
        AddressBook { addresses: RwLock::default(), network: Arc::new(Tcp) }
    }

    /// Sets the current address of a node.
    pub fn update(&self, advertised: &str, reachable_at: &str) {
        if advertised != reachable_at {
            let mut book = self.addresses.write().unwrap_or_else(PoisonError::into_inner);
            let known = book.entry(advertised.to_owned()).or_default();
            known.retain(|known| known != reachable_at);
            known.push(reachable_at.to_owned());
        }
    }

    /// The advertised address and all others at which the node was ever reached.
    pub fn all_addresses(&self, advertised: &str) -> Vec<String> {
        let book = self.addresses.read().unwrap_or_else(PoisonError::into_inner);
        let others = book.get(advertised).into_iter().flatten().cloned();
        std::iter::once(advertised.to_owned()).chain(others).collect()
    }

    fn current(&self, advertised: &str) -> String {
        let book = self.addresses.read().unwrap_or_else(PoisonError::into_inner);
        book.get(advertised).and_then(|known| known.last()).map_or(advertised, String::as_str).to_owned()
    }
}

impl Network for AddressBook {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async move { self.network.connect(&self.current(address)).await }.boxed()
    }

    fn extra_time(&self) -> Duration {
        self.network.extra_time()
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        async move { self.network.open(&self.current(address), hello).await }.boxed()
    }
}
