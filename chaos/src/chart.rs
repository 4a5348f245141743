//! The charts of a report, as SVG. The x axis is the time of the experiment.

use std::fmt::Write as _;

use maud::{Markup, html};

use crate::fault::FaultKind;
use crate::metrics::SecondStats;
use crate::outcome::{LagTimeline, NodeState, NodeTimeline, Outcome, TimelineOperation};
use crate::plan::Action;
use crate::program::{EventKind, ProgramRun};

const WIDTH: f64 = 960.0;
/// Left margin, for names and numbers.
const LEFT: f64 = 84.0;
/// Right margin, for half of the last label.
const RIGHT: f64 = 18.0;
const ROW: f64 = 20.0;
const ROW_GAP: f64 = 5.0;
/// Height of the time axis below the last row.
const AXIS: f64 = 22.0;
/// Estimated width of a character.
const LETTER: f64 = 6.4;

/// Maps seconds to x coordinates.
#[derive(Clone, Copy)]
struct TimeAxis {
    seconds: f64,
}

impl TimeAxis {
    fn of(outcome: &Outcome) -> TimeAxis {
        TimeAxis { seconds: (outcome.seconds.len().max(1) as f64).max(1.0) }
    }

    fn x(self, second: f64) -> f64 {
        LEFT + (WIDTH - LEFT - RIGHT) * (second / self.seconds).clamp(0.0, 1.0)
    }

    /// Draws at most a dozen marks at round numbers.
    fn draw(self, bottom: f64) -> Markup {
        let every = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800]
            .into_iter()
            .find(|every| self.seconds / f64::from(*every) <= 12.0);
        let every = every.unwrap_or(3600);
        let marks = (0..).map(|mark| f64::from(mark * every)).take_while(|second| *second <= self.seconds);
        html! {
            @for second in marks {
                line.axis x1=(self.x(second)) x2=(self.x(second)) y1=(bottom) y2=(bottom + 4.0) {}
                text.small x=(self.x(second)) y=(bottom + 16.0) text-anchor="middle" { (clock(second)) }
            }
        }
    }
}

fn clock(seconds: f64) -> String {
    let seconds = seconds as u64;
    if seconds < 60 { format!("{seconds} s") } else { format!("{}:{:02}", seconds / 60, seconds % 60) }
}

fn drawing(height: f64, label: &str, content: &Markup) -> Markup {
    html! {
        div.wide {
            svg viewBox=(format!("0 0 {WIDTH} {height}")) role="img" aria-label=(label) { (content) }
        }
    }
}

fn class(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Process => "process",
        FaultKind::Network => "network",
        FaultKind::Machine => "machine",
        FaultKind::Ring => "ring",
    }
}

/// The injected faults with start and end in seconds.
fn faults_over_time(outcome: &Outcome) -> impl Iterator<Item = (f64, f64, &Action)> {
    let end = outcome.seconds.len() as f64;
    outcome.injections.iter().filter_map(move |injection| {
        let from = injection.state.from_ms()? as f64 / 1e3;
        let until = injection.state.until_ms().map_or(end, |until| until as f64 / 1e3);
        Some((from, until.max(from + 0.3), &outcome.plan.steps[injection.step].action))
    })
}

/// The longest label of the action that fits into `width`.
fn label(action: &Action, width: f64) -> Option<String> {
    let targets = if let Action::CutRegion { region } | Action::KillRegion { region } = action {
        region.to_string()
    } else {
        action.nodes().iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
    };
    let name = action.fault().name();
    let labels = [action.to_string(), format!("{name} {targets}"), name.to_owned(), targets];
    labels.into_iter().find(|label| label.chars().count() as f64 * LETTER + 8.0 < width)
}

/// Draws one row of faults for each kind.
pub fn faults(outcome: &Outcome) -> Markup {
    let time = TimeAxis::of(outcome);
    let rows = [
        (FaultKind::Process, "processes"),
        (FaultKind::Network, "network"),
        (FaultKind::Machine, "machines"),
        (FaultKind::Ring, "ring"),
    ];
    let top = |row: usize| row as f64 * (ROW + ROW_GAP);
    let bottom = top(rows.len() + usize::from(outcome.program.is_some()));
    let row_of = |kind: FaultKind| rows.iter().position(|(of, _)| *of == kind).unwrap_or(0);
    let content = html! {
        @for (row, (_, name)) in rows.iter().enumerate() {
            text x="0" y=(top(row) + 14.0) { (name) }
            rect.track x=(LEFT) y=(top(row)) width=(WIDTH - LEFT - RIGHT) height=(ROW) {}
        }
        @for (from, until, action) in faults_over_time(outcome) {
            @let (x, width) = (time.x(from), time.x(until) - time.x(from));
            // The bar of a destroyed region is too short for a label. The row of machines has room beside the bar.
            @let is_destruction = matches!(action, Action::DestroyRegion { .. });
            @let y = top(row_of(if is_destruction { FaultKind::Machine } else { action.fault().kind() }));
            g {
                title { (action) " (" (format!("{from:.1} s to {until:.1} s")) ")" }
                rect class=(class(action.fault().kind())) x=(x) y=(y) width=(width - 1.0) height=(ROW) rx="2" {}
                @if is_destruction { text.small x=(x - 6.0) y=(y + 14.0) text-anchor="end" { (action) } }
                @else if let Some(label) = label(action, width) { text.small.on x=(x + 4.0) y=(y + 14.0) { (label) } }
            }
        }
        @if let Some(run) = &outcome.program { (output_marks(run, time, top(rows.len()))) }
        (time.draw(bottom))
    };
    drawing(bottom + AXIS, "Faults over time", &content)
}

/// Draws a mark wherever the user's command has printed a line.
fn output_marks(run: &ProgramRun, time: TimeAxis, y: f64) -> Markup {
    let mut marks: Vec<_> = run.output.iter().map(|line| (time.x(line.ms as f64 / 1e3).floor(), line)).collect();
    marks.dedup_by_key(|(x, line)| (*x, line.kind));
    html! {
        text x="0" y=(y + 14.0) { "output" }
        rect.track x=(LEFT) y=(y) width=(WIDTH - LEFT - RIGHT) height=(ROW) {}
        @for (x, line) in marks {
            @let class = if line.kind == EventKind::Stderr { "failed" } else { "answered" };
            rect class=(class) x=(x) y=(y) width="2" height=(ROW) { title { (line.text) } }
        }
    }
}

/// Shades the time of each fault in the background of a chart.
fn fault_background(outcome: &Outcome, time: TimeAxis, height: f64) -> Markup {
    html! {
        @for (from, until, action) in faults_over_time(outcome) {
            @let kind = action.fault().kind();
            rect class={ "band " (class(kind)) } x=(time.x(from)) y="0" width=(time.x(until) - time.x(from)) height=(height) {}
        }
    }
}

/// A line through one value for each second, with gaps for missing values.
fn path(time: TimeAxis, values: impl Iterator<Item = Option<f64>>) -> String {
    let (mut path, mut is_drawing) = (String::new(), false);
    for (second, value) in values.enumerate() {
        if let Some(y) = value {
            let step = if is_drawing { 'L' } else { 'M' };
            write!(path, "{step}{:.1} {y:.1}", time.x(second as f64 + 0.5)).expect("writing to a string cannot fail");
        }
        is_drawing = value.is_some();
    }
    path
}

/// Answered and failed requests in each second.
pub fn throughput(outcome: &Outcome) -> Markup {
    const HEIGHT: f64 = 170.0;
    let time = TimeAxis::of(outcome);
    let all = |second: &SecondStats| (second.answered() + second.failed()) as f64;
    let most = round_up(outcome.seconds.iter().map(all).fold(1.0, f64::max));
    let height = |count: f64| count / most * (HEIGHT - 10.0);
    let width = (time.x(1.0) - time.x(0.0) - 0.6).max(0.6);
    let content = html! {
        (fault_background(outcome, time, HEIGHT))
        @for share in [0.0, 0.5, 1.0] {
            line.grid x1=(LEFT) x2=(WIDTH - RIGHT) y1=(HEIGHT - height(most * share)) y2=(HEIGHT - height(most * share)) {}
            text.small x=(LEFT - 6.0) y=(HEIGHT - height(most * share) + 4.0) text-anchor="end" { (most * share) }
        }
        @for (at, second) in outcome.seconds.iter().enumerate() {
            @let (answered, failed) = (height(second.answered() as f64), height(second.failed() as f64));
            rect.answered x=(time.x(at as f64)) y=(HEIGHT - answered) width=(width) height=(answered) {}
            @if second.failed() > 0 {
                // At least 3 pixels high, so that a single failure is visible.
                rect.failed x=(time.x(at as f64)) y=(HEIGHT - answered - failed.max(3.0)) width=(width) height=(failed.max(3.0)) {}
            }
        }
        (time.draw(HEIGHT))
    };
    drawing(HEIGHT + AXIS, "Requests a second", &content)
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn round_up(most: f64) -> f64 {
    let decade = 10_f64.powf(most.log10().floor());
    [1.0, 2.0, 5.0, 10.0].into_iter().map(|digit| digit * decade).find(|round| *round >= most).unwrap_or(most)
}

/// The median and the 99th percentile of each second, on a logarithmic scale.
pub fn latency(outcome: &Outcome) -> Markup {
    const HEIGHT: f64 = 150.0;
    /// 0.1 ms to 10 s.
    const DECADES: [(f64, &str); 6] =
        [(1e2, "0.1 ms"), (1e3, "1 ms"), (1e4, "10 ms"), (1e5, "100 ms"), (1e6, "1 s"), (1e7, "10 s")];
    let time = TimeAxis::of(outcome);
    let y = |micros: f64| HEIGHT - (micros.max(1e2).log10() - 2.0).min(5.0) / 5.0 * (HEIGHT - 10.0);
    let line = |of: fn(&SecondStats) -> Option<u64>| {
        path(time, outcome.seconds.iter().map(|second| of(second).map(|micros| y(micros as f64))))
    };
    let content = html! {
        (fault_background(outcome, time, HEIGHT))
        @for (micros, name) in DECADES {
            line.grid x1=(LEFT) x2=(WIDTH - RIGHT) y1=(y(micros)) y2=(y(micros)) {}
            text.small x=(LEFT - 6.0) y=(y(micros) + 4.0) text-anchor="end" { (name) }
        }
        path.p99 d=(line(|second| second.p99_us)) {}
        path.p50 d=(line(|second| second.p50_us)) {}
        (time.draw(HEIGHT))
    };
    drawing(HEIGHT + AXIS, "Latency", &content)
}

/// The lag of a region's links in each second. All regions have the same scale.
pub fn lag(outcome: &Outcome, timeline: &LagTimeline) -> Markup {
    const HEIGHT: f64 = 110.0;
    let time = TimeAxis::of(outcome);
    let all = outcome.lags.iter().flat_map(|timeline| &timeline.samples).flatten();
    let most = round_up(all.map(|lag| lag.ms as f64).fold(100.0, f64::max));
    let y = |ms: f64| HEIGHT - ms / most * (HEIGHT - 10.0);
    let line = path(time, timeline.samples.iter().map(|lag| lag.map(|lag| y(lag.ms as f64))));
    let content = html! {
        (fault_background(outcome, time, HEIGHT))
        @for ms in [0.0, most / 2.0, most] {
            line.grid x1=(LEFT) x2=(WIDTH - RIGHT) y1=(y(ms)) y2=(y(ms)) {}
            text.small x=(LEFT - 6.0) y=(y(ms) + 4.0) text-anchor="end" { (ms / 1e3) " s" }
        }
        path.p50 d=(line) {}
        (time.draw(HEIGHT))
    };
    drawing(HEIGHT + AXIS, "Lag over time", &content)
}

/// Draws the operations on a key, one in each row. Culprits have another colour.
pub fn timeline(operations: &[TimelineOperation]) -> Markup {
    const HEIGHT: f64 = 16.0;
    /// Bars that end to the right of this have their label on the left.
    const MIDDLE: f64 = (LEFT + WIDTH) / 2.0;
    let from = operations.iter().map(|operation| operation.from_us).min().unwrap_or(0);
    let until = operations.iter().map(|operation| operation.until_us).max().unwrap_or(0);
    let x = |micros: u64| LEFT + (WIDTH - LEFT - RIGHT) * (micros - from) as f64 / (until - from).max(1) as f64;
    let bottom = operations.len() as f64 * HEIGHT;
    let content = html! {
        @for (row, operation) in operations.iter().enumerate() {
            @let (top, begins, ends) = (row as f64 * HEIGHT, x(operation.from_us), x(operation.until_us));
            @let class = if operation.is_culprit { "culprit" } else { "operation" };
            g {
                title { (operation.what) }
                text.small x="0" y=(top + 12.0) { (operation.number) }
                line.grid x1=(LEFT) x2=(WIDTH - RIGHT) y1=(top + HEIGHT) y2=(top + HEIGHT) {}
                rect class=(class) x=(begins) y=(top + 3.0) width=((ends - begins).max(3.0)) height=(HEIGHT - 6.0) rx="2" {}
                @let (verb, _) = operation.what.split_once(", ").unwrap_or((&operation.what, ""));
                @if ends < MIDDLE { text.small x=(ends + 8.0) y=(top + 12.0) { (verb) } }
                @else { text.small x=(begins - 6.0) y=(top + 12.0) text-anchor="end" { (verb) } }
            }
        }
        text.small x=(LEFT) y=(bottom + 16.0) { (moment(from)) }
        text.small x=(WIDTH - RIGHT) y=(bottom + 16.0) text-anchor="end" { (moment(until)) }
    };
    drawing(bottom + AXIS, "Operations on the key", &content)
}

fn moment(micros: u64) -> String {
    format!("{:.3} s", micros as f64 / 1e6)
}

/// Draws the state and the hints of each node.
pub fn nodes(outcome: &Outcome) -> Markup {
    let time = TimeAxis::of(outcome);
    let top = |row: usize| row as f64 * (ROW + ROW_GAP);
    let bottom = top(outcome.node_timelines.len());
    let most = outcome
        .node_timelines
        .iter()
        .flat_map(|timeline| &timeline.samples)
        .map(|sample| sample.hints)
        .max()
        .unwrap_or(0)
        .max(1);
    let hints = |timeline: &NodeTimeline, row: usize| {
        let y = |hints: u64| top(row) + ROW - hints as f64 / most as f64 * (ROW - 3.0);
        path(time, timeline.samples.iter().map(|sample| (sample.hints > 0).then(|| y(sample.hints))))
    };
    let content = html! {
        @for (row, timeline) in outcome.node_timelines.iter().enumerate() {
            text x="0" y=(top(row) + 14.0) { (timeline.label()) }
            @for (from, until, state) in spans(timeline) {
                g {
                    title { (timeline.label()) ": " (state.name()) " (" (clock(from)) " to " (clock(until)) ")" }
                    rect class=(format!("state {}", state.name().replace(' ', "-"))) x=(time.x(from)) y=(top(row))
                        width=(time.x(until) - time.x(from)) height=(ROW) {}
                }
            }
            path.hints d=(hints(timeline, row)) {}
        }
        (time.draw(bottom))
    };
    drawing(bottom + AXIS, "The nodes over time", &content)
}

/// Groups consecutive seconds with the same state.
fn spans(timeline: &NodeTimeline) -> Vec<(f64, f64, NodeState)> {
    let mut spans: Vec<(f64, f64, NodeState)> = Vec::new();
    for (second, sample) in timeline.samples.iter().enumerate() {
        let (from, until) = (second as f64, second as f64 + 1.0);
        match spans.last_mut() {
            Some((_, end, state)) if *state == sample.state => *end = until,
            _ => spans.push((from, until, sample.state)),
        }
    }
    spans
}
