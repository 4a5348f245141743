//! Runs under different conditions, and the table that compares them.

use std::time::Duration;

use starling_load::Operation;

use crate::chart::{self, Bar, Chart};
use crate::measure::{Case, QUIET, Run, measure};
use crate::report::{self, grouped, markdown, median, number};
use crate::systems::System;
use crate::usage::{Usage, wait_until_idle};

/// One run under some condition.
pub struct Sample {
    condition: String,
    pub run: Run,
}

/// A column of the table: its title, and a function that gives its value.
pub type Column = (&'static str, fn(&Run) -> f64);

pub const RATE: Column = ("ops/s", |run| run.per_second);
pub const P50: Column = ("p50, ms", |run| run.p50_micros / 1e3);
pub const P99: Column = ("p99, ms", |run| run.p99_micros / 1e3);
pub const CPU: Column = ("CPU, µs", |run| run.cpu_micros);
pub const SWITCHES: Column = ("context switches", |run| run.context_switches);
pub const MEMORY: Column = ("MiB per node", |run| (run.resident_bytes >> 20) as f64);

/// The runs of one operation under one condition.
struct Row<'a> {
    operation: Operation,
    label: String,
    runs: Vec<&'a Run>,
}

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
        Ok(Sample { condition: condition.to_owned(), run })
    }

    /// Measures one run. After puts, waits for background work such as compactions, and adds its CPU time to the puts.
    pub async fn take_until_idle(
        system: &impl System,
        condition: &str,
        case: Case,
        keys: u64,
        duration: Duration,
    ) -> anyhow::Result<Sample> {
        let mut sample = Sample::take(system, condition, case, keys, duration).await?;
        if case.operation == Operation::Put {
            let pids = system.pids();
            let before = Usage::of(&pids)?;
            wait_until_idle(&pids, QUIET).await?;
            let puts = sample.run.per_second * duration.as_secs_f64();
            sample.run.cpu_micros += Usage::of(&pids)?.cpu_micros_since(&before) as f64 / puts;
        }
        Ok(sample)
    }
}

/// A table with the medians for each operation and condition. If any request has failed, a column counts the failures.
pub fn table(columns: &[Column], samples: &[Sample]) -> String {
    let has_errors = samples.iter().any(|sample| sample.run.errors > 0);
    let titles = ["request"].into_iter().chain(columns.iter().map(|column| column.0));
    let mut lines: Vec<Vec<String>> = vec![titles.chain(has_errors.then_some("failed")).map(str::to_owned).collect()];
    for row in rows(samples) {
        let mut cells = vec![row.label.clone()];
        cells.extend(columns.iter().map(|column| number(row.median(*column))));
        cells.extend(has_errors.then(|| grouped(row.runs.iter().map(|run| run.errors).sum())));
        lines.push(cells);
    }
    markdown(&lines)
}

/// The median ops/s of one row of the table. None if there is no such row.
pub fn median_rate(samples: &[Sample], operation: Operation, condition: &str) -> Option<f64> {
    let row = samples.iter().filter(|sample| sample.run.case.operation == operation && sample.condition == condition);
    median(row.map(|sample| sample.run.per_second))
}

/// A column's median under one condition, divided by its median under another. None if either has no run.
pub fn median_ratio(samples: &[Sample], (_, value): Column, condition: &str, reference: &str) -> Option<f64> {
    let under = |condition: &str| {
        median(samples.iter().filter(|sample| sample.condition == condition).map(|sample| value(&sample.run)))
    };
    Some(under(condition)? / under(reference)?)
}

/// One column of the table, as a chart.
pub fn bars(title: &'static str, column: Column, samples: &[Sample]) -> Chart {
    let bar = |row: Row<'_>| Bar { value: row.median(column), operation: row.operation, label: row.label };
    chart::bars(title, &rows(samples).into_iter().map(bar).collect::<Vec<_>>())
}

/// Gets come before puts. The conditions keep the order in which they first ran.
fn rows(samples: &[Sample]) -> Vec<Row<'_>> {
    let mut rows: Vec<Row<'_>> = Vec::new();
    for Sample { condition, run } in samples {
        let operation = run.case.operation;
        let label = format!("{}, {condition}", operation.name());
        match rows.iter_mut().find(|row| row.label == label) {
            Some(row) => row.runs.push(run),
            None => rows.push(Row { operation, label, runs: vec![run] }),
        }
    }
    rows.sort_by_key(|row| row.operation);
    rows
}

impl Row<'_> {
    fn median(&self, (_, value): Column) -> f64 {
        median(self.runs.iter().copied().map(value)).expect("a row has at least one run")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::{GETS, PUTS};
    use crate::systems::Name;

    fn sample(case: Case, condition: &str, per_second: f64, errors: u64) -> Sample {
        let run = Run {
            system: Name::Starling,
            case,
            per_second,
            p50_micros: 900.0,
            p99_micros: 2500.0,
            p999_micros: 9000.0,
            max_micros: 9500.0,
            cpu_micros: 80.0,
            context_switches: 3.0,
            resident_bytes: 64 << 20,
            errors,
            fewest_per_client: 1,
        };
        Sample { condition: condition.to_owned(), run }
    }

    fn lines(samples: &[Sample]) -> Vec<String> {
        table(&[RATE, P99], samples).lines().map(|line| line.replace(' ', "")).collect()
    }

    #[test]
    fn a_row_has_the_medians_of_one_operation_under_one_condition() {
        let samples = [(PUTS, "b", 100.0), (PUTS, "a", 400.0), (GETS, "b", 900.0), (PUTS, "b", 300.0)];
        let lines = lines(&samples.map(|(case, condition, rate)| sample(case, condition, rate, 0)));
        assert_eq!(lines[2..], ["|get,b|900|2.50|", "|put,b|200|2.50|", "|put,a|400|2.50|"]);
    }

    #[test]
    fn a_median_does_not_hide_failed_requests() {
        let lines = lines(&[0, 7, 0].map(|errors| sample(PUTS, "a", 100.0, errors)));
        assert_eq!(lines[0], "|request|ops/s|p99,ms|failed|");
        assert_eq!(lines[2], "|put,a|100|2.50|7|");
    }
}
