//! A histogram of request latencies since the node started. The difference of two snapshots covers the period between them.

use std::time::Duration;

use starling_proto::control::LatencyHistogram;

use crate::runtime::counters::Counter;

/// Almost three hours, in microseconds. Longer latencies are counted as this value.
const LONGEST: u64 = 9_900_000_000;
/// The number of counters for each power of ten: one for each pair of leading digits, from 10 to 99.
const PER_DIGIT: usize = 90;

/// Counts latencies in microseconds, rounded down to two significant digits. That takes a few hundred counters, each
/// accurate to 10%.
#[derive(Debug)]
pub struct ResponseTimes(Box<[Counter]>);

impl Default for ResponseTimes {
    fn default() -> ResponseTimes {
        ResponseTimes((0..=index_of(LONGEST)).map(|_| Counter::default()).collect())
    }
}

impl ResponseTimes {
    pub fn note(&self, took: Duration) {
        self.0[index_of(u64::try_from(took.as_micros()).map_or(LONGEST, |micros| micros.min(LONGEST)))].add(1);
    }

    pub fn snapshot(&self) -> LatencyHistogram {
        let counts = self.0.iter().enumerate().map(|(index, count)| (micros_at(index), count.get()));
        LatencyHistogram(counts.filter(|(_, count)| *count > 0).collect())
    }
}

fn index_of(micros: u64) -> usize {
    let dropped_digits = micros.checked_ilog10().unwrap_or(0).saturating_sub(1);
    dropped_digits as usize * PER_DIGIT + (micros / 10_u64.pow(dropped_digits)) as usize
}

fn micros_at(index: usize) -> u64 {
    let dropped_digits = index.saturating_sub(10) / PER_DIGIT;
    (index - dropped_digits * PER_DIGIT) as u64 * 10_u64.pow(dropped_digits as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_times_are_counted_together() {
        let timings = ResponseTimes::default();
        for micros in [0, 7, 99, 100, 1_234, 1_299, 1_300, 98_765, u64::MAX] {
            timings.note(Duration::from_micros(micros));
        }
        let expected = [(0, 1), (7, 1), (99, 1), (100, 1), (1_200, 2), (1_300, 1), (98_000, 1), (LONGEST, 1)];
        assert_eq!(timings.snapshot().0, expected);
    }
}
