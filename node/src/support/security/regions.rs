//! What a link to another region needs: a network to dial, and the exchange of context keys.

use std::sync::Arc;

use starling_core::ids::ClusterId;
use starling_core::keyring::{Generation, SecretKey};
use starling_core::name::RegionName;
use starling_core::wall::WallTime;
use starling_proto::network::Network;
use starling_security::ClientTls;

use crate::config::TlsMode;
use crate::runtime::lock;
use crate::support::security::certificates::RELOAD_INTERVAL;
use crate::support::security::contexts::shared_keys;
use crate::support::security::region_keys::KeysOfRegion;
use crate::support::security::{Security, TlsState};

impl Security {
    /// The network for one dial of a region. Each call reads the certificates, so a renewal needs no restart.
    ///
    /// # Errors
    /// This node has TLS, but no usable certificates for the region.
    pub async fn region_network(&self, name: &RegionName) -> Result<Arc<dyn Network>, String> {
        let below = Arc::clone(&self.below_tls);
        let Some(TlsState { parts, .. }) = &self.tls_state else { return Ok(below) };
        let Some(directories) = &self.cluster.config.security.region_certs_dir else {
            return Err(format!("this node has no certificates for the region {name}: set `region_certs_dir`"));
        };
        let directory = directories.join(name.as_str());
        let loaded = parts.environment.block(move || ClientTls::for_region(&directory, below)).await;
        let network = loaded.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())?;
        let mut network = network.allow_root_ca(parts.tls.allows_root_ca());
        let mut region_tls = lock(&self.region_tls);
        if let Some(previous) = region_tls.get(name) {
            network = network.replacing(previous);
        }
        region_tls.insert(name.clone(), network.clone());
        Ok(Arc::new(network))
    }

    /// The earliest expiry in the client certificate chain that was last loaded for a link. None without a certificate.
    pub fn region_certificate_expiry(&self, name: &RegionName) -> Option<WallTime> {
        lock(&self.region_tls).get(name)?.expires()
    }

    /// Reloads the links' certificates, because a healthy link never dials again. Otherwise the expiry warning would
    /// remain after a renewal, and a connection would outlive the CA of its gateway.
    pub(super) async fn reload_region_certificates(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let Some(ring) = self.cluster.store.ring() else { continue };
            lock(&self.region_tls).retain(|name, _| ring.mesh().links.contains_key(name));
            for name in ring.mesh().links.keys() {
                // The next dial reports files that cannot be used.
                drop(self.region_network(name).await);
            }
        }
    }

    /// The keys with which other regions check this region's contexts of linked buckets.
    ///
    /// Empty unless TLS is required, because the caller could be anybody. Also empty until a new node has the cluster's keys.
    pub fn context_keys_for_regions(&self) -> Vec<(Generation, SecretKey)> {
        let current = self.tls_state.as_ref().map(|tls_state| tls_state.parts.store.current());
        let current = current.filter(|current| self.mode() == TlsMode::Require && current.is_complete);
        current.map(|current| shared_keys(&current.state.context_keys).collect()).unwrap_or_default()
    }

    /// Replaces the keys of a region, unless `keys` is empty. Unchanged keys cause no write. If the write fails, the keys
    /// are in use anyway, and the next call tries again.
    pub async fn trust_context_keys(&self, origin: ClusterId, keys: Vec<(Generation, SecretKey)>) {
        let (Some(TlsState { parts, .. }), Some(ring)) = (&self.tls_state, self.cluster.store.ring()) else { return };
        let own_generation = parts.store.current().state.context_keys.in_use().0;
        parts.region_keys.trust(KeysOfRegion { origin, own_generation, keys }, ring.mesh()).await;
    }
}
