//! The process that keeps the nodes of a local cluster cut off from each other. Nodes end faults that nobody renews.
//!
//! ```text
//! partition/sides.toml    the nodes of each side
//! partition/holder.toml   the process
//! partition/log           the output of that process
//! ```

use std::fs;
use std::process::Command;

use serde::{Deserialize, Serialize};
use starling_core::name::NodeName;

use crate::background::{Background, load, store};
use crate::cluster::{LocalCluster, remove_folder};
use crate::error::{LocalError, failed_to};
use crate::view::ClusterView;

const FOLDER: &str = "partition";
const SIDES_FILE: &str = "sides.toml";

#[derive(Serialize, Deserialize)]
struct Partition {
    sides: Vec<Vec<NodeName>>,
}

impl ClusterView {
    /// The sides of the network partition. Empty if there is none.
    ///
    /// # Errors
    /// Its files or `/proc` cannot be read.
    pub fn partition(&self) -> Result<Vec<Vec<NodeName>>, LocalError> {
        if self.holder().process()?.is_none() {
            return Ok(Vec::new());
        }
        Ok(load(&self.dir.join(FOLDER).join(SIDES_FILE))?.map(|Partition { sides }| sides).unwrap_or_default())
    }

    fn holder(&self) -> Background {
        Background { name: "the holder of the partition", file: self.dir.join(FOLDER).join("holder.toml") }
    }
}

impl LocalCluster {
    /// Replaces the process of any earlier partition with `holder`.
    ///
    /// # Errors
    /// The files cannot be written, or a process cannot be stopped or started.
    pub fn hold_partition(&self, sides: Vec<Vec<NodeName>>, holder: Command) -> Result<(), LocalError> {
        self.release_partition()?;
        let folder = self.view.dir.join(FOLDER);
        fs::create_dir_all(&folder).map_err(failed_to("make", &folder))?;
        store(&folder.join(SIDES_FILE), &Partition { sides })?;
        self.view.holder().start(holder, &self.view.dir)
    }

    /// Ends the process of the partition, if there is one. The nodes keep their faults for some more seconds.
    ///
    /// # Errors
    /// The process cannot be stopped, or its files cannot be removed.
    pub fn release_partition(&self) -> Result<(), LocalError> {
        self.view.holder().stop()?;
        remove_folder(&self.view.dir.join(FOLDER))
    }
}
