//! The context keys of other regions: in memory, and in `region-keys.json` of the data directory.
//!
//! The keys are stored because clients bring a region's contexts when that region is down. A node that restarts during
//! the outage cannot fetch the keys again.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use starling_core::ids::ClusterId;
use starling_core::keyring::{Generation, Keyring, MAX_KEYS, SecretKey};
use starling_core::name::BucketName;
use starling_core::region::Mesh;
use starling_security::write_secret;

use crate::runtime::environment::Environment;

const FORMAT: u32 = 1;
/// The most regions whose keys are kept. A further region replaces the oldest region that is no longer linked.
const MAX_KEPT_REGIONS: usize = 16;
/// How long a link waits for the disk. The write then continues in the background.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionKeys {
    format: u32,
    /// In the order of the first contact.
    regions: Vec<KeysOfRegion>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysOfRegion {
    pub origin: ClusterId,
    /// This cluster's own context key at the last contact. An unlinked region can no longer retire its keys here, so they
    /// are retired together with this generation.
    pub own_generation: Generation,
    pub keys: Vec<(Generation, SecretKey)>,
}

pub struct RegionKeyStore {
    path: PathBuf,
    current: ArcSwap<RegionKeys>,
    /// What is on disk. The lock is held until a write has ended, even if the write's caller has given up.
    stored: Arc<tokio::sync::Mutex<Arc<RegionKeys>>>,
    has_warned: AtomicBool,
    environment: Environment,
}

impl RegionKeys {
    pub const FILE: &str = "region-keys.json";
    const EMPTY: RegionKeys = RegionKeys { format: FORMAT, regions: Vec::new() };

    /// Empty if there is no file.
    pub fn read(path: &Path) -> anyhow::Result<RegionKeys> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(RegionKeys::EMPTY),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let next = "move it away, and the node fetches the keys from the linked regions";
        RegionKeys::decode(&bytes).map_err(|what| anyhow::anyhow!("{} {what}: {next}", path.display()))
    }

    /// The keys that may have signed a context of this bucket. `own` is this cluster's keyring for contexts.
    pub fn for_bucket(&self, bucket: &BucketName, mesh: &Mesh, own: &Keyring) -> Vec<&(Generation, SecretKey)> {
        let is_trusted = |region: &&KeysOfRegion| {
            mesh.shared_with(region.origin).is_some_and(|shared| shared.include(bucket))
                && (mesh.link_to(region.origin).is_some() || own.key(region.own_generation).is_some())
        };
        self.regions.iter().filter(is_trusted).flat_map(|region| &region.keys).collect()
    }

    /// The error leaves out serde's text, which may quote a key.
    fn decode(bytes: &[u8]) -> Result<RegionKeys, String> {
        #[derive(Deserialize)]
        struct Header {
            format: u32,
        }
        let damaged = |error: serde_json::Error| format!("is damaged in line {}", error.line());
        let Header { format } = serde_json::from_slice(bytes).map_err(damaged)?;
        if format != FORMAT {
            return Err(format!("has format {format}, which this build does not know"));
        }
        serde_json::from_slice(bytes).map_err(damaged)
    }

    fn with(&self, mut new: KeysOfRegion, mesh: &Mesh) -> RegionKeys {
        if new.keys.is_empty() {
            return self.clone();
        }
        new.keys.truncate(MAX_KEYS);
        let mut regions = self.regions.clone();
        match regions.iter_mut().find(|region| region.origin == new.origin) {
            Some(known) => *known = new,
            None => regions.push(new),
        }
        if regions.len() > MAX_KEPT_REGIONS {
            let unlinked = regions.iter().position(|region| mesh.link_to(region.origin).is_none());
            regions.remove(unlinked.unwrap_or(0));
        }
        RegionKeys { format: FORMAT, regions }
    }
}

impl RegionKeyStore {
    /// Blocks on the disk.
    pub fn open(path: PathBuf, environment: Environment) -> anyhow::Result<Arc<RegionKeyStore>> {
        let keys = Arc::new(RegionKeys::read(&path)?);
        let (current, stored) = (ArcSwap::new(Arc::clone(&keys)), Arc::new(tokio::sync::Mutex::new(keys)));
        Ok(Arc::new(RegionKeyStore { path, current, stored, has_warned: AtomicBool::new(false), environment }))
    }

    pub fn current(&self) -> Arc<RegionKeys> {
        self.current.load_full()
    }

    /// The keys take effect before they are stored. A failure is logged once, not at each attempt.
    pub async fn trust(&self, region: KeysOfRegion, mesh: &Mesh) {
        self.current.rcu(|known| Arc::new(known.with(region.clone(), mesh)));
        let stored = tokio::time::timeout(WRITE_TIMEOUT, self.persist()).await;
        let failure = stored.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())).err();
        let has_warned = self.has_warned.swap(failure.is_some(), Ordering::Relaxed);
        if let (Some(error), false) = (failure, has_warned) {
            tracing::warn!(%error, path = %self.path.display(), "cannot store the context keys of other regions");
        }
    }

    async fn persist(&self) -> io::Result<()> {
        let mut stored = Arc::clone(&self.stored).lock_owned().await;
        let (current, path) = (self.current(), self.path.clone());
        if *stored == current {
            return Ok(());
        }
        let write = move || -> io::Result<()> {
            write_secret(&path, &serde_json::to_vec(&*current)?)?;
            *stored = current;
            Ok(())
        };
        self.environment.block(write).await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use starling_core::region::{LinkRequest, Patterns, RegionId};
    use starling_core::ring::Epoch;
    use starling_core::wall::WallTime;

    use super::*;

    const LINKED: u64 = 9;

    fn region(origin: u64, generations: &[u8]) -> KeysOfRegion {
        let keys = generations.iter().map(|&number| (Generation(number.into()), SecretKey([number; 32]))).collect();
        KeysOfRegion { origin: ClusterId(origin), own_generation: Generation::FIRST, keys }
    }

    fn mesh() -> Mesh {
        let (name, buckets) = ("us".parse().unwrap(), Patterns(["carts*".parse().unwrap()].into()));
        let request = LinkRequest { name, addresses: vec!["us:7401".to_owned()], buckets, rate: None };
        let id = RegionId { origin: ClusterId(LINKED), cluster: ClusterId(LINKED) };
        Mesh::default().linked(request, id, Epoch(1), &Default::default()).unwrap()
    }

    fn known() -> RegionKeys {
        RegionKeys::EMPTY.with(region(LINKED, &[2, 3]), &mesh())
    }

    /// If this test fails, raise the format number, and keep reading the present format.
    #[test]
    fn format_1_is_frozen() {
        let text = include_str!("../../../tests/fixtures/region-keys-1.json");
        assert_eq!(RegionKeys::decode(text.as_bytes()), Ok(known()));
        assert_eq!(serde_json::to_string(&known()).unwrap(), text.trim_end());
    }

    #[test]
    fn errors_name_an_unknown_format_and_never_quote_the_file() {
        assert_eq!(RegionKeys::decode(br#"{"format": 1, "regions": "hush"}"#).unwrap_err(), "is damaged in line 1");
        assert!(RegionKeys::decode(br#"{"format": 2}"#).unwrap_err().starts_with("has format 2"));
    }

    #[test]
    fn new_keys_replace_the_old_keys_but_an_empty_list_does_not() {
        assert_eq!(known().with(region(LINKED, &[4]), &mesh()).regions, [region(LINKED, &[4])]);
        assert_eq!(known().with(region(LINKED, &[]), &mesh()), known());
    }

    #[test]
    fn the_keys_are_bounded_and_a_linked_region_is_never_dropped() {
        let all = (100..140).fold(known(), |all, origin| all.with(region(origin, &[1; 20]), &mesh())).regions;
        assert_eq!((all.len(), all[0].origin, all[1].keys.len()), (MAX_KEPT_REGIONS, ClusterId(LINKED), MAX_KEYS));
    }

    #[test]
    fn keys_count_only_for_shared_buckets_and_after_an_unlink_only_until_a_retirement() {
        let (known, mut own) = (known(), Keyring::new(SecretKey([0; 32]), WallTime(1)));
        let counts = |bucket: &str, own: &Keyring| {
            let meshes = [mesh(), mesh().without_links(), Mesh::default()];
            meshes.map(|mesh| known.for_bucket(&bucket.parse().unwrap(), &mesh, own).len())
        };
        assert_eq!((counts("carts", &own), counts("salaries", &own)), ([2, 2, 0], [0, 0, 0]));
        let next = own.add(SecretKey([1; 32]), WallTime(2));
        own.switch_to(next).unwrap();
        own.retire_older();
        assert_eq!(counts("carts", &own), [2, 0, 0]);
    }
}
