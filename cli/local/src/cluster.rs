use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::{env, fs, io, thread};

use starling_core::name::{NodeName, Zone};

use crate::error::{LocalError, failed_to};
use crate::launch::Lifetime;
use crate::lock::{ClusterLock, nodes_running_in};
use crate::node_ref::NodeRef;
use crate::ports::{self, Reservation};
use crate::secure::CERTS_FOLDER;
use crate::shape::{DEFAULT_BASE_PORT, Ports, Shape, consecutive};
use crate::state::State;
use crate::view::{ClusterView, NodeStatus, absolute};

/// A cluster on this machine, locked against other commands as long as this value lives.
///
/// Its nodes keep running when the value is dropped and when this process ends; [`LocalCluster::open`] finds them again.
#[derive(Debug)]
pub struct LocalCluster {
    pub(crate) view: ClusterView,
    /// Processes started by this value and not yet waited for.
    pub(crate) children: BTreeMap<NodeName, Child>,
    /// Exit statuses of processes started by this value.
    pub(crate) exits: BTreeMap<NodeName, ExitStatus>,
    pub(crate) lifetime: Lifetime,
    _reserved: Vec<Reservation>,
    _lock: ClusterLock,
}

impl LocalCluster {
    /// The default directory of the CLI: `$STARLING_LOCAL_DIR`, else `starling/local` in `$XDG_DATA_HOME`, else
    /// `~/.local/share/starling/local`.
    ///
    /// # Errors
    /// [`LocalError::NoHome`] if none of them is set.
    pub fn default_dir() -> Result<PathBuf, LocalError> {
        default_dir_from(|variable| env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from))
    }

    /// Creates a cluster in `dir`, and `dir` if it is missing. Starts no node.
    ///
    /// # Errors
    /// [`LocalError::Shape`]; [`LocalError::PortBusy`]; [`LocalError::Exists`]; [`LocalError::Locked`];
    /// [`LocalError::UntrackedNodes`] if nodes run in `dir` although it has no `cluster.toml`.
    pub fn create(dir: impl AsRef<Path>, shape: Shape) -> Result<LocalCluster, LocalError> {
        LocalCluster::create_with(dir.as_ref(), shape, Lifetime::Independent)
    }

    pub(crate) fn create_with(dir: &Path, shape: Shape, lifetime: Lifetime) -> Result<LocalCluster, LocalError> {
        shape.check()?;
        let dir = absolute(dir)?;
        fs::create_dir_all(&dir).map_err(failed_to("make", &dir))?;
        let lock = ClusterLock::take(&dir)?;
        require_no_cluster(&dir)?;
        require_no_untracked_nodes(&dir)?;
        let (ports, reserved) = take_ports(&shape)?;
        let nodes = shape.nodes_on(&ports);
        let state = State::new(shape.launch.with_absolute_binary(), nodes);
        state.save(&dir)?;
        Ok(LocalCluster::over(ClusterView { dir, state }, lifetime, reserved, lock))
    }

    /// Opens and locks an existing cluster.
    ///
    /// # Errors
    ///
    /// [`LocalError::NoCluster`], [`LocalError::Locked`], [`LocalError::NewerFormat`] or [`LocalError::Malformed`].
    pub fn open(dir: impl AsRef<Path>) -> Result<LocalCluster, LocalError> {
        // Check that the cluster exists before taking the lock, which would leave a lock file in a directory without a
        // cluster.
        ClusterView::read(&dir)?;
        let lock = ClusterLock::take(&absolute(dir.as_ref())?)?;
        let view = ClusterView::read(&dir)?;
        Ok(LocalCluster::over(view, Lifetime::Independent, Vec::new(), lock))
    }

    fn over(view: ClusterView, lifetime: Lifetime, reserved: Vec<Reservation>, lock: ClusterLock) -> LocalCluster {
        LocalCluster {
            view,
            children: BTreeMap::new(),
            exits: BTreeMap::new(),
            lifetime,
            _reserved: reserved,
            _lock: lock,
        }
    }

    /// All read-only operations.
    pub fn view(&self) -> &ClusterView {
        &self.view
    }

    /// See [`ClusterView::status`].
    pub fn status(&self) -> Result<Vec<NodeStatus>, LocalError> {
        self.view.status()
    }

    /// See [`ClusterView::log_tail`].
    pub fn log_tail(&self, which: impl Into<NodeRef>, lines: usize) -> Result<Vec<String>, LocalError> {
        self.view.log_tail(which, lines)
    }

    /// Removes all data, logs and certificates, and `cluster.toml`. Other files in the directory stay.
    ///
    /// # Errors
    /// [`LocalError::WipeWhileRunning`] or [`LocalError::UntrackedNodes`], with nothing removed. If a file cannot be removed,
    /// another call continues where this one stopped.
    pub fn wipe(self) -> Result<(), LocalError> {
        let running = self.alive_nodes()?;
        if !running.is_empty() {
            return Err(LocalError::WipeWhileRunning { running });
        }
        require_no_untracked_nodes(&self.view.dir)?;
        self.release_partition()?;
        // Remove `cluster.toml` last, so that an interrupted wipe can be repeated.
        for name in self.view.names() {
            remove_folder(&self.view.folder(&name))?;
        }
        let _ = fs::remove_dir(self.view.dir.join("nodes"));
        remove_folder(&self.view.dir.join(CERTS_FOLDER))?;
        State::remove(&self.view.dir)
    }

    /// Removes the data of one node, like a lost disk. The node stays a member, and its log stays.
    ///
    /// # Errors
    /// [`LocalError::WipeWhileRunning`], with nothing removed, or an I/O error.
    pub fn wipe_node(&mut self, which: impl Into<NodeRef>) -> Result<(), LocalError> {
        let name = self.view.resolve(which)?;
        if self.view.state(&name)?.is_alive() {
            return Err(LocalError::WipeWhileRunning { running: vec![name] });
        }
        remove_folder(&self.view.data_dir(&name)?)
    }

    /// Adds nodes until there are `nodes`. Names, zones and ports continue from the existing nodes. Starts no node;
    /// returns the new names.
    ///
    /// # Errors
    /// [`LocalError::Shape`] if `nodes` is too large; [`LocalError::PortBusy`]; or `cluster.toml` cannot be written.
    pub fn grow(&mut self, nodes: usize) -> Result<Vec<NodeName>, LocalError> {
        let there = &self.view.state.nodes;
        let missing = nodes.saturating_sub(there.len());
        if missing == 0 {
            return Ok(Vec::new());
        }
        let zones: BTreeSet<&Zone> = there.iter().map(|node| &node.zone).collect();
        let shape = Shape { nodes, zones: zones.len(), ports: Ports::Free, ..Shape::default() };
        shape.check()?;
        let last = there.iter().map(|node| node.address.port()).max().unwrap_or(DEFAULT_BASE_PORT - 1);
        let base = last.checked_add(1).unwrap_or(0);
        // `nodes_on` names nodes by position, so the ports of the existing nodes come first.
        let ports: Vec<u16> = there.iter().map(|node| node.address.port()).chain(consecutive(base, missing)?).collect();
        let added = shape.nodes_on(&ports).split_off(there.len());
        ports::require_free(added.iter().map(|node| node.address).collect())?;
        let names = added.iter().map(|node| node.name.clone()).collect();
        self.view.state.nodes.extend(added);
        self.save()?;
        Ok(names)
    }

    /// Adds a node that is not meant to join by itself. Starts no node.
    ///
    /// # Errors
    /// As [`LocalCluster::grow`].
    pub fn add_spare(&mut self) -> Result<NodeName, LocalError> {
        let name = self.grow(self.view.state.nodes.len() + 1)?.remove(0);
        self.view.node_mut(&name).spare = true;
        self.save().map(|()| name)
    }

    /// Removes nodes from the end of the list until there are `nodes`. Stops at the first one that runs, has data or is
    /// `needed`.
    ///
    /// # Errors
    /// `cluster.toml` cannot be written.
    pub fn forget_unused(&mut self, nodes: usize, needed: impl Fn(&NodeName) -> bool) -> Result<(), LocalError> {
        let before = self.view.state.nodes.len();
        while self.view.state.nodes.len() > nodes.max(1)
            && let Some(last) = self.view.state.nodes.last().map(|last| last.name.clone())
            && !needed(&last)
            && !self.view.state(&last)?.is_alive()
            && !self.view.data_dir(&last)?.exists()
        {
            remove_folder(&self.view.folder(&last))?;
            self.view.state.nodes.pop();
        }
        if self.view.state.nodes.len() < before { self.save() } else { Ok(()) }
    }

    /// Running and paused nodes.
    pub(crate) fn alive_nodes(&self) -> Result<Vec<NodeName>, LocalError> {
        let mut alive = Vec::new();
        for name in self.view.names() {
            if self.view.state(&name)?.is_alive() {
                alive.push(name);
            }
        }
        Ok(alive)
    }

    pub(crate) fn save(&self) -> Result<(), LocalError> {
        self.view.state.save(&self.view.dir)
    }
}

impl Drop for LocalCluster {
    /// Leaves the nodes running. They stay children of this process, so a thread waits for each; otherwise they would become
    /// zombies.
    fn drop(&mut self) {
        for (_, mut child) in std::mem::take(&mut self.children) {
            let _ = thread::Builder::new().name("reaper".to_owned()).spawn(move || child.wait());
        }
    }
}

fn default_dir_from(variable: impl Fn(&str) -> Option<PathBuf>) -> Result<PathBuf, LocalError> {
    if let Some(dir) = variable("STARLING_LOCAL_DIR") {
        return Ok(dir);
    }
    // The XDG base directory specification ignores relative paths.
    let data = variable("XDG_DATA_HOME").filter(|path| path.is_absolute());
    let data = data.or_else(|| Some(variable("HOME")?.join(".local/share")));
    data.map(|data| data.join("starling/local")).ok_or(LocalError::NoHome)
}

fn require_no_cluster(dir: &Path) -> Result<(), LocalError> {
    match State::load(dir) {
        Err(LocalError::NoCluster { .. }) => Ok(()),
        Err(error) => Err(error),
        Ok(state) => Err(LocalError::Exists { dir: dir.to_owned(), nodes: state.nodes.len() }),
    }
}

/// Fails if any node runs in `dir`. If `cluster.toml` was deleted or replaced, nodes that it does not list may still be
/// running.
fn require_no_untracked_nodes(dir: &Path) -> Result<(), LocalError> {
    let nodes = nodes_running_in(dir);
    if nodes.is_empty() { Ok(()) } else { Err(LocalError::UntrackedNodes { dir: dir.to_owned(), nodes }) }
}

fn take_ports(shape: &Shape) -> Result<(Vec<u16>, Vec<Reservation>), LocalError> {
    match shape.ports {
        Ports::From(base) => {
            let ports = consecutive(base, shape.nodes)?;
            ports::require_free(shape.nodes_on(&ports).iter().map(|node| node.address).collect())?;
            Ok((ports, Vec::new()))
        }
        Ports::Free => {
            let reserved = ports::reserve(shape.nodes)?;
            Ok((reserved.iter().map(|reservation| reservation.port).collect(), reserved))
        }
    }
}

pub(crate) fn remove_folder(path: &Path) -> Result<(), LocalError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(failed_to("remove", path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_directory_comes_from_the_first_variable_that_is_set() {
        let dir = |set: &[(&str, &str)]| {
            let value = |variable: &str| set.iter().find(|(name, _)| *name == variable).map(|(_, value)| value.into());
            default_dir_from(value).map(|dir| dir.display().to_string()).map_err(|error| error.to_string())
        };
        assert_eq!(dir(&[("STARLING_LOCAL_DIR", "here"), ("HOME", "/h")]).unwrap(), "here");
        assert_eq!(dir(&[("XDG_DATA_HOME", "/x"), ("HOME", "/h")]).unwrap(), "/x/starling/local");
        assert_eq!(dir(&[("XDG_DATA_HOME", "x"), ("HOME", "/h")]).unwrap(), "/h/.local/share/starling/local");
        assert!(dir(&[]).is_err());
    }
}
