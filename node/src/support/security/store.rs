//! Users, roles and keys as this node knows them: in memory, and in `security.json` of the data directory.
//!
//! They are kept outside of RocksDB, because a node needs the gossip key even if its store is reset. A node also has to
//! enforce a revocation even if its disk is full, so a change takes effect first, and is stored afterwards.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use anyhow::Context as _;
use arc_swap::ArcSwap;
use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use starling_core::access::Access;
use starling_core::codec;
use starling_core::ids::ClusterId;
use starling_core::keyring::{Keyring, SecretKey};
use starling_core::wall::WallTime;
use starling_gossip::seal::Seal;
use starling_proto::access::SecurityState;
use starling_security::write_secret;

use crate::config::TlsMode;
use crate::runtime::environment::Environment;
use crate::runtime::lock;
use crate::support::security::contexts::ContextKeys;

const FORMAT: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SecurityFile {
    format: u32,
    #[serde(flatten)]
    pub state: SecurityState,
    /// The cluster from which the node took the state before it was a member.
    pub learned_from: Option<ClusterId>,
    /// The node has caught up once, so the file holds every change that the node has confirmed.
    pub is_complete: bool,
    /// The node has run under `tls = "prefer"`, so clients may hold contexts without a signature.
    pub was_open: bool,
    pub required_since: Option<WallTime>,
}

impl SecurityFile {
    pub const NAME: &str = "security.json";

    /// The file of a new node. The node generates its own keys, which the cluster's keys replace later.
    pub fn new(now: WallTime) -> SecurityFile {
        let keys = || Keyring::new(SecretKey(rand::random()), now);
        let state = SecurityState { access: Access::default(), gossip_keys: keys(), context_keys: keys() };
        SecurityFile {
            format: FORMAT,
            state,
            learned_from: None,
            is_complete: false,
            was_open: false,
            required_since: None,
        }
    }

    /// None if there is no file.
    pub fn read(path: &Path) -> anyhow::Result<Option<SecurityFile>> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let next = "move it away, and the node fetches users and keys from its peers";
        SecurityFile::decode(&bytes).map(Some).map_err(|what| anyhow::anyhow!("{} {what}: {next}", path.display()))
    }

    /// The error leaves out serde's text, which may quote a key.
    fn decode(bytes: &[u8]) -> Result<SecurityFile, String> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        // serde cannot read maps with numbers as keys in a flattened field, so the state is read by itself.
        #[derive(Deserialize)]
        struct Notes {
            learned_from: Option<ClusterId>,
            is_complete: bool,
            was_open: bool,
            required_since: Option<WallTime>,
        }
        let damaged = |error: serde_json::Error| format!("is damaged in line {}", error.line());
        let Header { format } = serde_json::from_slice(bytes).map_err(damaged)?;
        if format != FORMAT {
            return Err(format!("has format {format}, which this build does not know"));
        }
        let state = serde_json::from_slice(bytes).map_err(damaged)?;
        let Notes { learned_from, is_complete, was_open, required_since } =
            serde_json::from_slice(bytes).map_err(damaged)?;
        Ok(SecurityFile { format, state, learned_from, is_complete, was_open, required_since })
    }

    pub fn started_in(self, mode: TlsMode, now: WallTime) -> SecurityFile {
        match mode {
            TlsMode::Off | TlsMode::Prefer => SecurityFile { was_open: true, required_since: None, ..self },
            TlsMode::Require => SecurityFile { required_since: self.required_since.or(Some(now)), ..self },
        }
    }
}

/// A snapshot of the file, and the values that are derived from it.
pub struct Current {
    file: SecurityFile,
    /// Grows with each change in this run.
    pub version: u64,
    /// The checksum of the replicated state.
    pub checksum: [u8; 32],
    pub context_keys: ContextKeys,
}

impl std::ops::Deref for Current {
    type Target = SecurityFile;

    fn deref(&self) -> &SecurityFile {
        &self.file
    }
}

impl Current {
    fn of(file: SecurityFile, version: u64) -> Arc<Current> {
        let (checksum, context_keys) = (sha256(&codec::encode(&file.state)), ContextKeys::of(&file.state.context_keys));
        Arc::new(Current { file, version, checksum, context_keys })
    }
}

pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

pub struct SecurityStore {
    path: PathBuf,
    current: ArcSwap<Current>,
    changing: Mutex<()>,
    /// The version that is on disk. The lock is held until a write has ended, even if the write's caller has given up.
    stored: Arc<tokio::sync::Mutex<u64>>,
    seal: Arc<Seal>,
    environment: Environment,
}

impl SecurityStore {
    pub fn new(path: PathBuf, file: SecurityFile, seal: Arc<Seal>, environment: Environment) -> Arc<SecurityStore> {
        let (current, changing, stored) = (ArcSwap::new(Current::of(file, 1)), Mutex::default(), Arc::default());
        Arc::new(SecurityStore { path, current, changing, stored, seal, environment })
    }

    pub fn current(&self) -> Arc<Current> {
        self.current.load_full()
    }

    /// Like [`SecurityStore::current`], but does not touch the reference count that all threads share.
    pub fn with_current<T>(&self, read: impl FnOnce(&Current) -> T) -> T {
        read(&self.current.load())
    }

    pub fn now(&self) -> WallTime {
        self.environment.wall.now()
    }

    /// The change takes effect at once. [`SecurityStore::persist`] makes it durable.
    pub fn update<T>(&self, change: impl FnOnce(&mut SecurityFile) -> T) -> T {
        let _changing = lock(&self.changing);
        let before = self.current();
        let mut file = before.file.clone();
        let outcome = change(&mut file);
        if file != before.file {
            self.seal.set_keys(file.state.gossip_keys.clone());
            self.current.store(Current::of(file, before.version + 1));
        }
        outcome
    }

    /// Returns when all changes so far are durable. The caller sets the timeout.
    pub async fn persist(&self) -> io::Result<()> {
        let mut stored = Arc::clone(&self.stored).lock_owned().await;
        let (current, path) = (self.current(), self.path.clone());
        if *stored == current.version {
            return Ok(());
        }
        let write = move || {
            write_secret(&path, &serde_json::to_vec(&current.file)?)?;
            *stored = current.version;
            Ok(())
        };
        self.environment.block(write).await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use starling_core::access::Need;

    use super::*;

    /// If this test fails, raise the format number, and keep reading the present format.
    #[test]
    fn format_1_is_frozen() {
        let text = include_str!("../../../tests/fixtures/security-1.json");
        let file = SecurityFile::decode(text.as_bytes()).unwrap();
        let rights = file.state.access.rights_of(&"alice".parse().unwrap()).unwrap();
        assert!(rights.allows(&Need::Read("carts".parse().unwrap())));
        assert!(!rights.allows(&Need::Write("carts".parse().unwrap())));
        assert_eq!(serde_json::to_string(&file).unwrap(), text.trim_end());
    }

    #[test]
    fn a_damaged_file_is_not_quoted_and_a_newer_one_is_named() {
        let damaged = SecurityFile::decode(br#"{"format": 1, "gossip_keys": "hush"}"#).unwrap_err();
        assert_eq!(damaged, "is damaged in line 1");
        assert!(SecurityFile::decode(br#"{"format": 2}"#).unwrap_err().starts_with("has format 2"));
    }

    #[test]
    fn a_restart_does_not_prolong_the_time_for_unsigned_contexts() {
        let file = SecurityFile::new(WallTime(1)).started_in(TlsMode::Prefer, WallTime(1));
        let file = file.started_in(TlsMode::Require, WallTime(2)).started_in(TlsMode::Require, WallTime(3));
        assert_eq!((file.was_open, file.required_since), (true, Some(WallTime(2))));
    }
}
