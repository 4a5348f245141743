//! Several local clusters as regions, and the process that runs their [relays](crate::Relay).
//!
//! The first region is the cluster in the directory itself, so commands find it as they find any local cluster.
//!
//! ```text
//! region-us/         the cluster of a further region
//! wan/regions.toml   the names, the ports and the round trip
//! wan/relay.toml     the relay process that was last started
//! wan/log            the output of that process
//! ```

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::name::RegionName;

use crate::background::{Background, load, store};
use crate::cluster::remove_folder;
use crate::error::{LocalError, failed_to};
use crate::lock::ClusterLock;
use crate::ports;
use crate::view::absolute;

/// The distance between the first ports of two regions. It leaves room for the HTTP ports of 21 nodes.
pub const REGION_PORT_STRIDE: u16 = 100;
/// A region's relay listens between the native ports and the HTTP ports of its nodes.
const RELAY_PORT_OFFSET: u16 = 70;
const FOLDER: &str = "wan";
const REGIONS_FILE: &str = "regions.toml";
const RELAY_FILE: &str = "relay.toml";

/// The regions in one directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalRegions {
    #[serde(skip)]
    dir: PathBuf,
    /// The position of a region decides its ports. Empty if the directory has no regions.
    pub names: Vec<RegionName>,
    /// The port of the first node of the first region.
    pub base_port: u16,
    pub round_trip: Duration,
}

/// The place of one region. Its cluster may not exist yet, or may have been wiped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalRegion {
    pub name: RegionName,
    pub dir: PathBuf,
    pub base_port: u16,
    /// Where the other regions reach this region.
    pub relay: SocketAddr,
}

impl LocalRegions {
    /// # Errors
    /// `regions.toml` exists, but cannot be read.
    pub fn read(dir: &Path) -> Result<LocalRegions, LocalError> {
        let dir = absolute(dir)?;
        Ok(match load::<LocalRegions>(&dir.join(FOLDER).join(REGIONS_FILE))? {
            Some(stored) => LocalRegions { dir, ..stored },
            None => {
                LocalRegions { dir, names: Vec::new(), base_port: crate::DEFAULT_BASE_PORT, round_trip: Duration::ZERO }
            }
        })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn all(&self) -> Vec<LocalRegion> {
        let region = |(name, index): (&RegionName, u16)| {
            let dir = if index == 0 { self.dir.clone() } else { self.dir.join(format!("region-{name}")) };
            let base_port = self.base_port.saturating_add(index.saturating_mul(REGION_PORT_STRIDE));
            let relay = SocketAddr::from((Ipv4Addr::LOCALHOST, base_port.saturating_add(RELAY_PORT_OFFSET)));
            LocalRegion { name: name.clone(), dir, base_port, relay }
        };
        self.names.iter().zip(0..u16::MAX).map(region).collect()
    }

    /// # Errors
    /// [`LocalError::Locked`], or the file cannot be written.
    pub fn save(&self) -> Result<(), LocalError> {
        let _lock = self.lock()?;
        store(&self.file(REGIONS_FILE), self)
    }

    /// Stops the relays, and forgets the regions. Wipe their clusters first.
    ///
    /// # Errors
    /// As [`LocalRegions::stop_relay`], or a file cannot be removed.
    pub fn forget(&self) -> Result<(), LocalError> {
        self.stop_relay()?;
        remove_folder(&self.dir.join(FOLDER))
    }

    /// The id of the relay process, if it runs.
    ///
    /// # Errors
    /// `relay.toml` or `/proc` cannot be read.
    pub fn relay_pid(&self) -> Result<Option<u32>, LocalError> {
        Ok(self.relay().process()?.map(|process| process.pid))
    }

    /// Starts `command` as the relay process, unless that process runs. It outlives this process.
    ///
    /// # Errors
    /// [`LocalError::Locked`], [`LocalError::PortBusy`], or the process cannot be started.
    pub fn start_relay(&self, command: Command) -> Result<(), LocalError> {
        let _lock = self.lock()?;
        if self.relay().process()?.is_some() {
            return Ok(());
        }
        ports::require_free(self.all().iter().map(|region| region.relay).collect())?;
        self.relay().start(command, &self.dir)
    }

    /// Kills the relay process, if it runs.
    ///
    /// # Errors
    /// The process cannot be signalled, or has not ended after 10 s.
    pub fn stop_relay(&self) -> Result<(), LocalError> {
        self.relay().stop()
    }

    fn relay(&self) -> Background {
        Background { name: "the relay", file: self.file(RELAY_FILE) }
    }

    fn lock(&self) -> Result<ClusterLock, LocalError> {
        let folder = self.dir.join(FOLDER);
        fs::create_dir_all(&folder).map_err(failed_to("make", &folder))?;
        ClusterLock::take(&folder)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.join(FOLDER).join(name)
    }
}
