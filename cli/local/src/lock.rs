use std::fs::{self, File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};

use crate::error::{LocalError, failed_to};

/// Exclusive lock on a cluster, held by the one command that may change it. The kernel releases it when the holder dies.
#[derive(Debug)]
pub(crate) struct ClusterLock(File);

impl ClusterLock {
    /// # Errors
    /// [`LocalError::Locked`] if another command holds the lock. This does not wait, because commands are short and the
    /// user can run the command again.
    pub fn take(dir: &Path) -> Result<ClusterLock, LocalError> {
        let path = path_in(dir);
        // Do not truncate the file: until we have the lock, it holds the pid of the current holder.
        let file = File::options().create(true).append(true).open(&path).map_err(failed_to("open", &path))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(LocalError::Locked { dir: dir.to_owned(), holder: holder(&path) });
            }
            Err(TryLockError::Error(error)) => return Err(failed_to("lock", &path)(error)),
        }
        write_pid(&file).map_err(failed_to("write", &path))?;
        Ok(ClusterLock(file))
    }
}

impl Drop for ClusterLock {
    /// Unlocks explicitly. Closing is not enough, because a process that another thread is forking holds a copy of the
    /// descriptor.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Names of the nodes that run on data in this cluster directory, including nodes that `cluster.toml` does not list.
/// They are found by the lock that each node holds on its data directory.
pub(crate) fn nodes_running_in(dir: &Path) -> Vec<String> {
    let nodes = fs::read_dir(dir.join("nodes")).into_iter().flatten().flatten();
    let is_running = |node: &fs::DirEntry| {
        let lock = File::open(path_in(&node.path().join("data")));
        lock.is_ok_and(|lock| matches!(lock.try_lock(), Err(TryLockError::WouldBlock)))
    };
    let mut names: Vec<String> =
        nodes.filter(is_running).map(|node| node.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn path_in(dir: &Path) -> PathBuf {
    dir.join("lock")
}

fn write_pid(mut file: &File) -> std::io::Result<()> {
    file.set_len(0)?;
    writeln!(file, "{}", std::process::id())
}

fn holder(path: &Path) -> Option<u32> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}
