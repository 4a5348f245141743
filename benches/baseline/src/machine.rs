//! Describes the machine and the build with which the results were measured.

use std::time::SystemTime;
use std::{fs, thread};

use anyhow::{Context as _, ensure};
use starling_local::find_binary;

use crate::args::folder_of_this_program;
use crate::process::version_line;
use crate::usage::field;

/// A Markdown list of the build, the machine and the date in UTC.
pub fn describe() -> anyhow::Result<String> {
    let cores = thread::available_parallelism()?;
    let processor = processor(&fs::read_to_string("/proc/cpuinfo")?);
    let kib = field(&fs::read_to_string("/proc/meminfo")?, "MemTotal").context("/proc/meminfo has another format")?;
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let date: String = now.chars().take_while(|letter| *letter != 'T').collect();
    Ok(format!(
        "- Build: {}\n- Machine: {cores} cores ({processor}), {} GiB of memory, Linux {}\n- Date: {date}\n",
        build()?,
        kib.div_ceil(1 << 20),
        kernel.trim_end(),
    ))
}

/// The version and the profile. Cargo names the directory of the binaries after their profile.
fn build() -> anyhow::Result<String> {
    let (directory, node) = (folder_of_this_program()?, find_binary(None)?);
    ensure!(
        node.parent() == Some(directory.as_path()),
        "{} belongs to another build: all binaries must be in {}",
        node.display(),
        directory.display()
    );
    let version = version_line(&node).context("starling-node does not print its version")?;
    let profile = directory.file_name().unwrap_or_default().to_string_lossy();
    Ok(format!("Starling {}, cargo profile `{profile}`", version.trim_start_matches("starling-node ")))
}

/// The CPU model. Falls back to the architecture, because on some architectures the kernel does not name the model.
fn processor(cpuinfo: &str) -> String {
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    model.map_or(std::env::consts::ARCH, |(_, name)| name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_processor_is_named_if_the_kernel_names_it() {
        assert_eq!(processor("processor\t: 0\nmodel name\t: AMD EPYC 7B13\n"), "AMD EPYC 7B13");
        assert_eq!(processor("processor\t: 0\n"), std::env::consts::ARCH);
    }
}
