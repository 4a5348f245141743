//! Exact decimal numbers. A number that does not fit is refused, and never rounded.

use std::cmp::Ordering;
use std::fmt;
use std::iter::once;
use std::num::IntErrorKind;
use std::str::FromStr;

use bigdecimal::BigDecimal;

use crate::{Error, Result};

const MAX_DIGITS: u32 = 38;
const MIN_MAGNITUDE: i32 = -130;
const MAX_MAGNITUDE: i32 = 125;
const MAX_BYTES: usize = 21;

/// Zero, or up to 38 significant digits with an absolute value from 1e-130 to below 1e126.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Number {
    /// An `i128` without trailing zeros. It is kept as bytes, because its alignment would enlarge every `Value` by half.
    coefficient: [u8; 16],
    /// The power of ten of the last digit.
    exponent: i32,
}

impl Number {
    pub fn checked_add(&self, other: &Number) -> Result<Number> {
        Number::of_decimal(&(self.to_decimal() + other.to_decimal()))
    }

    pub fn checked_sub(&self, other: &Number) -> Result<Number> {
        Number::of_decimal(&(self.to_decimal() - other.to_decimal()))
    }

    /// Printable ASCII that sorts like the numbers. This is a stored format.
    ///
    /// Zero is `O`. A positive number is `P`, three digits for its magnitude, and its significant digits. A negative number
    /// is `N`, the nines' complement of the same digits, and `~`, which puts -1 after -1.5.
    pub fn sort_key(&self) -> Vec<u8> {
        let digits = format!("{:03}{}", self.magnitude() - MIN_MAGNITUDE, self.coefficient().unsigned_abs());
        match self.coefficient().cmp(&0) {
            Ordering::Less => once(b'N').chain(digits.bytes().map(complement)).chain(once(b'~')).collect(),
            Ordering::Equal => vec![b'O'],
            Ordering::Greater => format!("P{digits}").into_bytes(),
        }
    }

    /// `None` if no number has this [sort key](Number::sort_key).
    pub fn from_sort_key(key: &[u8]) -> Option<Number> {
        let (sign, digits): (&str, Vec<u8>) = match key {
            [b'N', digits @ .., b'~'] => ("-", digits.iter().copied().map(complement).collect()),
            [b'O'] => return Some(Number::default()),
            [b'P', digits @ ..] => ("", digits.to_vec()),
            _ => return None,
        };
        let (magnitude, digits) = str::from_utf8(&digits).ok()?.split_at_checked(3)?;
        let exponent = magnitude.parse::<i32>().ok()? + MIN_MAGNITUDE + 1;
        format!("{sign}0.{digits}e{exponent}").parse::<Number>().ok().filter(|number| number.sort_key() == key)
    }

    /// DynamoDB counts a byte for each significant digit in base 100, one for the exponent, and one for a minus sign.
    pub(super) fn size(&self) -> usize {
        if self.coefficient() == 0 {
            return 1;
        }
        let pairs = self.magnitude().div_euclid(2).abs_diff(self.exponent.div_euclid(2)) as usize + 1;
        (pairs + 1 + usize::from(self.coefficient() < 0)).min(MAX_BYTES)
    }

    pub(super) fn printed_digits(&self) -> usize {
        self.magnitude().max(0).abs_diff(self.exponent.min(0)) as usize + 1
    }

    fn coefficient(&self) -> i128 {
        i128::from_le_bytes(self.coefficient)
    }

    fn digits(&self) -> u32 {
        self.coefficient().unsigned_abs().checked_ilog10().unwrap_or(0) + 1
    }

    /// The power of ten of the first digit.
    fn magnitude(&self) -> i32 {
        self.exponent + self.digits() as i32 - 1
    }

    fn to_decimal(&self) -> BigDecimal {
        BigDecimal::new(self.coefficient().into(), -i64::from(self.exponent))
    }

    fn of_decimal(decimal: &BigDecimal) -> Result<Number> {
        let (coefficient, scale) = decimal.as_bigint_and_exponent();
        format!("{coefficient}e{}", -scale).parse()
    }
}

impl From<u64> for Number {
    fn from(mut integer: u64) -> Number {
        let mut exponent = 0;
        while integer != 0 && integer.is_multiple_of(10) {
            integer /= 10;
            exponent += 1;
        }
        Number { coefficient: i128::from(integer).to_le_bytes(), exponent }
    }
}

impl FromStr for Number {
    type Err = Error;

    fn from_str(text: &str) -> Result<Number> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let (digits, length) = (|| whole.bytes().chain(fraction.bytes()), whole.len() + fraction.len());
        if length == 0 || !digits().all(|digit| digit.is_ascii_digit()) {
            return Err(not_a_number());
        }
        let exponent = exponent.parse::<i32>().map_err(|error| match error.kind() {
            IntErrorKind::PosOverflow => overflow(),
            IntErrorKind::NegOverflow => underflow(),
            _ => not_a_number(),
        })?;
        let Some(leading_zeros) = digits().position(|digit| digit != b'0') else { return Ok(Number::default()) };
        let significant = length - leading_zeros - digits().rev().take_while(|digit| *digit == b'0').count();
        let magnitude = i64::from(exponent) + whole.len() as i64 - leading_zeros as i64 - 1;
        check_range(magnitude, significant)?;
        let absolute = digits()
            .skip(leading_zeros)
            .take(significant)
            .fold(0_i128, |sum, digit| sum * 10 + i128::from(digit - b'0'));
        let coefficient = if text.starts_with('-') { -absolute } else { absolute };
        Ok(Number { coefficient: coefficient.to_le_bytes(), exponent: magnitude as i32 + 1 - significant as i32 })
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Number) -> Ordering {
        let rank = |number: &Number| {
            let sign = number.coefficient().signum() as i32;
            (sign, sign * number.magnitude(), number.coefficient() * 10_i128.pow(MAX_DIGITS - number.digits()))
        };
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Prints no exponent, like DynamoDB. The result is also a JSON number.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.coefficient() < 0 { "-" } else { "" };
        let (digits, places) = (self.coefficient().unsigned_abs(), self.exponent.unsigned_abs());
        let width = places as usize;
        if self.exponent >= 0 {
            return write!(f, "{sign}{digits}{:0<width$}", "");
        }
        let (whole, fraction) = 10_u128.checked_pow(places).map_or((0, digits), |one| (digits / one, digits % one));
        write!(f, "{sign}{whole}.{fraction:0width$}")
    }
}

impl fmt::Debug for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn complement(digit: u8) -> u8 {
    (b'0' + b'9').wrapping_sub(digit)
}

fn check_range(magnitude: i64, digits: usize) -> Result<()> {
    if magnitude > i64::from(MAX_MAGNITUDE) {
        Err(overflow())
    } else if magnitude < i64::from(MIN_MAGNITUDE) {
        Err(underflow())
    } else if digits > MAX_DIGITS as usize {
        Err(Error::validation(format!(
            "A number overflows the precision: it has more than {MAX_DIGITS} significant digits"
        )))
    } else {
        Ok(())
    }
}

fn not_a_number() -> Error {
    Error::validation("The text of a number cannot be converted to a numeric value")
}

fn overflow() -> Error {
    Error::validation("Number overflow: the magnitude must be below 1e126")
}

fn underflow() -> Error {
    Error::validation("Number underflow: the magnitude must be zero or at least 1e-130")
}
