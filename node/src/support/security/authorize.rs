//! Checks each call against the current permissions of its caller, and records refusals.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use starling_core::access::{Need, Rights};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::region::{MAX_PATTERNS, Patterns};
use starling_proto::login::{Denied, DeniedKind};

use crate::config::TlsMode;
use crate::support::security::Security;
use crate::support::security::audit::{Outcome, Record};
use crate::support::security::caller::{Caller, Identity, Origin};

/// A connection is closed 30 to 60 s after its user has lost the permission for it.
const CONNECTION_GRACE: Duration = Duration::from_secs(30);

impl Security {
    /// `call` names the call in the audit log.
    ///
    /// # Errors
    /// [`Denied`]. The error depends only on the caller and the need.
    pub fn authorize(&self, caller: &Caller, need: &Need, call: &str) -> Result<(), Denied> {
        if self.tls_state.is_none() {
            return Ok(());
        }
        let verdict = self.present_rights(caller).and_then(|rights| match (caller.name(), need) {
            // Refuse anonymous callers, or an intruder could create a user while `tls = "prefer"` allows plain text.
            (None, Need::Admin) => Err(unauthenticated("users, roles and keys need a login over TLS")),
            _ if rights.allows(need) => Ok(()),
            (name, _) => Err(forbidden(name, need)),
        });
        self.audit_denial(caller, call, verdict)
    }

    /// Admits another region to these buckets.
    ///
    /// # Errors
    /// [`Denied`]. Only a caller who may replicate some bucket learns the patterns from the error.
    pub fn authorize_replication(&self, caller: &Caller, buckets: &Patterns) -> Result<(), Denied> {
        let verdict = self.present_rights(caller).and_then(|rights| {
            if rights.may_replicate(buckets) {
                return Ok(());
            }
            let needed = if rights.may_replicate(&Patterns::default()) {
                let grants = buckets.0.iter().take(MAX_PATTERNS).map(|pattern| format!("`replicate:{pattern}`"));
                Vec::from_iter(grants).join(", ")
            } else {
                "`replicate:BUCKET`".to_owned()
            };
            let what = format!("replicate the linked buckets: grant {needed} with `starling role set`");
            Err(forbidden(caller.name(), what))
        });
        self.audit_denial(caller, "replicate", verdict)
    }

    /// Admits only nodes. While the cluster accepts plain text, any caller without TLS counts as a node.
    ///
    /// # Errors
    /// [`Denied`]
    pub fn authorize_peer(&self, caller: &Caller, call: &str) -> Result<(), Denied> {
        match caller.identity() {
            Identity::Anonymous if self.mode() != TlsMode::Require => Ok(()),
            Identity::Anonymous | Identity::Node(_) | Identity::User { .. } => {
                self.authorize_certified_node(caller, call)
            }
        }
    }

    /// Admits only the holder of a node's certificate.
    ///
    /// # Errors
    /// [`Denied`]
    pub fn authorize_certified_node(&self, caller: &Caller, call: &str) -> Result<(), Denied> {
        match caller.identity() {
            Identity::Node(_) => Ok(()),
            Identity::Anonymous | Identity::User { .. } => {
                self.audit_denial(caller, call, Err(forbidden(caller.name(), "act as a node")))
            }
        }
    }

    /// The caller's permissions, for filtering listings.
    pub fn rights(&self, caller: &Caller) -> Arc<Rights> {
        self.present_rights(caller).unwrap_or_default()
    }

    /// Whether an answer may tell what a key of the bucket holds. No refusal is recorded.
    pub fn may_read(&self, caller: &Caller, bucket: &BucketName) -> bool {
        self.tls_state.is_none() || self.rights(caller).allows(&Need::Read(bucket.clone()))
    }

    /// Returns when a user has lacked the permission for a while. Until then, each refused call explains the reason.
    /// Afterwards the server closes the connection, so that removed users cannot use up the node's connection limits.
    pub async fn wait_until_revoked(&self, caller: &Caller, need: &Need) {
        if !matches!(caller.identity(), Identity::User { .. }) {
            return std::future::pending().await;
        }
        let lacks = || match self.present_rights(caller) {
            Ok(rights) => !rights.allows(need),
            Err(denied) => !denied.kind.is_temporary(),
        };
        loop {
            let has_lacked = lacks();
            tokio::time::sleep(CONNECTION_GRACE).await;
            if has_lacked && lacks() {
                return;
            }
        }
    }

    /// Called after a write has failed. Records a refusal if the write's context was the reason.
    pub fn audit_context(&self, caller: &Caller, key: &ObjectKey, context: Option<&Bytes>) {
        if let Some(Err(untrusted)) = context.map(|context| self.signer().check(key, context)) {
            self.refuse_call(caller, &format!("write `{}`", key.bucket()), &untrusted.to_string());
        }
    }

    /// Records a connection that ended before its login.
    pub fn refuse_connection(&self, from: impl Into<Origin>, reason: &str) {
        self.refuse(Reason::Connection, &Record::of(&self.anonymous(from), "connect", Outcome::Refused(reason)));
    }

    /// Records a call that was refused because of its arguments.
    pub fn refuse_call(&self, caller: &Caller, call: &str, reason: &str) {
        self.refuse(Reason::Forbidden, &Record::of(caller, call, Outcome::Refused(reason)));
    }

    /// Records an administrative act.
    pub fn audit(&self, caller: &Caller, act: &str, outcome: Result<(), String>) {
        if let Some(tls_state) = &self.tls_state {
            let outcome = outcome.as_ref().map_or_else(|reason| Outcome::Failed(reason), |()| Outcome::Ok);
            tls_state.parts.audit.record(&Record::of(caller, act, outcome));
        }
    }

    pub(super) fn present_rights(&self, caller: &Caller) -> Result<Arc<Rights>, Denied> {
        match (&self.tls_state, caller.identity()) {
            (Some(_), Identity::Anonymous) if self.mode() == TlsMode::Require => {
                Err(unauthenticated("this node requires TLS and a login"))
            }
            (None, _) | (_, Identity::Anonymous | Identity::Node(_)) => Ok(Arc::clone(&self.all_rights)),
            // Nothing can change the permissions of root, so root can repair a cluster that has no majority.
            (Some(tls_state), Identity::User { name, .. }) if !name.is_root() && !tls_state.sync.is_caught_up() => {
                Err(not_ready())
            }
            (Some(tls_state), Identity::User { name, .. }) => {
                let store = &tls_state.parts.store;
                let ended = || unauthenticated(format!("the login of {name} has expired or was revoked"));
                caller.user_rights(&store.current(), store.now()).ok_or_else(ended)
            }
        }
    }

    fn audit_denial(&self, caller: &Caller, call: &str, verdict: Result<(), Denied>) -> Result<(), Denied> {
        verdict.inspect_err(|denied| {
            self.refuse(denied.kind.into(), &Record::of(caller, call, Outcome::Refused(&denied.message)));
        })
    }

    pub(super) fn refuse(&self, reason: Reason, record: &Record<'_>) {
        if let Some(tls_state) = &self.tls_state {
            self.refusals.0[reason as usize].fetch_add(1, Ordering::Relaxed);
            tls_state.parts.audit.record(record);
        }
    }
}

pub(super) fn unauthenticated(reason: impl Display) -> Denied {
    Denied { kind: DeniedKind::Unauthenticated, message: format!("permission denied: {reason}") }
}

pub(super) fn not_ready() -> Denied {
    let message = "this node serves only root until it has synced users and roles with enough members: start those that are down, or \
                   make a cluster with `starling cluster init`";
    Denied { kind: DeniedKind::NotReady, message: message.to_owned() }
}

fn forbidden(name: Option<&str>, what: impl Display) -> Denied {
    let message = format!("permission denied: {} may not {what}", name.unwrap_or("a caller without a login"));
    Denied { kind: DeniedKind::Forbidden, message }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Reason {
    Connection,
    Unauthenticated,
    Forbidden,
    Throttled,
    NotReady,
}

/// In the order of [`Reason`].
const REASONS: [&str; 5] = ["connection", "unauthenticated", "forbidden", "throttled", "not_ready"];

impl From<DeniedKind> for Reason {
    fn from(kind: DeniedKind) -> Reason {
        match kind {
            DeniedKind::Unauthenticated => Reason::Unauthenticated,
            DeniedKind::Forbidden => Reason::Forbidden,
            DeniedKind::Throttled => Reason::Throttled,
            DeniedKind::NotReady => Reason::NotReady,
        }
    }
}

#[derive(Default)]
pub(super) struct RefusalCounts([AtomicU64; REASONS.len()]);

impl RefusalCounts {
    pub fn snapshot(&self) -> BTreeMap<&'static str, u64> {
        REASONS.into_iter().zip(self.0.iter().map(|count| count.load(Ordering::Relaxed))).collect()
    }
}
