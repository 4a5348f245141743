//! Runs the user's own command during the faults, and records its output on the time axis of the experiment.
//!
//! The command finds the cluster through its environment. `process.rs` owns its process group, and `balancer.rs` gives AWS's
//! SDKs one address for all nodes.

mod balancer;
mod process;

use std::collections::VecDeque;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_admin::units::millis;
use starling_local::http_address_for;
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::balancer::Balancer;
use self::process::Process;
use crate::injection::{Injection, InjectionLog};
use crate::plan::FaultSchedule;
use crate::test_cluster::TestCluster;
use crate::{ChaosError, InvalidExperiment};

/// A report keeps this many of the last lines.
const KEPT_LINES: usize = 10_000;
/// How often the command's end and the faults are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
/// A process that cannot be killed may keep the pipes open.
const LAST_OUTPUT_WAIT: Duration = Duration::from_secs(1);
/// These would send the command to a real cluster, or make it log in to an open one.
const REMOVED_VARIABLES: [&str; 11] = [
    "AWS_DEFAULT_PROFILE",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
    "AWS_PROFILE",
    "AWS_SESSION_TOKEN",
    "STARLING_CERTS_DIR",
    "STARLING_PASSWORD_FILE",
    "STARLING_TLS_AUTHORITY_FILE",
    "STARLING_TLS_CERTIFICATE_FILE",
    "STARLING_TLS_KEY_FILE",
    "STARLING_TOKEN_FILE",
    "STARLING_USER",
];
/// Configuration files can do the same, so these variables name an empty file.
const FILE_VARIABLES: [&str; 3] = ["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "STARLING_CONFIG"];

/// What the command has done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramRun {
    /// As a shell reports it: 128 plus the number of a fatal signal. None if the experiment has ended the command.
    pub exit_code: Option<i32>,
    pub ended_ms: u64,
    pub output: VecDeque<Event>,
    /// The earlier lines that `output` lacks.
    pub lines_left_out: u64,
}

/// A line of the command, or a change of the faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Milliseconds since the start of the experiment.
    pub ms: u64,
    pub kind: EventKind,
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    Stdout,
    Stderr,
    Fault,
}

pub(crate) struct Program<'a> {
    process: Process,
    run: ProgramRun,
    plan: &'a FaultSchedule,
    log: InjectionLog,
    /// The time up to which the faults have been shown.
    shown_ms: u64,
    _balancer: Balancer,
}

impl ProgramRun {
    pub fn has_failed(&self) -> bool {
        self.exit_code.is_some_and(|code| code != 0)
    }

    pub fn summary(&self) -> String {
        let time = self.ended_ms as f64 / 1e3;
        match self.exit_code {
            Some(0) => format!("The command succeeded after {time:.1} s."),
            Some(code) => format!("The command failed with exit code {code} after {time:.1} s."),
            None => format!("The command was stopped after {time:.1} s, by ctrl-C or by the limit of --duration."),
        }
    }

    /// The output and the faults, by time.
    pub fn timeline(&self, plan: &FaultSchedule, injections: &[Injection]) -> Vec<Event> {
        let faults = fault_events(plan, injections).filter(|event| event.ms < self.ended_ms);
        let mut events: Vec<Event> = faults.chain(self.output.iter().cloned()).collect();
        events.sort_by_key(|event| event.ms);
        events
    }
}

impl<'a> Program<'a> {
    /// `words` are the command and its arguments.
    pub async fn start(
        words: &[String],
        cluster: &Arc<TestCluster>,
        plan: &'a FaultSchedule,
        log: InjectionLog,
    ) -> Result<Program<'a>, ChaosError> {
        let cannot_run = |error: std::io::Error| InvalidExperiment::CannotRun(words[0].clone(), error.to_string());
        let nodes = cluster.addresses();
        let mut http = Vec::new();
        for (number, address) in cluster.numbers().zip(&nodes) {
            // A node that joins later does not run yet.
            let usual = address.parse().ok().map(http_address_for);
            http.extend(cluster.http_address(number).await.or(usual));
        }
        let urls: Vec<String> = http.iter().map(|address| format!("http://{address}")).collect();
        let balancer = Balancer::start(http).await.map_err(cannot_run)?;
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env("STARLING_NODES", nodes.join(",")).env("STARLING_URLS", urls.join(","));
        set_environment(&mut command, &format!("http://{}", balancer.address));
        let process = Process::start(command, &log).map_err(cannot_run)?;
        let run = ProgramRun { exit_code: None, ended_ms: 0, output: VecDeque::new(), lines_left_out: 0 };
        Ok(Program { process, run, plan, log, shown_ms: 0, _balancer: balancer })
    }

    /// Shows the output and the faults until the command exits.
    pub async fn follow(&mut self, mut show: impl FnMut(&Event)) {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.run.exit_code.is_none() {
            tokio::select! {
                Some(line) = self.process.lines.recv() => self.add(line, &mut show),
                _ = ticks.tick() => {
                    self.run.exit_code = self.process.exit_code();
                    self.show_faults(&mut show);
                }
            }
        }
    }

    /// Ends the command and the processes that it has left, and shows their last output.
    pub async fn finish(mut self, mut show: impl FnMut(&Event)) -> ProgramRun {
        let exit_code = self.run.exit_code;
        self.process.interrupt();
        let _elapsed = timeout(GRACE, self.follow(&mut show)).await;
        let ended_ms = millis(self.log.elapsed());
        self.process.kill();
        while let Ok(Some(line)) = timeout(LAST_OUTPUT_WAIT, self.process.lines.recv()).await
            && line.ms <= ended_ms + millis(GRACE)
        {
            self.add(line, &mut show);
        }
        ProgramRun { exit_code, ended_ms, ..self.run }
    }

    fn add(&mut self, line: Event, show: &mut impl FnMut(&Event)) {
        show(&line);
        self.run.output.push_back(line);
        if self.run.output.len() > KEPT_LINES {
            self.run.output.pop_front();
            self.run.lines_left_out += 1;
        }
    }

    fn show_faults(&mut self, show: &mut impl FnMut(&Event)) {
        let since = self.shown_ms..millis(self.log.elapsed());
        let injections = self.log.started();
        let mut events: Vec<Event> =
            fault_events(self.plan, &injections).filter(|event| since.contains(&event.ms)).collect();
        events.sort_by_key(|event| event.ms);
        events.iter().for_each(show);
        self.shown_ms = since.end;
    }
}

/// The keys are made up, so an SDK that ignores the endpoint cannot change real tables.
fn set_environment(command: &mut Command, endpoint: &str) {
    for variable in REMOVED_VARIABLES {
        command.env_remove(variable);
    }
    command.envs(FILE_VARIABLES.map(|variable| (variable, "/dev/null")));
    for variable in ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().filter(|name| std::env::var_os(name).is_none()) {
        command.env(variable, "us-east-1");
    }
    command.envs([
        ("AWS_ENDPOINT_URL_DYNAMODB", endpoint),
        ("AWS_ACCESS_KEY_ID", "chaos"),
        ("AWS_SECRET_ACCESS_KEY", "chaos"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        // Python would hold back its output in a pipe, and the lines would get the wrong time.
        ("PYTHONUNBUFFERED", "1"),
    ]);
}

fn fault_events<'a>(plan: &'a FaultSchedule, injections: &'a [Injection]) -> impl Iterator<Item = Event> + 'a {
    injections.iter().flat_map(|injection| {
        let action = &plan.steps[injection.step].action;
        let begin = injection.state.from_ms().map(|ms| (ms, action.to_string()));
        let end = injection.state.until_ms().map(|ms| (ms, format!("over: {action}")));
        begin.into_iter().chain(end).map(|(ms, text)| Event { ms, kind: EventKind::Fault, text })
    })
}
