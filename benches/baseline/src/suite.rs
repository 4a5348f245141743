//! Runs the scenarios one after another. A failure or an interruption keeps the results of the other scenarios.

use std::fs::File;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use clap::ValueEnum as _;
use futures::FutureExt as _;
use tokio::time::timeout;

use crate::args::RunArgs;
use crate::failed_parts::FailedParts;
use crate::page::Section;
use crate::scenarios::{self, Scenario};
use crate::steal::CpuTicks;
use crate::{machine, summary};

pub async fn run(args: &RunArgs) -> anyhow::Result<()> {
    let (conditions, data) = (machine::describe()?, args.load.data_folder()?);
    if let Some(path) = &args.write {
        // Report a wrong path before the measurements, which take minutes.
        let opened = File::options().create(true).append(true).open(path);
        opened.with_context(|| format!("cannot write {}", path.display()))?;
    }
    eprintln!("{conditions}");
    let scenarios = if args.scenarios.is_empty() { Scenario::value_variants() } else { args.scenarios.as_slice() };
    scenarios::print_prerequisites(scenarios).await;
    let measure = async |scenario: Scenario, parts: &FailedParts| {
        let before = CpuTicks::now();
        let mut section =
            within(scenario.time_limit(args), Box::pin(scenario.measure(args, data.path(), parts))).await?;
        if let Some(note) = before.and_then(|before| CpuTicks::now()?.note_since(before)) {
            section.add_paragraph(&note);
        }
        Ok(section)
    };
    let outcome = run_each(scenarios, &conditions, args.write.as_deref(), measure).await;
    if let (Some(results), Some(page)) = (&args.write, &args.summary) {
        summary::write(results, page)?;
    }
    outcome
}

/// A scenario that hangs must not keep the later scenarios from running.
async fn within(limit: Duration, scenario: impl Future<Output = anyhow::Result<Section>>) -> anyhow::Result<Section> {
    timeout(limit, scenario).await.with_context(|| format!("it has not ended within {limit:?}: raise --time-limit"))?
}

/// Prints and writes the section after each scenario. Its text ends with the `conditions` of the run.
async fn run_each(
    scenarios: &[Scenario],
    conditions: &str,
    path: Option<&Path>,
    measure: impl AsyncFn(Scenario, &FailedParts) -> anyhow::Result<Section>,
) -> anyhow::Result<()> {
    let mut failed = Vec::new();
    for &scenario in scenarios {
        let (name, began, parts) = (scenario.name(), Instant::now(), FailedParts::default());
        eprintln!("starting the scenario {name}");
        let measured = AssertUnwindSafe(measure(scenario, &parts)).catch_unwind().await;
        eprintln!("the scenario {name} took {} s", began.elapsed().as_secs());
        let mut section = match measured.unwrap_or_else(|_| Err(anyhow!("it has panicked"))) {
            Ok(mut section) => {
                if let Some(note) = parts.note() {
                    failed.push(name);
                    section.add_paragraph(&note);
                }
                section
            }
            Err(error) => {
                eprintln!("the scenario {name} has failed: {error:#}");
                failed.push(name);
                Section { text: "This scenario failed in this run.".to_owned(), chart: None }
            }
        };
        section.add_paragraph(conditions);
        println!("## {}\n\n{}\n", scenario.heading(), section.text.trim_end());
        if let Some(path) = path {
            section.write(scenario, path)?;
        }
    }
    ensure!(failed.is_empty(), "these scenarios have failed: {}", failed.join(", "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{fs, future};

    use super::*;

    async fn measure(scenario: Scenario, parts: &FailedParts) -> anyhow::Result<Section> {
        match scenario {
            Scenario::Steady => Err(anyhow!("a node has died")),
            Scenario::Faults => panic!("the scenario has a bug"),
            Scenario::Feed => future::pending().await,
            Scenario::Rebuild => within(Duration::ZERO, future::pending()).await,
            Scenario::Clients => {
                let trials = [parts.check("Python", Err(anyhow!("it has crashed"))), parts.check("Node", Ok("80 ms"))];
                Ok(Section { text: trials.into_iter().flatten().collect(), chart: None })
            }
            _ => Ok(Section { text: format!("results of {}", scenario.name()), chart: None }),
        }
    }

    #[tokio::test]
    async fn a_failed_scenario_fails_the_run_and_keeps_the_other_results() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("page.md");
        let scenarios = [Scenario::Peers, Scenario::Steady, Scenario::Faults, Scenario::Large];
        let error = run_each(&scenarios, "today", Some(path.as_path()), measure).await.unwrap_err();
        assert_eq!(error.to_string(), "these scenarios have failed: steady, faults");
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("results of peers") && text.contains("results of large"), "{text}");
        assert_eq!(text.matches("This scenario failed").count(), 2);
    }

    #[tokio::test]
    async fn a_hanging_scenario_and_a_failed_trial_fail_the_run_and_keep_the_other_trials() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("page.md");
        let scenarios = [Scenario::Rebuild, Scenario::Clients];
        let error = run_each(&scenarios, "today", Some(path.as_path()), measure).await.unwrap_err();
        assert_eq!(error.to_string(), "these scenarios have failed: rebuild, clients");
        assert!(fs::read_to_string(&path).unwrap().contains("80 ms\n\nThese parts failed in this run: Python."));
    }

    #[test]
    fn an_interrupted_run_leaves_the_results_so_far() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("page.md");
        let scenarios = [Scenario::Peers, Scenario::Feed];
        assert!(run_each(&scenarios, "today", Some(path.as_path()), measure).now_or_never().is_none());
        assert!(fs::read_to_string(&path).unwrap().contains("results of peers\n\ntoday\n"));
    }
}
