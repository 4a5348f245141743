//! The network over which this process reaches nodes. A process has one set of credentials, so it installs its network
//! once, at its start.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use starling_client::{ClientError, ControlClient};
use starling_proto::control::ClusterView;
use starling_proto::network::{Network, Tcp};

static INSTALLED: RwLock<Option<Arc<dyn Network>>> = RwLock::new(None);

/// Opens all further connections over this network.
pub fn install(network: Arc<dyn Network>) {
    *INSTALLED.write().unwrap_or_else(PoisonError::into_inner) = Some(network);
}

/// Plain TCP, unless another network was installed.
pub fn current() -> Arc<dyn Network> {
    INSTALLED.read().unwrap_or_else(PoisonError::into_inner).clone().unwrap_or_else(|| Arc::new(Tcp))
}

/// # Errors
/// Like [`ControlClient::connect_over`].
pub async fn connect(address: &str) -> Result<ControlClient, ClientError> {
    ControlClient::connect_over(&*current(), address).await
}

/// # Errors
/// Like [`ControlClient::connect_any_over`].
pub async fn connect_any<S: Into<String>>(
    addresses: impl IntoIterator<Item = S>,
    within: Duration,
) -> Result<(ControlClient, ClusterView), ClientError> {
    ControlClient::connect_any_over(&*current(), addresses, within).await
}

/// # Errors
/// Like [`ControlClient::connect_first_over`].
pub async fn connect_first(addresses: &[String]) -> Result<ControlClient, ClientError> {
    ControlClient::connect_first_over(&*current(), addresses).await
}
