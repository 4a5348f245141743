//! Protects against cross-site attacks through a visitor's browser (CSRF and DNS rebinding).
//!
//! 1. A foreign page can send a form or a simple POST to any address. Browsers say where a request comes from, so writes from
//!    another origin are refused. No response allows another origin to read it.
//! 2. A foreign site can point its own name at this node, and so become the same origin (DNS rebinding). So a browser has to use
//!    an IP address or a name that the operator has listed.
//! 3. A foreign page could learn whether a key exists from whether its request fails. So foreign pages may only link to
//!    this node. Browsers do not always say where a read comes from, so every response also forbids its use by other origins.
//!
//! Clients that are not browsers send none of the browser headers, and are not checked.

use std::net::IpAddr;

use hyper::header::{HOST, HeaderName, HeaderValue, ORIGIN, USER_AGENT};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Request, StatusCode};

use crate::config::Config;
use crate::http::error::HttpError;
use crate::http::transport::Channel;

const RESOURCE_POLICY: HeaderName = HeaderName::from_static("cross-origin-resource-policy");

/// # Errors
/// 403 with the reason.
pub fn check<B>(config: &Config, channel: &Channel, request: &Request<B>) -> Result<(), HttpError> {
    let header = |name: &str| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
    let (origin, site) = (header(ORIGIN.as_str()), header("sec-fetch-site"));
    if !is_browser(request.headers()) {
        return Ok(());
    }
    let host = request.uri().authority().map(Authority::as_str).or(header(HOST.as_str())).unwrap_or_default();
    if !is_known(config, host) {
        let message = "browsers may use this node only by its IP address, as localhost, or under a name in its setting http_hosts";
        return Err(HttpError::refused(StatusCode::FORBIDDEN, message));
    }
    if is_same_origin(channel, site, origin, host) {
        return Ok(());
    }
    if !request.method().is_safe() {
        let message = "a page of another site may not change data: send the request from your server";
        return Err(HttpError::refused(StatusCode::FORBIDDEN, message));
    }
    if header("sec-fetch-dest") != Some("document") {
        let message = "a page of another site may not read data or use your login: send the request from your server";
        return Err(HttpError::refused(StatusCode::FORBIDDEN, message));
    }
    Ok(())
}

/// Tells the browser to block this response for other origins, so a foreign page cannot tell a success from an error.
pub fn forbid_other_origins(response: &mut HeaderMap) {
    response.insert(RESOURCE_POLICY, HeaderValue::from_static("same-origin"));
}

pub fn is_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok());
    headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site") || agent.is_some_and(is_agent_of_browser)
}

/// Browsers begin their user agent with `Mozilla/`. So does PowerShell, which is not a browser.
fn is_agent_of_browser(agent: &str) -> bool {
    agent.starts_with("Mozilla/") && !agent.contains("PowerShell/")
}

fn is_known(config: &Config, authority: &str) -> bool {
    let Some(host) = host_of(authority) else { return false };
    let mut listed = config.http.iter().flat_map(|http| &http.hosts);
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || host == "localhost"
        || host_of(&config.advertise).is_some_and(|own| own == host)
        || listed.any(|listed| listed == "*" || *listed == host)
}

fn host_of(authority: &str) -> Option<String> {
    Some(authority.parse::<Authority>().ok()?.host().to_ascii_lowercase())
}

/// Prefers `Sec-Fetch-Site`, which stays correct behind a proxy that changes the host. Browsers send that header only
/// to localhost and over TLS, so `Origin` is the fallback.
fn is_same_origin(channel: &Channel, site: Option<&str>, origin: Option<&str>, host: &str) -> bool {
    match (site, origin) {
        (Some(site), _) => site == "same-origin",
        (None, Some(origin)) => origin.split_once("://").is_some_and(|(scheme, from)| {
            // A proxy may have terminated TLS, so on a plain-text connection the origin may be `http` or `https`.
            from.eq_ignore_ascii_case(host) && (scheme == "https" || !channel.is_tls())
        }),
        (None, None) => true,
    }
}
