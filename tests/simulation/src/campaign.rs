//! Runs many seeds, as many at once as there are cores.

mod log;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::arguments::{Campaign, Reduction, SingleRun, Twice};
use crate::excuse::Need;
use crate::shrink::shrink;
use crate::summary::{Summary, TestCount};
use crate::witness::Invariant;
use log::Log;

/// A campaign with at least this many seeds fails unless it has tested every requirement.
const TESTS_EVERYTHING: usize = 200;

/// Returns whether all seeds have passed, and no excuse has exceeded its ceiling.
///
/// # Errors
/// If runs cannot be started or the log cannot be written.
pub fn run(arguments: &Campaign) -> anyhow::Result<bool> {
    let template = SingleRun {
        strict: arguments.strict.then_some(true),
        regions: arguments.regions,
        ordered: arguments.ordered,
        indexes: arguments.indexes,
        transactions: arguments.transactions,
        backups: arguments.backups,
        tables: arguments.tables,
        stretched: arguments.stretched,
        sloppy: arguments.sloppy,
        operator: arguments.operator.then_some(true),
        ..SingleRun::of(0, arguments.fault)
    };
    let mut log = Log::open(arguments, &template)?;
    let known: BTreeSet<u64> = log.done.iter().map(|summary| summary.seed).collect();
    let seeds: Vec<u64> =
        (arguments.first..arguments.first + arguments.seeds).filter(|seed| !known.contains(seed)).collect();
    let began = Instant::now();
    let new = run_seeds(&seeds, &template, jobs(arguments.jobs), false, |summary| log.add(summary))?;
    print!("{}", Report { done: &log.done, new_runs: new.len(), took: began.elapsed() });
    let failed = log.done.iter().filter(|summary| !summary.passed).min_by_key(|summary| summary.seed);
    if let Some(failed) = failed {
        show_failure(failed, template)?;
        return Ok(false);
    }
    // The ceilings assume that only some runs have an operator.
    if !arguments.operator && !check_ceilings(&log.done) {
        return Ok(false);
    }
    if let Some(fault) = arguments.fault {
        println!("\nno seed has found the fault {fault}");
    }
    let is_required = |name: &str| {
        if template.has_tables() {
            return Invariant::OF_TABLES.iter().any(|invariant| invariant.claim() == name);
        }
        if template.has_transactions() {
            return name.contains("transaction");
        }
        if template.has_regions() { name.contains("region") } else { !arguments.strict || name.contains("strict key") }
    };
    let untested = total_tests(&log.done).into_iter().find(|(name, count)| is_required(name) && !count.is_demanded());
    match untested {
        Some((name, _)) if log.done.len() >= TESTS_EVERYTHING && !arguments.operator => {
            println!("\nno seed has tested this: {name}");
            Ok(false)
        }
        _ => Ok(true),
    }
}

/// Runs each seed twice, and returns whether both runs were the same.
///
/// # Errors
/// If runs cannot be started.
pub fn run_twice(arguments: &Twice) -> anyhow::Result<bool> {
    let seeds: Vec<u64> = (arguments.first..arguments.first + arguments.seeds).collect();
    let twice: Vec<u64> = seeds.iter().flat_map(|seed| [*seed, *seed]).collect();
    let mut runs: BTreeMap<u64, Vec<Summary>> = BTreeMap::new();
    let template = SingleRun {
        regions: arguments.regions,
        transactions: arguments.transactions,
        backups: arguments.backups,
        tables: arguments.tables,
        ..SingleRun::of(0, None)
    };
    for summary in run_seeds(&twice, &template, jobs(None), false, |_| Ok(()))? {
        runs.entry(summary.seed).or_default().push(summary);
    }
    let is_same = |twice: &[Summary]| matches!(twice, [first, second] if first == second && !first.crashed);
    let different: Vec<u64> = runs.iter().filter(|(_, twice)| !is_same(twice)).map(|(seed, _)| *seed).collect();
    if different.is_empty() {
        println!("{} seeds gave the same run twice", seeds.len());
    } else {
        println!("these seeds gave two different runs, or crashed: {different:?}");
    }
    Ok(different.is_empty())
}

/// Prints each excuse that exceeds its ceiling, and returns whether there is none.
fn check_ceilings(done: &[Summary]) -> bool {
    let mut exceeded = total_needs(done);
    exceeded.retain(|_, need| need.exceeds_ceiling(done.len()));
    for excuse in exceeded.keys() {
        let most = done.iter().max_by_key(|summary| summary.excuses.get(*excuse).map(|need| need.times));
        let seed = most.map_or(0, |summary| summary.seed);
        println!("\nthis excuse exceeds its ceiling, and seed {seed} needs it most: {excuse}");
    }
    exceeded.is_empty()
}

/// Reduces a failed run, and prints the command that reproduces it.
fn show_failure(failed: &Summary, template: SingleRun) -> anyhow::Result<()> {
    println!("\nseed {} fails: {}", failed.seed, failed.caught_by.join(", "));
    println!("looking for a smaller run that fails …");
    let shrunk = shrink(failed, &SingleRun { seed: failed.seed, ..template })?;
    let Summary { clients, operations, injected_faults, key, .. } = &shrunk.summary;
    let SingleRun {
        seed,
        reduction,
        fault,
        strict,
        regions,
        ordered,
        indexes,
        transactions,
        backups,
        tables,
        stretched,
        sloppy,
        operator,
        ..
    } = &shrunk.single;
    if *reduction == Reduction::default() {
        println!("no smaller run fails");
    } else {
        let faults = count_names(injected_faults.iter());
        let faults: Vec<String> = faults.iter().map(|(name, count)| format!("{name} ({count})")).collect();
        let faults = if faults.is_empty() { "no faults".to_owned() } else { faults.join(", ") };
        println!("it still fails with {clients} clients, {operations} operations of each, and {faults}");
    }
    let key = key.as_ref().map(|key| format!(" KEY={key}")).unwrap_or_default();
    let fault = fault.map(|fault| format!(" FAULT={fault}")).unwrap_or_default();
    let kind = strict.map(|_| "--strict").or(regions.then_some("--regions"));
    let smaller = kind
        .into_iter()
        .chain(ordered.then_some("--ordered"))
        .chain(indexes.then_some("--indexes"))
        .chain(transactions.then_some("--transactions"))
        .chain(backups.then_some("--backups"))
        .chain(tables.then_some("--tables"))
        .chain(stretched.then_some("--stretched"))
        .chain(sloppy.then_some("--sloppy"))
        .chain(operator.map(|_| "--operator"))
        .map(str::to_owned)
        .chain(reduction.flags())
        .collect::<Vec<_>>()
        .join(" ");
    println!("to print its transcript:\n\n  make simulate SEED={seed} TRACE=1{key}{fault} SMALLER=\"{smaller}\"\n");
    Ok(())
}

/// Runs seeds on `jobs` threads, and passes each summary to `report`. With `until_failure`, no run begins after one has
/// failed.
///
/// # Errors
/// If runs cannot be started, or `report` fails.
pub fn run_seeds(
    seeds: &[u64],
    template: &SingleRun,
    jobs: usize,
    until_failure: bool,
    report: impl FnMut(&Summary) -> anyhow::Result<()> + Send,
) -> anyhow::Result<Vec<Summary>> {
    let (next, report, done) = (AtomicU64::new(0), Mutex::new(report), Mutex::new(Vec::new()));
    let work = || -> anyhow::Result<()> {
        loop {
            let index = usize::try_from(next.fetch_add(1, Ordering::SeqCst)).unwrap_or(usize::MAX);
            let Some(seed) = seeds.get(index) else { return Ok(()) };
            let summary = SingleRun { seed: *seed, ..template.clone() }.run_in_subprocess()?;
            if until_failure && !summary.passed {
                next.store(seeds.len() as u64, Ordering::SeqCst);
            }
            report.lock().unwrap_or_else(PoisonError::into_inner)(&summary)?;
            done.lock().unwrap_or_else(PoisonError::into_inner).push(summary);
        }
    };
    run_on_threads(jobs, work)?;
    Ok(done.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// Calls `work` once on each thread.
///
/// # Errors
/// The first error of a thread, or an error if a thread has panicked.
pub fn run_on_threads(count: usize, work: impl Fn() -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(&work)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(|_| anyhow::bail!("a worker panicked")))
    })
}

/// The requested number of jobs, or the number of cores.
pub fn jobs(requested: Option<usize>) -> usize {
    requested.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, Into::into))
}

fn total_tests(done: &[Summary]) -> BTreeMap<&str, TestCount> {
    let mut totals: BTreeMap<&str, TestCount> = BTreeMap::new();
    for (name, count) in done.iter().flat_map(|summary| &summary.tested) {
        *totals.entry(name).or_default() += *count;
    }
    totals
}

fn total_needs(done: &[Summary]) -> BTreeMap<&str, Need> {
    let mut totals: BTreeMap<&str, Need> = BTreeMap::new();
    for (excuse, need) in done.iter().flat_map(|summary| &summary.excuses) {
        let total = totals.entry(excuse).or_insert(Need { runs: 0, times: 0, ..*need });
        total.runs += need.runs;
        total.times += need.times;
    }
    totals
}

/// How often each name occurs, the most frequent first.
fn count_names<'a>(names: impl Iterator<Item = &'a String>) -> Vec<(&'a str, usize)> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    names.for_each(|name| *counts.entry(name).or_default() += 1);
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    counts
}

struct Report<'a> {
    done: &'a [Summary],
    /// The number of seeds that ran now. The other results were read from the log.
    new_runs: usize,
    took: Duration,
}

impl std::fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let failed = self.done.iter().filter(|summary| !summary.passed).count();
        let hours = self.done.iter().map(|summary| summary.simulated.as_secs_f64()).sum::<f64>() / 3600.0;
        let sum = |of: fn(&Summary) -> u64| self.done.iter().map(of).sum::<u64>();
        writeln!(f, "{} seeds, {failed} failed; {hours:.1} simulated hours", self.done.len())?;
        if self.new_runs > 0 {
            let per_minute = self.new_runs as f64 * 60.0 / self.took.as_secs_f64();
            writeln!(f, "{} of them now, {per_minute:.0} runs per minute", self.new_runs)?;
        }
        writeln!(
            f,
            "{} acknowledged writes, {} unknown; {} reads; {} checks by the witness",
            sum(|summary| summary.acknowledged),
            sum(|summary| summary.unknown),
            sum(|summary| summary.reads),
            sum(|summary| summary.witness_checks)
        )?;
        writeln!(f, "\n{:>9}{:>9}{:>9}{:>9}", "tested", "violated", "excused", "runs")?;
        for (name, TestCount { tested, violated, excused }) in total_tests(self.done) {
            let runs = self.done.iter().filter(|run| run.tested.get(name).is_some_and(TestCount::is_demanded)).count();
            writeln!(f, "{tested:>9}{violated:>9}{excused:>9}{runs:>9}  {name}")?;
        }
        writeln!(f, "\n{:>9}{:>9}{:>9}{:>9}", "excused", "ceiling", "runs", "ceiling")?;
        for (excuse, Need { runs, times, ceiling }) in total_needs(self.done) {
            let (most_times, most_runs) = (ceiling.total(self.done.len()), ceiling.runs(self.done.len()));
            writeln!(f, "{times:>9}{most_times:>9}{runs:>9}{most_runs:>9}  {excuse}")?;
        }
        writeln!(f, "\n{:>9}", "injected")?;
        let faults = count_names(self.done.iter().flat_map(|summary| &summary.injected_faults));
        faults.iter().try_for_each(|(fault, count)| writeln!(f, "{count:>9}  {fault}"))
    }
}
