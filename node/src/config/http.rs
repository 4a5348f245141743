//! The settings of the HTTP interface.

use std::net::SocketAddr;

use super::reader::Reader;
use super::{MAX_RESERVED, Source};

#[derive(Debug, Clone)]
pub struct Http {
    pub listen: SocketAddr,
    /// The operator has not chosen the address. If it is taken, the node runs without HTTP, so that several nodes on one
    /// machine need no further setting.
    pub is_default: bool,
    /// The host names under which browsers may use the node, in lower case. `*` stands for all.
    pub hosts: Vec<String>,
    pub max_connections: usize,
}

impl Reader<'_> {
    pub fn http(&mut self) -> Option<Http> {
        let max_connections = self.bounded("max_http_connections", MAX_RESERVED);
        let is_default = self.settings.get("http_listen").is_some_and(|(_, source)| *source == Source::Default);
        let listen = self.unless_off("http_listen", "an address such as 127.0.0.1:7480, or `off`")?;
        let hosts = self.text("http_hosts").unwrap_or_default().to_lowercase();
        let hosts = hosts.split(',').map(str::trim).filter(|host| !host.is_empty()).map(str::to_owned).collect();
        Some(Http { listen, is_default, hosts, max_connections })
    }
}
