//! The command that starts a node's process.

use std::collections::BTreeMap;
use std::env;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Signal, set_parent_process_death_signal, setpgid, setsid};
use serde::{Deserialize, Serialize};

use crate::forker::on_forker;
use crate::ports::http_address_for;
use crate::state::Node;

/// Binary, flags and environment for every node. Stored in `cluster.toml`, so that a restart uses them again; do not put
/// secrets here.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Launch {
    /// `None` searches at each start, see [`find_binary`](crate::find_binary). A relative path is resolved in the current
    /// directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binary: Option<PathBuf>,
    /// Extra flags, which follow the flags that this crate sets. `--seeds` replaces this crate's seeds.
    pub args: Vec<String>,
    /// Environment variables for the node. It also inherits those of this process, except `STARLING_*`.
    pub env: BTreeMap<String, String>,
}

/// The flag for how long a node with a new data directory waits before it replaces the member of the same name.
const REPLACE_DISK_AFTER: &str = "--replace-disk-after";

const HTTP_LISTEN: &str = "--http-listen";

impl Launch {
    /// Makes the path absolute, because later commands may run in another directory.
    pub(crate) fn with_absolute_binary(self) -> Launch {
        let binary = self.binary.map(|path| std::path::absolute(&path).unwrap_or(path));
        Launch { binary, ..self }
    }
}

/// Whether nodes outlive this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lifetime {
    /// The nodes keep running, and the next command finds them.
    Independent,
    /// The kernel kills the nodes when this process ends for any reason, so that interrupted tests leave no processes.
    OfThisProcess,
    /// As [`Lifetime::OfThisProcess`], but the nodes stay in the session of this process.
    InThisSession,
}

/// The part of the command that differs between nodes.
pub(crate) struct Start<'a> {
    pub binary: &'a Path,
    pub node: &'a Node,
    /// Addresses of all nodes, separated by commas.
    pub seeds: String,
    /// The node's working directory. Core dumps go there, and the caller's directory can be unmounted while the node
    /// runs.
    pub folder: &'a Path,
    pub data_dir: &'a Path,
    /// `None` if the cluster runs without TLS.
    pub certs_dir: Option<PathBuf>,
}

impl Start<'_> {
    /// Writes the command line to `log` and starts the process with its output in `log`.
    pub fn spawn(&self, launch: &Launch, lifetime: Lifetime, mut log: File) -> io::Result<Child> {
        let mut command = self.command(launch);
        writeln!(log, "--- starling local: {command:?}")?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        detach(&mut command, lifetime);
        on_forker(move || command.spawn())
    }

    fn command(&self, launch: &Launch) -> Command {
        let Node { name, zone, address, .. } = self.node;
        let mut command = Command::new(self.binary);
        command.args(["--name", name.as_str(), "--zone", zone.as_str(), "--data-dir"]).arg(self.data_dir);
        command.args(["--listen", &address.to_string()]);
        if !launch.args.iter().any(|arg| arg == "--seeds") {
            command.args(["--seeds", &self.seeds]);
        }
        // TLS.
        if let Some(dir) = &self.certs_dir {
            command.args(["--tls", "require", "--certs-dir"]).arg(dir);
        }
        let is_ours_to_set = |flag: &str| !launch.args.iter().any(|arg| arg.starts_with(flag));
        // Replace a wiped disk at once. In a local cluster, no stranger can start a node under the name of a member.
        if is_ours_to_set(REPLACE_DISK_AFTER) {
            command.args([REPLACE_DISK_AFTER, "0s"]);
        }
        if is_ours_to_set(HTTP_LISTEN) {
            command.args([HTTP_LISTEN, &http_address_for(*address).to_string()]);
        }
        command.args(&launch.args);
        for (variable, _) in env::vars_os() {
            if variable.to_string_lossy().starts_with("STARLING_") {
                command.env_remove(variable);
            }
        }
        // Lets a local cluster accept table definitions that ask for encryption or recovery, as in production. The
        // setting is a variable, because a node of an older release would refuse the flag.
        command.env("STARLING_ENCRYPTED_AND_BACKED_UP", "on");
        command.envs(&launch.env).current_dir(self.folder);
        command
    }
}

/// The command gets its own process group, and is killed when the thread that starts it ends.
pub fn tie_to_this_thread(command: &mut Command) {
    detach(command, Lifetime::InThisSession);
}

/// Detaches the node from this process and usually puts it into its own session. A process group also protects it from
/// ctrl-C, but the kernel sends SIGHUP to an orphaned process group that has a paused member.
pub(crate) fn detach(command: &mut Command, lifetime: Lifetime) {
    let prepare = move || {
        close_inherited_descriptors_on_exec();
        match lifetime {
            Lifetime::Independent | Lifetime::OfThisProcess => setsid().map(drop)?,
            Lifetime::InThisSession => setpgid(None, None)?,
        }
        Ok(set_parent_process_death_signal((lifetime != Lifetime::Independent).then_some(Signal::KILL))?)
    };
    // SAFETY: between fork and exec only async-signal-safe calls are allowed; `prepare` makes three system calls and
    // does not allocate.
    unsafe { command.pre_exec(prepare) };
}

/// Keeps the node from inheriting a pipe or a lock of a calling script. Otherwise the pipe's reader would never see
/// EOF, and the lock would never be released. Linux before 5.11 lacks `CLOSE_RANGE_CLOEXEC`, so there the descriptors
/// stay open.
fn close_inherited_descriptors_on_exec() {
    let (first, last) = (3, libc::c_uint::MAX);
    // SAFETY: only marks descriptors to be closed by the `exec` that follows in this process.
    unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_CLOEXEC) };
}
