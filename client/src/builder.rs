//! The options of a client.

use std::sync::Arc;
use std::time::Duration;

use starling_proto::names::NamedNetwork;
use starling_proto::network::Network;
use starling_security::ClientTls;

use crate::client::Client;
use crate::error::Error;
use crate::router::Router;

pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const DEFAULT_PATIENCE: Duration = Duration::from_millis(750);

/// Sets the options of a [`Client`], and connects it.
///
/// ```no_run
/// # async fn example() -> Result<(), starling_client::Error> {
/// use std::time::Duration;
/// let client = starling_client::Client::builder(["127.0.0.1:7401"]).timeout(Duration::from_secs(2)).connect().await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing happens until `connect` is called"]
pub struct ClientBuilder {
    seeds: Vec<String>,
    /// None for plain TCP.
    network: Option<Arc<dyn Network>>,
    timeout: Duration,
    patience: Duration,
}

impl ClientBuilder {
    pub(crate) fn new(seeds: Vec<String>) -> ClientBuilder {
        ClientBuilder { seeds, network: None, timeout: DEFAULT_TIMEOUT, patience: DEFAULT_PATIENCE }
    }

    /// The time limit for a request, including all retries. 5 s by default.
    pub fn timeout(self, timeout: Duration) -> ClientBuilder {
        ClientBuilder { timeout, ..self }
    }

    /// How long to wait for a silent node before another node is tried; 750 ms by default. The wait doubles with each silent node
    /// of a request, and does not count the time in which a large value is being transferred. With a short patience, more writes
    /// end with an unknown outcome.
    ///
    /// A single request for a strict key also goes to a second node after 2/15 of the patience, or later if answers are slow.
    pub fn patience(self, patience: Duration) -> ClientBuilder {
        ClientBuilder { patience, ..self }
    }

    /// Connects to a secure cluster, with these certificates and this login.
    pub fn tls(self, tls: ClientTls) -> ClientBuilder {
        self.network(Arc::new(tls))
    }

    /// Connects over a network other than TCP. This replaces [`ClientBuilder::tls`].
    pub fn network(self, network: Arc<dyn Network>) -> ClientBuilder {
        ClientBuilder { network: Some(network), ..self }
    }

    /// # Errors
    /// [`Unavailable`](crate::ErrorKind::Unavailable) if no seed answers, or no seed belongs to a cluster yet.
    /// [`Denied`](crate::ErrorKind::Denied) if the TLS handshake or the login fails.
    pub async fn connect(self) -> Result<Client, Error> {
        let ClientBuilder { seeds, network, timeout, patience } = self;
        let network = network.unwrap_or_else(|| Arc::new(NamedNetwork::tcp()));
        let router = Arc::new(Router::connect(network, seeds, timeout).await?);
        Ok(Client { router, timeout, patience, trace: None })
    }
}
