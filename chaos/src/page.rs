//! Renders the outcome as one HTML page without external resources.

use maud::{DOCTYPE, Markup, PreEscaped, html};
use starling_admin::units::{count, plural};

use crate::chart;
use crate::fault::Fault;
use crate::metrics::SecondStats;
use crate::outcome::{Availability, Finding, Judgement, NodeState, Outcome};
use crate::program::{Event, EventKind, ProgramRun};

const STYLE: &str = include_str!("page.css");

/// Returns HTML.
pub fn page(outcome: &Outcome) -> String {
    let title = match outcome.finding() {
        Finding::Kept => "no promise was broken",
        Finding::Lost => "acknowledged writes are lost",
        Finding::Broken => "promises were broken",
        Finding::CommandFailed => "the command failed",
        Finding::Nothing => "too little was tested",
    };
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Starling: " (title) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                main {
                    (verdict(outcome))
                    (violations(&outcome.judgement))
                    h2 { "Injected faults" }
                    (chart::faults(outcome))
                    @if let Some(run) = &outcome.program { (program(outcome, run)) }
                    @for timeline in &outcome.lags {
                        h2 { "Lag of the links from " (timeline.region) }
                        p.legend { "How long the oldest change has waited. The line has a gap while the region is down." }
                        (chart::lag(outcome, timeline))
                    }
                    h2 { "Requests per second" }
                    p.legend { span { i.answered {} "answered" } span { i.failed {} "not answered, or refused" } }
                    (chart::throughput(outcome))
                    h2 { "Latency" }
                    p.legend { span { i.p50 {} "median" } span { i.p99 {} "99th percentile" } }
                    (chart::latency(outcome))
                    h2 { "Nodes" }
                    (node_states())
                    (chart::nodes(outcome))
                    (availability(outcome))
                    (promises(&outcome.judgement))
                    (injections(outcome))
                    (repeat(outcome))
                }
            }
        }
    }
    .into_string()
}

fn verdict(outcome: &Outcome) -> Markup {
    let (judgement, strict) = (&outcome.judgement, outcome.strict);
    let (finding, lost) = (outcome.finding(), judgement.lost_with_disks());
    let sum = |of: fn(&SecondStats) -> u64| outcome.seconds.iter().map(of).sum::<u64>();
    let (answered, failed) = (sum(SecondStats::answered), sum(SecondStats::failed));
    let class = match finding {
        Finding::Kept => "passed",
        Finding::Lost | Finding::Broken | Finding::CommandFailed => "broken",
        Finding::Nothing => "nothing",
    };
    let not_tried: Vec<&str> = outcome.not_tried().into_iter().map(Fault::name).collect();
    html! {
        header class=(class) {
            h1 {
                @match finding {
                    Finding::Kept => "No promise was broken",
                    Finding::Lost => @match lost {
                        1 => "An acknowledged write is lost",
                        _ => { (count(lost)) " acknowledged writes are lost" }
                    }
                    Finding::Broken => @match judgement.violation_count() {
                        1 => "A promise was broken",
                        times => { "Promises were broken " (count(times)) " times" }
                    }
                    Finding::CommandFailed => "The command failed, although no promise was broken",
                    Finding::Nothing => "Too little was tested for a verdict",
                }
            }
            @if let Some(run) = &outcome.program { p { (run.summary()) } }
            p {
                @if let Some(regions) = outcome.experiment.regions { (regions) " regions of " }
                (outcome.plan.nodes) " nodes under load for " (outcome.seconds.len()) " s, with " (plural(outcome.faults() as u64, "fault"))
                "; " (count(answered)) " of " (count(answered + failed)) " requests answered"
                @if strict.all > 0 { ", and " (count(strict.answered)) " of " (count(strict.all)) " others with strict quorums" }
                @if outcome.interrupted { "; ended early by the user" }
                @if !not_tried.is_empty() { "; not tried: " (not_tried.join(", ")) }
                @if !judgement.has_recovered() { ". Then all faults ended, but the cluster did not recover." }
                @else if judgement.keys == 0 { ". Then all faults ended, but the data could not be read." }
                @else if judgement.bank.is_some() { "; " (plural(judgement.acknowledged, "transfer")) " committed." }
                @else {
                    ". Then all faults ended, and every replica was compared with the answers that the clients had received: "
                    (count(judgement.acknowledged)) " acknowledged writes and deletes on " (count(judgement.keys)) " keys."
                }
                @if let Some(audits) = &judgement.bank { " " (audits.summary()) }
                @if let Some(destruction) = &outcome.destruction { " " (destruction.summary()) }
                @if lost > 0 {
                    " No promise covers the lost writes, because as many disks were lost as they had asked for. A higher " code { "--w" }
                    " would have kept them."
                }
                @if judgement.missed > 0 {
                    " " (plural(judgement.missed, "read")) " missed a write that had been acknowledged before. The default quorums prevent this."
                }
            }
        }
    }
}

fn violations(judgement: &Judgement) -> Markup {
    html! {
        @for violation in &judgement.violations {
            section.violation {
                h2 { (violation.assertion) @if let Some(key) = &violation.key { ": " code { (key) } } }
                p { (violation.what) }
                @if !violation.operations.is_empty() { (chart::timeline(&violation.operations)) }
                @if !violation.timeline.is_empty() { pre { (violation.timeline) } }
            }
        }
        @let others = judgement.violation_count().saturating_sub(judgement.violations.len() as u64);
        @if others > 0 { p.remark { (count(others)) " similar violations are not shown" } }
    }
}

fn program(outcome: &Outcome, run: &ProgramRun) -> Markup {
    let events = run.timeline(&outcome.plan, &outcome.injections);
    html! {
        h2 { "The command's output beside the faults" }
        p.legend { code { (outcome.experiment.program_line()) } }
        @if run.lines_left_out > 0 { p.remark { "The first " (plural(run.lines_left_out, "line")) " are left out." } }
        div.wide { table.timeline {
            tr { th.number { "time" } th { "output" } th { "faults" } }
            @for Event { ms, kind, text } in events {
                tr {
                    td.number { (format!("{:.2} s", ms as f64 / 1e3)) }
                    @match kind {
                        EventKind::Stdout => { td.output { (without_colours(&text)) } td {} }
                        EventKind::Stderr => { td.output.stderr { (without_colours(&text)) } td {} }
                        EventKind::Fault => { td {} td.fault { (text) } }
                    }
                }
            }
        } }
    }
}

/// Removes the escape sequences of terminals, which end with a letter.
fn without_colours(line: &str) -> String {
    let mut pieces = line.split("\u{1b}[");
    let first = pieces.next();
    let later = pieces.map(|piece| piece.split_once(|c: char| c.is_ascii_alphabetic()).map_or("", |(_, text)| text));
    first.into_iter().chain(later).collect()
}

/// The legend of the node chart.
fn node_states() -> Markup {
    use NodeState::{CatchingUp, CutOff, Down, Faulty, Paused, Up};
    html! {
        p.legend {
            @for state in [Up, Faulty, CatchingUp, CutOff, Paused, Down] {
                span { i class=(state.name().replace(' ', "-")) {} (state.name()) }
            }
            span { i.hints {} "hints for other nodes" }
        }
    }
}

fn availability(outcome: &Outcome) -> Markup {
    let percent = |share: Option<f64>| share.map_or_else(|| "–".to_owned(), |share| format!("{share:.2} %"));
    let about = if outcome.experiment.regions.is_some() { Fault::about_regions } else { Fault::about };
    html! {
        h2 { "Availability" }
        div.wide { table {
            tr {
                th { "during" } th.about { "description" }
                th.number { "reads" } th.number { "answered" } th.number { "predicted" }
                th.number { "writes" } th.number { "answered" } th.number { "predicted" }
            }
            @for Availability { fault, reads, writes } in outcome.availability() {
                tr {
                    td.name { (fault.map_or("no fault", Fault::name)) }
                    td.about { (fault.map_or("", about)) }
                    @for share in [reads, writes] {
                        td.number { (count(share.all)) }
                        td.number { (percent(share.seen())) }
                        td.number { (percent(share.predicted())) }
                    }
                }
            }
        } }
        p.remark {
            "Predicted is the share of keys for which enough replicas were connected. More requests can be answered, because clients "
            "retry, and fewer, because some were in flight when a fault began. Faults of different kinds overlap, so "
            "each row also shows the effect of the others. Ranges, queries, and the keys with strict quorums in a sloppy experiment are excluded."
            @if outcome.judgement.bank.is_some() { " The prediction is for a single key: a transfer or a snapshot needs all of its keys." }
        }
        @if !outcome.unanswered.is_empty() { (failure_reasons(outcome)) }
    }
}

fn failure_reasons(outcome: &Outcome) -> Markup {
    const MAX_REASONS: usize = 12;
    html! {
        details {
            summary { "Why requests failed" }
            div.wide { table {
                tr { th.number { "reads" } th.number { "writes" } th { "reason" } }
                @for unanswered in outcome.unanswered.iter().take(MAX_REASONS) {
                    tr {
                        td.number { (count(unanswered.reads)) }
                        td.number { (count(unanswered.writes)) }
                        td { (unanswered.why) }
                    }
                }
            } }
        }
    }
}

fn promises(judgement: &Judgement) -> Markup {
    html! {
        h2 { "Promises" }
        div.wide { table {
            tr { th { "promise" } th.number { "tested" } th.number { "broken" } th.number { "excused" } }
            @for result in judgement.assertions.iter().filter(|result| result.tested > 0) {
                tr class=[(result.violated > 0).then_some("broken")] {
                    td { (result.promise) }
                    td.number { (count(result.tested)) }
                    td.number { (count(result.violated)) }
                    td.number { (count(result.excused)) }
                }
            }
        } }
        p.remark {
            "Excused cases are not covered by the promise: as many disks were lost as the write had asked for, or a repeated request came "
            "too late to be recognised."
        }
    }
}

fn injections(outcome: &Outcome) -> Markup {
    let time = |ms: Option<u64>| ms.map_or_else(|| "–".to_owned(), |ms| format!("{:.1} s", ms as f64 / 1e3));
    html! {
        details {
            summary { "List of all faults" }
            div.wide { table {
                tr { th.number { "from" } th.number { "until" } th { "fault" } }
                // After an interruption, the remaining steps have neither started nor failed.
                @for injection in outcome.injections.iter().filter(|injection| injection.has_started() || injection.problem.is_some()) {
                    tr {
                        td.number { (time(injection.state.from_ms())) }
                        td.number { (time(injection.state.until_ms())) }
                        td {
                            (outcome.plan.steps[injection.step].action)
                            @if let Some(problem) = &injection.problem { ": " em { (problem) } }
                        }
                    }
                }
            } }
        }
    }
}

fn repeat(outcome: &Outcome) -> Markup {
    html! {
        h2 { "Repeat" }
        p { "This command injects the same faults again:" }
        pre { (outcome.experiment.command()) }
        p.remark { "Starling " (outcome.build) @if let Some(kept) = &outcome.kept { "; data and logs of the nodes are kept in " code { (kept) } } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_by_thousands() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(count), ["0", "999", "1,000", "1,234,567"]);
    }
}
