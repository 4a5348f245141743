//! Describes the machine and the build with which the results were measured.

use std::fmt;
use std::fs;
use std::thread;
use std::time::SystemTime;

use anyhow::Context as _;
use serde::Serialize;
use starling_local::find_binary;

use crate::process::version_line;

#[derive(Debug, Serialize)]
pub struct Machine {
    cores: usize,
    processor: String,
    kernel: String,
    /// The date of the measurement in UTC, such as `2026-01-31`.
    date: String,
    /// Version and git hash of the nodes.
    starling: String,
}

impl Machine {
    pub fn this() -> anyhow::Result<Machine> {
        let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let node = version_line(&find_binary(None)?).context("starling-node does not print its version")?;
        Ok(Machine {
            starling: node.trim_start_matches("starling-node ").to_owned(),
            cores: thread::available_parallelism()?.get(),
            processor: processor(&fs::read_to_string("/proc/cpuinfo")?),
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease")?.trim_end().to_owned(),
            date: now.chars().take_while(|letter| *letter != 'T').collect(),
        })
    }
}

/// The CPU model. Falls back to the architecture, because on some architectures the kernel does not name the model.
fn processor(cpuinfo: &str) -> String {
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    model.map_or(std::env::consts::ARCH, |(_, name)| name).to_owned()
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Machine { cores, processor, kernel, date, starling } = self;
        write!(f, "{date}, {cores} cores ({processor}), Linux {kernel}; Starling {starling}")
    }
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
