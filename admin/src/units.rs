//! Numbers, sizes and times, as people read them.

use std::time::{Duration, SystemTime};

use bytesize::ByteSize;
pub use starling_core::plural::{count, plural};
use starling_core::wall::WallTime;

/// For fields in milliseconds.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// `850 µs`, `1.2 ms`, `3.40 s`.
pub fn latency(took: Duration) -> String {
    let micros = took.as_micros();
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..100_000 => format!("{:.1} ms", took.as_secs_f64() * 1e3),
        100_000..1_000_000 => format!("{} ms", took.as_millis()),
        _ => format!("{:.2} s", took.as_secs_f64()),
    }
}

/// `45s`, `3m 12s`, `2h 5m`, `3d 4h`.
pub fn age(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{minutes}m {}s", seconds % 60),
        3600..86_400 => format!("{hours}h {}m", minutes % 60),
        _ => format!("{days}d {}h", hours % 24),
    }
}

/// `1.2 MiB`.
pub fn size(bytes: u64) -> String {
    ByteSize::b(bytes).display().iec().to_string()
}

/// `16.7%`.
pub fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

/// RFC 3339 in UTC, to the millisecond.
pub fn moment(at: WallTime) -> String {
    // The format ends with the year 9999.
    const LAST: u64 = 253_402_300_799_999;
    let at = SystemTime::UNIX_EPOCH + Duration::from_millis(at.0.min(LAST));
    humantime::format_rfc3339_millis(at).to_string()
}

/// The date, in UTC.
pub fn day(at: WallTime) -> String {
    moment(at).chars().take_while(|letter| *letter != 'T').collect()
}

/// The time by the clock of this machine.
pub fn wall_time() -> WallTime {
    WallTime(0).after(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Reads what [`moment`] has written. None if the text is not a time since 1970.
pub fn parse_moment(text: &str) -> Option<WallTime> {
    let at = humantime::parse_rfc3339(text).ok()?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    u64::try_from(at.as_millis()).ok().map(WallTime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_well() {
        assert_eq!(latency(Duration::from_micros(850)), "850 µs");
        assert_eq!(latency(Duration::from_micros(1_230)), "1.2 ms");
        assert_eq!(latency(Duration::from_millis(512)), "512 ms");
        assert_eq!(latency(Duration::from_millis(3_400)), "3.40 s");
        assert_eq!(age(Duration::from_secs(192)), "3m 12s");
        assert_eq!(age(Duration::from_secs(90_000)), "1d 1h");
        assert_eq!([1, 999, 1_000, 1_234_567].map(count), ["1", "999", "1,000", "1,234,567"]);
        assert_eq!(size(1_258_291), "1.2 MiB");
        assert_eq!((plural(1, "key"), plural(2, "key")), ("1 key".to_owned(), "2 keys".to_owned()));
        assert_eq!(moment(WallTime(0)), "1970-01-01T00:00:00.000Z");
    }
}
