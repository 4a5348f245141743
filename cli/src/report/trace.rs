//! The steps of one request on all nodes, as a tree.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::SilentNode;
use starling_admin::units::latency;
use starling_proto::trace::{Span, SpanKind};

use crate::output::{Page, Report, Table, Tone};
use crate::report::show_silent;

/// A request passes only through the node that the client contacted, a coordinator and a replica. A deeper tree means a
/// bug in a node.
const MAX_DEPTH: usize = 8;

/// A report, and the trace of its request if that was asked for.
#[derive(Serialize)]
pub struct Traced<R> {
    #[serde(flatten)]
    pub report: R,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<TraceReport>,
}

/// With `--trace`, the output of `get`, `put` and `delete` has a field `trace`:
#[derive(Serialize, JsonSchema)]
pub struct TraceReport {
    /// The id of the trace, as in logs and in a collector.
    id: String,
    /// The duration of the request at the client.
    took_us: u128,
    /// The steps that ended within 0.2 s after the answer. Each step is followed by the steps within it.
    steps: Vec<Step>,
    /// The members that could not be asked for their steps.
    silent: Vec<SilentNode>,
}

#[derive(Serialize, JsonSchema)]
struct Step {
    /// The number of steps that enclose this one.
    depth: usize,
    node: String,
    /// What the node did.
    step: String,
    /// The other node that it waited for; `null` if none.
    replica: Option<String>,
    /// How the step ended.
    outcome: String,
    /// When the step began, counted from the start of the request at the client. It includes the clock skew between
    /// node and client.
    start_us: i128,
    /// The duration of the step.
    took_us: u128,
    #[serde(skip)]
    has_failed: bool,
}

impl TraceReport {
    /// `began` counts from the Unix epoch. Each span comes with the name of its node.
    pub fn new(
        id: String,
        (began, took): (Duration, Duration),
        mut spans: Vec<(String, Span)>,
        silent: Vec<SilentNode>,
    ) -> TraceReport {
        spans.sort_by_key(|(_, span)| span.start);
        // The parent of a span is missing if it has not ended, or if its node has not answered.
        let is_root = |span: &Span| spans.iter().all(|(_, other)| other.id != span.parent);
        let mut waiting: Vec<_> = spans.iter().rev().filter(|(_, span)| is_root(span)).map(|span| (0, span)).collect();
        let mut steps = Vec::new();
        while let Some((depth, (node, span))) = waiting.pop() {
            let children = spans.iter().rev().filter(|(_, child)| child.parent == span.id && depth < MAX_DEPTH);
            waiting.extend(children.map(|child| (depth + 1, child)));
            steps.push(Step {
                depth,
                node: node.clone(),
                step: span.name.clone(),
                replica: span.replica.clone().filter(|_| span.kind == SpanKind::Client),
                outcome: span.outcome.clone(),
                start_us: span.start.as_micros() as i128 - began.as_micros() as i128,
                took_us: span.took.as_micros(),
                has_failed: span.has_failed,
            });
        }
        TraceReport { id, took_us: took.as_micros(), steps, silent }
    }

    /// The branches of the tree that lead to the step at this index.
    fn branch(&self, index: usize) -> String {
        let continues = |depth| {
            let next = self.steps[index + 1..].iter().find(|later| later.depth <= depth);
            next.is_some_and(|next| next.depth == depth)
        };
        let depth = self.steps[index].depth;
        let above = (0..depth).map(|depth| if continues(depth) { "│  " } else { "   " });
        above.chain([if continues(depth) { "├─ " } else { "└─ " }]).collect()
    }
}

impl<R: Report> Report for Traced<R> {
    fn show(&self, page: &mut Page) {
        self.report.show(page);
        if let Some(trace) = &self.trace {
            page.blank();
            trace.show(page);
        }
    }
}

impl Report for TraceReport {
    fn show(&self, page: &mut Page) {
        let time = |micros: u128| latency(Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX)));
        page.line(format!("{} {}, {} at the client", page.paint("trace", Tone::Faint), self.id, time(self.took_us)));
        let rows: Vec<_> = self.steps.iter().enumerate().collect();
        Table::of(&rows)
            .left("step", |(index, Step { node, step, replica, .. })| {
                let replica = replica.as_ref().map(|replica| format!(" → {replica}")).unwrap_or_default();
                format!("{}{node} {step}{replica}", self.branch(*index))
            })
            .right("start", |(_, step)| {
                format!("{}{}", if step.start_us < 0 { "-" } else { "+" }, time(step.start_us.unsigned_abs()))
            })
            .right("took", |(_, step)| time(step.took_us))
            .left("outcome", |(_, step)| Tone::Bad.when(step.has_failed).cell(step.outcome.replace('_', " ")))
            .show(page);
        show_silent(&self.silent, page);
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    fn span(node: &str, (id, parent): (u64, u64), name: &str, replica: Option<&str>) -> (String, Span) {
        let kind = if replica.is_some() { SpanKind::Client } else { SpanKind::Server };
        let (start, took) = (Duration::from_micros(1_000 + 100 * id), Duration::from_micros(1_000 - 100 * id));
        let (name, replica, outcome) = (name.to_owned(), replica.map(str::to_owned), "ok".to_owned());
        (node.to_owned(), Span { trace: 7, id, parent, kind, name, replica, start, took, outcome, has_failed: false })
    }

    fn of(spans: Vec<(String, Span)>) -> TraceReport {
        TraceReport::new("07".to_owned(), (Duration::from_millis(1), Duration::from_millis(2)), spans, Vec::new())
    }

    pub fn report() -> TraceReport {
        of(vec![span("n1", (1, 0), "get", None), span("n1", (2, 1), "read", Some("n2"))])
    }

    #[test]
    fn each_step_stands_below_the_one_that_caused_it() {
        let report = of(vec![
            span("n2", (4, 2), "store", None),
            span("n1", (3, 1), "store", Some("n3")),
            span("n1", (2, 1), "store", Some("n2")),
            span("n1", (1, 0), "put", None),
        ]);
        let expected = "\
trace 07, 2.0 ms at the client
step                   start    took  outcome
└─ n1 put            +100 µs  900 µs  ok
   ├─ n1 store → n2  +200 µs  800 µs  ok
   │  └─ n2 store    +400 µs  600 µs  ok
   └─ n1 store → n3  +300 µs  700 µs  ok
";
        assert_eq!(report.text(), expected);
    }

    #[test]
    fn a_step_without_its_parent_is_shown_too() {
        assert!(of(vec![span("n2", (4, 2), "store", None)]).text().contains("\n└─ n2 store "));
    }
}
