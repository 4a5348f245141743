//! One part of a key, as text that sorts as the part does.

use std::time::{SystemTime, UNIX_EPOCH};

use percent_encoding::percent_decode_str;
use starling_core::key_parts::{decode_integer, encode_integer, encode_text};
use time::{Date, OffsetDateTime};

use super::InvalidTuple;

/// Text, an integer of up to 64 bits, or a [`SystemTime`].
pub trait ToPart {
    #[doc(hidden)]
    fn to_part(&self) -> Result<String, InvalidTuple>;
}

/// A [`String`], an integer of up to 64 bits, or a [`SystemTime`].
pub trait FromPart: ToPart + Sized {
    #[doc(hidden)]
    fn from_part(part: &str) -> Option<Self>;
}

impl<T: ToPart + ?Sized> ToPart for &T {
    fn to_part(&self) -> Result<String, InvalidTuple> {
        T::to_part(self)
    }
}

impl ToPart for str {
    fn to_part(&self) -> Result<String, InvalidTuple> {
        Ok(encode_text(self))
    }
}

impl ToPart for String {
    fn to_part(&self) -> Result<String, InvalidTuple> {
        self.as_str().to_part()
    }
}

impl FromPart for String {
    fn from_part(part: &str) -> Option<String> {
        percent_decode_str(part).decode_utf8().ok().map(String::from)
    }
}

macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl ToPart for $integer {
            fn to_part(&self) -> Result<String, InvalidTuple> {
                Ok(encode_integer(*self as i128))
            }
        }

        impl FromPart for $integer {
            fn from_part(part: &str) -> Option<$integer> {
                decode_integer(part)?.try_into().ok()
            }
        }
    )+};
}

integers!(i8, i16, i32, i64, isize, u8, u16, u32, u64, usize);

impl ToPart for SystemTime {
    fn to_part(&self) -> Result<String, InvalidTuple> {
        let time = in_utc(*self).filter(|time| (1..=9999).contains(&time.year())).ok_or(InvalidTuple::Time)?;
        let (hour, minute, second, micros) = time.to_hms_micro();
        let (year, month, day) = (time.year(), u8::from(time.month()), time.day());
        Ok(format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{micros:06}Z"))
    }
}

impl FromPart for SystemTime {
    fn from_part(part: &str) -> Option<SystemTime> {
        let (year, micros) = (part.get(..4)?.parse().ok()?, part.get(20..26)?.parse().ok()?);
        let [month, day, hour, minute, second] = [5, 8, 11, 14, 17].map(|at| part.get(at..at + 2)?.parse::<u8>().ok());
        let date = Date::from_calendar_date(year, month?.try_into().ok()?, day?).ok()?;
        Some(date.with_hms_micro(hour?, minute?, second?, micros).ok()?.assume_utc().into())
    }
}

/// `OffsetDateTime::from` would panic for a time beyond its range.
fn in_utc(time: SystemTime) -> Option<OffsetDateTime> {
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => OffsetDateTime::UNIX_EPOCH.checked_add(after.try_into().ok()?),
        Err(before) => OffsetDateTime::UNIX_EPOCH.checked_sub(before.duration().try_into().ok()?),
    }
}
