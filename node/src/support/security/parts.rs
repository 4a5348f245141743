//! What a node with TLS loads before it starts.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use starling_gossip::seal::{Seal, SealMode};
use starling_proto::network::Network;
use starling_security::{NodeTls, PlainText};

use crate::config::{Config, TlsMode};
use crate::runtime::environment::Environment;
use crate::support::security::audit::AuditLog;
#[cfg(feature = "http")]
use crate::support::security::oidc::Verifier;
use crate::support::security::passwords::Passwords;
use crate::support::security::region_keys::{RegionKeyStore, RegionKeys};
use crate::support::security::store::{SecurityFile, SecurityStore};

pub struct SecurityParts {
    pub(super) tls: Arc<NodeTls>,
    pub(super) seal: Arc<Seal>,
    pub(super) store: Arc<SecurityStore>,
    pub(super) region_keys: Arc<RegionKeyStore>,
    pub(super) audit: Arc<AuditLog>,
    pub(super) passwords: Arc<Passwords>,
    #[cfg(feature = "http")]
    pub(super) oidc: Option<Arc<Verifier>>,
    pub(super) environment: Environment,
    plain_text: PlainText,
}

impl SecurityParts {
    /// Blocks on the disk. The store has to be open, because its lock keeps other processes out of the data directory.
    ///
    /// # Errors
    /// A file cannot be read or is damaged, or the settings of OpenID Connect are wrong.
    pub fn load(config: &Config, environment: Environment, tls: Arc<NodeTls>) -> anyhow::Result<SecurityParts> {
        let (seal_mode, plain_text) = match config.security.mode {
            TlsMode::Off | TlsMode::Prefer => (SealMode::Prefer, PlainText::Allowed),
            TlsMode::Require => (SealMode::Require, PlainText::Refused),
        };
        let (path, wall) = (config.data_dir.join(SecurityFile::NAME), Arc::clone(&environment.wall));
        let file = SecurityFile::read(&path)?.unwrap_or_else(|| SecurityFile::new(wall.now()));
        let file = file.started_in(config.security.mode, wall.now());
        let keys = file.state.gossip_keys.clone();
        let seal = Seal::new(config.name.clone(), &config.cluster_name, seal_mode, keys, Arc::new(move || wall.now()));
        let audit_file = &config.security.audit_file;
        let audit = AuditLog::open(audit_file, config.name.clone(), environment.clone());
        Ok(SecurityParts {
            store: SecurityStore::new(path, file, Arc::clone(&seal), environment.clone()),
            region_keys: RegionKeyStore::open(config.data_dir.join(RegionKeys::FILE), environment.clone())?,
            audit: audit.with_context(|| format!("cannot open the audit log {} (audit_file)", audit_file.display()))?,
            passwords: Passwords::new(environment.clone()),
            #[cfg(feature = "http")]
            oidc: config.security.oidc.clone().map(Verifier::new).transpose().map_err(anyhow::Error::msg)?,
            tls,
            seal,
            environment,
            plain_text,
        })
    }

    /// Reads the files that [`SecurityParts::load`] reads, and changes nothing. Blocks on the disk.
    ///
    /// # Errors
    /// As for [`SecurityParts::load`].
    pub fn check(config: &Config) -> anyhow::Result<()> {
        SecurityFile::read(&config.data_dir.join(SecurityFile::NAME))?;
        RegionKeys::read(&config.data_dir.join(RegionKeys::FILE))?;
        #[cfg(feature = "http")]
        config.security.oidc.clone().map(Verifier::new).transpose().map_err(anyhow::Error::msg)?;
        Ok(())
    }

    /// Whether a node has run with TLS on this data directory.
    pub fn exist_in(data_dir: &Path) -> bool {
        data_dir.join(SecurityFile::NAME).exists()
    }

    pub fn seal(&self) -> &Arc<Seal> {
        &self.seal
    }

    /// The network over which the node reaches its peers.
    pub fn network(&self, below: Arc<dyn Network>) -> Arc<dyn Network> {
        self.tls.network(below, self.plain_text)
    }
}
