//! Secure clusters: who gets in, who does not, and how an open cluster becomes a secure one.

mod audit;
mod certificates;
mod command_line;
mod contexts;
mod gossip;
mod http;
mod https_certificate;
mod logins;
mod member_names;
mod migration;
mod mounted_secrets;
mod native_rights;
mod oidc;
mod regions;
mod renewal;
mod replication;
mod shared_certificate;
mod transport;

use std::time::Duration;

/// A timeout that is long enough for any call that can succeed.
const WITHIN: Duration = Duration::from_secs(30);
