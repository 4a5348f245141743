//! Latencies and errors.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::store::StoreError;
use crate::workload::{Operation, Workload};

/// Significant digits of a latency.
const DIGITS: u8 = 3;
/// Longer latencies count as an hour.
const LONGEST_MICROS: u64 = 3_600_000_000;

#[derive(Debug, Clone)]
pub struct Measured<K> {
    /// The length of the measurement, without the warm-up. Every operation that started in this time is counted.
    pub elapsed: Duration,
    /// One entry for each operation that the workload uses.
    pub operations: BTreeMap<Operation, Measurement>,
    /// The errors of the store.
    pub errors: BTreeMap<K, ErrorCount>,
    /// The operations of an open loop that were due, but were still queued at the end of the drain.
    pub unstarted: u64,
}

#[derive(Debug, Clone)]
pub struct Measurement {
    /// The latencies of successful operations.
    pub micros: Histogram<u64>,
    /// The errors of the store.
    pub errors: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErrorCount {
    pub count: u64,
    /// The first message that a client got.
    pub example: String,
}

impl<K: Ord + Clone> Measured<K> {
    /// A quantile in which failed and unstarted operations are slower than any success, so it can be infinite. An
    /// unstarted operation has no kind yet, and counts against every kind.
    pub fn micros_at(&self, operation: Operation, quantile: f64) -> f64 {
        let Some(Measurement { micros, errors }) = self.operations.get(&operation) else { return f64::INFINITY };
        let among_successes = quantile * ((micros.len() + errors + self.unstarted) as f64 / micros.len() as f64);
        if among_successes <= 1.0 { micros.value_at_quantile(among_successes) as f64 } else { f64::INFINITY }
    }

    fn nothing() -> Measured<K> {
        Measured { elapsed: Duration::ZERO, operations: BTreeMap::new(), errors: BTreeMap::new(), unstarted: 0 }
    }

    /// What all clients have recorded.
    pub(crate) fn collect(workload: Workload, elapsed: Duration, recorders: &[Arc<Recorder<K>>]) -> Measured<K> {
        let used = workload.shares().into_iter().filter(|(_, share)| *share > 0);
        let operations = used.map(|(operation, _)| (operation, Measurement::nothing())).collect();
        let mut all = Measured { elapsed, operations, ..Measured::nothing() };
        for recorder in recorders {
            all.add(&recorder.0.lock().unwrap_or_else(PoisonError::into_inner));
        }
        all
    }

    fn add(&mut self, part: &Measured<K>) {
        for (operation, measurement) in &part.operations {
            self.operations.entry(*operation).or_insert_with(Measurement::nothing).add(measurement);
        }
        for (kind, ErrorCount { count, example }) in &part.errors {
            let first = || ErrorCount { count: 0, example: example.clone() };
            self.errors.entry(kind.clone()).or_insert_with(first).count += count;
        }
    }
}

impl Measurement {
    pub(crate) fn nothing() -> Measurement {
        let micros = Histogram::new_with_max(LONGEST_MICROS, DIGITS).expect("a precision of three digits is valid");
        Measurement { micros, errors: 0 }
    }

    pub(crate) fn add(&mut self, part: &Measurement) {
        self.micros.add(&part.micros).expect("all histograms have the same bounds");
        self.errors += part.errors;
    }
}

/// Where a client records its operations. The lock is held only briefly, and is hardly ever contended.
pub struct Recorder<K>(Mutex<Measured<K>>);

impl<K: Ord + Clone> Recorder<K> {
    pub fn new() -> Recorder<K> {
        Recorder(Mutex::new(Measured::nothing()))
    }

    pub fn succeeded(&self) -> u64 {
        let measured = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        measured.operations.values().map(|measurement| measurement.micros.len()).sum()
    }

    pub fn record(&self, operation: Operation, took: Duration, result: Result<(), StoreError<K>>) {
        let mut measured = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Measured { operations, errors, .. } = &mut *measured;
        let measurement = operations.entry(operation).or_insert_with(Measurement::nothing);
        match result {
            Ok(()) => measurement.micros.saturating_record(u64::try_from(took.as_micros()).unwrap_or(u64::MAX)),
            Err(StoreError { kind, message }) => {
                measurement.errors += 1;
                errors.entry(kind).or_insert(ErrorCount { count: 0, example: message }).count += 1;
            }
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// A measurement of one minute, in which each given operation succeeded once with the given latency in
    /// microseconds.
    pub fn measured(latencies: &[(Operation, u64)]) -> Measured<&'static str> {
        let recorder = Arc::new(Recorder::new());
        for (operation, micros) in latencies {
            recorder.record(*operation, Duration::from_micros(*micros), Ok(()));
        }
        Measured::collect(Workload::MIXED, Duration::from_secs(60), &[recorder])
    }

    #[test]
    fn failed_and_unstarted_operations_are_slower_than_any_success() {
        let mut all = Measured { unstarted: 1, ..measured(&[(Operation::Get, 100), (Operation::Get, 200)]) };
        all.operations.get_mut(&Operation::Get).unwrap().errors = 1;
        let micros = [0.25, 0.5, 0.51].map(|quantile| all.micros_at(Operation::Get, quantile));
        assert_eq!(micros, [100.0, 200.0, f64::INFINITY]);
    }

    #[test]
    fn the_measurements_of_all_clients_are_added() {
        let recorders = [Recorder::new(), Recorder::new()].map(Arc::new);
        for (recorder, micros) in recorders.iter().zip([100, 300]) {
            let error = StoreError { kind: "timeout", message: format!("no answer after {micros} µs") };
            recorder.record(Operation::Get, Duration::from_micros(micros), Ok(()));
            recorder.record(Operation::Put, Duration::from_micros(micros), Err(error));
        }
        let all = Measured::collect(Workload::MIXED, Duration::from_secs(1), &recorders);
        let (gets, puts) = (&all.operations[&Operation::Get], &all.operations[&Operation::Put]);
        assert_eq!((gets.micros.len(), gets.micros.min(), gets.micros.max(), gets.errors), (2, 100, 300, 0));
        assert_eq!((puts.micros.len(), puts.errors), (0, 2));
        let example = "no answer after 100 µs".to_owned();
        assert_eq!(all.errors, BTreeMap::from([("timeout", ErrorCount { count: 2, example })]));
    }

    #[test]
    fn operations_of_the_workload_are_listed_even_if_there_was_none() {
        let measured = measured(&[(Operation::Get, 100)]);
        assert!(measured.operations.keys().eq(&[Operation::Get, Operation::Put]));
    }
}
