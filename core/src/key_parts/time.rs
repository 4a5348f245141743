//! Compares text with the form in which `make_key` writes a time.

/// Each zero stands for a digit.
const FORM: &str = "0000-00-00T00:00:00.000000Z";
const YEAR_BYTES: usize = 4;
const DATE_BYTES: usize = 10;

/// What a date with a time of day means.
pub enum Reading {
    /// In the form of `make_key`.
    InUtc(String),
    WithOffset,
}

pub fn is_time(part: &str) -> bool {
    part.len() == FORM.len() && fits(part)
}

/// At least the year, and less than the whole time.
pub fn is_start_of_time(part: &str) -> bool {
    (YEAR_BYTES..FORM.len()).contains(&part.len()) && fits(part)
}

/// Reads ISO 8601 with any precision. A time without an offset is in UTC.
pub fn read_time(text: &str) -> Option<Reading> {
    let (date, rest) = text.split_at_checked(DATE_BYTES).filter(|(date, _)| fits(date))?;
    let rest = rest.strip_prefix(['T', ' '])?;
    let (clock, offset) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
    let mut time: String = format!("{date}T{clock}").chars().take(FORM.len() - 1).collect();
    if !fits(&time) {
        return None;
    }
    time.push_str(&FORM[time.len()..]);
    Some(if matches!(offset, "" | "Z" | "+00:00") { Reading::InUtc(time) } else { Reading::WithOffset })
}

fn fits(start: &str) -> bool {
    start.bytes().zip(FORM.bytes()).all(|(byte, form)| byte == form || (form == b'0' && byte.is_ascii_digit()))
}
