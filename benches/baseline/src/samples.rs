//! Runs under different conditions, and the table that compares them.

use std::time::Duration;

use serde::Serialize;
use starling_load::Operation;

use crate::measure::{Case, Run, measure};
use crate::report::{self, markdown, median, number};
use crate::systems::System;

/// One run under some condition.
#[derive(Debug, Clone, Serialize)]
pub struct Sample {
    pub condition: String,
    pub processes: usize,
    #[serde(flatten)]
    pub run: Run,
}

/// A column of the table: its title, and a function that gives its value.
pub type Column = (&'static str, fn(&Sample) -> f64);

pub const RATE: Column = ("per second", |sample| sample.run.per_second);
pub const P50: Column = ("p50, µs", |sample| sample.run.p50_micros);
pub const P99: Column = ("p99, µs", |sample| sample.run.p99_micros);
pub const SLOWEST: Column = ("slowest, µs", |sample| sample.run.max_micros);
pub const CPU: Column = ("CPU, µs", |sample| sample.run.cpu_micros);
pub const SWITCHES: Column = ("context switches", |sample| sample.run.context_switches);
pub const MEMORY: Column =
    ("MiB per process", |sample| (sample.run.resident_bytes >> 20) as f64 / sample.processes as f64);

impl Sample {
    /// Makes a run, and prints its line.
    pub async fn take(
        system: &impl System,
        condition: &str,
        case: Case,
        keys: u64,
        duration: Duration,
    ) -> anyhow::Result<Sample> {
        let run = measure(system, case, keys, duration).await?;
        eprintln!("{}  ({condition})", report::line(&run));
        Ok(Sample { condition: condition.to_owned(), processes: system.pids().len(), run })
    }
}

/// A table with the medians for each operation and condition. The ratio compares the first column with its value under
/// the first condition.
pub fn table(title: &str, [compared, second, third]: [Column; 3], samples: &[Sample]) -> String {
    let mut rows = vec![["", "", compared.0, "ratio", second.0, third.0, "errors"].map(str::to_owned).to_vec()];
    for operation in [Operation::Get, Operation::Put] {
        let groups = by_condition(samples, operation);
        let value = |group: &[&Sample], (_, of): Column| median(group.iter().copied().map(of)).unwrap_or(0.0);
        for group in &groups {
            let ratio = value(group, compared) / value(&groups[0], compared);
            let numbers = [value(group, compared), ratio, value(group, second), value(group, third)].map(number);
            let errors: u64 = group.iter().map(|sample| sample.run.errors).sum();
            let names = [operation.name().to_owned(), group[0].condition.clone()];
            rows.push(names.into_iter().chain(numbers).chain([errors.to_string()]).collect());
        }
    }
    format!("**{title}**\n\n{}", markdown(&rows))
}

/// Groups the samples of an operation by condition, in the order in which the conditions first ran.
fn by_condition(samples: &[Sample], operation: Operation) -> Vec<Vec<&Sample>> {
    let mut groups: Vec<Vec<&Sample>> = Vec::new();
    for sample in samples.iter().filter(|sample| sample.run.case.operation == operation) {
        match groups.iter_mut().find(|group| group[0].condition == sample.condition) {
            Some(group) => group.push(sample),
            None => groups.push(vec![sample]),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::run;
    use crate::systems::Name;

    #[test]
    fn each_condition_is_compared_with_the_first_one() {
        let sample = |(condition, rate): (&str, f64)| Sample {
            condition: condition.to_owned(),
            processes: 2,
            run: run(Name::Starling, rate),
        };
        let table =
            table("", [RATE, CPU, MEMORY], &[("b", 400.0), ("a", 100.0), ("b", 400.0), ("a", 300.0)].map(sample));
        let last: Vec<&str> = table.lines().last().unwrap().split('|').map(str::trim).collect();
        assert_eq!(last, ["", "put", "a", "200", "0.50", "80.0", "32.0", "0", ""]);
    }
}
