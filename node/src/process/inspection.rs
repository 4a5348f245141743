//! Finds problems of a node's process that can only be seen by reading files: whether it would start again, its open
//! files, and its memory.
//!
//! A node reads its configuration and most secrets only at its start. A mistake in them would stay hidden until the
//! next restart, which may be a reboot at night. So this module repeats the startup checks, without changing anything.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use starling_proto::names::{Resolver as _, SystemResolver};
use starling_security::NodeTls;
use starling_storage::DataDirectory;

use crate::config::Config;
use crate::process::descriptors;
use crate::process::run::refuse_to_drop_tls;
use crate::runtime::memory::limit;
use crate::services::health::kinds::{Kind, Problem};
use crate::support::security::SecurityParts;

/// The binary and the configuration that the next start would use.
pub struct NextStart {
    /// The binary, which a node runs again to restart itself.
    pub program: Option<PathBuf>,
    /// Reads the settings again.
    pub config: Box<dyn Fn() -> anyhow::Result<Config> + Send + Sync>,
}

/// Runs all checks. Blocks on the disk.
pub fn inspect(running: &Config, next: &NextStart) -> Vec<Problem> {
    let refusal = check_start(running, next).err().map(|error| {
        let reason = format!("{error:#}").split_whitespace().collect::<Vec<_>>().join(" ");
        Kind::WouldNotStart.because(format!("it would not start again: {reason}"))
    });
    let descriptors = descriptors::shortage().map(|cause| Kind::DescriptorsLow.because(cause));
    let memory = running.memory.shortage(limit::of_this_process()).map(|cause| Kind::MemoryLimitLow.because(cause));
    [refusal, descriptors, memory].into_iter().flatten().collect()
}

fn check_start(running: &Config, next: &NextStart) -> anyhow::Result<()> {
    if let Some(program) = &next.program {
        ensure!(program.exists(), "its binary {} is gone", program.display());
    }
    let config = (next.config)()?;
    check_addresses(&config)?;
    check_directory(&config)?;
    match &config.security.files {
        None => return refuse_to_drop_tls(&config),
        // Skip unchanged TLS files: the running node reloads them regularly, and reports their problems itself.
        files if *files == running.security.files && config.name == running.name => {}
        Some(files) => drop(NodeTls::load(files.clone(), &config.name).map_err(|error| anyhow::anyhow!("{error}"))?),
    }
    SecurityParts::check(&config)?;
    check_writable(&config.security.audit_file).context("cannot open the audit log (audit_file)")
}

fn check_addresses(config: &Config) -> anyhow::Result<()> {
    for listen in [config.listen].into_iter().chain(config.http.as_ref().map(|http| http.listen)) {
        ensure!(SystemResolver.is_own(listen.ip()), "cannot listen on {listen}: this machine lacks the address");
    }
    Ok(())
}

/// A missing data directory counts as a problem, because the node would start empty.
fn check_directory(config: &Config) -> anyhow::Result<()> {
    ensure!(config.data_dir.exists(), "its data directory {} does not exist", config.data_dir.display());
    Ok(DataDirectory::check(&config.data_dir, &config.name)?)
}

/// Checks that the file can be written, or can be created if it does not exist.
fn check_writable(file: &Path) -> anyhow::Result<()> {
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let path = if file.exists() { file } else { directory };
    rustix::fs::access(path, rustix::fs::Access::WRITE_OK).with_context(|| path.display().to_string())
}
