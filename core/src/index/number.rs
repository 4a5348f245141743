//! Exact decimal numbers. A float would confuse neighbouring ids of more than 53 bits.

use std::cmp::Ordering;
use std::fmt;

/// A number is written with an exponent if it would otherwise need more zeros than this.
const MAX_PADDING: usize = 40;

/// A JSON number of any length. `1`, `1.0` and `10e-1` are equal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Number {
    pub(super) sign: Ordering,
    /// The magnitude is `0.DIGITS` times ten to this power.
    pub(super) exponent: i16,
    /// Without leading and trailing zeros.
    pub(super) digits: String,
}

impl Number {
    pub(super) const ZERO: Number = Number { sign: Ordering::Equal, exponent: 0, digits: String::new() };

    /// A lower bound for all realistic numbers.
    pub(super) fn practical_minimum() -> Number {
        Number { sign: Ordering::Less, exponent: i16::MAX, digits: "9".to_owned() }
    }

    /// `json` is a valid JSON number. None if its exponent is out of range.
    pub(super) fn parse(json: &str) -> Option<Number> {
        let (sign, magnitude) = json.strip_prefix('-').map_or((Ordering::Greater, json), |rest| (Ordering::Less, rest));
        let (mantissa, power) = magnitude.split_once(['e', 'E']).unwrap_or((magnitude, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Some(Number::ZERO);
        }
        let shift = significant.len().cast_signed() - fraction.len().cast_signed();
        let exponent = shift.checked_add(power.parse().ok()?)?.try_into().ok()?;
        Some(Number { sign, exponent, digits: significant.trim_end_matches('0').to_owned() })
    }
}

/// Writes JSON.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Number { sign, exponent, digits } = self;
        let (minus, places) = (if sign.is_lt() { "-" } else { "" }, usize::from(exponent.unsigned_abs()));
        match exponent {
            _ if sign.is_eq() => f.write_str("0"),
            1.. if places < digits.len() => write!(f, "{minus}{}.{}", &digits[..places], &digits[places..]),
            1.. if places - digits.len() <= MAX_PADDING => write!(f, "{minus}{digits:0<places$}"),
            ..=0 if places <= MAX_PADDING => write!(f, "{minus}0.{}{digits}", "0".repeat(places)),
            _ => write!(f, "{minus}0.{digits}e{exponent}"),
        }
    }
}
