//! Trials: tests and simulated runs that can notice a mutant. Each is a process of its own, with limits to its time and
//! memory.

use std::collections::BTreeSet;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context as _, ensure};

use crate::cargo::Program;

/// How many processes run at once. Tests of nodes mostly wait.
const PROCESSES: usize = 8;
/// The CPU time limit of a trial without a mutant.
const BASELINE_LIMIT: Duration = Duration::from_secs(300);
/// With a mutant, the CPU time limit is `BASE_LIMIT` plus `SLOWDOWN` times the trial's time without a mutant.
const BASE_LIMIT: Duration = Duration::from_secs(5);
const SLOWDOWN: u32 = 3;
/// The wall-clock limit, as a multiple of the CPU time limit. It ends processes that wait forever.
const REAL_TIME_FACTOR: u64 = 20;
/// The address space limit of a process in KiB, because some mutants allocate without end.
const MEMORY: &str = "4194304";

const SIGKILL: i32 = 9;
const SIGXCPU: i32 = 24;

pub struct Trial {
    name: String,
    program: PathBuf,
    arguments: Vec<String>,
    folder: PathBuf,
}

/// A trial that passes without a mutant.
pub struct Measured {
    trial: Trial,
    took: Duration,
    reached: BTreeSet<usize>,
}

pub enum Outcome {
    /// A trial noticed the mutant. The text says how.
    NoticedBy(String),
    /// This many trials reach the mutant, and all of them pass.
    Unnoticed { trials: usize },
}

/// The tests of a test program.
///
/// # Errors
/// If the program cannot list them.
pub fn tests(program: &Program) -> anyhow::Result<Vec<Trial>> {
    let output = Command::new(&program.path).args(["--list", "--format=terse"]).output()?;
    ensure!(output.status.success(), "{} does not list its tests", program.path.display());
    let list = String::from_utf8(output.stdout)?;
    let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
    let trial = |test: &str| Trial {
        name: format!("{}::{test}", program.name),
        program: program.path.clone(),
        arguments: vec!["--exact".to_owned(), test.to_owned()],
        folder: program.folder.clone(),
    };
    Ok(names.map(trial).collect())
}

pub fn simulation(program: &Program, seed: u64) -> Trial {
    Trial {
        name: format!("seed {seed}"),
        program: program.path.clone(),
        arguments: vec!["run".to_owned(), "--json".to_owned(), format!("--seed={seed}")],
        folder: program.folder.clone(),
    }
}

/// Runs trials without a mutant, and returns those that pass, the fastest first.
///
/// # Errors
/// If a process cannot be started, or its record cannot be read.
pub fn measure(trials: Vec<Trial>, scratch: &Path) -> anyhow::Result<Vec<Measured>> {
    let measured = Mutex::new(Vec::new());
    in_parallel(trials, |number, trial| {
        let record = scratch.join(format!("reached-{number}"));
        fs::write(&record, "")?;
        let began = Instant::now();
        let failure = trial.run(BASELINE_LIMIT, ("MUTANTS_REACHED", &record.to_string_lossy()))?;
        let took = began.elapsed();
        let reached = fs::read_to_string(&record)?.lines().map(str::parse).collect::<Result<_, _>>()?;
        fs::remove_file(&record)?;
        match failure {
            None => measured.lock().unwrap_or_else(PoisonError::into_inner).push(Measured { trial, took, reached }),
            Some(failure) => eprintln!("{} {failure} without a mutant, and is left out", trial.name),
        }
        Ok(())
    })?;
    let mut measured = measured.into_inner().unwrap_or_else(PoisonError::into_inner);
    ensure!(!measured.is_empty(), "nothing passes without a mutant");
    measured.sort_by_key(|measured| measured.took);
    Ok(measured)
}

/// Runs the trials that reach a mutant, until one notices it by a failure or by taking too long.
///
/// # Errors
/// If a process cannot be started.
pub fn judge(mutant: usize, trials: &[Measured]) -> anyhow::Result<Outcome> {
    let mut passed = 0;
    for Measured { trial, took, .. } in trials.iter().filter(|measured| measured.reached.contains(&mutant)) {
        if let Some(failure) = trial.run(BASE_LIMIT + *took * SLOWDOWN, ("MUTANT", &mutant.to_string()))? {
            return Ok(Outcome::NoticedBy(format!("{} ({failure})", trial.name)));
        }
        passed += 1;
    }
    Ok(Outcome::Unnoticed { trials: passed })
}

impl Trial {
    /// Returns how the trial fails, if it does.
    fn run(&self, limit: Duration, (variable, value): (&str, &str)) -> anyhow::Result<Option<&'static str>> {
        // Limit CPU time and not wall-clock time, because other work on the machine can slow the process down.
        let seconds = limit.as_secs() + 1;
        let limits = format!("ulimit -c 0 && ulimit -v {MEMORY} && ulimit -S -t {seconds}");
        // `timeout` kills the whole process group, even if this program has exited.
        let limited = format!("{limits} && exec timeout --signal=KILL {} \"$@\"", seconds * REAL_TIME_FACTOR);
        let status = Command::new("sh")
            .args(["-c", &limited, "sh"])
            .arg(&self.program)
            .args(&self.arguments)
            .current_dir(&self.folder)
            .env(variable, value)
            .env("RUST_BACKTRACE", "0")
            // Limit shrinking to 1 ms, because any failing input is enough.
            .env("PROPTEST_MAX_SHRINK_TIME", "1")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .with_context(|| format!("cannot start {}", self.program.display()))?;
        Ok(match status.signal() {
            _ if status.success() => None,
            Some(SIGXCPU) => Some("computes for too long"),
            Some(SIGKILL) => Some("does not end"),
            _ => Some("fails"),
        })
    }
}

/// Calls `work` with each item and its number.
///
/// # Errors
/// The first error. No work begins after it.
pub fn in_parallel<T: Send>(items: Vec<T>, work: impl Fn(usize, T) -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
    let items = Mutex::new(items.into_iter().enumerate());
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let failed = AtomicBool::new(false);
    let run = || {
        while !failed.load(Ordering::Relaxed)
            && let Some((number, item)) = next()
        {
            work(number, item).inspect_err(|_| failed.store(true, Ordering::Relaxed))?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..PROCESSES).map(|_| scope.spawn(run)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(|_| anyhow::bail!("a thread panicked")))
    })
}
