//! The verdicts on all mutants, in an append-only file. An interrupted run resumes from this file.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::scratch::Mutant;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    DoesNotCompile,
    FoundByTest(String),
    FoundBySimulation(String),
    /// The mutant passes all tests that reach it, and has not been simulated yet. The field is the number of those
    /// tests.
    PassesTests(usize),
    PassesAll {
        tests: usize,
        seeds: usize,
    },
}

/// A mutant, and the version of its file.
type Key = (String, u64);

pub struct Results {
    file: File,
    verdicts: Mutex<BTreeMap<Key, Verdict>>,
}

impl Results {
    /// Reads the results of earlier runs. With `again`, survivors are forgotten.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn open(path: &Path, again: bool) -> anyhow::Result<Results> {
        let file = File::options().create(true).append(true).open(path);
        let file = file.with_context(|| format!("cannot write {}", path.display()))?;
        let text = fs::read_to_string(path)?;
        // The last line may be incomplete.
        let lines = text.lines().filter_map(|line| serde_json::from_str(line).ok());
        let mut verdicts: BTreeMap<Key, Verdict> = lines.collect();
        verdicts.retain(|_, verdict| !(again && verdict.survives()));
        Ok(Results { file, verdicts: Mutex::new(verdicts) })
    }

    pub fn of(&self, mutant: &Mutant) -> Option<Verdict> {
        self.verdicts.lock().unwrap_or_else(PoisonError::into_inner).get(&key(mutant)).cloned()
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn add(&self, mutant: &Mutant, verdict: Verdict) -> anyhow::Result<()> {
        eprintln!("{mutant}: {verdict}");
        let line = (key(mutant), verdict);
        let mut verdicts = self.verdicts.lock().unwrap_or_else(PoisonError::into_inner);
        (&self.file).write_all(format!("{}\n", serde_json::to_string(&line)?).as_bytes())?;
        verdicts.extend([line]);
        Ok(())
    }

    /// Prints a table of the files, and the survivors.
    pub fn print(&self, mutants: &[Mutant]) {
        let mut files: BTreeMap<&str, [usize; 5]> = BTreeMap::new();
        let judged: Vec<_> = mutants.iter().filter_map(|mutant| Some((mutant, self.of(mutant)?))).collect();
        for (mutant, verdict) in &judged {
            let column = match verdict {
                Verdict::DoesNotCompile => 1,
                Verdict::FoundByTest(_) => 2,
                Verdict::FoundBySimulation(_) => 3,
                Verdict::PassesTests(_) | Verdict::PassesAll { .. } => 4,
            };
            for name in [&mutant.file, "total"] {
                let row = files.entry(name).or_default();
                row[0] += 1;
                row[column] += 1;
            }
        }
        println!("| file | mutants | do not compile | found by tests | found by simulation | survivors |");
        println!("| --- | --- | --- | --- | --- | --- |");
        files.iter().for_each(|(file, [all, invalid, tests, simulation, survivors])| {
            println!("| {file} | {all} | {invalid} | {tests} | {simulation} | {survivors} |");
        });
        println!();
        for (mutant, verdict) in judged.iter().filter(|(_, verdict)| verdict.survives()) {
            println!("{mutant}: {verdict}\n    {}", mutant.text);
        }
    }
}

fn key(mutant: &Mutant) -> Key {
    (mutant.to_string(), mutant.version)
}

impl Verdict {
    fn survives(&self) -> bool {
        matches!(self, Verdict::PassesTests(_) | Verdict::PassesAll { .. })
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{} {}", self.file, self.mutation.line, self.mutation.column, self.mutation.summary)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::DoesNotCompile => write!(f, "does not compile"),
            Verdict::FoundByTest(name) | Verdict::FoundBySimulation(name) => write!(f, "found by {name}"),
            Verdict::PassesTests(0) => write!(f, "no test reaches it"),
            Verdict::PassesTests(tests) => write!(f, "passes {tests} tests"),
            Verdict::PassesAll { tests, seeds } => write!(f, "passes {tests} tests and {seeds} simulated runs"),
        }
    }
}
