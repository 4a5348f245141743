//! Shows the progress of an experiment. A terminal gets a view that is redrawn; other output gets a line for each stage
//! and each fault. With the user's command, all output is lines.

use std::cell::Cell;
use std::io::{self, Write as _};
use std::time::Duration;

use starling_admin::units::{age, count, latency};
use starling_chaos::outcome::NodeState;
use starling_chaos::program::{Event, EventKind};
use starling_chaos::{Experiment, Stage, Target};

use crate::output::{Failure, Out, Page, Report, Table, Tone};

pub struct Screen<'a> {
    experiment: &'a Experiment,
    out: &'a Out,
    interrupted: &'a Cell<bool>,
    last: Option<Progress>,
}

impl<'a> Screen<'a> {
    pub fn new(experiment: &'a Experiment, interrupted: &'a Cell<bool>, out: &'a Out) -> Screen<'a> {
        Screen { experiment, out, interrupted, last: None }
    }

    pub fn is_redrawn(&self) -> bool {
        self.out.can_redraw() && self.experiment.program.is_empty()
    }

    pub fn show(&mut self, live: starling_chaos::Progress) {
        let progress = Progress::new(self.experiment, live, self.interrupted.get());
        if self.is_redrawn() {
            // The experiment continues even if the output cannot be written.
            drop(self.out.redraw(self.last.as_ref(), &progress));
        } else {
            if self.last.as_ref().is_none_or(|last| !last.is_same_stage(&progress)) {
                self.out.note(progress.stage());
            }
            progress.begun().filter(|_| !progress.has_program).for_each(|fault| self.out.note(fault));
        }
        self.last = Some(progress);
    }

    /// The bucket of the clients, in a cluster that has other data too.
    pub fn bucket(&self) -> Option<&str> {
        self.last.as_ref()?.live.bucket.as_deref()
    }

    pub fn clear(&self) -> Result<(), Failure> {
        match &self.last {
            Some(last) if self.is_redrawn() => self.out.erase(last),
            _ => Ok(()),
        }
    }
}

/// The command's standard output stays on standard output, unless that is JSON. Its colours are passed on.
pub fn show_event(Event { ms, kind, text }: &Event, out: &Out) {
    let mark = if *kind == EventKind::Fault { '*' } else { '|' };
    let line = format!("{:7.2}s {mark} {text}\n", *ms as f64 / 1e3);
    // The experiment continues even if the output cannot be written.
    if *kind == EventKind::Stdout && !out.is_json() {
        drop(out.raw(line.as_bytes()));
    } else {
        drop(io::stderr().write_all(line.as_bytes()));
    }
}

struct Progress {
    seed: u64,
    duration_ms: u64,
    /// The user has pressed ctrl-C once. The next ctrl-C ends the experiment.
    interrupted: bool,
    starts_nodes: bool,
    has_program: bool,
    live: starling_chaos::Progress,
}

impl Progress {
    fn new(experiment: &Experiment, live: starling_chaos::Progress, interrupted: bool) -> Progress {
        let starts_nodes = experiment.target == Target::Own;
        Progress {
            seed: experiment.seed,
            duration_ms: experiment.duration_ms,
            interrupted,
            starts_nodes,
            has_program: !experiment.program.is_empty(),
            live,
        }
    }

    fn is_same_stage(&self, other: &Progress) -> bool {
        self.live.stage == other.live.stage
    }

    fn stage(&self) -> String {
        match self.live.stage {
            Stage::Starting if self.starts_nodes => format!("seed {}: starting the nodes …", self.seed),
            Stage::Starting => format!("seed {}: looking for the nodes …", self.seed),
            Stage::Running if self.has_program => "injecting faults until the command ends …".to_owned(),
            Stage::Running => format!("injecting faults for {} …", age(Duration::from_millis(self.duration_ms))),
            Stage::Healing => "waiting until every node has all its data …".to_owned(),
            Stage::Judging => "checking each key on each node …".to_owned(),
            Stage::Destroying => "destroying a region under load …".to_owned(),
        }
    }

    /// Faults that have begun since the last report, as lines of a log.
    fn begun(&self) -> impl Iterator<Item = String> {
        self.live.new_faults.iter().map(|fault| format!("{}: {fault}", age(self.live.elapsed)))
    }

    fn show_running(&self, page: &mut Page) {
        let starling_chaos::Progress { elapsed, nodes, active_faults, latest, .. } = &self.live;
        let time = |micros: Option<u64>| micros.map_or("-".to_owned(), |micros| latency(Duration::from_micros(micros)));
        let duration = age(Duration::from_millis(self.duration_ms));
        page.prose(format!(
            "{} of {duration}, seed {}; ctrl-C ends the faults and checks the data",
            age(*elapsed),
            self.seed
        ));
        page.blank();
        page.prose(format!(
            "{} requests/s answered, {} not; p50 {}, p99 {}",
            count(latest.answered()),
            count(latest.failed()),
            time(latest.p50_us),
            time(latest.p99_us)
        ));
        page.blank();
        let present: Vec<_> = nodes.iter().filter(|(_, sample)| sample.state != NodeState::Absent).collect();
        Table::of(&present)
            .left("node", |(name, _)| Tone::Strong.cell(name))
            .left("state", |(_, sample)| {
                let tone = match sample.state {
                    NodeState::Up => Tone::Good,
                    NodeState::CatchingUp | NodeState::Faulty => Tone::Warn,
                    NodeState::CutOff | NodeState::Paused | NodeState::Down | NodeState::Absent => Tone::Bad,
                };
                tone.cell(sample.state.name())
            })
            .right("hints", |(_, sample)| count(sample.hints))
            .show(page);
        page.blank();
        active_faults.iter().for_each(|fault| page.prose(fault));
    }
}

impl Report for Progress {
    fn show(&self, page: &mut Page) {
        match self.live.stage {
            Stage::Running => self.show_running(page),
            Stage::Starting => page.prose(self.stage()),
            Stage::Healing | Stage::Judging | Stage::Destroying => {
                let how = if self.interrupted { "again" } else { "twice" };
                page.prose(format!("{} ctrl-C {how} ends it without a verdict", self.stage()));
            }
        }
    }
}
