//! The Python and JavaScript clients, while the node at their first address is frozen.
//!
//! The scripts in `benches/clients` apply the load. A script prints `started` when its schedule begins. At its end it
//! prints a line for each request: the operation, the scheduled start in seconds, the latency in milliseconds, and `ok`
//! or `failed`.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail};
use tempfile::NamedTempFile;
use tokio::time::sleep;

use super::tails::{self, Tail, Trial};
use super::{BEFORE_FAULT, WINDOW, etcd};
use crate::args::RunArgs;
use crate::failed_parts::FailedParts;
use crate::measure::WARM_UP;
use crate::page::Section;
use crate::process::Process;
use crate::report::{grouped, markdown, number};
use crate::systems::{Etcd, Fault, Peer as _, Setup, StarlingCluster};

/// The scripts and the clients come from the checkout in which this binary was built.
const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The scripts run at `--rate` divided by this number, because they need far more CPU than the Rust client.
const RATE_DIVISOR: u32 = 5;
const FREEZE: Duration = Duration::from_secs(16);
/// A client has noticed the freeze after this time, so a later delay is a recurrence.
const DETECTION: Duration = Duration::from_secs(1);
const SCRIPT_LIMIT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(10);

const PYTHON: Driver = Driver {
    name: "Python",
    program: "python3",
    check: &["-c", "import starling"],
    script: &["benches/clients/fixed_rate.py", "threads"],
};
const DRIVERS: [Driver; 3] = [
    PYTHON,
    Driver { name: "Python asyncio", script: &["benches/clients/fixed_rate.py", "asyncio"], ..PYTHON },
    Driver { name: "JavaScript", program: "node", check: &["--version"], script: &["benches/clients/fixed-rate.mjs"] },
];

pub struct Driver {
    name: &'static str,
    program: &'static str,
    /// Arguments with which the program succeeds if it can run the client.
    check: &'static [&'static str],
    script: &'static [&'static str],
}

struct Request<'a> {
    operation: &'a str,
    due: Duration,
    /// Infinite if the request has failed.
    millis: f64,
}

pub async fn measure(args: &RunArgs, data: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let rate = args.rate / RATE_DIVISOR;
    let (drivers, missing) = usable_drivers().await;
    let cases = drivers.iter().flat_map(|driver| args.nodes.iter().map(move |&nodes| (driver, nodes)));
    let mut results: Vec<_> = cases.map(|case| (case, Vec::new())).collect();
    for _ in 0..args.load.rounds {
        for &mut ((driver, nodes), ref mut rounds) in &mut results {
            let label = format!("{nodes} nodes, {}", driver.name);
            let result = driver.run(args, nodes.into(), rate).await.and_then(|output| evaluate(label.clone(), &output));
            let Some((trial, later)) = parts.check(&label, result) else { continue };
            eprintln!("{trial};  later max {} ms", number(later));
            rounds.push((trial, later));
        }
    }
    let (mut trials, mut later_column) = (Vec::new(), vec!["later max".to_owned()]);
    for (_, rounds) in results {
        let (rounds, later): (Vec<Trial>, Vec<f64>) = rounds.into_iter().unzip();
        trials.extend(Trial::of_rounds(&rounds));
        later_column.extend(later.into_iter().reduce(f64::max).map(number));
    }
    let mut rows = tails::rows(&trials, etcd::combined_trials(args, rate, data, parts).await.as_ref());
    later_column.resize(rows.len(), String::new());
    rows.iter_mut().zip(later_column).for_each(|(row, cell)| row.push(cell));
    let text = format!(
        "Each client has the addresses of all nodes, and starts {} requests per second. The first node is frozen for \
         {} s, and the percentiles cover the {} s around its SIGSTOP. *Later max* is the slowest request after the \
         first {} s of the freeze, in any trial. It shows whether the delay recurs. Each row has {} trials, and \
         the clients use HTTP. {} {}{missing}\n\n{}",
        grouped(rate.into()),
        FREEZE.as_secs(),
        WINDOW.as_secs(),
        DETECTION.as_secs(),
        args.load.rounds,
        tails::LEGEND,
        Etcd::note(),
        markdown(&rows),
    );
    Ok(Section { text, chart: None })
}

/// Also returns a sentence for each driver that cannot run on this machine.
pub async fn usable_drivers() -> (Vec<Driver>, String) {
    let (mut usable, mut missing) = (Vec::new(), String::new());
    for driver in DRIVERS {
        match Process::run(driver.command().args(driver.check), Stdio::null(), SCRIPT_LIMIT).await {
            Ok(()) => usable.push(driver),
            Err(error) => missing += &format!(" The rows of {} are missing: {error}.", driver.name),
        }
    }
    (usable, missing)
}

impl Driver {
    fn command(&self) -> Command {
        let mut command = Command::new(self.program);
        command.current_dir(CHECKOUT).env("PYTHONPATH", "clients/python/src").env("no_proxy", "*");
        command
    }

    /// Runs the script against a new cluster, and returns what it has printed.
    async fn run(&self, args: &RunArgs, nodes: usize, rate: u32) -> anyhow::Result<String> {
        let cluster = StarlingCluster::start(Setup { nodes, ..Setup::default() }, 0, args.load.values()).await?;
        // The disk must not still be busy with the files of this cluster or of the previous trial.
        rustix::fs::sync();
        let (mut command, output) = (self.command(), NamedTempFile::new()?);
        let seconds = (WARM_UP + BEFORE_FAULT + FREEZE).as_secs();
        command.args(self.script).args([rate.to_string(), seconds.to_string(), args.load.value_size.to_string()]);
        command.args(cluster.http_addresses().await?.iter().map(ToString::to_string));
        let freeze = async {
            while output.as_file().metadata()?.len() == 0 {
                sleep(POLL).await;
            }
            sleep(WARM_UP + BEFORE_FAULT).await;
            cluster.keep_faulty(Fault::Frozen).await
        };
        tokio::select! {
            Err(error) = freeze => return Err(error),
            ended = Process::run(&mut command, output.reopen()?.into(), SCRIPT_LIMIT) => ended?,
        }
        Ok(fs::read_to_string(output.path())?)
    }
}

/// Also returns the slowest later request, in milliseconds. Failures count until the end of the freeze.
fn evaluate(label: String, output: &str) -> anyhow::Result<(Trial, f64)> {
    let mut requests: Vec<Request<'_>> = output.lines().skip(1).map(parse).collect::<anyhow::Result<_>>()?;
    requests.retain(|request| request.due >= WARM_UP);
    let tail = |operation: &str| {
        let all = requests.iter().filter(|request| request.operation == operation);
        let failed = all.clone().filter(|request| request.millis.is_infinite()).count();
        let in_window = all.filter(|request| request.due < WARM_UP + WINDOW);
        Tail::of_latencies(in_window.map(|request| request.millis).collect(), failed as u64)
            .with_context(|| format!("the script has sent no {operation}"))
    };
    let later = requests.iter().filter(|request| request.due >= WARM_UP + BEFORE_FAULT + DETECTION);
    let slowest = later.map(|request| request.millis).fold(0.0, f64::max);
    Ok((Trial { label, gets: tail("get")?, puts: tail("put")? }, slowest))
}

fn parse(line: &str) -> anyhow::Result<Request<'_>> {
    let [operation, due, millis, outcome] = line.split(' ').collect::<Vec<_>>()[..] else {
        bail!("the script has printed {line:?}");
    };
    let due = Duration::try_from_secs_f64(due.parse()?)?;
    Ok(Request { operation, due, millis: if outcome == "ok" { millis.parse()? } else { f64::INFINITY } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_that_recurs_is_shown_apart_from_the_first_delay() {
        let output = "started\nget 0.5 999 ok\nget 3.1 900 ok\nput 4 2 ok\nput 15 700 ok\n";
        let (trial, later) = evaluate(String::new(), output).unwrap();
        assert_eq!((trial.gets.max, trial.puts.max, trial.puts.failed, later), (900.0, 2.0, 0, 700.0));
    }

    #[test]
    fn a_request_that_fails_quickly_does_not_shorten_the_tail() {
        let output = "started\nget 2 1 ok\nget 3.1 1 failed\nput 4 2 ok\nput 16 1 failed\n";
        let (trial, later) = evaluate(String::new(), output).unwrap();
        assert_eq!((trial.gets.p999, trial.puts.max, trial.puts.failed, later), (f64::INFINITY, 2.0, 1, f64::INFINITY));
    }
}
