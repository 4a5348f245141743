//! `starling bench`: measures throughput and latency.
//!
//! A run that writes preloads new keys first (`preload.rs`). A read-only run uses the keys of an earlier run, if it
//! finds enough of them (`marker.rs`). `starling_load` schedules and measures the operations. Each client (`client.rs`)
//! keeps the contexts of the keys that it writes, so a put replaces the last value instead of adding a sibling.

mod client;
mod http;
mod keys;
mod marker;
mod measure;
mod output_files;
mod preload;
mod requests;
mod usage;
mod workload;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytesize::ByteSize;
use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use starling_admin::units::{count, millis};
use starling_client::MAX_PAYLOAD_BYTES;
use starling_core::name::{BucketName, BucketType, MAX_KEY_BYTES};
use starling_load::{Load, Pace};
use starling_proto::{MAX_TIMEOUT, build_id, is_debug_build};

use crate::args::{Global, ReadQuorum, WriteQuorum, parse_duration};
use crate::commands::bench::client::Client;
use crate::commands::bench::http::{HttpCluster, Version};
use crate::commands::bench::measure::{Measurement, measure};
use crate::commands::bench::output_files::OutputFiles;
use crate::commands::bench::preload::{Preloaded, preload};
use crate::commands::bench::requests::Requests;
use crate::commands::bench::workload::{Distribution, Workload};
use crate::connect::admin::AdminSession;
use crate::connect::session::Session;
use crate::output::{FAILED, Failure, Out};
use crate::report::bench::{BenchReport, ErrorCount, HttpComparison, OperationStats};

const EXAMPLES: &str = "\
Examples:
  starling bench
  starling bench --workload put --clients 64 --w all --duration 30s
  starling bench --workload get --keys 100000 --value-size 4KiB --r one
  starling bench --workload a --rate 2000 --chart latencies.svg
  starling bench --workload b --distribution uniform --histogram b.hlog
  starling bench --workload get --http
  starling bench -o json | jq '.operations[] | {operation, per_second}'

Workloads: put and get do only that, and mixed does half of each. The others are those of YCSB: a is half gets and half \
puts, b has 5% puts, c only gets, d 5% puts of new keys, and f is half gets and half read-modify-writes. e has 95% \
ranges of 1 to 100 keys and 5% puts of new keys, in an ordered bucket with groups of 1,000 keys.

A run that writes preloads new keys in the bucket `bench` (or --bucket). They stay there for later runs that only read, \
which find them by the key `filled`. `starling delete-all bench` deletes them; after workload e, add `--type ordered`.";

/// A larger value does not fit a request with its key.
const MOST_VALUE_BYTES: u64 = (MAX_PAYLOAD_BYTES - MAX_KEY_BYTES) as u64;
const REDRAW_EVERY: Duration = Duration::from_millis(250);

/// Measure the throughput and the latency of a cluster
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct BenchArgs {
    /// What the clients do; `starling bench --help` describes each workload
    #[arg(long, value_enum, default_value_t, ignore_case = true, value_name = "WORKLOAD")]
    workload: Workload,
    /// Which keys are popular: none, a few, or the newest (only for d and e) [default: zipfian for a, b, c, e and f, latest for d, else uniform]
    #[arg(long, value_enum, value_name = "NAME")]
    distribution: Option<Distribution>,
    /// The number of clients, each with one operation at a time
    #[arg(long, value_name = "C", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// The target rate in ops/s; latencies then include the wait for a free client [default: as fast as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    rate: Option<u32>,
    /// The number of keys; at least one for each client
    #[arg(long, value_name = "K", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    keys: u32,
    /// The size of each value in bytes, such as 100 or 4KiB
    #[arg(long, value_name = "B", default_value = "100")]
    value_size: ByteSize,
    #[command(flatten)]
    read: ReadQuorum,
    #[command(flatten)]
    write: WriteQuorum,
    /// How long the clients run before the measurement; 0s for no warm-up
    #[arg(long, value_name = "D", default_value = "2s", value_parser = parse_duration)]
    warm_up: Duration,
    /// The length of the measurement
    #[arg(long, value_name = "D", default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// Measure the native protocol and then HTTP, and compare them
    #[arg(long, value_enum, value_name = "VERSION", num_args = 0..=1, default_missing_value = "1.1")]
    http: Option<Version>,
    /// Write all latencies to this file, as a log for the tools of HdrHistogram
    #[arg(long, value_name = "FILE")]
    histogram: Option<PathBuf>,
    /// Draw the latencies by percentile into this file, as SVG
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// The bucket of the keys
    #[arg(long, value_name = "BUCKET", default_value = "bench")]
    bucket: BucketName,
    /// The longest time for each operation, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
}

impl BenchArgs {
    fn distribution(&self) -> Distribution {
        self.distribution.unwrap_or(self.workload.default_distribution())
    }

    fn reads_ranges(&self) -> bool {
        self.workload.operations().ranges > 0
    }

    fn load(&self, keys: u64) -> Load {
        Load {
            workload: self.workload.operations(),
            distribution: self.distribution().of_keys(),
            keys,
            pace: self.rate.map_or(Pace::Closed, |rate| Pace::Open { per_second: rate.into() }),
            warm_up: self.warm_up.min(MAX_TIMEOUT),
            duration: self.duration.min(MAX_TIMEOUT),
        }
    }
}

pub async fn run(mut args: BenchArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    check(&args)?;
    if args.reads_ranges() {
        args.bucket = args.bucket.with_type(BucketType::Ordered);
    }
    let session = Session::open(global, args.timeout).await?;
    session.check_read(&args.bucket, args.read.r, args.read.pr)?;
    session.check_write(&args.bucket, args.write.w, args.write.pw)?;
    let files = OutputFiles::create(args.histogram.as_deref(), args.chart.as_deref())?;
    let (measurement, report) = match args.http {
        None => run_once(&args, &session, None, global, out).await?,
        Some(version) => compare(&args, &session, version, global, out).await?,
    };
    out.print(&report)?;
    files.write(&measurement.measured, measurement.started, &report.chart_title())?;
    let has_failed = report.operations.iter().all(|operation| operation.count == 0);
    Ok(if has_failed { FAILED.into() } else { ExitCode::SUCCESS })
}

/// Measures the native protocol and then HTTP. Returns the HTTP result, or the native result if the native run was
/// interrupted.
async fn compare(
    args: &BenchArgs,
    session: &Session,
    version: Version,
    global: &Global,
    out: &Out,
) -> Result<(Measurement, BenchReport), Failure> {
    let http = HttpCluster::find(version, args, session).await?;
    out.note("measuring the native protocol first");
    let (measurement, native) = run_once(args, session, None, global, out).await?;
    if native.interrupted {
        return Ok((measurement, native));
    }
    out.note(format!("measuring HTTP/{}", version.name()));
    let (measurement, report) = run_once(args, session, Some(&http), global, out).await?;
    Ok((measurement, BenchReport { http: Some(HttpComparison::new(version.name(), &report, &native)), ..report }))
}

async fn run_once(
    args: &BenchArgs,
    session: &Session,
    http: Option<&Arc<HttpCluster>>,
    global: &Global,
    out: &Out,
) -> Result<(Measurement, BenchReport), Failure> {
    let requests = Arc::new(Requests::new(args, session));
    let line = live_line(out);
    let preloaded = prepare(args, &requests, &line, out).await?;
    let (load, left_out) = (args.load(preloaded.keys.count()), preloaded.keys.left_out());
    let admin = AdminSession::open(global).await;
    let measurement = measure(load, Client::all(&requests, preloaded, http), &admin, &line).await?;
    line.finish_and_clear();
    if let Err(reason) = &measurement.nodes {
        out.note(format!("the CPU time of the nodes is not known: {reason}"));
    }
    let not_found = requests.not_found.load(Ordering::Relaxed);
    let report = report(args, &measurement, left_out, not_found, has_debug_build(&admin));
    Ok((measurement, report))
}

/// Whether this process or a running node is a debug build.
fn has_debug_build(admin: &Result<AdminSession, Failure>) -> bool {
    let mut nodes = admin.iter().flat_map(|admin| &admin.peers).filter(|peer| peer.alive);
    is_debug_build(build_id()) || nodes.any(|node| is_debug_build(&node.build))
}

fn check(args: &BenchArgs) -> Result<(), Failure> {
    if args.duration.is_zero() {
        return Err(Failure::usage("--duration is zero").hint("use a length such as --duration 10s"));
    }
    if u32::from(args.clients) > args.keys {
        let message = format!("{} clients need as many keys, and there are {}", args.clients, args.keys);
        return Err(Failure::usage(message).hint(format!("use --keys {} or more", args.clients)));
    }
    let (asked, most) = (args.value_size.as_u64(), MOST_VALUE_BYTES);
    if asked > most {
        return Err(Failure::usage(format!("--value-size {asked} does not fit a request: the limit is {most} bytes")));
    }
    if args.distribution() == Distribution::Latest && args.workload.operations().inserts == 0 {
        let message = format!("workload {} has no new keys, which --distribution latest prefers", args.workload.name());
        return Err(Failure::usage(message).hint("use --workload d, or --distribution zipfian"));
    }
    if args.reads_ranges() && args.http.is_some() {
        return Err(Failure::usage("ranges are measured only over the native protocol").hint("leave out --http"));
    }
    if args.histogram.is_some() && args.histogram == args.chart {
        return Err(Failure::usage("--histogram and --chart name the same file").hint("use two files"));
    }
    Ok(())
}

/// Finds or preloads the keys.
async fn prepare(
    args: &BenchArgs,
    requests: &Arc<Requests>,
    line: &ProgressBar,
    out: &Out,
) -> Result<Preloaded, Failure> {
    let (keys, value_size, clients) = (u64::from(args.keys), args.value_size.as_u64(), usize::from(args.clients));
    if !args.workload.operations().writes()
        && let Some(found) = marker::find(requests, keys, value_size).await
    {
        out.note(format!("reading {} keys of an earlier run in the bucket {}", count(keys), args.bucket));
        return Ok(Preloaded { keys: found, contexts: vec![Vec::new(); clients], last_failure: None });
    }
    // The note has to be printed before the progress line is drawn.
    out.note(format!(
        "preparing {} keys in the bucket {}; the measurement starts after that",
        count(keys),
        args.bucket
    ));
    let preloaded = preload(requests, keys, clients, line).await?;
    if let Some(failure) = &preloaded.last_failure {
        line.suspend(|| out.note(format!("keys that cannot be written are left out: {}", failure.message)));
    }
    if !args.reads_ranges() {
        marker::leave(requests, &preloaded.keys, value_size).await;
    }
    Ok(preloaded)
}

fn live_line(out: &Out) -> ProgressBar {
    let target = if out.shows_progress() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let line = ProgressBar::with_draw_target(None, target);
    if let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") {
        line.set_style(style);
    }
    line
}

fn report(
    args: &BenchArgs,
    measurement: &Measurement,
    left_out: usize,
    not_found: u64,
    debug_build: bool,
) -> BenchReport {
    let measured = &measurement.measured;
    let operations = measured.operations.iter().map(|(operation, measurement)| {
        OperationStats::new(operation.name(), &measurement.micros, measurement.errors, measured.elapsed)
    });
    let errors = measured.errors.iter().map(|(kind, error)| ErrorCount {
        kind: *kind,
        count: error.count,
        example: error.example.clone(),
    });
    BenchReport {
        bucket: args.bucket.to_string(),
        workload: args.workload.name(),
        distribution: args.distribution().name(),
        clients: args.clients.into(),
        keys: args.keys as usize,
        left_out,
        not_found,
        value_size_bytes: args.value_size.as_u64(),
        r: args.read.r.to_string(),
        pr: args.read.pr.to_string(),
        w: args.write.w.to_string(),
        pw: args.write.pw.to_string(),
        rate: args.rate,
        unstarted: measured.unstarted,
        warm_up_ms: millis(args.warm_up),
        elapsed_ms: millis(measured.elapsed),
        interrupted: measurement.interrupted,
        debug_build,
        operations: operations.collect(),
        errors: errors.collect(),
        nodes: measurement.nodes.clone().ok().flatten(),
        load_generator_cpu_us_per_operation: measurement.own_cpu,
        http: None,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: BenchArgs,
    }

    fn args(flags: &[&str]) -> BenchArgs {
        Line::try_parse_from(["bench"].iter().chain(flags)).unwrap().args
    }

    #[test]
    fn each_workload_has_its_distribution_unless_another_one_is_given() {
        let distribution = |flags: &[&str]| args(flags).distribution().name();
        assert_eq!(distribution(&[]), "uniform");
        assert_eq!(distribution(&["--workload", "a"]), "zipfian");
        assert_eq!(distribution(&["--workload", "A"]), "zipfian");
        assert_eq!(distribution(&["--workload", "d"]), "latest");
        assert_eq!(distribution(&["--workload", "d", "--distribution", "uniform"]), "uniform");
    }

    #[test]
    fn options_that_do_not_fit_together_are_refused_with_a_hint() {
        let hint = |flags: &[&str]| check(&args(flags)).unwrap_err().hint.unwrap();
        assert!(check(&args(&["--warm-up", "0s"])).is_ok());
        assert_eq!(hint(&["--clients", "9", "--keys", "3"]), "use --keys 9 or more");
        assert_eq!(hint(&["--distribution", "latest"]), "use --workload d, or --distribution zipfian");
        assert_eq!(hint(&["--histogram", "f", "--chart", "f"]), "use two files");
        assert_eq!(hint(&["--workload", "e", "--http"]), "leave out --http");
    }

    #[test]
    fn a_rate_makes_an_open_loop() {
        assert_eq!(args(&[]).load(10).pace, Pace::Closed);
        assert_eq!(args(&["--rate", "2000"]).load(10).pace, Pace::Open { per_second: 2_000.0 });
    }
}
