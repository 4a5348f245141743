//! Reloads the node's certificates when their files change.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use arc_swap::ArcSwapOption;
use starling_core::wall::WallTime;
use starling_security::NodeTls;

use crate::cluster::Cluster;
use crate::runtime::environment::Environment;

pub const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

pub struct CertificateReloader {
    tls: Arc<NodeTls>,
    environment: Environment,
    /// Why the current certificate files cannot be used.
    error: ArcSwapOption<String>,
}

impl CertificateReloader {
    pub fn new(tls: Arc<NodeTls>, environment: Environment) -> Arc<CertificateReloader> {
        Arc::new(CertificateReloader { tls, environment, error: ArcSwapOption::empty() })
    }

    pub fn error(&self) -> Option<Arc<String>> {
        self.error.load_full()
    }

    /// Each reload of changed files also renews the connections to peers, so that these connections use the new
    /// certificates before the old CA is retired.
    pub async fn run(self: Arc<Self>, cluster: Arc<Cluster>) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            if self.reload().await {
                cluster.links.renew();
                tracing::info!(expires = %rfc3339(self.tls.expires()), "reloaded the certificates");
            }
        }
    }

    /// Returns whether new files are in use. An error is logged once, not at each attempt.
    async fn reload(&self) -> bool {
        let tls = Arc::clone(&self.tls);
        let reloaded = self.environment.block(move || tls.reload().map_err(|error| error.to_string())).await;
        let reloaded = reloaded.unwrap_or_else(|panic| Err(panic.to_string()));
        let previous = self.error.swap(reloaded.clone().err().map(Arc::new));
        if let Err(error) = &reloaded
            && previous.as_deref() != Some(error)
        {
            tracing::warn!(%error, "cannot reload the certificates; the previous ones stay in use");
        }
        reloaded == Ok(true)
    }
}

pub fn rfc3339(time: WallTime) -> humantime::Rfc3339Timestamp {
    /// The end of the year 9999. Later times cannot be formatted.
    const LAST: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time.0.min(LAST)))
}
