//! The activity of nodes between two samples.

use std::time::Duration;

use starling_admin::top::{Activity, Rate, TopReport};
use starling_admin::units::{count, latency, size};

use crate::output::{Page, Report, Table, Tone};

impl Report for TopReport {
    fn show(&self, page: &mut Page) {
        let number = |rate: Option<Rate>| rate.map(|rate| count(rate.a_second.round() as u64));
        let time = |micros: Option<u64>| micros.map(|micros| latency(Duration::from_micros(micros)));
        // A column without any positive rate is left out, so that the table fits 80 columns.
        let positive = |rate: Option<f64>| match rate {
            Some(rate) if rate > 0.0 => count(rate.ceil() as u64),
            _ => String::new(),
        };
        Table::of(&self.nodes)
            .left("node", |it| Tone::Strong.cell(&it.node))
            .right("gets/s", |it| number(it.reads))
            .right("p50", |it| time(it.reads.and_then(|reads| reads.p50_us)))
            .right("p99", |it| time(it.reads.and_then(|reads| reads.p99_us)))
            .right("puts/s", |it| number(it.writes))
            .right("p50", |it| time(it.writes.and_then(|writes| writes.p50_us)))
            .right("p99", |it| time(it.writes.and_then(|writes| writes.p99_us)))
            .right("failed/s", |it| positive(it.failures_a_second))
            .right("moved/s", |it| positive(it.moved_a_second))
            .right("in flight", |it| it.requests.zip(it.changes).map(|(requests, changes)| count(requests + changes)))
            .right("memory", |it| it.resident_bytes.map(size))
            .show(page);
        for Activity { node, reason, .. } in &self.nodes {
            reason.iter().for_each(|reason| page.labelled(&format!("{node}:"), Tone::Bad, reason));
        }
    }
}

#[cfg(test)]
pub mod tests {
    use crate::examples::status;
    use starling_admin::probe::NodeStats;
    use starling_admin::top::Sample;
    use starling_proto::control::{LatencyHistogram, NodeMetrics};
    use starling_proto::control::{NodeStanding, Usage};

    use super::*;

    fn sample(seconds: u64, reads: &[(u64, u64)], moved: u64) -> Sample {
        let counters = [("objects_copied".to_owned(), moved)].into();
        let metrics = NodeMetrics {
            uptime: Duration::from_secs(seconds),
            reads: LatencyHistogram(reads.to_vec()),
            requests: Usage { now: 3, most: 1024 },
            changes: Usage { now: 4, most: 8192 },
            ..NodeMetrics::default()
        };
        let status = starling_proto::control::NodeStatus { counters, ..status(1, NodeStanding::Serving) };
        Sample { node: "n1".to_owned(), answer: Ok(NodeStats { status, metrics: Ok(metrics) }) }
    }

    pub fn report() -> TopReport {
        let silent = || Sample { node: "n2".to_owned(), answer: Err("could not be reached".to_owned()) };
        let before = [sample(10, &[(100, 1_000), (900, 5)], 7), silent()];
        TopReport::new(&before, &[sample(12, &[(100, 3_900), (900, 105)], 27), silent()])
    }

    #[test]
    fn rates_are_measured_between_two_samples() {
        let expected = "\
node  gets/s     p50     p99  puts/s  p50  p99  moved/s  in flight    memory
n1     1,500  100 µs  903 µs       0    -    -       10          7  45.0 MiB
n2         -       -       -       -    -    -                   -         -
n2: could not be reached
";
        assert_eq!(report().text(), expected);
    }

    #[test]
    fn a_restarted_node_is_counted_from_zero() {
        let restarted = TopReport::new(&[sample(10, &[(100, 1_000)], 7)], &[sample(1, &[(100, 20)], 5)]);
        assert_eq!(restarted.nodes[0].reads.unwrap().a_second, 20.0);
        assert_eq!(restarted.nodes[0].moved_a_second, Some(5.0));
    }

    #[test]
    fn a_failed_call_for_metrics_is_reported_with_its_reason() {
        let stats = NodeStats { status: status(1, NodeStanding::Serving), metrics: Err("timed out".to_owned()) };
        let report = TopReport::new(&[], &[Sample { node: "n1".to_owned(), answer: Ok(stats) }]);
        assert_eq!(report.nodes[0].reason.as_deref(), Some("timed out"));
    }
}
