//! Reads numbers as programs and spreadsheets write them. No error contains a value.
//!
//! A number is read once with a decimal point and once with a decimal comma. It is refused if the two results differ.

use std::fmt;

use crate::table::cells;

/// The characters that group thousands, except for the one that is the decimal separator.
const GROUP_MARKS: [char; 7] = [',', '.', ' ', '\u{a0}', '\u{202f}', '\'', '’'];
const MINUS_SIGNS: [char; 2] = ['-', '\u{2212}'];
/// Beyond this exponent, a program that writes floats may have rounded the integer.
const MAX_INTEGER_EXPONENT: usize = 14;
const NOT_A_NUMBER: &str = "is not a number: remove units and words, or keep them with the type `text`";
const AMBIGUOUS: &str = "could have a thousands separator or a decimal separator: use the type `number:.` if \
                         the file has decimal points, or `number:,` if it has decimal commas";

/// A parsed number. `Display` writes it as a JSON number, with all its digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Number<'a> {
    is_negative: bool,
    /// May contain the marks that group thousands.
    whole: &'a str,
    fraction: &'a str,
    exponent: Option<i16>,
}

/// What is known about the decimal separator of a column.
#[derive(Debug, Clone, Copy)]
pub enum DecimalSeparator {
    Named(char),
    /// The file has commas between its columns. So `1.234` has a decimal point, and no other value may contradict that.
    LikelyPoint,
    Unknown,
}

impl<'a> Number<'a> {
    pub fn read(text: &'a str, separator: DecimalSeparator) -> Result<Number<'a>, &'static str> {
        use DecimalSeparator::{LikelyPoint, Named, Unknown};

        if is_shortened(text) {
            return Err("has a number that a spreadsheet may have shortened: widen its column, or write `e` for `E`");
        }
        match (separator, Number::parse(text, '.'), Number::parse(text, ',')) {
            (_, None, None) => Err(NOT_A_NUMBER),
            (Named(','), _, comma) => comma.ok_or("does not fit a decimal comma: use the type `number:.`"),
            (Named(_), point, _) => point.ok_or("does not fit a decimal point: use the type `number:,`"),
            (LikelyPoint, None, Some(_)) => Err("does not fit a decimal point: use the type `number:,`"),
            (LikelyPoint, Some(point), _) if !text.contains(',') => Ok(point),
            (LikelyPoint | Unknown, Some(point), Some(comma)) if point != comma => Err(AMBIGUOUS),
            (LikelyPoint | Unknown, Some(number), _) | (Unknown, None, Some(number)) => Ok(number),
        }
    }

    /// The sign and the digits, if the number is an integer. pandas writes `7.0` for 7, and R writes `1e+05` for 100000.
    pub fn integer(self) -> Option<String> {
        let shift = usize::try_from(self.exponent.unwrap_or(0)).ok().filter(|shift| *shift <= MAX_INTEGER_EXPONENT)?;
        let fraction = self.fraction.trim_end_matches('0');
        let whole = format!("{}{fraction:0<shift$}", self.whole);
        (fraction.len() <= shift).then(|| Number { whole: &whole, fraction: "", exponent: None, ..self }.to_string())
    }

    fn parse(text: &'a str, separator: char) -> Option<Number<'a>> {
        let negated = negated(text);
        let unsigned = negated.unwrap_or(text.trim_prefix('+'));
        let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((mantissa, exponent)) => (mantissa, Some(exponent.parse().ok()?)),
            None => (unsigned, None),
        };
        let (whole, fraction) = mantissa.split_once(separator).unwrap_or((mantissa, ""));
        let has_digits = whole.len() + fraction.len() > 0;
        let is_valid = (is_digits(whole) || (exponent.is_none() && is_grouped(whole))) && is_digits(fraction);
        (has_digits && is_valid).then_some(Number { is_negative: negated.is_some(), whole, fraction, exponent })
    }
}

impl fmt::Display for Number<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = Some(self.whole.trim_start_matches('0')).filter(|digits| !digits.is_empty()).unwrap_or("0");
        if self.is_negative && !(whole == "0" && self.fraction.is_empty()) {
            f.write_str("-")?;
        }
        whole.split(GROUP_MARKS).try_for_each(|group| f.write_str(group))?;
        if !self.fraction.is_empty() {
            write!(f, ".{}", self.fraction)?;
        }
        self.exponent.map_or(Ok(()), |exponent| write!(f, "e{exponent}"))
    }
}

/// A spreadsheet shortens numbers from twelve digits on.
fn is_shortened(text: &str) -> bool {
    let is_large = |(_, exponent): (&str, &str)| exponent.parse().unwrap_or(u16::MAX) >= 11;
    cells::is_shortened(text) && text.split_once("E+").is_some_and(is_large)
}

/// A negative number without its sign: `-5`, or `(5)` and `5-` as in accounting. But the price `5.-` is positive.
fn negated(text: &str) -> Option<&str> {
    let before_minus = || text.strip_suffix('-').filter(|amount| amount.ends_with(|c: char| c.is_ascii_digit()));
    text.strip_prefix(MINUS_SIGNS).or_else(|| text.strip_circumfix('(', ')')).or_else(before_minus)
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether one mark groups the thousands, as in `1,234,567`, or as in India's `12,34,567`.
fn is_grouped(whole: &str) -> bool {
    let Some(mark) = whole.chars().find(|c| GROUP_MARKS.contains(c)) else { return false };
    let groups: Vec<&str> = whole.split(mark).collect();
    let [first, middle @ .., last] = &groups[..] else { return false };
    let is_middle = |group: &&str| group.len() == 3 || (group.len() == 2 && mark == ',');
    let has_sizes = (1..=3).contains(&first.len()) && middle.iter().all(is_middle) && last.len() == 3;
    has_sizes && !first.starts_with('0') && groups.iter().all(|group| is_digits(group))
}
