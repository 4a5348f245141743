//! All latencies as a log of HdrHistogram, which its tools can read.

use std::io;
use std::time::{Duration, SystemTime};

use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, IntervalLogWriterError, Tag};

use crate::measurements::Measured;

/// Writes one interval for each operation, with its name as the tag. The measurement began at `started`.
///
/// # Errors
/// If `to` cannot be written.
pub fn write_histogram_log<K>(measured: &Measured<K>, started: SystemTime, to: &mut impl io::Write) -> io::Result<()> {
    let mut serializer = V2DeflateSerializer::new();
    let mut log = IntervalLogWriterBuilder::new()
        .add_comment("Latencies in microseconds")
        .with_start_time(started)
        .with_base_time(started)
        .begin_log_with(to, &mut serializer)?;
    for (operation, measurement) in &measured.operations {
        let written =
            log.write_histogram(&measurement.micros, Duration::ZERO, measured.elapsed, Tag::new(operation.name()));
        written.map_err(|error| match error {
            IntervalLogWriterError::IoError(error) => error,
            IntervalLogWriterError::SerializeError(error) => io::Error::other(error),
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use hdrhistogram::Histogram;
    use hdrhistogram::serialization::Deserializer;
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    use super::*;
    use crate::measurements::tests::measured;
    use crate::workload::Operation;

    #[test]
    fn a_log_can_be_read_back() {
        let measured = measured(&[(Operation::Get, 150), (Operation::Get, 2_000_000), (Operation::Put, 900)]);
        let started = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let mut log = Vec::new();
        write_histogram_log(&measured, started, &mut log).unwrap();

        let mut entries = IntervalLogIterator::new(&log).map(Result::unwrap);
        assert_eq!(entries.next(), Some(LogEntry::StartTime(Duration::from_secs(1_700_000_000))));
        assert_eq!(entries.next(), Some(LogEntry::BaseTime(Duration::from_secs(1_700_000_000))));
        for (operation, measurement) in &measured.operations {
            let Some(LogEntry::Interval(interval)) = entries.next() else { panic!("{operation:?} is missing") };
            assert_eq!(interval.tag(), Tag::new(operation.name()));
            assert_eq!((interval.start_timestamp(), interval.duration()), (Duration::ZERO, Duration::from_secs(60)));
            let bytes = STANDARD.decode(interval.encoded_histogram()).unwrap();
            let micros: Histogram<u64> = Deserializer::new().deserialize(&mut bytes.as_slice()).unwrap();
            assert_eq!(micros, measurement.micros);
        }
        assert_eq!(entries.next(), None);
    }
}
