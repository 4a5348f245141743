//! The results as text: a line for each run, and Markdown tables of medians.

use starling_load::Operation;

use crate::measure::{Case, Run};
use crate::systems::Name;

type Measure = (&'static str, fn(&Run) -> f64);

const MEASURES: [Measure; 7] = [
    ("operations per second", |run| run.per_second),
    ("p50, µs", |run| run.p50_micros),
    ("p99, µs", |run| run.p99_micros),
    ("CPU of the nodes, µs", |run| run.cpu_micros),
    ("context switches of the nodes", |run| run.context_switches),
    ("CPU of the clients, µs", |run| run.client_cpu_micros),
    ("memory of the nodes, MiB", |run| run.resident_bytes as f64 / f64::from(1 << 20)),
];

/// The systems whose columns follow those of Starling, the bare cluster and their ratio.
const OTHERS: [Name; 2] = [Name::TarpcEcho, Name::GroupCommit];

pub fn line(run: &Run) -> String {
    let Run { case: Case { operation, clients, .. }, per_second, p50_micros, p99_micros, cpu_micros, errors, .. } = run;
    let (system, operation, errors) = (run.system.text(), operation.name(), errors_text(*errors));
    format!(
        "{operation} {clients:>3} clients  {system:<12} {:>9}/s  p50 {:>7} µs  p99 {:>7} µs  CPU {:>6} µs{errors}",
        number(*per_second),
        number(*p50_micros),
        number(*p99_micros),
        number(*cpu_micros)
    )
}

fn errors_text(errors: u64) -> String {
    if errors == 0 { String::new() } else { format!("  {errors} errors") }
}

/// A table for each operation.
pub fn tables(runs: &[Run]) -> String {
    let table = |operation: Operation| {
        let runs: Vec<&Run> = runs.iter().filter(|run| run.case.operation == operation).collect();
        (!runs.is_empty()).then(|| format!("**{}**\n\n{}", operation.name(), markdown(&rows(&runs))))
    };
    let tables: Vec<String> = [Operation::Get, Operation::Put].into_iter().filter_map(table).collect();
    tables.join("\n")
}

fn rows(runs: &[&Run]) -> Vec<Vec<String>> {
    let others: Vec<Name> = OTHERS.into_iter().filter(|name| runs.iter().any(|run| run.system == *name)).collect();
    let mut cases: Vec<Case> = Vec::new();
    for run in runs {
        if !cases.contains(&run.case) {
            cases.push(run.case);
        }
    }
    let titles = ["clients", "", Name::Starling.text(), Name::BareCluster.text(), "ratio"];
    let titles = titles.into_iter().chain(others.iter().map(|name| name.text()));
    let mut rows: Vec<Vec<String>> = vec![titles.map(str::to_owned).collect()];
    for case in cases {
        let runs: Vec<&Run> = runs.iter().copied().filter(|run| run.case == case).collect();
        rows.extend(MEASURES.iter().map(|measure| row(&runs, &others, *measure)));
        let first = rows.len() - MEASURES.len();
        rows[first][0] = clients(case);
    }
    rows
}

fn clients(case: Case) -> String {
    match case.rate {
        None => case.clients.to_string(),
        Some(rate) => format!("{}, at {}/s", case.clients, number(rate)),
    }
}

/// A table row with the medians of one measure. All `runs` must belong to the same case.
fn row(runs: &[&Run], others: &[Name], (name, value): Measure) -> Vec<String> {
    let of = |system: Name| median(runs.iter().filter(|run| run.system == system).map(|run| value(run)));
    let (starling, bare) = (of(Name::Starling), of(Name::BareCluster));
    let ratio = starling.zip(bare).filter(|(_, bare)| *bare > 0.0).map(|(starling, bare)| starling / bare);
    let values = [starling, bare, ratio].into_iter().chain(others.iter().map(|name| of(*name)));
    let cells = values.map(|value| value.map(number).unwrap_or_default());
    [String::new(), name.to_owned()].into_iter().chain(cells).collect()
}

pub fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    let last = values.len().checked_sub(1)?;
    Some((values[last / 2] + values[last.div_ceil(2)]) / 2.0)
}

/// Formats a number with at least three significant digits.
pub fn number(value: f64) -> String {
    if value < 10.0 {
        format!("{value:.2}")
    } else if value < 100.0 {
        format!("{value:.1}")
    } else {
        grouped(value.round() as u64)
    }
}

fn grouped(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1000), number % 1000) }
}

/// The first row has the titles. Columns are aligned, so that the table is readable in a terminal too.
pub fn markdown(rows: &[Vec<String>]) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0).max(3);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let line = |cells: &[String]| {
        let cells = cells.iter().zip(&widths).map(|(cell, width)| format!(" {cell:<width$} |"));
        format!("|{}\n", cells.collect::<String>())
    };
    let mut lines: Vec<String> = rows.iter().map(|row| line(row)).collect();
    let rule: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
    lines.insert(1, line(&rule));
    lines.concat()
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn run(system: Name, per_second: f64) -> Run {
        Run {
            system,
            case: Case { operation: Operation::Put, clients: 16, rate: None },
            per_second,
            p50_micros: 900.0,
            p99_micros: 2500.0,
            max_micros: 9000.0,
            cpu_micros: 80.0,
            context_switches: 3.0,
            client_cpu_micros: 20.0,
            resident_bytes: 64 << 20,
            errors: 0,
        }
    }

    #[test]
    fn a_table_has_the_medians_and_their_ratio() {
        let starling = [9_000.0, 1_000.0, 5_000.0].map(|rate| run(Name::Starling, rate));
        let runs = [&starling[..], &[run(Name::BareCluster, 10_000.0), run(Name::GroupCommit, 20_000.0)]].concat();
        let tables = tables(&runs);
        let lines: Vec<Vec<&str>> = tables.lines().map(|line| line.split('|').map(str::trim).collect()).collect();
        assert_eq!(lines[0], ["**put**"]);
        assert_eq!(lines[2], ["", "clients", "", "Starling", "bare cluster", "ratio", "group commit", ""]);
        assert_eq!(lines[4], ["", "16", "operations per second", "5,000", "10,000", "0.50", "20,000", ""]);
        assert_eq!(lines[5], ["", "", "p50, µs", "900", "900", "1.00", "900", ""]);
        assert_eq!(lines.len(), 4 + MEASURES.len());
    }

    #[test]
    fn the_median_of_an_even_number_of_values_is_between_the_middle_ones() {
        assert_eq!(median([4.0, 1.0, 2.0, 9.0].into_iter()), Some(3.0));
        assert_eq!(median([].into_iter()), None);
    }

    #[test]
    fn numbers_keep_three_digits() {
        assert_eq!([0.5, 12.34, 999.6, 1_234_567.0].map(number), ["0.50", "12.3", "1,000", "1,234,567"]);
    }
}
