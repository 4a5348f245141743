//! The activity of nodes between two samples.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use schemars::JsonSchema;
use serde::Serialize;
use starling_proto::control::{LatencyHistogram, NodeMetrics};

use crate::declaration::{Declaration, Declared, NoCluster, Surveyed, Viewer};
use crate::probe::{Answer, NodeStats};
use crate::survey::{NodeAddress, Survey};

/// Rates cover at least this time.
const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);
/// An older sample says too little about the present.
const LONGEST_INTERVAL: Duration = Duration::from_secs(10);

/// Two samples of all nodes.
#[derive(Clone)]
pub struct Interval {
    before: Vec<Sample>,
    now: Vec<Sample>,
    ended: Instant,
}

/// The counters of one node.
#[derive(Clone)]
pub struct Sample {
    pub node: String,
    pub answer: Answer,
}

/// The activity of the nodes since the previous sample. The CLI prints one line for each sample. Over HTTP the rates
/// cover at least one second, so the answer can take that long.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Top")]
pub struct TopReport {
    /// Sorted by name.
    pub nodes: Vec<Activity>,
}

#[derive(Default, Serialize, JsonSchema)]
pub struct Activity {
    pub node: String,
    /// Why the other fields are `null`.
    pub reason: Option<String>,
    /// The reads that clients sent to this node.
    pub reads: Option<Rate>,
    /// The writes that clients sent to this node.
    pub writes: Option<Rate>,
    /// Requests that missed their quorum, or were refused because of overload.
    pub failures_a_second: Option<f64>,
    /// Objects that were sent or received in the background: hints, repairs, and copies for a new layout or a rebuild.
    pub moved_a_second: Option<f64>,
    /// Requests that the node is coordinating.
    pub requests: Option<u64>,
    /// Changes that wait to be written to its disk.
    pub changes: Option<u64>,
    /// The memory of its process.
    pub resident_bytes: Option<u64>,
}

#[derive(Clone, Copy, Serialize, JsonSchema)]
pub struct Rate {
    /// Requests per second.
    pub a_second: f64,
    /// The median of their latency.
    pub p50_us: Option<u64>,
    /// The 99th percentile of their latency.
    pub p99_us: Option<u64>,
}

const FAILURES: [&str; 2] = ["quorums_missed", "requests_refused"];
const MOVED: [&str; 4] = ["hints_delivered", "objects_copied", "objects_repaired", "objects_filled"];

impl Declared for TopReport {
    const DECLARATION: Declaration =
        Declaration::of_cluster("top", "Show the load and latency of each node").command("node top");
}

impl Surveyed for TopReport {
    type Answers = Interval;

    async fn ask(survey: &Survey, nodes: Vec<NodeAddress>) -> Result<Interval, NoCluster> {
        Ok(Interval::after(Instant::now(), survey.sample(&nodes).await, survey, &nodes).await)
    }

    async fn ask_again(survey: &Survey, nodes: Vec<NodeAddress>, previous: Interval) -> Result<Interval, NoCluster> {
        if previous.ended.elapsed() >= LONGEST_INTERVAL {
            return TopReport::ask(survey, nodes).await;
        }
        Ok(Interval::after(previous.ended, previous.now, survey, &nodes).await)
    }

    fn combine(interval: Interval, _: Viewer<'_>) -> TopReport {
        TopReport::new(&interval.before, &interval.now)
    }
}

impl Interval {
    async fn after(began: Instant, before: Vec<Sample>, survey: &Survey, nodes: &[NodeAddress]) -> Interval {
        tokio::time::sleep_until((began + SHORTEST_INTERVAL).into()).await;
        Interval { before, ended: Instant::now(), now: survey.sample(nodes).await }
    }
}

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
        let metrics = now.metrics.as_ref().map_err(Clone::clone)?;
        // A node that was restarted in between counts from zero.
        let (zero, no_counters) = (NodeMetrics::default(), BTreeMap::new());
        let before = before.and_then(|stats| Some((stats.metrics.as_ref().ok()?, &stats.status.counters)));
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
