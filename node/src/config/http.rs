//! The settings of the HTTP interface and of traces.

use std::net::SocketAddr;
use std::str::FromStr;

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

#[derive(Debug, Clone)]
pub struct Tracing {
    pub collector: Option<Collector>,
    /// The part of the requests that is sampled for the collector, from 0 to 1.
    pub share: f64,
}

/// Where spans are sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collector {
    /// `host:port`.
    pub address: String,
    pub path: String,
}

impl Tracing {
    /// The part of the requests that is sampled although their clients have not asked for it.
    pub fn sampled_share(&self) -> f64 {
        if self.collector.is_some() { self.share } else { 0.0 }
    }
}

impl FromStr for Collector {
    type Err = ();

    /// Without a path, OTLP's own applies.
    fn from_str(url: &str) -> Result<Collector, ()> {
        let rest =
            url.strip_prefix("http://").filter(|rest| rest.bytes().all(|byte| byte.is_ascii_graphic())).ok_or(())?;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let has_port = authority.contains(':') && !authority.ends_with(']');
        let address = if has_port { authority.to_owned() } else { format!("{authority}:80") };
        if authority.contains('@') || address.parse::<starling_gossip::Address>().is_err() {
            return Err(());
        }
        Ok(Collector { address, path: format!("/{}", if path.is_empty() { "v1/traces" } else { path }) })
    }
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

    pub fn tracing(&mut self) -> Tracing {
        let collector = self.unless_off("otlp_endpoint", "a URL such as http://127.0.0.1:4318, or `off`");
        Tracing { collector, share: self.share("trace_sample") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_is_a_url_with_or_without_a_path() {
        let parts = |url: &str| url.parse().map(|Collector { address, path }| format!("{address} {path}")).ok();
        assert_eq!(parts("http://otel:4318").unwrap(), "otel:4318 /v1/traces");
        assert_eq!(parts("http://[::1]/otlp/v1/traces").unwrap(), "[::1]:80 /otlp/v1/traces");
        assert_eq!(["https://otel:4318", "otel:4318", "http://", "http://a:b@otel:1"].map(parts), [const { None }; 4]);
    }
}
