//! The metrics of requests. Looking up a series by its labels takes a lock, so each is looked up once and kept in an array.

use std::sync::OnceLock;
use std::time::Duration;

use prometheus::core::Collector as _;
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts};

use crate::support::telemetry::labels::{Consistency, LegCall, LegOutcome, Outcome, Protocol, RequestLabels, Verb};

/// Histogram buckets in seconds, from an in-memory read up to the default `request_timeout`.
const DURATIONS: [f64; 15] = [1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 5e-3, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0];
const SIBLINGS: [f64; 8] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0];

pub struct RequestMetrics {
    requests: Series<IntCounterVec, IntCounter>,
    durations: Series<HistogramVec, Histogram>,
    legs: Series<IntCounterVec, IntCounter>,
    siblings: Histogram,
}

/// A metric family, and a cache of the series that have been used so far.
struct Series<F, S> {
    family: F,
    used: Box<[OnceLock<S>]>,
}

impl Default for RequestMetrics {
    fn default() -> RequestMetrics {
        let counter =
            |name, help, labels| IntCounterVec::new(Opts::new(name, help), labels).expect("the names are valid");
        let requests =
            counter("starling_requests_total", "Requests of clients", &["protocol", "verb", "consistency", "outcome"]);
        let legs =
            counter("starling_replica_answers_total", "Calls of this coordinator to replicas", &["call", "outcome"]);
        let durations = HistogramOpts::new("starling_request_duration_seconds", "Time until a client was answered");
        let durations = HistogramVec::new(durations.buckets(DURATIONS.into()), &["verb", "consistency"]);
        let siblings = HistogramOpts::new("starling_read_siblings", "Siblings of the objects that reads have found");
        let kinds = Verb::COUNT * Consistency::COUNT;
        RequestMetrics {
            requests: Series::new(requests, kinds * Protocol::COUNT * Outcome::COUNT),
            durations: Series::new(durations.expect("the names are valid"), kinds),
            legs: Series::new(legs, LegCall::COUNT * LegOutcome::COUNT),
            siblings: Histogram::with_opts(siblings.buckets(SIBLINGS.into())).expect("the name is valid"),
        }
    }
}

impl RequestMetrics {
    pub fn note_request(
        &self,
        RequestLabels { protocol, verb, consistency }: RequestLabels,
        outcome: Outcome,
        took: Duration,
    ) {
        let kind = verb as usize * Consistency::COUNT + consistency as usize;
        let index = (kind * Protocol::COUNT + protocol as usize) * Outcome::COUNT + outcome as usize;
        let labels = || [protocol.as_str(), verb.as_str(), consistency.as_str(), outcome.as_str()];
        self.requests.at(index, |family| family.with_label_values(&labels())).inc();
        let durations =
            self.durations.at(kind, |family| family.with_label_values(&[verb.as_str(), consistency.as_str()]));
        durations.observe(took.as_secs_f64());
    }

    pub fn note_leg(&self, call: LegCall, outcome: LegOutcome) {
        let index = call as usize * LegOutcome::COUNT + outcome as usize;
        self.legs.at(index, |family| family.with_label_values(&[call.as_str(), outcome.as_str()])).inc();
    }

    pub fn note_siblings(&self, siblings: usize) {
        self.siblings.observe(siblings as f64);
    }

    pub fn collect(&self) -> Vec<MetricFamily> {
        let families = [&self.requests.family, &self.legs.family].map(|family| family.collect());
        families.into_iter().chain([self.durations.family.collect(), self.siblings.collect()]).flatten().collect()
    }
}

impl<F, S> Series<F, S> {
    fn new(family: F, count: usize) -> Series<F, S> {
        Series { family, used: (0..count).map(|_| OnceLock::new()).collect() }
    }

    fn at(&self, index: usize, look_up: impl FnOnce(&F) -> S) -> &S {
        self.used[index].get_or_init(|| look_up(&self.family))
    }
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;
    use starling_core::quorum::Level;

    use super::*;

    #[test]
    fn each_combination_of_labels_is_a_series_of_its_own() {
        let metrics = RequestMetrics::default();
        let last = RequestLabels::new(Protocol::Http, Verb::ListBuckets, Level::Count(2));
        for (labels, outcome) in [(last, Outcome::Abandoned), (last, Outcome::Abandoned), (last, Outcome::Ok)] {
            metrics.note_request(labels, outcome, Duration::from_millis(3));
        }
        metrics.note_request(RequestLabels { protocol: Protocol::Native, ..last }, Outcome::Ok, Duration::ZERO);
        metrics.note_leg(LegCall::Forward, LegOutcome::SyncFailed);
        let text = TextEncoder::new().encode_to_string(&metrics.collect()).unwrap();
        for line in [
            r#"starling_requests_total{consistency="count",outcome="abandoned",protocol="http",verb="list_buckets"} 2"#,
            r#"starling_requests_total{consistency="count",outcome="ok",protocol="native",verb="list_buckets"} 1"#,
            r#"starling_request_duration_seconds_bucket{consistency="count",verb="list_buckets",le="0.0025"} 1"#,
            r#"starling_replica_answers_total{call="forward",outcome="sync_failed"} 1"#,
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
