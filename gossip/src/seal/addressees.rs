//! Tracks which node is at which address, so that a datagram can name its addressee. A receiver can check a name, but
//! not an address, because NAT rewrites addresses.

use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum number of remembered addresses. At the limit the map is cleared, and the next datagrams fill it again.
const MAX_ADDRESSES: usize = 1024;
/// After this many messages without an answer the name is forgotten, because another node may have the address now.
pub(super) const MAX_UNANSWERED: u8 = 8;

#[derive(Default)]
pub(super) struct Addressees(BTreeMap<SocketAddr, Addressee>);

struct Addressee {
    name: String,
    unanswered: u8,
}

impl Addressees {
    /// Notes the sender of a fresh, authentic datagram.
    pub fn heard(&mut self, from: SocketAddr, name: &str) {
        if self.0.len() >= MAX_ADDRESSES && !self.0.contains_key(&from) {
            self.0.clear();
        }
        self.0.insert(from, Addressee { name: name.to_owned(), unanswered: 0 });
    }

    /// The name to put into the next message to this address.
    pub fn next_message_to(&mut self, to: SocketAddr) -> Option<String> {
        let addressee = self.0.get_mut(&to)?;
        addressee.unanswered += 1;
        if addressee.unanswered < MAX_UNANSWERED {
            return Some(addressee.name.clone());
        }
        self.0.remove(&to).map(|addressee| addressee.name)
    }
}
