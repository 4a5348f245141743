//! The tail latencies of trials, as a table and as a chart.

use std::fmt;

use starling_load::Operation;

use crate::chart::{self, Bar, Chart};
use crate::measure::Run;
use crate::report::{grouped, median, number, ratio};

pub const LEGEND: &str = "Latencies are in ms. Percentiles are medians of a row's trials, and *max* and *failed* \
                          cover all its trials. The *ratio* divides the p99.9 of a row's slower operation (get or \
                          put) by the p99.9 of etcd's faster operation at the same rate.";
const TITLES: [&str; 9] =
    ["trial", "get p99", "get p99.9", "get max", "put p99", "put p99.9", "put max", "failed", "ratio"];

pub struct Trial {
    pub label: String,
    pub gets: Tail,
    pub puts: Tail,
}

/// Latencies in milliseconds. A failed request counts as infinitely slow.
pub struct Tail {
    pub p99: f64,
    pub p999: f64,
    pub max: f64,
    pub failed: u64,
}

impl Trial {
    /// Combines the trials of one row, one from each round. None if there was no trial.
    pub fn of_rounds(rounds: &[Trial]) -> Option<Trial> {
        let combined = |tail_of: fn(&Trial) -> &Tail| {
            let tails = || rounds.iter().map(tail_of);
            Some(Tail {
                p99: median(tails().map(|tail| tail.p99))?,
                p999: median(tails().map(|tail| tail.p999))?,
                max: tails().map(|tail| tail.max).reduce(f64::max)?,
                failed: tails().map(|tail| tail.failed).sum(),
            })
        };
        let label = rounds.first()?.label.clone();
        Some(Trial { label, gets: combined(|trial| &trial.gets)?, puts: combined(|trial| &trial.puts)? })
    }
}

impl Tail {
    pub fn of_run(run: &Run) -> Tail {
        Tail { p99: run.p99_micros / 1e3, p999: run.p999_micros / 1e3, max: run.max_micros / 1e3, failed: run.errors }
    }

    /// None if there was no request.
    pub fn of_latencies(mut millis: Vec<f64>, failed: u64) -> Option<Tail> {
        millis.sort_unstable_by(f64::total_cmp);
        let max = *millis.last()?;
        let at = |thousandths: usize| millis[(millis.len() * thousandths).div_ceil(1000) - 1];
        Some(Tail { p99: at(990), p999: at(999), max, failed })
    }

    fn cells(&self) -> [String; 3] {
        [self.p99, self.p999, self.max].map(number)
    }
}

/// The titles, a row for each trial, and etcd's row.
pub fn rows(trials: &[Trial], etcd: Option<&Trial>) -> Vec<Vec<String>> {
    let row = |Trial { label, gets, puts }: &Trial, etcd: Option<&Trial>| {
        // etcd's gets can stall far longer than its election, and would flatter the ratio.
        let reference = etcd.map(|etcd| etcd.gets.p999.min(etcd.puts.p999)).filter(|millis| millis.is_finite());
        let of_etcd = reference.map(|reference| gets.p999.max(puts.p999) / reference);
        let last = [grouped(gets.failed + puts.failed), ratio(of_etcd)];
        [label.clone()].into_iter().chain(gets.cells()).chain(puts.cells()).chain(last).collect()
    };
    let rows = trials.iter().map(|trial| row(trial, etcd)).chain(etcd.map(|etcd| row(etcd, None)));
    [TITLES.map(str::to_owned).to_vec()].into_iter().chain(rows).collect()
}

pub fn chart<'a>(trials: impl Iterator<Item = &'a Trial>) -> Chart {
    let bar = |trial: &Trial| Bar { label: trial.label.clone(), operation: Operation::Put, value: trial.puts.p999 };
    chart::bars("p99.9 latency of puts in ms (lower is better)", &trials.map(bar).collect::<Vec<_>>())
}

impl fmt::Display for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:  get {};  put {}", self.label, self.gets, self.puts)
    }
}

impl fmt::Display for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [p99, p999, max] = self.cells();
        write!(f, "p99 {p99} ms, p99.9 {p999} ms, max {max} ms, {} failed", self.failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trial(gets: f64, puts: f64) -> Trial {
        let tail = |step: f64| Tail::of_latencies((1..=1000).map(|n| f64::from(n) * step).collect(), 1).unwrap();
        Trial { label: "a".to_owned(), gets: tail(gets), puts: tail(puts) }
    }

    #[test]
    fn the_median_of_rounds_hides_neither_the_slowest_request_nor_a_failure() {
        let combined = Trial::of_rounds(&[trial(9.0, 1.0), trial(1.0, 1.0), trial(2.0, 1.0)]).unwrap();
        assert_eq!(combined.gets.to_string(), "p99 1,980 ms, p99.9 1,998 ms, max 9,000 ms, 3 failed");
    }

    #[test]
    fn the_ratio_compares_the_slower_operation_with_etcds_faster_one() {
        let rows = rows(&[trial(1.0, 2.0)], Some(&trial(10.0, 100.0)));
        assert_eq!(rows[1], ["a", "990", "999", "1,000", "1,980", "1,998", "2,000", "2", "0.200"]);
    }
}
