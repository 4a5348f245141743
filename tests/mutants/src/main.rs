//! Mutation tests: which small changes of the code does no test notice?
//!
//! Other tools build each mutant separately. Here all of them are compiled into one program, and an environment
//! variable switches one on. So a mutant costs only the time to run the tests that reach it, up to the first failure.
//!
//! Where to read next: [`find`] (what is changed), [`rewrite`] (how it is compiled in), [`scratch`] (the copy of the
//! repository, and mutants that do not compile), [`trial`] (tests and simulated runs), [`results`].

mod cargo;
mod find;
mod results;
mod rewrite;
mod scratch;
#[expect(dead_code, reason = "only the copy is called")]
mod switch;
mod trial;

use std::path::Path;

use anyhow::Context as _;
use clap::Parser;

use cargo::Program;
use results::{Results, Verdict};
use scratch::Scratch;
use trial::{Outcome, Trial};

/// This test is not run on mutants. It is the slowest test, and it would catch hardly any mutant, because it passes
/// whenever it finds a bug in a broken build.
const EXCLUDED_TEST: &str = "deliberate_faults";

#[derive(Parser)]
#[command(about = "Change the code in small ways, and list the changes that no test and no simulated run notices")]
struct Arguments {
    /// Files and directories to mutate, relative to the root of the repository, which has to be the current directory
    #[arg(required = true)]
    chosen: Vec<String>,
    /// Run mutants that the tests miss in the simulator, with this number of seeds
    #[arg(long, default_value_t = 0)]
    seeds: u64,
    /// Judge the survivors of earlier runs again, after tests were added
    #[arg(long)]
    again: bool,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let root = std::env::current_dir()?;
    let folder = root.join("target/mutants");
    let mut scratch = Scratch::new(&root, folder.join("tree"), folder.join("build"), &arguments.chosen)?;
    let results = Results::open(&folder.join("results.jsonl"), arguments.again)?;
    let known = |(number, mutant)| (results.of(mutant) == Some(Verdict::DoesNotCompile)).then_some(number);
    scratch.rejected = scratch.mutants.iter().enumerate().filter_map(known).collect();
    eprintln!("{} mutants", scratch.mutants.len());

    run_tests(&mut scratch, &results, &folder)?;
    if arguments.seeds > 0 {
        simulate(&mut scratch, &results, &folder, arguments.seeds)?;
    }
    results.print(&scratch.mutants);
    Ok(())
}

fn run_tests(scratch: &mut Scratch, results: &Results, folder: &Path) -> anyhow::Result<()> {
    let mut command = vec!["test", "--no-run", "--lib", "--tests"];
    for (below, package) in [("core/", "--package=starling-core"), ("storage/", "--package=starling-storage"), ("node/", "--package=starling-node")] {
        if scratch.mutants.iter().any(|mutant| mutant.file.starts_with(below)) {
            command.push(package);
        }
    }
    let programs = build(scratch, results, &command)?;
    let judges = programs.iter().filter(|program| program.is_test && program.name != EXCLUDED_TEST);
    let tests: Vec<Vec<Trial>> = judges.map(trial::tests).collect::<Result<_, _>>()?;
    let is_new = |number: &usize| results.of(&scratch.mutants[*number]).is_none();
    let new: Vec<usize> = (0..scratch.mutants.len()).filter(is_new).collect();
    let tests = trial::measure(tests.into_iter().flatten().collect(), folder)?;
    eprintln!("{} tests judge {} mutants", tests.len(), new.len());
    trial::in_parallel(new, |_, mutant| {
        let verdict = match trial::judge(mutant, &tests)? {
            Outcome::NoticedBy(test) => Verdict::FoundByTest(test),
            Outcome::Unnoticed { trials } => Verdict::PassesTests(trials),
        };
        results.add(&scratch.mutants[mutant], verdict)
    })
}

fn simulate(scratch: &mut Scratch, results: &Results, folder: &Path, seeds: u64) -> anyhow::Result<()> {
    let command = ["build", "--profile=simulation", "--package=starling-simulation", "--bin=starling-simulate"];
    let programs = build(scratch, results, &command)?;
    let simulator = programs.first().context("cargo has built no simulator")?;
    let passes_tests = |(number, mutant)| match results.of(mutant) {
        Some(Verdict::PassesTests(tests)) => Some((number, tests)),
        _ => None,
    };
    let survivors: Vec<(usize, usize)> = scratch.mutants.iter().enumerate().filter_map(passes_tests).collect();
    let runs = trial::measure((1..=seeds).map(|seed| trial::simulation(simulator, seed)).collect(), folder)?;
    eprintln!("{} simulated runs judge {} mutants", runs.len(), survivors.len());
    trial::in_parallel(survivors, |_, (mutant, tests)| {
        let verdict = match trial::judge(mutant, &runs)? {
            Outcome::NoticedBy(seed) => Verdict::FoundBySimulation(seed),
            Outcome::Unnoticed { trials } => Verdict::PassesAll { tests, seeds: trials },
        };
        results.add(&scratch.mutants[mutant], verdict)
    })
}

fn build(scratch: &mut Scratch, results: &Results, command: &[&str]) -> anyhow::Result<Vec<Program>> {
    let programs = scratch.build(command)?;
    let rejected = scratch.rejected.iter().map(|number| &scratch.mutants[*number]);
    rejected
        .filter(|mutant| results.of(mutant) != Some(Verdict::DoesNotCompile))
        .try_for_each(|mutant| results.add(mutant, Verdict::DoesNotCompile))?;
    Ok(programs)
}
