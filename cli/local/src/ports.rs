//! Finds free ports by binding them for a moment.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::error::{LocalError, failed};
use crate::forker::on_forker;
use crate::port_holder::{PortHolder, find_port_holder};

/// The range of automatically chosen ports. It lies below Linux's ephemeral ports (32768 and up), so an outgoing
/// connection cannot take the port of a node that is down.
const FREE_RANGE: Range<u16> = 20_000..32_000;
/// The loopback address for port reservations. By convention, a process that binds a UDP port here has reserved the same port
/// on 127.0.0.1. No node listens on this address, so a reservation blocks no node, and the kernel releases it when the
/// process ends.
const RESERVATIONS: Ipv4Addr = Ipv4Addr::new(127, 83, 84, 82);

/// A node's HTTP port is this much above its native port: 7480 for 7401. The offset exceeds the maximum number of
/// nodes, so the two ranges do not overlap.
pub const HTTP_PORT_OFFSET: u16 = 79;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
        })
    }
}

/// Another program uses the address of a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{protocol} port {} on {} is in use by {}: {}, or make a new cluster on other ports, with --base-port", address.port(), address.ip(), held_by(holder.as_ref()), advice(holder.as_ref()))]
pub struct PortBusy {
    pub address: SocketAddr,
    pub protocol: Protocol,
    /// `None` if the program belongs to another user, so that its descriptors cannot be read.
    pub holder: Option<PortHolder>,
}

fn held_by(holder: Option<&PortHolder>) -> String {
    match holder {
        Some(PortHolder { pid, program }) => format!("`{program}` (pid {pid})"),
        None => "a program of another user".to_owned(),
    }
}

fn advice(holder: Option<&PortHolder>) -> String {
    match holder {
        Some(PortHolder { pid, program }) if program == "starling-node" => {
            format!("stop that node (`starling local down` if it belongs to a local cluster, otherwise `kill {pid}`)")
        }
        Some(PortHolder { pid, .. }) => format!("stop it (`kill {pid}`)"),
        None => "`sudo ss -tulpn` names it, stop it".to_owned(),
    }
}

/// # Errors
/// [`LocalError::PortBusy`] for the first of `addresses` that is not free for both TCP and UDP.
pub(crate) fn require_free(addresses: Vec<SocketAddr>) -> Result<(), LocalError> {
    on_forker(move || addresses.into_iter().try_for_each(probe))
}

/// The HTTP address for a node. If the usual port is taken, the OS chooses a free port, so that the node still starts.
pub fn http_address_for(node: SocketAddr) -> SocketAddr {
    let usual = node.port().checked_add(HTTP_PORT_OFFSET);
    let port = on_forker(move || usual.filter(|port| TcpListener::bind((node.ip(), *port)).is_ok()));
    SocketAddr::new(node.ip(), port.unwrap_or(0))
}

fn probe(address: SocketAddr) -> Result<(), LocalError> {
    let tcp = TcpListener::bind(address).map(drop).map_err(|error| (Protocol::Tcp, error));
    let both = tcp.and_then(|()| UdpSocket::bind(address).map(drop).map_err(|error| (Protocol::Udp, error)));
    match both {
        Ok(()) => Ok(()),
        Err((protocol, error)) if error.kind() == io::ErrorKind::AddrInUse => {
            Err(PortBusy { address, protocol, holder: find_port_holder(address, protocol) }.into())
        }
        Err((protocol, error)) => Err(failed(format_args!("listen on {protocol} {address}"))(error)),
    }
}

/// While this value lives, [`reserve`] gives this port and its HTTP port to no other cluster on the machine.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub port: u16,
    _held: [UdpSocket; 2],
}

/// # Errors
/// [`LocalError::NoFreePorts`] if there are not `wanted` free ports in the range.
pub(crate) fn reserve(wanted: usize) -> Result<Vec<Reservation>, LocalError> {
    let found: Vec<Reservation> = on_forker(move || candidates(wanted).filter_map(try_reserve).take(wanted).collect());
    if found.len() < wanted {
        let Range { start: from, end: to } = FREE_RANGE;
        return Err(LocalError::NoFreePorts { found: found.len(), wanted, from, to });
    }
    Ok(found)
}

/// All ports of the range, starting at a different port for each process and each call. That way a late message for a
/// finished cluster does not reach the next cluster.
fn candidates(wanted: usize) -> impl Iterator<Item = u16> {
    static USED: AtomicUsize = AtomicUsize::new(0);
    /// A prime stride, so that the processes of a test run, which have neighbouring pids, start far apart.
    const STRIDE: usize = 211;
    let before = USED.fetch_add(wanted, Ordering::Relaxed);
    let first = (std::process::id() as usize * STRIDE + before) % FREE_RANGE.len();
    FREE_RANGE.cycle().skip(first).take(FREE_RANGE.len())
}

fn try_reserve(port: u16) -> Option<Reservation> {
    let hold = |port| {
        let held = UdpSocket::bind((RESERVATIONS, port)).ok()?;
        probe((Ipv4Addr::LOCALHOST, port).into()).ok().map(|()| held)
    };
    Some(Reservation { port, _held: [hold(port)?, hold(port + HTTP_PORT_OFFSET)?] })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_error_for_a_busy_port_names_the_process_that_holds_it() {
        let ours = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = ours.local_addr().unwrap();
        let Err(LocalError::PortBusy(busy)) = require_free(vec![address]) else { panic!("the port is taken") };
        assert_eq!((busy.address, busy.protocol), (address, Protocol::Tcp));
        assert_eq!(busy.holder.as_ref().unwrap().pid, std::process::id());
        assert!(busy.to_string().starts_with(&format!("TCP port {} on 127.0.0.1 is in use by `", address.port())));
    }

    #[test]
    fn a_udp_socket_on_all_addresses_makes_a_port_busy() {
        // A port that the kernel chooses for UDP may be in use for TCP.
        let ours = candidates(1).find_map(|port| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)).ok()).unwrap();
        let address = (Ipv4Addr::LOCALHOST, ours.local_addr().unwrap().port()).into();
        let Err(LocalError::PortBusy(busy)) = require_free(vec![address]) else { panic!("the port is taken") };
        assert_eq!(busy.protocol, Protocol::Udp);
        assert_eq!(busy.holder.unwrap().pid, std::process::id());
    }

    #[test]
    fn each_port_is_reserved_once() {
        let clusters: Vec<_> = (0..4).map(|_| reserve(5).unwrap()).collect();
        let ports: BTreeSet<u16> = clusters.iter().flatten().map(|reservation| reservation.port).collect();
        assert_eq!(ports.len(), 20);
    }
}
