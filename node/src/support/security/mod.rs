//! Authentication and permissions. `docs/guide/security.md` describes them for operators.
//!
//! A request, in reading order: the server terminates TLS and reads the login → `authenticate.rs` turns the login into
//! a [`Caller`] (`passwords.rs`, `tokens.rs`, `oidc/`) → `authorize.rs` checks each call against the caller's current
//! permissions → `audit.rs` records refusals and administrative acts.
//! For DynamoDB's API, `signatures.rs` authenticates requests that are signed with an access key (`access_keys.rs`).
//!
//! Users, roles and the cluster's keys are one replicated state (`store.rs`). Any node takes a change (`changes.rs`), and the nodes
//! merge their states over mutual TLS (`sync.rs`). After a start or a pause, a node has to sync first (`catch_up.rs`). The
//! keys seal gossip and sign contexts (`contexts.rs`). `regions.rs` has what the links to other regions need.
//!
//! A node without TLS has a [`Security`] too, which lets everybody do everything.

mod access_keys;
mod audit;
mod authenticate;
mod authorize;
mod caller;
mod catch_up;
mod certificates;
mod changes;
mod contexts;
#[cfg(feature = "http")]
mod oidc;
mod parts;
mod passwords;
mod region_keys;
mod regions;
#[cfg(feature = "http")]
mod signatures;
mod store;
mod sync;
mod throttle;
mod tokens;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use starling_core::access::{Accounts, Permission, Rights};
use starling_core::name::RegionName;
use starling_gossip::seal::Rejection;
use starling_proto::access::{AccessError, ExportedAccounts, KeySummaries, LoginMethod};
use starling_proto::conditions::{Protection, SecurityConditions};
use starling_proto::network::Network;
use starling_security::{ClientTls, NodeTls};

use self::authorize::RefusalCounts;
pub use self::caller::Caller;
#[cfg(feature = "http")]
pub use self::caller::Origin;
use self::certificates::CertificateReloader;
pub use self::certificates::rfc3339;
pub use self::contexts::{ContextSigner, without_signature};
pub use self::parts::SecurityParts;
#[cfg(feature = "http")]
pub use self::signatures::SignedRequest;
use self::sync::SecuritySync;
use crate::cluster::Cluster;
use crate::config::TlsMode;

pub struct Security {
    cluster: Arc<Cluster>,
    /// None if TLS is off.
    tls_state: Option<TlsState>,
    below_tls: Arc<dyn Network>,
    /// The certificates that were last loaded for each link.
    region_tls: Mutex<BTreeMap<RegionName, ClientTls>>,
    all_rights: Arc<Rights>,
    signer: ContextSigner,
    refusals: RefusalCounts,
}

/// What a node with TLS has.
struct TlsState {
    parts: SecurityParts,
    sync: Arc<SecuritySync>,
    reloader: Arc<CertificateReloader>,
}

impl Security {
    /// `network` is the plain network, which TLS wraps.
    pub fn new(cluster: Arc<Cluster>, parts: Option<SecurityParts>, network: Arc<dyn Network>) -> Arc<Security> {
        let signer = ContextSigner::new(&cluster, parts.as_ref());
        let tls_state = parts.map(|parts| TlsState {
            sync: SecuritySync::new(cluster.clone(), &parts, Arc::clone(&network)),
            reloader: CertificateReloader::new(Arc::clone(&parts.tls), parts.environment.clone()),
            parts,
        });
        Arc::new(Security {
            cluster,
            tls_state,
            below_tls: network,
            region_tls: Mutex::default(),
            all_rights: Arc::new(Rights::all()),
            signer,
            refusals: RefusalCounts::default(),
        })
    }

    /// Starts the background work.
    pub fn start(self: &Arc<Self>) {
        let Some(TlsState { parts, sync, reloader }) = &self.tls_state else { return };
        let tasks = &self.cluster.tasks;
        tasks.spawn(Arc::clone(&parts.audit).write_until(tasks.stopping.clone()));
        tasks.spawn_until_stopped(Arc::clone(reloader).run(Arc::clone(&self.cluster)));
        tasks.spawn_until_stopped(Arc::clone(self).reload_region_certificates());
        tasks.spawn_until_stopped(Arc::clone(sync).run());
        tasks.spawn_until_stopped(Arc::clone(&parts.passwords).forget_wrong_passwords());
        #[cfg(feature = "http")]
        if let Some(oidc) = &parts.oidc {
            tasks.spawn_until_stopped(Arc::clone(oidc).keep_keys_fresh());
        }
    }

    pub fn mode(&self) -> TlsMode {
        if self.tls_state.is_some() { self.cluster.config.security.mode } else { TlsMode::Off }
    }

    pub fn tls(&self) -> Option<&Arc<NodeTls>> {
        self.tls_state.as_ref().map(|tls_state| &tls_state.parts.tls)
    }

    #[cfg(feature = "http")]
    pub fn oidc_fetch_failure(&self) -> Option<String> {
        self.tls_state.as_ref()?.parts.oidc.as_ref()?.fetch_failure()
    }

    pub fn conditions(&self) -> SecurityConditions {
        let protection = match self.mode() {
            TlsMode::Off if self.cluster.config.exposed_address().is_some() => Protection::Exposed,
            TlsMode::Off => Protection::Loopback,
            TlsMode::Prefer => Protection::Prefer,
            TlsMode::Require => Protection::Require,
        };
        let Some(TlsState { parts, reloader, .. }) = &self.tls_state else {
            return SecurityConditions { protection, ..SecurityConditions::default() };
        };
        SecurityConditions {
            protection,
            certificate_expires: Some(parts.tls.expires()),
            has_failed_reload: reloader.error().is_some(),
            has_incomplete_accounts: !parts.store.current().is_complete,
        }
    }

    /// Why the current certificate files cannot be used.
    pub fn reload_error(&self) -> Option<Arc<String>> {
        self.tls_state.as_ref()?.reloader.error()
    }

    /// Whether this node knows every acknowledged change of users and roles, and so serves users.
    pub fn is_caught_up(&self) -> bool {
        self.tls_state.as_ref().is_none_or(|tls_state| tls_state.sync.is_caught_up())
    }

    pub fn signer(&self) -> ContextSigner {
        self.signer.clone()
    }

    /// # Errors
    /// TLS is off.
    pub fn accounts(&self) -> Result<Accounts<Permission>, AccessError> {
        Ok(self.tls_state()?.parts.store.current().state.access.accounts())
    }

    /// The caller needs the permission `admin`.
    ///
    /// # Errors
    /// TLS is off, the caller uses plain text, or this node may have missed changes of users.
    pub async fn export_accounts(&self, caller: &Caller) -> Result<ExportedAccounts, AccessError> {
        let tls_state = self.tls_state()?;
        // With `tls = "prefer"`, a node also serves callers that have not authenticated.
        if caller.method() == LoginMethod::None {
            return Err(AccessError::Invalid(
                "password hashes are sent only over TLS: log in as an administrator".to_owned(),
            ));
        }
        if !tls_state.sync.wait_until_caught_up().await {
            let behind = "this node has synced users and roles with too few members: start those that are down";
            return Err(AccessError::Unavailable(behind.to_owned()));
        }
        let access = &tls_state.parts.store.current().state.access;
        let accounts = access.accounts();
        let hashes = accounts
            .users
            .iter()
            .filter_map(|user| Some((user.name.clone(), access.password_hash(&user.name)?.clone())));
        let hashes = hashes.collect();
        Ok((accounts, hashes))
    }

    /// # Errors
    /// TLS is off.
    pub fn keyrings(&self) -> Result<KeySummaries, AccessError> {
        let state = &self.tls_state()?.parts.store.current().state;
        Ok(KeySummaries { gossip: state.gossip_keys.summary(), contexts: state.context_keys.summary() })
    }

    /// Refused connections, logins and calls since the start, by reason.
    pub fn refusals(&self) -> BTreeMap<&'static str, u64> {
        self.refusals.snapshot()
    }

    /// Dropped gossip datagrams since the start, by reason.
    pub fn gossip_rejections(&self) -> BTreeMap<&'static str, u64> {
        let none = || Rejection::ALL.map(|reason| (reason.as_str(), 0)).into();
        self.tls_state.as_ref().map_or_else(none, |tls_state| tls_state.parts.seal.rejections())
    }

    fn tls_state(&self) -> Result<&TlsState, AccessError> {
        let open = "this node runs without TLS, so it has no users, roles or keys: docs/guide/security.md says how to turn it on";
        self.tls_state.as_ref().ok_or_else(|| AccessError::Invalid(open.to_owned()))
    }
}
