//! OpenID Connect: a JWT of the configured issuer logs its user in.
//!
//! A token passes these steps: `token.rs` takes it apart → `keys.rs` finds the issuer's key and checks the signature →
//! `claims.rs` checks issuer, audience, type and times → `names.rs` names the user and the roles.
//! `source.rs` reads the keys, over HTTP with `fetch.rs`.
//!
//! A token can only choose among the configured algorithms and the issuer's keys. Keys and URLs in its header are
//! ignored. Only one task fetches keys, so a flood of tokens causes no extra requests to the issuer.

mod claims;
mod fetch;
mod keys;
mod names;
mod source;
#[cfg(test)]
mod tests;
mod token;

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use jsonwebtoken::{Algorithm, AlgorithmFamily};
use starling_core::wall::WallTime;
use starling_proto::login::{Denied, DeniedKind};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use self::claims::VerifiedClaims;
use self::keys::KeySet;
use self::source::Source;
use self::token::{MAX_TOKEN_BYTES, Rejection, Token};
use crate::config::Oidc;
use crate::runtime::log_throttle::LogThrottle;
use crate::support::security::caller::{OidcCredential, Principal};

/// A key that the issuer has withdrawn works for up to this long.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The minimum time between two fetches, and the delay after a failed fetch. Meanwhile an unknown key is refused at
/// once.
const REFRESH_PAUSE: Duration = Duration::from_secs(5);
/// The timeout for discovery and for fetching the keys together.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A login with an unknown key waits this long for a fetch. Then the client is told to try again.
const LOGIN_PATIENCE: Duration = Duration::from_secs(2);
/// The minimum time between two log lines about ignored roles.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub struct Verifier {
    config: Oidc,
    algorithms: Vec<Algorithm>,
    source: Source,
    known: watch::Sender<Known>,
    /// A token has named an unknown key.
    wanted: Notify,
    ignored_roles_log: LogThrottle,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OidcUser {
    pub name: Principal,
    pub credential: Arc<OidcCredential>,
    /// Includes the leeway for clocks.
    pub expires: WallTime,
}

#[derive(Clone, Default)]
struct Known {
    /// The last good keys.
    keys: Option<Arc<KeySet>>,
    /// When the last fetch ended, successfully or not.
    fetched: Option<Instant>,
    /// Why the last fetch failed.
    failure: Option<Arc<str>>,
}

impl Verifier {
    /// Reads the files that the settings name. Does not contact the issuer.
    ///
    /// # Errors
    /// A message that names the wrong setting.
    pub fn new(config: Oidc) -> Result<Arc<Verifier>, String> {
        let algorithms = config.algorithms.iter().map(|name| asymmetric(name)).collect::<Result<Vec<_>, _>>()?;
        if algorithms.is_empty() {
            return Err("oidc_algorithms is empty: name those of the issuer, such as RS256".to_owned());
        }
        let source = Source::new(&config).map_err(|error| format!("{error:#}"))?;
        let keys = source.read_at_start().map_err(|error| format!("{error:#}"))?.map(Arc::new);
        let known = watch::Sender::new(Known { keys, ..Known::default() });
        Ok(Arc::new(Verifier {
            config,
            algorithms,
            source,
            known,
            wanted: Notify::new(),
            ignored_roles_log: LogThrottle::new(LOG_INTERVAL),
        }))
    }

    /// Why the last fetch has failed, and what follows from that. None if it has not failed.
    pub fn fetch_failure(&self) -> Option<String> {
        let Known { keys, failure, .. } = &*self.known.borrow();
        let effect = if keys.is_some() { "it keeps using the earlier ones" } else { "it refuses the issuer's tokens" };
        Some(format!("it cannot read the keys of the OpenID issuer, so {effect}: {}", failure.as_ref()?))
    }

    /// Fetches the keys at once, then regularly and on demand, until it is dropped.
    pub async fn keep_keys_fresh(self: Arc<Self>) {
        names::warn_of_shared_users(&self.config);
        self.known.borrow().keys.iter().for_each(|keys| keys.log_unusable());
        let mut was_failing = false;
        loop {
            let failure = self.refresh().await.err().map(|error| format!("{error:#}"));
            match &failure {
                Some(error) if !was_failing => {
                    tracing::warn!(error, "cannot read the keys of the OpenID issuer; those read before stay in use");
                }
                None if was_failing => tracing::info!("the keys of the OpenID issuer can be read again"),
                Some(_) | None => {}
            }
            was_failing = failure.is_some();
            sleep(REFRESH_PAUSE).await;
            if !was_failing {
                let _elapsed = timeout(REFRESH_INTERVAL - REFRESH_PAUSE, self.wanted.notified()).await;
            }
        }
    }

    /// # Errors
    /// `Unauthenticated` with the reason, which quotes at most the subject. `NotReady` while the keys are missing.
    pub(super) async fn verify(&self, jwt: &str, now: WallTime) -> Result<OidcUser, Denied> {
        let user = self.identify(jwt).await.and_then(|identity| identity.user_at(now));
        user.map_err(|rejection| {
            let kind = if rejection == Rejection::NoKeys { DeniedKind::NotReady } else { DeniedKind::Unauthenticated };
            Denied { kind, message: rejection.to_string() }
        })
    }

    async fn identify(&self, jwt: &str) -> Result<VerifiedClaims, Rejection> {
        if jwt.len() > MAX_TOKEN_BYTES {
            return Err(Rejection::TooLong);
        }
        let hash = digest(&SHA256, jwt.as_bytes());
        let keys = self.known.borrow().keys.clone();
        if let Some(identity) = keys.and_then(|keys| keys.recall(hash.as_ref())) {
            return Ok(identity);
        }
        let token = Token::parse(jwt, &self.algorithms)?;
        let keys = self.keys_for(&token).await?;
        let identity = VerifiedClaims::of(token.media_type.as_deref(), &keys.verify(&token)?, &self.config)?;
        let OidcCredential { subject, warnings, .. } = &*identity.user.credential;
        if !warnings.is_empty() && self.ignored_roles_log.admit(Instant::now().into_std()).is_some() {
            tracing::info!(subject, reasons = warnings.join("; "), "roles of a token are missing or ignored");
        }
        keys.remember(hash.as_ref(), identity.clone());
        Ok(identity)
    }

    /// The current keys. Fetches them first if the token's key is missing and a fetch is due.
    async fn keys_for(&self, token: &Token<'_>) -> Result<Arc<KeySet>, Rejection> {
        let mut changes = self.known.subscribe();
        let Known { keys, fetched, .. } = changes.borrow_and_update().clone();
        if !keys.is_some_and(|keys| keys.has_key_of(token)) {
            self.wanted.notify_one();
            let is_due = fetched.is_none_or(|fetched| fetched.elapsed() >= REFRESH_PAUSE);
            if is_due && timeout(LOGIN_PATIENCE, changes.changed()).await.is_err() {
                return Err(Rejection::NoKeys);
            }
        }
        changes.borrow().keys.clone().ok_or(Rejection::NoKeys)
    }

    async fn refresh(&self) -> anyhow::Result<()> {
        let read = timeout(FETCH_TIMEOUT, self.source.read()).await;
        let read = read.unwrap_or_else(|_elapsed| Err(anyhow::anyhow!("no answer within {FETCH_TIMEOUT:?}")));
        let mut outcome = Ok(());
        self.known.send_modify(|known| {
            known.fetched = Some(Instant::now());
            known.failure = read.as_ref().err().map(|error| format!("{error:#}").into());
            match read {
                // Keep the current set if the keys are unchanged, because it caches the tokens that it has verified.
                Ok(keys) if known.keys.as_ref().is_some_and(|present| present.has_same_keys(&keys)) => {}
                Ok(keys) => {
                    keys.log_unusable();
                    known.keys = Some(Arc::new(keys));
                }
                Err(error) => outcome = Err(error),
            }
        });
        outcome
    }
}

/// Accepts only asymmetric algorithms. With a symmetric algorithm, anybody who knows the issuer's public key could sign
/// tokens.
fn asymmetric(name: &str) -> Result<Algorithm, String> {
    name.parse().ok().filter(|algorithm: &Algorithm| algorithm.family() != AlgorithmFamily::Hmac).ok_or_else(|| {
        format!(
            "oidc_algorithms has `{name}`: choose from RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 and EdDSA"
        )
    })
}
