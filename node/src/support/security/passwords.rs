//! Hashes and verifies passwords with Argon2id, without letting guesses exhaust the node's CPU and memory.
//!
//! One hash is computed at a time. A correct password is cached, because HTTP sends it with each request. An attempt
//! counts against the rate limit of its address before it is hashed, and is refunded if the password was correct. While
//! an address, or a user at an address, is throttled, even a cached password is refused from that address. Otherwise
//! guesses could be tried against the cache at full speed.
//!
//! Repeating a wrong password is not a new guess, so it is neither counted nor hashed again. Otherwise one client with
//! an old password would lock out all other clients at its address. Passwords are cached only in memory, as an HMAC
//! under a random key of this process.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use argon2::{Argon2, PasswordHash};
use aws_lc_rs::hmac;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use starling_core::codec;
use starling_core::name::UserName;
use starling_core::secret::Secret;
use starling_proto::access::AccessError;
use starling_proto::login::{Denied, DeniedKind};
use tokio::sync::Semaphore;

use crate::runtime::environment::Environment;
use crate::runtime::lock;
use crate::support::security::throttle::Throttle;

const PASSWORD_BYTES: std::ops::RangeInclusive<usize> = 8..=1024;
/// The algorithm and the cost of the hashes that nodes make. If they ever change, hashes of this kind must stay acceptable,
/// because backups contain them.
const HASH_PREFIX: &str = "$argon2id$v=19$m=19456,t=2,p=1$";
const HASH_OUTPUT_BYTES: usize = 32;
/// The most passwords that wait to be verified. Further attempts are throttled.
const MAX_WAITING: usize = 32;
/// The most correct passwords that are cached, and the most wrong ones. A cache that reaches the limit is cleared.
const MAX_REMEMBERED: usize = 16_384;
/// A wrong password often resembles the correct one, so it leaves the cache after this time. It then counts as a new
/// guess.
const REMEMBER_WRONG_FOR: Duration = Duration::from_secs(300);
const FORGET_INTERVAL: Duration = Duration::from_secs(10);

/// An IPv4 address, or an IPv6 /64 network, because a single host often has a whole /64.
type Source = Option<IpAddr>;
/// A keyed hash of a user, a password and the stored hash.
type Fingerprint = Vec<u8>;
type Verification = Shared<BoxFuture<'static, bool>>;

pub struct Passwords {
    environment: Environment,
    fingerprint_key: hmac::Key,
    hashing: Arc<tokio::sync::Mutex<()>>,
    waiting: Arc<Semaphore>,
    attempts: Mutex<Attempts>,
}

struct Attempts {
    of_user: Throttle<(Source, UserName)>,
    of_source: Throttle<Source>,
    /// The verifications that are running or have succeeded. Connections that log in at once with the same password
    /// share one verification.
    verifications: HashMap<Fingerprint, Verification>,
    /// When each wrong password was hashed. The source is part of the key, so that a fast answer does not tell a
    /// guesser which passwords other sources have tried.
    wrong: HashMap<(Source, Fingerprint), Instant>,
}

impl Passwords {
    pub fn new(environment: Environment) -> Arc<Passwords> {
        let attempts = Attempts {
            of_user: Throttle::new(5, Duration::from_secs(1)),
            of_source: Throttle::new(20, Duration::from_millis(200)),
            verifications: HashMap::new(),
            wrong: HashMap::new(),
        };
        Arc::new(Passwords {
            environment,
            fingerprint_key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            hashing: Arc::default(),
            waiting: Arc::new(Semaphore::new(MAX_WAITING)),
            attempts: Mutex::new(attempts),
        })
    }

    /// The hash of a new password.
    pub async fn hash(&self, password: Secret) -> Result<Secret, AccessError> {
        if !PASSWORD_BYTES.contains(&password.expose().len()) {
            let (least, most) = PASSWORD_BYTES.into_inner();
            return Err(AccessError::Invalid(format!("a password needs {least} to {most} bytes")));
        }
        let hash = self.run_exclusively(move || hash_of(&password)).await.flatten();
        hash.ok_or_else(|| AccessError::Unavailable("cannot hash the password".to_owned()))
    }

    /// Whether the password matches the hash. The check takes equally long without a hash, so its duration does not
    /// show which users have a password.
    ///
    /// # Errors
    /// [`DeniedKind::Throttled`]
    pub async fn verify(
        self: &Arc<Self>,
        user: &UserName,
        password: &Secret,
        hash: Option<&Secret>,
        from: Option<IpAddr>,
    ) -> Result<bool, Denied> {
        let message = "too many wrong passwords: try again in a second";
        let throttled = || Denied { kind: DeniedKind::Throttled, message: message.to_owned() };
        Ok(self.verification((source_of(from), user.clone()), password, hash).ok_or_else(throttled)?.await)
    }

    /// Runs until it is dropped.
    pub async fn forget_wrong_passwords(self: Arc<Self>) {
        loop {
            tokio::time::sleep(FORGET_INTERVAL).await;
            lock(&self.attempts).forget_wrong(Instant::now());
        }
    }

    /// None if the attempt is throttled.
    fn verification(
        self: &Arc<Self>,
        guesser: (Source, UserName),
        password: &Secret,
        hash: Option<&Secret>,
    ) -> Option<Verification> {
        let fingerprint =
            hmac::sign(&self.fingerprint_key, &codec::encode(&(&guesser.1, password, hash))).as_ref().to_vec();
        let (mut attempts, now) = (lock(&self.attempts), Instant::now());
        if attempts.of_user.is_exhausted(&guesser, now) || attempts.of_source.is_exhausted(&guesser.0, now) {
            return None;
        }
        if attempts.wrong.contains_key(&(guesser.0, fingerprint.clone())) {
            return Some(std::future::ready(false).boxed().shared());
        }
        if let Some(known) = attempts.verifications.get(&fingerprint) {
            return Some(known.clone());
        }
        // Guessers can fill the table with made-up users. Then only the limit for each address applies.
        let is_full = attempts.of_user.is_full();
        if !((attempts.of_user.take(guesser.clone(), now) || is_full) && attempts.of_source.take(guesser.0, now)) {
            return None;
        }
        let waiting = Arc::clone(&self.waiting).try_acquire_owned().ok()?;
        let (passwords, password, hash, key) = (Arc::clone(self), password.clone(), hash.cloned(), fingerprint.clone());
        // Verify in a separate task, so that the result is recorded even if the caller disconnects.
        let task = tokio::spawn(async move {
            let is_right = passwords.run_exclusively(move || matches(&password, hash.as_ref())).await;
            lock(&passwords.attempts).settle(&guesser, key, is_right);
            drop(waiting);
            is_right.unwrap_or(false)
        });
        if attempts.verifications.len() >= MAX_REMEMBERED {
            attempts.verifications.clear();
        }
        let verification = task.map(|is_right| is_right.unwrap_or(false)).boxed().shared();
        attempts.verifications.insert(fingerprint, verification.clone());
        Some(verification)
    }

    /// None if the work has panicked.
    async fn run_exclusively<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let turn = Arc::clone(&self.hashing).lock_owned().await;
        let done = self.environment.block(move || (work(), turn)).await;
        done.ok().map(|(outcome, _turn)| outcome)
    }
}

impl Attempts {
    /// `is_right` is none if the password could not be hashed.
    fn settle(&mut self, guesser: &(Source, UserName), fingerprint: Fingerprint, is_right: Option<bool>) {
        if is_right == Some(true) {
            self.of_user.give_back(guesser);
            self.of_source.give_back(&guesser.0);
            return;
        }
        self.verifications.remove(&fingerprint);
        if is_right == Some(false) {
            if self.wrong.len() >= MAX_REMEMBERED {
                self.wrong.clear();
            }
            self.wrong.insert((guesser.0, fingerprint), Instant::now());
        }
    }

    fn forget_wrong(&mut self, now: Instant) {
        self.wrong.retain(|_, hashed| now.saturating_duration_since(*hashed) < REMEMBER_WRONG_FOR);
    }
}

/// Accepts only a hash of the kind that nodes make. A higher cost would let each login exhaust the node's memory, and any other
/// cost would show in the duration of a login that the user exists. The error leaves the hash out.
pub fn check_hash(hash: &Secret) -> Result<(), AccessError> {
    let parsed = hash.expose().starts_with(HASH_PREFIX).then(|| PasswordHash::new(hash.expose()));
    if parsed.and_then(|parsed| parsed.ok()?.hash).is_some_and(|output| output.len() == HASH_OUTPUT_BYTES) {
        return Ok(());
    }
    let message = "the password hash is not of the kind that nodes make: add the user with a new password instead";
    Err(AccessError::Invalid(message.to_owned()))
}

fn hash_of(password: &Secret) -> Option<Secret> {
    let hash = Argon2::default().hash_password_with_salt(password.expose().as_bytes(), &rand::random::<[u8; 16]>());
    hash.ok().map(|hash| Secret::new(hash.to_string()))
}

fn matches(password: &Secret, hash: Option<&Secret>) -> bool {
    let Some(hash) = hash else {
        std::hint::black_box(hash_of(password));
        return false;
    };
    Argon2::default().verify_password(password.expose().as_bytes(), hash.expose()).is_ok()
}

fn source_of(from: Option<IpAddr>) -> Source {
    Some(match from?.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    })
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    fn from(address: &str) -> Option<IpAddr> {
        Some(address.parse().unwrap())
    }

    async fn with_password() -> (Arc<Passwords>, UserName, Secret, Secret) {
        let (passwords, password) = (Passwords::new(Environment::production()), Secret::new("correct horse"));
        let hash = passwords.hash(password.clone()).await.unwrap();
        assert!(hash.expose().starts_with("$argon2id$v=19$m=19456,t=2,p=1$"));
        (passwords, "alice".parse().unwrap(), password, hash)
    }

    #[test]
    fn only_a_complete_hash_with_the_usual_cost_is_accepted() {
        let hash = hash_of(&Secret::new("correct horse")).unwrap();
        assert_eq!(check_hash(&hash), Ok(()));
        let hash = hash.expose();
        for wrong in [
            hash.replace("m=19456", "m=4000000"),
            hash.replace("t=2", "t=1"),
            hash.replace("argon2id", "argon2d"),
            hash.rsplit_once('$').unwrap().0.to_owned(),
            format!("{hash}{}", "A".repeat(1000)),
            String::new(),
        ] {
            assert!(check_hash(&Secret::new(wrong.as_str())).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_hundred_logins_at_once_with_the_right_password_all_succeed() {
        let (passwords, alice, password, hash) = with_password().await;
        let logins = join_all((0..100).map(|_| passwords.verify(&alice, &password, Some(&hash), None))).await;
        assert!(logins.into_iter().all(|login| login == Ok(true)));
    }

    #[tokio::test]
    async fn guesses_throttle_even_a_remembered_password_but_only_at_their_address() {
        let (passwords, alice, password, hash) = with_password().await;
        let (guesser, other) = (from("2001:db8::1"), from("10.0.0.2"));
        assert_eq!(passwords.verify(&alice, &password, Some(&hash), guesser).await, Ok(true));
        let attempt =
            |password: &Secret, from| passwords.verification((source_of(from), alice.clone()), password, Some(&hash));
        let guesses: Vec<_> = (0..).map_while(|guess| attempt(&Secret::new(format!("{guess}")), guesser)).collect();
        assert!(attempt(&password, from("2001:db8::2")).is_none());
        assert!(attempt(&password, other).unwrap().await);
        assert!(!guesses.is_empty() && !join_all(guesses).await.contains(&true));
    }

    #[tokio::test]
    async fn a_repeated_wrong_password_is_counted_and_hashed_once_for_each_address_until_it_is_forgotten() {
        let (passwords, alice, password, hash) = with_password().await;
        let (old, proxy) = (Secret::new("the old password"), from("10.0.0.1"));
        let attempt = |from| passwords.verify(&alice, &old, Some(&hash), from);
        assert_eq!(attempt(proxy).await, Ok(false));

        // Nothing can be hashed meanwhile.
        let hashing = passwords.hashing.lock().await;
        assert!((0..1000).all(|_| attempt(proxy).now_or_never() == Some(Ok(false))));
        assert_eq!(attempt(from("10.0.0.2")).now_or_never(), None);
        drop(hashing);
        assert_eq!(passwords.verify(&alice, &password, Some(&hash), proxy).await, Ok(true));

        lock(&passwords.attempts).forget_wrong(Instant::now() + REMEMBER_WRONG_FOR);
        assert!(lock(&passwords.attempts).wrong.is_empty());
    }

    #[tokio::test]
    async fn a_wrong_password_works_as_soon_as_it_is_set() {
        let (passwords, alice, _, hash) = with_password().await;
        let next = Secret::new("battery staple");
        assert_eq!(passwords.verify(&alice, &next, Some(&hash), None).await, Ok(false));
        let hash = passwords.hash(next.clone()).await.unwrap();
        assert_eq!(passwords.verify(&alice, &next, Some(&hash), None).await, Ok(true));
    }

    #[tokio::test]
    async fn an_address_that_guesses_for_many_users_cannot_try_remembered_passwords() {
        let (passwords, alice, password, hash) = with_password().await;
        let guesser = from("10.0.0.1");
        assert_eq!(passwords.verify(&alice, &password, Some(&hash), guesser).await, Ok(true));
        let never_forgiven = Instant::now() + Duration::from_secs(3600);
        while lock(&passwords.attempts).of_source.take(source_of(guesser), never_forgiven) {}
        assert!(passwords.verify(&alice, &password, Some(&hash), guesser).await.is_err());
    }

    #[tokio::test]
    async fn a_table_full_of_made_up_users_does_not_keep_other_addresses_out() {
        let (passwords, alice, password, hash) = with_password().await;
        let (guesser, never_forgiven) = (source_of(from("10.0.0.1")), Instant::now() + Duration::from_secs(3600));
        let mut made_up = (0..).map(|number| format!("user{number}").parse().unwrap());
        while lock(&passwords.attempts).of_user.take((guesser, made_up.next().unwrap()), never_forgiven) {}
        assert!(lock(&passwords.attempts).of_user.is_full());
        assert_eq!(passwords.verify(&alice, &password, Some(&hash), from("10.0.0.2")).await, Ok(true));
    }

    #[tokio::test]
    async fn a_remembered_password_does_not_match_a_new_hash() {
        let (passwords, alice, password, hash) = with_password().await;
        assert_eq!(passwords.verify(&alice, &password, Some(&hash), None).await, Ok(true));
        let new = passwords.hash(Secret::new("battery staple")).await.unwrap();
        assert_eq!(passwords.verify(&alice, &password, Some(&new), None).await, Ok(false));
        assert_eq!(passwords.verify(&alice, &password, None, None).await, Ok(false));
    }
}
