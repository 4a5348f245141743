//! Decides which repeated warnings are written.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Write as _};
use std::time::{Duration, Instant};

use tracing::Event;
use tracing::field::{Field, Visit};

/// A repetition is written after this time at the earliest. The pause grows by [`GROWTH`] with each repetition.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const GROWTH: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(3600);
/// Maximum number of remembered kinds of warnings. At the limit, the kind that was written longest ago is forgotten.
const MAX_KINDS: usize = 500;
/// How many bytes of a field are compared to distinguish kinds of warnings.
const MAX_TEXT: usize = 300;
/// The fields that name the subject of a warning. Digits are compared only in these fields, because in other fields
/// they often differ between repetitions.
const SUBJECTS: [&str; 10] =
    ["peer", "node", "name", "id", "address", "to", "node_address", "seed_host", "partition", "bucket"];

/// What repetitions of a warning have in common: its place in the code, its subject and its words.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind(String);

#[derive(Debug, Default)]
pub struct Repeats(BTreeMap<Kind, Written>);

#[derive(Debug)]
struct Written {
    last: Instant,
    pause: Duration,
    left_out: u64,
}

impl Kind {
    pub fn of(event: &Event<'_>) -> Kind {
        // The event's name contains its source file and line.
        let mut kind = Kind(event.metadata().name().to_owned());
        event.record(&mut kind);
        kind
    }
}

impl Visit for Kind {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let is_subject = SUBJECTS.contains(&field.name());
        let max_length = self.0.len() + MAX_TEXT;
        let mut words = Words { text: &mut self.0, max_length, with_numbers: is_subject };
        // This fails only if the value cannot be formatted. The text written so far then has to identify the kind.
        let _ = write!(words, "\0{value:?}");
    }
}

struct Words<'a> {
    text: &'a mut String,
    /// Text beyond this length is ignored.
    max_length: usize,
    with_numbers: bool,
}

impl fmt::Write for Words<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let room = self.max_length.saturating_sub(self.text.len());
        let counts = |letter: &char| self.with_numbers || !letter.is_ascii_digit();
        self.text.extend(text.chars().filter(counts).take(room));
        Ok(())
    }
}

impl Repeats {
    /// If the warning should be written now, returns how many of its kind were suppressed since the last one.
    pub fn admit(&mut self, kind: Kind, now: Instant) -> Option<u64> {
        if let Some(written) = self.0.get_mut(&kind) {
            if now.saturating_duration_since(written.last) < written.pause {
                written.left_out += 1;
                return None;
            }
            let left_out = std::mem::take(&mut written.left_out);
            let pause = if left_out == 0 { FIRST_PAUSE } else { (written.pause * GROWTH).min(MAX_PAUSE) };
            *written = Written { last: now, pause, left_out: 0 };
            return Some(left_out);
        }
        if self.0.len() >= MAX_KINDS {
            let first = self.0.iter().min_by_key(|(_, written)| written.last).map(|(kind, _)| kind.clone());
            first.and_then(|first| self.0.remove(&first));
        }
        self.0.insert(kind, Written { last: now, pause: FIRST_PAUSE, left_out: 0 });
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_repeated_with_a_count_after_growing_pauses() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        let mut admit = |second| repeats.admit(Kind("no gossip".to_owned()), start + Duration::from_secs(second));
        let written: Vec<(u64, u64)> = (0..600).filter_map(|second| Some((second, admit(second)?))).collect();
        assert_eq!(written, [(0, 0), (10, 9), (50, 39), (210, 159)]);
        assert_eq!(admit(5_000), Some(389));
        assert_eq!(admit(9_999), Some(0), "it had stopped");
        assert_eq!(admit(9_999 + FIRST_PAUSE.as_secs()), Some(0));
    }

    #[test]
    fn only_so_many_kinds_are_remembered() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        for number in 0..MAX_KINDS * 2 {
            assert_eq!(repeats.admit(Kind(number.to_string()), start + Duration::from_millis(number as u64)), Some(0));
        }
        assert_eq!(repeats.0.len(), MAX_KINDS);
        assert_eq!(repeats.admit(Kind((MAX_KINDS * 2 - 1).to_string()), start), None);
    }
}
