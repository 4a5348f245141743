//! The result of a benchmark.

use std::time::Duration;

use hdrhistogram::Histogram;
use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::units::{count, latency, plural, size};

use crate::output::{Kind, Page, Report, Table, Tone};

/// An open-loop run has kept its target rate if at least this share of the scheduled operations has completed.
const KEPT_RATE: f64 = 0.9;

#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct BenchReport {
    pub bucket: String,
    /// `put`, `get`, `mixed`, or a workload of YCSB: `a`, `b`, `c`, `d`, `e` or `f`.
    pub workload: &'static str,
    /// How popular the keys are: `uniform`, `zipfian` or `latest`.
    pub distribution: &'static str,
    /// The number of concurrent clients.
    pub clients: usize,
    /// The number of keys.
    pub keys: usize,
    /// The number of keys that could not be written before the measurement, and were not used.
    pub left_out: usize,
    /// Reads that found no value under a key that had been written, including those of the warm-up.
    pub not_found: u64,
    /// The size of each value.
    pub value_size_bytes: u64,
    /// The option `--r`.
    pub r: String,
    /// The option `--pr`.
    pub pr: String,
    /// The option `--w`.
    pub w: String,
    /// The option `--pw`.
    pub pw: String,
    /// The ops/s that were asked for; `null` if each client started an operation as soon as its last one had ended.
    pub rate: Option<u32>,
    /// With a `rate`, the operations that had not started at an interruption, or 10 s after `--duration`. They have no latency.
    pub unstarted: u64,
    /// The duration of the warm-up.
    pub warm_up_ms: u64,
    /// The duration of the measurement. With a `rate`, it includes up to 10 s in which queued operations can still start.
    pub elapsed_ms: u64,
    /// The measurement was interrupted.
    pub interrupted: bool,
    /// A node or `starling bench` itself is not optimised, so the figures understate what Starling can do.
    pub debug_build: bool,
    /// An entry for each kind of operation.
    pub operations: Vec<OperationStats>,
    /// An entry for each kind of failure.
    pub errors: Vec<ErrorCount>,
    /// What the processes of all nodes together used; `null` if a node could not say.
    pub nodes: Option<NodesUsage>,
    /// The CPU time of `starling bench` itself; `null` if no operation ended.
    pub load_generator_cpu_us_per_operation: Option<f64>,
    /// Only with `--http`. All other fields are then those of HTTP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpComparison>,
}

/// Compares HTTP with the native protocol, which was measured under the same load just before.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct HttpComparison {
    /// The version of HTTP.
    version: &'static str,
    /// The ops/s of the same load over the native protocol.
    native_per_second: f64,
    /// Like `nodes`, for the native protocol.
    native_nodes: Option<NodesUsage>,
    /// The rate of HTTP divided by the native rate; `null` if no native operation succeeded.
    ratio: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct OperationStats {
    /// `get`, `put`, `insert`, `read-modify-write` or `range`.
    pub operation: &'static str,
    /// The number of successful operations.
    pub count: u64,
    /// Successful operations per second.
    pub per_second: f64,
    /// The number of failed operations.
    pub errors: u64,
    /// The latency of successful operations, with all retries. With a `rate`, it counts from the intended start.
    pub latency_us: Percentiles,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Percentiles {
    /// The median.
    pub p50: u64,
    /// The 90th percentile.
    pub p90: u64,
    /// The 99th percentile.
    pub p99: u64,
    /// The 99.9th percentile.
    pub p999: u64,
    /// The 99.99th percentile.
    pub p9999: u64,
    /// The maximum.
    pub max: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ErrorCount {
    /// The kind of failure.
    pub kind: Kind,
    /// The number of failures.
    pub count: u64,
    /// The first message.
    pub example: String,
}

/// The resources that all node processes together used per operation.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, JsonSchema)]
pub struct NodesUsage {
    /// CPU time per operation.
    pub cpu_us_per_operation: f64,
    /// Context switches per operation.
    pub context_switches_per_operation: f64,
    /// The memory of the largest node; `null` if no node knows it.
    pub resident_bytes: Option<u64>,
}

impl OperationStats {
    pub fn new(operation: &'static str, micros: &Histogram<u64>, errors: u64, elapsed: Duration) -> OperationStats {
        OperationStats {
            operation,
            count: micros.len(),
            per_second: with_one_decimal(micros.len() as f64 / elapsed.as_secs_f64().max(1e-9)),
            errors,
            latency_us: Percentiles {
                p50: micros.value_at_quantile(0.5),
                p90: micros.value_at_quantile(0.9),
                p99: micros.value_at_quantile(0.99),
                p999: micros.value_at_quantile(0.999),
                p9999: micros.value_at_quantile(0.9999),
                max: micros.max(),
            },
        }
    }
}

impl HttpComparison {
    pub fn new(version: &'static str, http: &BenchReport, native: &BenchReport) -> HttpComparison {
        let rate = |report: &BenchReport| {
            with_one_decimal(report.operations.iter().map(|operation| operation.per_second).sum())
        };
        let ratio = (rate(native) > 0.0).then(|| (rate(http) / rate(native) * 100.0).round() / 100.0);
        HttpComparison { version, native_per_second: rate(native), native_nodes: native.nodes, ratio }
    }

    fn describe(&self) -> String {
        let (version, native) = (self.version, count(self.native_per_second.round() as u64));
        let ratio = self.ratio.map_or_else(|| "no comparison with".to_owned(), |ratio| format!("{ratio:.2} of"));
        format!("HTTP/{version}: {ratio} the native protocol's {native} operations a second")
    }
}

impl NodesUsage {
    /// None without operations.
    pub fn new(cpu: Duration, switches: u64, resident_bytes: Option<u64>, operations: u64) -> Option<NodesUsage> {
        Some(NodesUsage {
            cpu_us_per_operation: cpu_us_per_operation(cpu, operations)?,
            context_switches_per_operation: per_operation(switches as f64, operations)?,
            resident_bytes,
        })
    }
}

/// None without operations.
pub fn cpu_us_per_operation(cpu: Duration, operations: u64) -> Option<f64> {
    per_operation(cpu.as_secs_f64() * 1e6, operations)
}

fn per_operation(total: f64, operations: u64) -> Option<f64> {
    (operations > 0).then(|| with_one_decimal(total / operations as f64))
}

fn with_one_decimal(number: f64) -> f64 {
    (number * 10.0).round() / 10.0
}

impl BenchReport {
    pub fn chart_title(&self) -> String {
        let rate = self.rate.map(|rate| format!(", {}/s", count(rate)));
        self.subject() + &rate.unwrap_or_default() + if self.debug_build { ", not optimised" } else { "" }
    }

    /// What was measured, in one line.
    fn subject(&self) -> String {
        format!(
            "{}: {}, {} of {}, {}, {}",
            self.workload,
            plural(self.clients, "client"),
            plural(self.keys, "key"),
            size(self.value_size_bytes),
            self.distribution,
            self.levels(),
        )
    }

    /// The quorum options. `pr` and `pw` are left out if they have their defaults.
    fn levels(&self) -> String {
        let levels = [("r", &self.r), ("pr", &self.pr), ("w", &self.w), ("pw", &self.pw)];
        let shown = levels.iter().filter(|(name, level)| !name.starts_with('p') || *level != "default");
        shown.map(|(name, level)| format!("{name}={level}")).collect::<Vec<_>>().join(", ")
    }

    fn totals(&self) -> String {
        let sum = |of: fn(&OperationStats) -> u64| self.operations.iter().map(of).sum::<u64>();
        let rate = self.rate.map(|rate| format!(", {} a second intended", count(rate))).unwrap_or_default();
        format!(
            "{} in {}{rate}, {}",
            plural(sum(|operation| operation.count), "operation"),
            latency(Duration::from_millis(self.elapsed_ms)),
            plural(sum(|operation| operation.errors), "error"),
        )
    }

    /// Why the numbers may mislead.
    fn warnings(&self) -> impl Iterator<Item = String> {
        let left_out = (self.left_out > 0).then(|| {
            format!("{} could not be written beforehand, and had no part in this", plural(self.left_out, "key"))
        });
        let not_found = (self.not_found > 0)
            .then(|| format!("{} found no value under a key that had been written", plural(self.not_found, "read")));
        let unstarted = (self.unstarted > 0).then(|| {
            format!("{} never started, so the real latencies are higher", plural(self.unstarted, "operation"))
        });
        let others = [
            (self.debug_build, "a node or this CLI is not optimised: measure the binaries of `make install`"),
            (self.interrupted, "the run was interrupted"),
            (self.has_missed_rate(), "the rate was not reached: latencies include the wait for a free client"),
            (!self.errors.is_empty(), "latencies leave out errors, and each error can hold a client until --timeout"),
        ];
        let others = others.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());
        left_out.into_iter().chain(not_found).chain(unstarted).chain(others)
    }

    fn has_missed_rate(&self) -> bool {
        let ended: u64 = self.operations.iter().map(|operation| operation.count + operation.errors).sum();
        let intended = f64::from(self.rate.unwrap_or(0)) * self.elapsed_ms as f64 / 1e3;
        ended < (KEPT_RATE * intended) as u64
    }

    /// The warnings, the CPU use, and the comparison with the native protocol.
    fn remarks(&self) -> Vec<String> {
        let cpu = |micros: f64| latency(Duration::from_secs_f64(micros / 1e6));
        let nodes = self.nodes.map(|nodes| {
            let NodesUsage { cpu_us_per_operation, context_switches_per_operation: switches, .. } = nodes;
            format!("nodes: {} of CPU and {switches} context switches per operation", cpu(cpu_us_per_operation))
        });
        let own = self.load_generator_cpu_us_per_operation;
        let own = own.map(|micros| format!("load generator: {} of CPU per operation", cpu(micros)));
        self.warnings().chain(nodes).chain(own).chain(self.http.as_ref().map(HttpComparison::describe)).collect()
    }
}

impl Report for BenchReport {
    fn show(&self, page: &mut Page) {
        page.prose(self.subject());
        page.line(self.totals());
        page.blank();
        let time = |of: fn(&Percentiles) -> u64| {
            move |operation: &OperationStats| match operation.count {
                0 => "-".to_owned(),
                _ => latency(Duration::from_micros(of(&operation.latency_us))),
            }
        };
        Table::of(&self.operations)
            .left("", |operation| Tone::Strong.cell(operation.operation))
            .right("ops/s", |operation| Tone::Strong.cell(count(operation.per_second.round() as u64)))
            .right("p50", time(|latency| latency.p50))
            .right("p90", time(|latency| latency.p90))
            .right("p99", time(|latency| latency.p99))
            .right("p99.9", time(|latency| latency.p999))
            .right("p99.99", time(|latency| latency.p9999))
            .right("max", time(|latency| latency.max))
            .show(page);
        for ErrorCount { kind, count: number, example } in &self.errors {
            let kind = page.paint(&kind.to_string(), Tone::Bad);
            page.line(format!("  {} × {kind}, for example: {example}", count(*number)));
        }
        let remarks = self.remarks();
        if !remarks.is_empty() {
            page.blank();
        }
        remarks.iter().for_each(|remark| page.line(remark));
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn report() -> BenchReport {
        let mut micros = Histogram::<u64>::new(3).unwrap();
        (1..=1000u64).for_each(|value| micros.record(value).unwrap());
        let operations = vec![OperationStats::new("put", &micros, 2, Duration::from_secs(2))];
        let errors = vec![ErrorCount { kind: Kind::Unreachable, count: 2, example: "nobody".to_owned() }];
        let nodes = NodesUsage {
            cpu_us_per_operation: 812.4,
            context_switches_per_operation: 5.1,
            resident_bytes: Some(104_857_600),
        };
        BenchReport {
            bucket: "bench".to_owned(),
            workload: "put",
            distribution: "uniform",
            clients: 16,
            keys: 1_000,
            left_out: 0,
            not_found: 0,
            value_size_bytes: 100,
            r: "default".to_owned(),
            pr: "default".to_owned(),
            w: "quorum".to_owned(),
            pw: "1".to_owned(),
            rate: None,
            unstarted: 0,
            warm_up_ms: 2_000,
            elapsed_ms: 2_000,
            interrupted: false,
            debug_build: false,
            operations,
            errors,
            nodes: Some(nodes),
            load_generator_cpu_us_per_operation: Some(34.2),
            http: None,
        }
    }

    #[test]
    fn http_is_compared_with_the_native_protocol() {
        let mut native = report();
        native.operations[0].per_second = 800.0;
        let text = BenchReport { http: Some(HttpComparison::new("2", &report(), &native)), ..report() }.text();
        assert!(text.ends_with("\nHTTP/2: 0.63 of the native protocol's 800 operations a second\n"), "{text}");
    }

    #[test]
    fn a_benchmark_is_shown_with_its_latencies_and_costs() {
        let expected = "\
put: 16 clients, 1,000 keys of 100 B, uniform, r=default, w=quorum, pw=1
1,000 operations in 2.00 s, 2 errors

     ops/s     p50     p90     p99   p99.9  p99.99     max
put    500  500 µs  900 µs  990 µs  999 µs  1.0 ms  1.0 ms
  2 × unreachable, for example: nobody

latencies leave out errors, and each error can hold a client until --timeout
nodes: 812 µs of CPU and 5.1 context switches per operation
load generator: 34 µs of CPU per operation
";
        assert_eq!(report().text(), expected);
    }

    #[test]
    fn an_operation_that_never_succeeded_has_no_latencies() {
        let operations = vec![OperationStats::new("get", &Histogram::new(3).unwrap(), 2, Duration::from_secs(2))];
        let text = BenchReport { operations, ..report() }.text();
        assert!(text.lines().any(|line| line.split_whitespace().eq("get 0 - - - - - -".split(' '))), "{text}");
    }

    #[test]
    fn a_missed_rate_missing_values_and_an_interruption_are_reported() {
        let healthy = BenchReport { rate: Some(500), errors: Vec::new(), ..report() };
        assert_eq!(healthy.warnings().count(), 0);
        let flawed = BenchReport { rate: Some(600), not_found: 3, unstarted: 2, interrupted: true, ..healthy };
        let expected = [
            "3 reads found no value under a key that had been written",
            "2 operations never started, so the real latencies are higher",
            "the run was interrupted",
            "the rate was not reached: latencies include the wait for a free client",
        ];
        assert_eq!(Vec::from_iter(flawed.warnings()), expected);
    }

    #[test]
    fn a_benchmark_fits_80_columns() {
        let latency_us =
            Percentiles { p50: 10_000, p90: 20_000, p99: 30_000, p999: 40_000, p9999: 50_000, max: 99_000 };
        let operation = OperationStats {
            operation: "read-modify-write",
            count: 1_234_560,
            per_second: 123_456.0,
            errors: 1_000,
            latency_us,
        };
        let report = BenchReport {
            left_out: 1_000_000,
            rate: Some(1_000_000),
            operations: vec![operation],
            load_generator_cpu_us_per_operation: None,
            ..report()
        };
        let text = report.text();
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(
            text.contains("\n1,234,560 operations in 2.00 s, 1,000,000 a second intended, 1,000 errors\n"),
            "{text}"
        );
        assert!(text.contains("\n1,000,000 keys could not be written beforehand, and had no part in this\n"), "{text}");
    }
}
