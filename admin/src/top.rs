//! The activity of nodes between two samples.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;
use starling_proto::control::{LatencyHistogram, NodeMetrics};

use crate::probe::{Answer, NodeStats};

pub struct Sample {
    pub node: String,
    pub answer: Answer,
}

#[derive(Serialize)]
pub struct TopReport {
    pub nodes: Vec<Activity>,
}

#[derive(Default, Serialize)]
pub struct Activity {
    pub node: String,
    /// Why nothing else is known.
    pub reason: Option<String>,
    pub reads: Option<Rate>,
    pub writes: Option<Rate>,
    pub failures_a_second: Option<f64>,
    pub moved_a_second: Option<f64>,
    pub requests: Option<u64>,
    pub changes: Option<u64>,
    pub resident_bytes: Option<u64>,
}

#[derive(Clone, Copy, Serialize)]
pub struct Rate {
    pub a_second: f64,
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
}

const FAILURES: [&str; 2] = ["quorums_missed", "requests_refused"];
const MOVED: [&str; 4] = ["hints_delivered", "objects_copied", "objects_repaired", "objects_filled"];

impl TopReport {
    pub fn new(before: &[Sample], now: &[Sample]) -> TopReport {
        let activity = |Sample { node, answer }: &Sample| {
            let before = before.iter().find(|sample| sample.node == *node);
            let before = before.and_then(|sample| sample.answer.as_ref().ok());
            let activity = answer.as_ref().map_err(Clone::clone).and_then(|now| Activity::new(before, now));
            let activity = activity.unwrap_or_else(|reason| Activity { reason: Some(reason), ..Activity::default() });
            Activity { node: node.clone(), ..activity }
        };
        TopReport { nodes: now.iter().map(activity).collect() }
    }
}

impl Activity {
    fn new(before: Option<&NodeStats>, now: &NodeStats) -> Result<Activity, String> {
        let metrics = now.metrics.as_ref().ok_or("its build is too old to report this")?;
        // A node that was restarted in between counts from zero.
        let (zero, no_counters) = (NodeMetrics::default(), BTreeMap::new());
        let before = before.and_then(|stats| Some((stats.metrics.as_ref()?, &stats.status.counters)));
        let (past, past_counters) =
            before.filter(|(past, _)| past.uptime <= metrics.uptime).unwrap_or((&zero, &no_counters));
        let elapsed = metrics.uptime.saturating_sub(past.uptime);
        let sum = |names: &[&str], counters: &BTreeMap<String, u64>| -> u64 {
            names.iter().filter_map(|name| counters.get(*name)).sum()
        };
        let rate = |names: &[&str]| {
            per_second(sum(names, &now.status.counters).saturating_sub(sum(names, past_counters)), elapsed)
        };
        Ok(Activity {
            reads: Some(Rate::new(&past.reads, &metrics.reads, elapsed)),
            writes: Some(Rate::new(&past.writes, &metrics.writes, elapsed)),
            failures_a_second: Some(rate(&FAILURES)),
            moved_a_second: Some(rate(&MOVED)),
            requests: Some(metrics.requests.now),
            changes: Some(metrics.changes.now),
            resident_bytes: now.status.resident_bytes,
            ..Activity::default()
        })
    }
}

impl Rate {
    fn new(before: &LatencyHistogram, now: &LatencyHistogram, elapsed: Duration) -> Rate {
        let before: BTreeMap<u64, u64> = before.0.iter().copied().collect();
        let mut micros = Histogram::<u64>::new(2).expect("two digits are possible");
        for (took, count) in &now.0 {
            let more = count.saturating_sub(before.get(took).copied().unwrap_or(0));
            micros.record_n(*took, more).expect("it grows with what it is given");
        }
        let at = |quantile| (!micros.is_empty()).then(|| micros.value_at_quantile(quantile));
        Rate { a_second: per_second(micros.len(), elapsed), p50_us: at(0.5), p99_us: at(0.99) }
    }
}

fn per_second(number: u64, elapsed: Duration) -> f64 {
    (number as f64 / elapsed.as_secs_f64().max(1e-3) * 10.0).round() / 10.0
}
