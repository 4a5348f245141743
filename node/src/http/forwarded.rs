//! The address of a client behind trusted proxies, for the password throttle and the audit log.

use std::net::{IpAddr, SocketAddr};

use hyper::HeaderMap;
use ipnet::IpNet;

use crate::http::Api;
use crate::http::transport::Peer;
use crate::support::security::Origin;

/// How many entries of `X-Forwarded-For` are read, counted from the end.
const MAX_HOPS: usize = 16;

impl Api {
    pub fn origin_of(&self, peer: &Peer, headers: &HeaderMap) -> Origin {
        let trusted = self.node.cluster.config.http.as_ref().map_or(&[][..], |http| &http.trusted_proxies);
        Origin { peer: peer.from, forwarded_for: peer.from.and_then(|from| client_behind(from.ip(), headers, trusted)) }
    }
}

/// Each proxy appends the address that it has seen, and a client can write anything before that. So the header is read
/// from its end, up to the first address that is not a trusted proxy. Reading also stops at a malformed entry.
fn client_behind(peer: IpAddr, headers: &HeaderMap, trusted: &[IpNet]) -> Option<IpAddr> {
    let is_trusted = |address: IpAddr| trusted.iter().any(|range| range.contains(&address));
    if !is_trusted(peer.to_canonical()) {
        return None;
    }
    let lines = headers.get_all("x-forwarded-for").into_iter().rev();
    let hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).take(MAX_HOPS);
    let mut client = None;
    for address in hops.map_while(address_of) {
        client = Some(address);
        if !is_trusted(address) {
            break;
        }
    }
    client
}

/// Some proxies add the port, or brackets around an IPv6 address.
fn address_of(entry: &[u8]) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?.trim();
    let address = entry.parse::<SocketAddr>().map(|with_port| with_port.ip());
    Some(address.or_else(|_| entry.trim_matches(['[', ']']).parse()).ok()?.to_canonical())
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        for (peer, lines, client) in [
            ("10.0.0.1", &["192.0.2.1"][..], Some("192.0.2.1")),
            ("192.0.2.9", &["192.0.2.1"], None),
            ("10.0.0.1", &[], None),
            ("10.0.0.1", &["192.0.2.6, 192.0.2.1, 10.0.0.2"], Some("192.0.2.1")),
            ("10.0.0.1", &["192.0.2.6", "192.0.2.1", "10.0.0.2"], Some("192.0.2.1")),
            ("10.0.0.1", &["nö address, 192.0.2.1"], Some("192.0.2.1")),
            ("10.0.0.1", &["192.0.2.6, unknown"], None),
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], Some("10.0.0.3")),
            ("::ffff:10.0.0.1", &["192.0.2.1:4711, ::ffff:10.0.0.2"], Some("192.0.2.1")),
            ("10.0.0.1", &["[2001:db8::1]"], Some("2001:db8::1")),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", HeaderValue::from_bytes(line.as_bytes()).unwrap());
            }
            let found = client_behind(peer.parse().unwrap(), &headers, &["10.0.0.0/24".parse().unwrap()]);
            assert_eq!(found, client.map(|client| client.parse().unwrap()), "{peer} {lines:?}");
        }
    }
}
