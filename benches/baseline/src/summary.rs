//! The table of the manual's performance page. Each figure is a copy of one cell of the full results.

use std::fs;
use std::path::Path;

use anyhow::Context as _;

use crate::page::{heading, write_file};
use crate::report::markdown;
use crate::scenarios::Scenario::{self, Faults, Growth, Large, Peers, Queries, Ranges, Rebuild, Steady, Strict};
use crate::scenarios::Scenario::{Stretched, Tables, Transfers};

const HEADING: &str = "\n## Results\n";

/// What replaces `{}` in the name of a row or a column, for each system. A system without a name was not measured.
type Names = [&'static str; 4];

const ALL: Names = ["Starling", "etcd", "Valkey", "MongoDB"];
const ALONE: Names = ["Starling", "", "", ""];
const ETCD: Names = ["Starling", "etcd", "", ""];
const MONGODB: Names = ["Starling", "", "", "MongoDB"];
const ONE_COPY: Names = ["Starling at r=one", "", "Valkey", "MongoDB"];
const FROZEN: Names = ["3 nodes, Rust, frozen", "etcd, leader frozen", "", ""];
const ADDS: Names = ["Starling, bounded adds", "etcd", "", "MongoDB"];
const SNAPSHOTS: Names = ["Starling, snapshot and puts", "", "", ""];
const ORDERED: Names = ["ordered", "", "", "MongoDB"];
const READS: Names = ["read", "etcd read", "", ""];
const WRITES: Names = ["write", "etcd write", "", ""];
const TRANSFERS: Names = ["transfer", "etcd transfer", "", ""];
const QUERIES: Names = ["Starling, ", "", "", "MongoDB, beside "];

/// A line of the summary: its title, and where its figures are. That is a scenario, the position of a table in the
/// scenario's section, a row and a column.
struct Line(&'static str, Scenario, usize, &'static str, &'static str, Names);

const LINES: &[Line] = &[
    Line("gets of one copy, ops/s", Peers, 0, "get, {}", "ops/s", ONE_COPY),
    Line("gets at the default consistency, ops/s", Peers, 0, "get, {}", "ops/s", ETCD),
    Line("puts, ops/s", Peers, 0, "put, {}", "ops/s", ALL),
    Line("puts of 256 clients, ops/s", Peers, 0, "put, 256 clients, {}", "ops/s", ALL),
    Line("sustained puts, ops/s", Steady, 0, "{}", "puts/s", ALL),
    Line("sustained puts, p50 in ms", Steady, 0, "{}", "p50, ms", ALL),
    Line("sustained puts, p99.9 in ms", Steady, 0, "{}", "p99.9, ms", ALL),
    Line("gets with a frozen node, p99.9 in ms", Faults, 0, "{}", "get p99.9", FROZEN),
    Line("puts with a frozen node, p99.9 in ms", Faults, 0, "{}", "put p99.9", FROZEN),
    Line("gets from disk, ops/s", Large, 0, "get, {}, evicted", "ops/s", MONGODB),
    Line("puts of keys on disk, ops/s", Large, 0, "put, {}, evicted", "ops/s", ALONE),
    Line("CPU of a get on 3 nodes, µs", Growth, 0, "get, 3 nodes", "CPU, µs", ALONE),
    Line("CPU of a get on 9 nodes, µs", Growth, 0, "get, 9 nodes", "CPU, µs", ALONE),
    Line("linearizable gets, ops/s", Strict, 0, "get, linearizable, {}", "ops/s", ETCD),
    Line("compare-and-set, ops/s", Strict, 0, "put, compare-and-set, {}", "ops/s", ETCD),
    Line("pause of strict writes after `kill -9`, ms in each trial", Strict, 1, "`kill -9`", "{}, ms", ETCD),
    Line("transfers among 100,000 accounts, per second", Transfers, 0, "{}", "transfers/s", ADDS),
    Line("transfers among 10 accounts, per second", Transfers, 1, "{}", "transfers/s", ADDS),
    Line("the same with a snapshot and puts", Transfers, 1, "{}", "transfers/s", SNAPSHOTS),
    Line("three regions: a read, p50 in ms (trips)", Stretched, 0, "z2, 80 ms", "{}", READS),
    Line("three regions: a write, p50 in ms (trips)", Stretched, 0, "z2, 80 ms", "{}", WRITES),
    Line("three regions: a transfer, p50 in ms (trips)", Stretched, 0, "z2, 80 ms", "{}", TRANSFERS),
    Line("pause of writes after a region freezes, ms", Stretched, 1, "frozen, 80ms", "{}", WRITES),
    Line("ranges of 10 documents, ops/s", Ranges, 0, "get, ascending, {}, without writes", "ops/s", ORDERED),
    Line("index queries on 3 nodes, ops/s", Queries, 0, "get, {}3 nodes, without writes", "ops/s", QUERIES),
    Line("index queries on 9 nodes, ops/s", Queries, 0, "get, {}9 nodes, without writes", "ops/s", QUERIES),
    Line("DynamoDB's `GetItem`, ops/s", Tables, 0, "get, GetItem", "ops/s", ALONE),
    Line("DynamoDB's `PutItem`, ops/s", Tables, 0, "put, PutItem", "ops/s", ALONE),
    Line("rebuild of an idle node, records/s", Rebuild, 0, "rebuild, idle", "records/s", ALONE),
    Line("rebuild under load, records/s", Rebuild, 0, "rebuild, under load", "records/s", ALONE),
];

/// Replaces the section "Results" of the page at `summary` with figures from the page at `results`.
pub fn write(results: &Path, summary: &Path) -> anyhow::Result<()> {
    let read = |path: &Path| fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
    let page = updated(&read(summary)?, &read(results)?);
    write_file(summary, &page.with_context(|| format!("{} lacks the heading {}", summary.display(), HEADING.trim()))?)
}

fn updated(page: &str, results: &str) -> Option<String> {
    let (before, rest) = page.split_once(HEADING)?;
    let after = &rest[rest.find("\n## ").unwrap_or(rest.len())..];
    let mut rows = vec![row("measurement", ALL.map(str::to_owned))];
    // Sections have different stamps after a run of single scenarios.
    let mut stamps = Vec::new();
    for line in LINES {
        let Line(title, scenario, .., names) = line;
        let section = section(results, *scenario);
        rows.push(row(title, names.map(|name| line.cell(section, name))));
        if let Some(stamp) = section.lines().rfind(|text| text.starts_with('*')).filter(|text| !stamps.contains(text)) {
            stamps.push(stamp);
        }
    }
    Some(format!("{before}{HEADING}\n{}\n{}\n{after}", markdown(&rows), stamps.join("\n\n")))
}

fn row(title: &str, cells: [String; 4]) -> Vec<String> {
    [title.to_owned()].into_iter().chain(cells).collect()
}

fn section(results: &str, scenario: Scenario) -> &str {
    let rest = results.split_once(&heading(scenario)).map_or("", |(_, rest)| rest);
    rest.split_once("\n## ").map_or(rest, |(section, _)| section)
}

impl Line {
    fn cell(&self, section: &str, name: &str) -> String {
        if name.is_empty() {
            return String::new();
        }
        let Line(_, _, position, row, column, _) = self;
        let mut tables = section.trim_start().split("\n\n").filter(|block| block.starts_with('|'));
        let table = tables.nth(*position).unwrap_or_default();
        let row = row.replace("{}", name);
        match (look_up(table, &row, &column.replace("{}", name)), look_up(table, &row, "failed")) {
            (None, _) => "no result".to_owned(),
            (Some(figure), None | Some("0")) => figure.to_owned(),
            (Some(figure), Some(failed)) => format!("{figure} ({failed} failed)"),
        }
    }
}

fn look_up<'a>(table: &'a str, row: &str, column: &str) -> Option<&'a str> {
    let mut rows = table.lines().map(|line| line.split('|').skip(1).map(str::trim));
    let position = rows.next()?.position(|title| title == column)?;
    rows.find(|cells| cells.clone().next() == Some(row))?.nth(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = include_str!("../../../docs/reference/performance.md");
    const RESULTS: &str = include_str!("../../results.md");

    #[test]
    fn the_published_page_has_the_figures_of_the_published_results() {
        assert_eq!(updated(PAGE, RESULTS).unwrap(), PAGE);
        assert!(!PAGE.contains("no result"));
    }

    #[test]
    fn failures_and_the_stamps_of_different_runs_are_shown() {
        let results = "\n## Single requests\n\nThis scenario failed in this run.\n\n*Monday*\n\
            \n## Sustained writes\n\n| system | puts/s | failed |\n| --- | --- | --- |\n| etcd | 1,200 | 7 |\n\n*Friday*\n";
        let page = updated("# Title\n\n## Results\n\nstale\n\n## Charts\n", results).unwrap();
        assert_eq!(look_up(page.split_once("\n\n## Results\n\n").unwrap().1, "puts, ops/s", "etcd"), Some("no result"));
        assert!(page.contains("| 1,200 (7 failed) |") && !page.contains("stale"), "{page}");
        assert!(page.ends_with("|\n\n*Monday*\n\n*Friday*\n\n## Charts\n"), "{page}");
    }
}
