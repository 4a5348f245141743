//! Describes the machine, the build and the flags with which the results were measured.

use std::time::SystemTime;
use std::{env, fs, thread};

use anyhow::{Context as _, ensure};
use starling_local::find_binary;

use crate::args::folder_of_this_program;
use crate::process::version_line;
use crate::usage::field;

/// One line of Markdown with the date in UTC, the build, the machine and the flags of this process.
pub fn describe() -> anyhow::Result<String> {
    let cores = thread::available_parallelism()?;
    let processor = processor(&fs::read_to_string("/proc/cpuinfo")?);
    let kib = field(&fs::read_to_string("/proc/meminfo")?, "MemTotal").context("/proc/meminfo has another format")?;
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    let date: String = now.chars().take_while(|letter| *letter != 'T').collect();
    Ok(format!(
        "*{date}; {}; {cores} cores ({processor}), {} GiB, Linux {}; {}.*",
        build()?,
        kib.div_ceil(1 << 20),
        kernel.trim_end(),
        flags(env::args_os().map(|word| word.to_string_lossy().into_owned())),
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
    Ok(format!("Starling {}, profile `{profile}`", version.trim_start_matches("starling-node ")))
}

/// The CPU model. Falls back to the architecture, because on some architectures the kernel does not name the model.
fn processor(cpuinfo: &str) -> String {
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    model.map_or(env::consts::ARCH, |(_, name)| name).to_owned()
}

/// The flags of a command line, except for local paths. Every flag has a value.
fn flags(mut words: impl Iterator<Item = String>) -> String {
    let mut shown = Vec::new();
    while let Some(word) = words.find(|word| word.starts_with("--")) {
        let flag = if word.contains('=') { word } else { format!("{word} {}", words.next().unwrap_or_default()) };
        if !matches!(flag.split([' ', '=']).next(), Some("--write" | "--summary" | "--dir")) {
            shown.push(flag);
        }
    }
    if shown.is_empty() { "default flags".to_owned() } else { format!("`{}`", shown.join(" ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_are_shown_without_scenarios_and_paths() {
        let shown = |line: &str| flags(line.split(' ').map(str::to_owned));
        assert_eq!(shown("run ranges --write page.md --summary short.md"), "default flags");
        assert_eq!(shown("run --rounds=1 ranges --dir=data --write-rate 5"), "`--rounds=1 --write-rate 5`");
    }

    #[test]
    fn the_processor_is_named_if_the_kernel_names_it() {
        assert_eq!(processor("processor\t: 0\nmodel name\t: AMD EPYC 7B13\n"), "AMD EPYC 7B13");
        assert_eq!(processor("processor\t: 0\n"), env::consts::ARCH);
    }
}
