//! The log file of a campaign, from which an interrupted campaign continues.

use std::fs::{File, OpenOptions};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::Write as _;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::arguments::{Campaign, SingleRun};
use crate::summary::Summary;

pub struct Log {
    /// The results so far, including earlier ones from the file.
    pub done: Vec<Summary>,
    file: Option<File>,
    seeds: u64,
    build: String,
    /// The deliberate fault and the workload.
    flags: Vec<String>,
}

/// One line of the file. Results of other builds, or with another deliberate fault or workload, do not count.
#[derive(Serialize, Deserialize)]
struct Entry {
    build: String,
    /// The deliberate fault and the workload.
    flags: Vec<String>,
    summary: Summary,
}

impl Log {
    /// Each run is `template` with another seed.
    pub fn open(arguments: &Campaign, template: &SingleRun) -> anyhow::Result<Log> {
        let build = build_fingerprint()?;
        let mut log = Log { done: Vec::new(), file: None, seeds: arguments.seeds, build, flags: template.flags() };
        // Without the option, `flags` has the choice of seed 0.
        log.flags.push(format!("{:?}", (template.strict, template.operator)));
        let Some(path) = &arguments.log else { return Ok(log) };
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let entries = text.lines().filter_map(|line| serde_json::from_str::<Entry>(line).ok());
        let entries = entries.filter(|entry| entry.build == log.build && entry.flags == log.flags);
        let seeds = arguments.first..arguments.first + arguments.seeds;
        // Run failed seeds again: the machine may have caused the failure, and if the failure is real, its report is
        // needed.
        let is_valid = |summary: &Summary| summary.passed && seeds.contains(&summary.seed);
        log.done = entries.map(|entry| entry.summary).filter(is_valid).collect();
        let file = OpenOptions::new().create(true).append(true).open(path);
        log.file = Some(file.with_context(|| format!("cannot write {}", path.display()))?);
        Ok(log)
    }

    /// Writes a result to the file, and prints failures and progress.
    pub fn add(&mut self, summary: &Summary) -> anyhow::Result<()> {
        if let Some(file) = &mut self.file {
            let entry = Entry { build: self.build.clone(), flags: self.flags.clone(), summary: summary.clone() };
            writeln!(file, "{}", serde_json::to_string(&entry)?)?;
        }
        self.done.push(summary.clone());
        if !summary.passed {
            println!("seed {} fails: {}", summary.seed, summary.caught_by.join(", "));
        } else if self.done.len().is_multiple_of(50) {
            println!("{} of {} seeds", self.done.len(), self.seeds);
        }
        Ok(())
    }
}

fn build_fingerprint() -> anyhow::Result<String> {
    let program = std::env::current_exe().and_then(std::fs::read).context("cannot read this program")?;
    let mut hasher = DefaultHasher::new();
    hasher.write(&program);
    Ok(format!("{:016x}", hasher.finish()))
}
