//! The settings of the HTTP interface.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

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
    /// The node trusts the `X-Forwarded-For` header of these proxies.
    pub trusted_proxies: Vec<IpNet>,
}

impl Reader<'_> {
    pub fn http(&mut self, automatic_connections: usize) -> Option<Http> {
        let max_connections =
            self.bounded_or_auto("max_http_connections", MAX_RESERVED).unwrap_or(automatic_connections);
        let trusted_proxies = self.trusted_proxies("http_trusted_proxies");
        let is_default = self.settings.get("http_listen").is_some_and(|(_, source)| *source == Source::Default);
        let listen = self.unless_off("http_listen", "an address such as 127.0.0.1:7480, or `off`")?;
        let hosts = self.text("http_hosts").unwrap_or_default().to_lowercase();
        let hosts = hosts.split(',').map(str::trim).filter(|host| !host.is_empty()).map(str::to_owned).collect();
        Some(Http { listen, is_default, hosts, max_connections, trusted_proxies })
    }

    fn trusted_proxies(&mut self, key: &str) -> Vec<IpNet> {
        let (text, mut ranges) = (self.text(key).unwrap_or_default(), Vec::new());
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            match entry.parse().or_else(|_| entry.parse::<IpAddr>().map(|address| IpNet::from(address.to_canonical())))
            {
                Ok(range) if range.prefix_len() > 0 => ranges.push(range),
                Ok(_) => {
                    self.note(key, format!("`{entry}` lets each client choose its address: name only the proxies"))
                }
                Err(_) => self.note(key, format!("`{entry}` is neither an IP address nor a range such as 10.0.0.0/24")),
            }
        }
        ranges
    }
}
