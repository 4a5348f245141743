use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::thread;

use tempfile::TempDir;

use crate::cluster::LocalCluster;
use crate::error::{LocalError, failed};
use crate::launch::Lifetime;
use crate::shape::Shape;

/// Lines of each node's log that a failing test prints.
const TAIL_LINES: usize = 20;

/// A cluster for a test, in a temporary directory. Dropping the value kills the nodes and removes the directory. If
/// this process ends without dropping it (ctrl-C, abort, SIGKILL), the kernel kills the nodes, and the directory stays.
///
/// If the thread panics, the directory is kept, and its path and the end of each log are printed.
///
/// Use [`Ports::Free`](crate::Ports::Free), because tests run in parallel.
#[derive(Debug)]
pub struct EphemeralCluster {
    cluster: LocalCluster,
    dir: TempDir,
}

impl EphemeralCluster {
    /// Creates the cluster, but starts no node.
    ///
    /// # Errors
    /// As [`LocalCluster::create`].
    pub fn create(shape: Shape) -> Result<EphemeralCluster, LocalError> {
        let dir = tempfile::Builder::new().prefix("starling-").tempdir().map_err(failed("make a temporary folder"))?;
        let cluster = LocalCluster::create_with(dir.path(), shape, Lifetime::OfThisProcess)?;
        Ok(EphemeralCluster { cluster, dir })
    }

    /// Starts nodes in the session of this process. Linux compares nice values only within a session (see autogroup in
    /// sched(7)), so one node's compactions would otherwise not give way to another node's requests.
    pub fn share_session(&mut self) {
        self.cluster.lifetime = Lifetime::InThisSession;
    }

    /// Keeps the directory when the value is dropped. Returns its path.
    pub fn keep(&mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.dir.path().to_owned()
    }

    fn print_logs(&self) {
        eprintln!("the cluster's data and logs are kept in {}", self.dir.path().display());
        for name in self.cluster.view().names() {
            let tail = self.cluster.log_tail(&name, TAIL_LINES).unwrap_or_default();
            eprintln!("--- {name}\n{}", tail.join("\n"));
        }
    }
}

impl Deref for EphemeralCluster {
    type Target = LocalCluster;

    fn deref(&self) -> &LocalCluster {
        &self.cluster
    }
}

impl DerefMut for EphemeralCluster {
    fn deref_mut(&mut self) -> &mut LocalCluster {
        &mut self.cluster
    }
}

impl Drop for EphemeralCluster {
    fn drop(&mut self) {
        let killed = self.cluster.kill_all();
        if let Err(error) = &killed {
            eprintln!("could not kill the cluster: {error}");
        }
        if killed.is_err() || thread::panicking() {
            self.dir.disable_cleanup(true);
            self.print_logs();
        }
    }
}
