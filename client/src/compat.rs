//! Everything that exists only so that programs written for the releases 227e1fb and 5c3b54d still compile: former names, and
//! the options that [`ClientBuilder`] has replaced.

use std::sync::Arc;
use std::time::Duration;

use starling_core::settings::Registers;
use starling_proto::control::{
    InjectedFaults, NodeMetrics, PeerProbe, RebuildProgress, RepairProgress, SettingsChange,
};
use starling_proto::names::NamedNetwork;
use starling_proto::network::Network;
use starling_security::ClientTls;

pub use crate::many::{DEFAULT_CONCURRENCY as MANY_AT_ONCE, KeyedRequest as OfKey};

#[cfg(doc)]
use crate::builder::ClientBuilder;
use crate::builder::{DEFAULT_PATIENCE, DEFAULT_TIMEOUT};
use crate::client::Client;
use crate::control::ControlClient;
use crate::error::{ClientError, Error};

/// Defaults for the requests of a client. This struct cannot gain fields, so further options are only in [`ClientBuilder`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientOptions {
    /// See [`ClientBuilder::timeout`].
    pub timeout: Duration,
    /// See [`ClientBuilder::patience`].
    pub patience: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions { timeout: DEFAULT_TIMEOUT, patience: DEFAULT_PATIENCE }
    }
}

impl Client {
    /// Like [`Client::connect`], with options.
    ///
    /// # Errors
    /// Like [`Client::connect`].
    pub async fn connect_with<S: Into<String>>(
        seeds: impl IntoIterator<Item = S>,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        Client::connect_over(Arc::new(NamedNetwork::tcp()), seeds, options).await
    }

    /// Like [`Client::connect_tls`], with options.
    ///
    /// # Errors
    /// Like [`Client::connect_tls`].
    pub async fn connect_tls_with<S: Into<String>>(
        seeds: impl IntoIterator<Item = S>,
        tls: ClientTls,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        Client::connect_over(Arc::new(tls), seeds, options).await
    }

    /// Like [`Client::connect_with`], over another network than TCP.
    ///
    /// # Errors
    /// Like [`Client::connect`].
    pub async fn connect_over<S: Into<String>>(
        network: Arc<dyn Network>,
        seeds: impl IntoIterator<Item = S>,
        options: ClientOptions,
    ) -> Result<Client, ClientError> {
        let ClientOptions { timeout, patience } = options;
        Client::builder(seeds)
            .network(network)
            .timeout(timeout)
            .patience(patience)
            .connect()
            .await
            .map_err(Error::into_details)
    }
}

#[doc(hidden)]
impl ControlClient {
    pub async fn repairing(&self, number: u64, within: Duration) -> Result<Option<RepairProgress>, ClientError> {
        self.repair_progress(number, within).await
    }

    pub async fn filling(&self, within: Duration) -> Result<RebuildProgress, ClientError> {
        self.rebuild_progress(within).await
    }

    pub async fn set(&self, change: SettingsChange, within: Duration) -> Result<Registers, ClientError> {
        self.change_settings(change, within).await
    }

    pub async fn vitals(&self, within: Duration) -> Result<NodeMetrics, ClientError> {
        self.metrics(within).await
    }

    pub async fn reach(&self, within: Duration) -> Result<Vec<PeerProbe>, ClientError> {
        self.probe_peers(within).await
    }

    pub async fn trouble(
        &self,
        faults: Option<InjectedFaults>,
        within: Duration,
    ) -> Result<InjectedFaults, ClientError> {
        self.inject_faults(faults, within).await
    }
}
