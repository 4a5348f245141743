//! The options of a client.

use std::sync::Arc;
use std::time::Duration;

use starling_core::access::BucketPattern;
use starling_proto::names::NamedNetwork;
use starling_proto::network::Network;
use starling_security::ClientTls;

use crate::client::Client;
use crate::error::{ClientError, Error, invalid};
use crate::failover::{Endpoint, Failover};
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
    failover_buckets: Vec<String>,
    failover_regions: Vec<Endpoint>,
}

impl ClientBuilder {
    pub(crate) fn new(seeds: Vec<String>) -> ClientBuilder {
        ClientBuilder {
            seeds,
            network: None,
            timeout: DEFAULT_TIMEOUT,
            patience: DEFAULT_PATIENCE,
            failover_buckets: Vec::new(),
            failover_regions: Vec::new(),
        }
    }

    /// The time limit for a request, including all retries. 5 s by default.
    pub fn timeout(self, timeout: Duration) -> ClientBuilder {
        ClientBuilder { timeout, ..self }
    }

    /// How long to wait for a silent node before another node is tried; 750 ms by default. The wait doubles with each silent node
    /// of a request, and does not count the time in which a large value is being transferred. With a short patience, more writes
    /// end with an unknown outcome.
    ///
    /// A single get, or an unconditional write of a plain key, also goes to a second node when the first node has answered
    /// nothing for 1/25 of the patience. A single request for a strict key does so after 2/15 of the patience. Both delays
    /// grow if answers are slow. For a transaction or a snapshot, the delay runs only while the node answers no pings.
    /// Such a request also goes to a second node after half of its timeout.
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

    /// Lets gets, puts, deletes and updates of these buckets go to other regions while this builder's region is lost.
    ///
    /// `buckets` are names, or patterns such as `carts*`. The other regions refuse a bucket that they have not linked.
    /// `regions` are in the order of preference. Only their seeds and their [TLS](ClientBuilder::tls) or network count.
    ///
    /// Strict keys, locks, listings, scans, watches and administration never fail over. Neither does an increment that may
    /// have been applied. After a change of the region, a read may miss the latest writes.
    pub fn failover<S: Into<String>>(
        self,
        buckets: impl IntoIterator<Item = S>,
        regions: impl IntoIterator<Item = ClientBuilder>,
    ) -> ClientBuilder {
        let failover_buckets = buckets.into_iter().map(Into::into).collect();
        let failover_regions = regions.into_iter().map(|region| region.endpoint()).collect();
        ClientBuilder { failover_buckets, failover_regions, ..self }
    }

    /// # Errors
    /// [`Unavailable`](crate::ErrorKind::Unavailable) if no seed answers, or no seed belongs to a cluster yet.
    /// [`Denied`](crate::ErrorKind::Denied) if the TLS handshake or the login fails.
    /// [`Invalid`](crate::ErrorKind::Invalid) if the arguments of [`ClientBuilder::failover`] are not valid.
    pub async fn connect(self) -> Result<Client, Error> {
        let first = self.endpoint();
        let ClientBuilder { timeout, patience, failover_buckets, failover_regions: mut regions, .. } = self;
        if regions.is_empty() {
            let router = Arc::new(Router::connect(first.network, first.seeds, timeout).await?);
            return Ok(Client { router, failover: None, is_failover: false, timeout, patience, trace: None });
        }
        regions.insert(0, first);
        if failover_buckets.is_empty() || regions.iter().any(|region| region.seeds.is_empty()) {
            return Err(invalid("failover needs at least one bucket, and a seed for each region").into());
        }
        let buckets = patterns_of(&failover_buckets)?;
        let failover = Arc::new(Failover::connect(regions, buckets, timeout).await?);
        Ok(Client {
            router: failover.first_router(),
            failover: Some(failover),
            is_failover: false,
            timeout,
            patience,
            trace: None,
        })
    }

    fn endpoint(&self) -> Endpoint {
        let network = self.network.clone().unwrap_or_else(|| Arc::new(NamedNetwork::tcp()));
        Endpoint { network, seeds: self.seeds.clone() }
    }
}

fn patterns_of(texts: &[String]) -> Result<Vec<BucketPattern>, ClientError> {
    let parse = |text: &String| {
        text.parse::<BucketPattern>().map_err(|error| invalid(format!("`{text}` cannot fail over: {error}")))
    };
    texts.iter().map(parse).collect()
}
