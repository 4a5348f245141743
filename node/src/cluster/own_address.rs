//! The address that this node announces to the others.
//!
//! Gossip needs an IP address. If `advertise` is a name that does not resolve yet, the node waits, because a wrong
//! address would make it look dead.

use std::net::SocketAddr;
use std::time::Duration;

use starling_proto::names::{PATIENCE, Resolver};
use starling_storage::Store;
use tokio::time::{Instant, sleep, timeout};

use crate::config::Config;

/// Time between two lookups.
const RETRY: Duration = Duration::from_secs(1);
/// Time between two log lines while the node waits.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Resolves `advertise`. Waits until the name resolves, unless the node's last address still belongs to this machine.
/// There is no timeout: the caller ends the wait.
pub async fn find(config: &Config, store: &Store, resolver: &dyn Resolver) -> SocketAddr {
    if let Ok(address) = config.advertise.parse() {
        return address;
    }
    let (mut lookup, mut reported) = (resolver.resolve(&config.advertise), None::<Instant>);
    loop {
        let problem = match timeout(PATIENCE, &mut lookup).await {
            Ok(answer) => {
                // The new lookup begins only after the pause below.
                lookup = resolver.resolve(&config.advertise);
                let found = answer.map_err(|error| error.to_string());
                match found.and_then(|found| choose(config.listen, &found)) {
                    Ok(address) => return address,
                    Err(problem) => problem,
                }
            }
            // The pending lookup is kept, because a new lookup would ask the same name server.
            Err(_) => "no name server answers".to_owned(),
        };
        let advertise = &config.advertise;
        if let Some(last) = last_address(config, store, resolver) {
            tracing::warn!(advertise, problem, %last, "this node's own name does not resolve; its last address stays in use");
            return last;
        }
        if reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
            reported = Some(Instant::now());
            tracing::warn!(
                advertise,
                problem,
                "waiting until this node's own name resolves; an IP address needs no name server"
            );
        }
        sleep(RETRY).await;
    }
}

/// This node's last IP address with its present port, if the address still belongs to this machine.
fn last_address(config: &Config, store: &Store, resolver: &dyn Resolver) -> Option<SocketAddr> {
    let last = store.last_addresses().remove(&store.identity().node)?;
    let (_, port) = config.advertise.rsplit_once(':')?;
    let today = SocketAddr::new(last.ip(), port.parse().ok()?);
    choose(config.listen, &[today]).ok().filter(|today| resolver.is_own(today.ip()))
}

/// Chooses the address that most nodes can reach, among those at which this node listens.
fn choose(listen: SocketAddr, found: &[SocketAddr]) -> Result<SocketAddr, String> {
    let reachable = found.iter().copied().filter(|address| shares_family(listen, *address));
    // Nodes without IPv6 cannot send to an IPv6 address. Debian's /etc/hosts gives a machine's own name a loopback
    // address, which is of use on this machine only.
    let rank = |address: &SocketAddr| (address.ip() != listen.ip(), address.ip().is_loopback(), address.is_ipv6());
    let chosen = reachable.min_by_key(rank).ok_or_else(|| {
        let found: Vec<String> = found.iter().map(|address| address.ip().to_string()).collect();
        format!("its addresses ({}) are not of the family of listen={listen}", found.join(", "))
    })?;
    if chosen.ip().is_loopback() && !listen.ip().is_loopback() {
        tracing::warn!(%chosen, "this node's name has a loopback address here, which other machines cannot reach; see /etc/hosts");
    }
    Ok(chosen)
}

/// Whether a socket bound to `listen` can exchange datagrams with `address`. A socket on `[::]` handles both IPv4 and
/// IPv6.
pub fn shares_family(listen: SocketAddr, address: SocketAddr) -> bool {
    listen.is_ipv4() == address.is_ipv4() || (listen.is_ipv6() && listen.ip().is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(listen: &str, found: &[&str]) -> Result<String, String> {
        let found: Vec<SocketAddr> = found.iter().map(|address| address.parse().unwrap()).collect();
        choose(listen.parse().unwrap(), &found).map(|chosen| chosen.to_string())
    }

    #[test]
    fn an_address_is_announced_at_which_the_node_listens_and_others_reach_it() {
        let both = ["[2001:db8::1]:7401", "127.0.1.1:7401", "10.0.0.1:7401"];
        assert_eq!(chosen("0.0.0.0:7401", &both).unwrap(), "10.0.0.1:7401");
        assert_eq!(chosen("[::]:7401", &both).unwrap(), "10.0.0.1:7401");
        assert_eq!(chosen("[2001:db8::1]:7401", &both).unwrap(), "[2001:db8::1]:7401");
        assert_eq!(chosen("127.0.1.1:7401", &both).unwrap(), "127.0.1.1:7401");
        assert_eq!(
            chosen("0.0.0.0:7401", &both[..1]).unwrap_err(),
            "its addresses (2001:db8::1) are not of the family of listen=0.0.0.0:7401"
        );
        assert!(chosen("0.0.0.0:7401", &[]).is_err());
    }
}
