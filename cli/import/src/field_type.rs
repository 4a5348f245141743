//! The types that `--field` gives to columns and to the fields of a key.
//!
//! Text that has several readings is refused, such as `1,234` or `01/02/2026`. No error contains a value.

use std::fmt;
use std::str::FromStr;

use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::table::cells;
use crate::time::{self, TimeFormat};

/// A field or a column with its type, written as `NAME=TYPE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypedField {
    pub name: String,
    pub of_type: FieldType,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FieldType {
    Text,
    Integer,
    /// With its decimal separator, if the user has named one.
    Number(Option<char>),
    Boolean,
    /// With a format of `strptime`, or else in ISO 8601.
    Time(Option<TimeFormat>),
}

/// A value that has the form of its type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Typed {
    /// A time is text in the format of `make_key`, which sorts by time.
    Text(String),
    /// In the syntax of JSON, with all its digits.
    Number(String),
    Boolean(bool),
    Empty,
}

impl FromStr for TypedField {
    type Err = String;

    fn from_str(text: &str) -> Result<TypedField, String> {
        const EXPECTED: &str = "expected NAME=TYPE, with text, integer, number, number:, (a decimal comma), boolean, time, \
                                or time:FORMAT such as time:%d/%m/%Y";
        let (name, of_type) = text.split_at(text.find("=time:").or(text.rfind('=')).ok_or(EXPECTED)?);
        let of_type = match &of_type[1..] {
            "text" => FieldType::Text,
            "integer" => FieldType::Integer,
            "number" => FieldType::Number(None),
            "number:," => FieldType::Number(Some(',')),
            "number:." => FieldType::Number(Some('.')),
            "boolean" => FieldType::Boolean,
            "time" => FieldType::Time(None),
            other => FieldType::Time(Some(
                other.strip_prefix("time:").filter(|format| format.contains('%')).ok_or(EXPECTED)?.parse()?,
            )),
        };
        if name.is_empty() { Err(EXPECTED.to_owned()) } else { Ok(TypedField { name: name.to_owned(), of_type }) }
    }
}

impl fmt::Display for TypedField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        match &self.of_type {
            FieldType::Text => write!(f, "{name}=text"),
            FieldType::Integer => write!(f, "{name}=integer"),
            FieldType::Number(None) => write!(f, "{name}=number"),
            FieldType::Number(Some(separator)) => write!(f, "{name}=number:{separator}"),
            FieldType::Boolean => write!(f, "{name}=boolean"),
            FieldType::Time(None) => write!(f, "{name}=time"),
            FieldType::Time(Some(format)) => write!(f, "{name}=time:{format}"),
        }
    }
}

impl FieldType {
    /// `has_commas` says that commas separate the file's columns, so a point in a number does not group thousands.
    pub(crate) fn read(&self, cell: &str, name: &str, has_commas: bool) -> Result<Typed, String> {
        let text = cells::trim(cell);
        let typed = match self {
            FieldType::Text => Ok(Typed::Text(cell.to_owned())),
            _ if text.is_empty() => Ok(Typed::Empty),
            FieldType::Integer => integer(text).map(Typed::Number),
            FieldType::Number(None) if !has_commas && may_group_thousands(text) => {
                Err("has a point that may group thousands: if it is a decimal point, use the type `number:.`")
            }
            FieldType::Number(separator) => number(text, separator.unwrap_or('.')).map(Typed::Number),
            FieldType::Boolean => boolean(text).map(Typed::Boolean),
            FieldType::Time(None) => time::read_iso(text).map(Typed::of_time),
            FieldType::Time(Some(format)) => format.read(text).map(Typed::of_time),
        };
        typed.map_err(|reason| format!("`{name}` {reason}"))
    }
}

impl Typed {
    pub(crate) fn of_millis(millis: &str) -> Option<Typed> {
        time::after_epoch(SignedDuration::from_millis(millis.parse().ok()?)).ok().map(Typed::of_time)
    }

    fn of_time(time: DateTime) -> Typed {
        Typed::Text(time::sortable(time))
    }

    pub(crate) fn json(&self) -> String {
        match self {
            Typed::Text(text) => serde_json::Value::from(text.as_str()).to_string(),
            Typed::Number(number) => number.clone(),
            Typed::Boolean(boolean) => boolean.to_string(),
            Typed::Empty => "null".to_owned(),
        }
    }

    /// Text without its quotes, and anything else as JSON.
    pub(crate) fn into_plain(self) -> String {
        if let Typed::Text(text) = self { text } else { self.json() }
    }
}

/// pandas writes the integers of a column with gaps as `7.0`. But `7.000` may be seven thousand.
fn integer(text: &str) -> Result<String, &'static str> {
    let whole = text.strip_suffix(".0").or(text.strip_suffix(".00")).unwrap_or(text);
    let integer = number(whole, '.').ok().filter(|number| !number.contains(['.', 'e']));
    integer.ok_or("is not an integer: write only digits and a sign, without separators or an exponent")
}

fn number(text: &str, separator: char) -> Result<String, &'static str> {
    // A spreadsheet shortens numbers from twelve digits on.
    if cells::is_shortened(text)
        && text.split_once("E+").is_some_and(|(_, exponent)| exponent.parse().unwrap_or(u16::MAX) >= 11)
    {
        return Err("has a number that a spreadsheet may have shortened: widen its column, or write `e` for `E`");
    }
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let (sign, unsigned) =
        text.strip_prefix('-').map_or(("", text.strip_prefix('+').unwrap_or(text)), |rest| ("-", rest));
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).map_or((unsigned, None), |(m, e)| (m, Some(e)));
    let (whole, fraction) = mantissa.split_once(separator).unwrap_or((mantissa, ""));
    let exponent = exponent.map(str::parse::<i16>).transpose();
    let (true, Ok(exponent)) = (is_digits(whole) && is_digits(fraction) && whole.len() + fraction.len() > 0, exponent)
    else {
        return Err(
            "is not a number: remove units and separators of thousands. A decimal comma needs the type `number:,`",
        );
    };
    let whole = Some(whole.trim_start_matches('0')).filter(|digits| !digits.is_empty()).unwrap_or("0");
    let point = if fraction.is_empty() { "" } else { "." };
    let exponent = exponent.map(|exponent| format!("e{exponent}")).unwrap_or_default();
    let sign = if whole == "0" && fraction.is_empty() { "" } else { sign };
    Ok(format!("{sign}{whole}{point}{fraction}{exponent}"))
}

fn may_group_thousands(text: &str) -> bool {
    let digits = text.trim_start_matches(['-', '+']).split_once('.');
    digits.is_some_and(|(whole, last)| (1..=3).contains(&whole.len()) && !whole.starts_with('0') && last.len() == 3)
}

fn boolean(text: &str) -> Result<bool, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "1" => Ok(true),
        "false" | "f" | "no" | "0" => Ok(false),
        _ => Err("is not a boolean: write true or false, yes or no, or 1 or 0"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(of_type: &str, cell: &str) -> Result<String, String> {
        let field: TypedField = format!("f={of_type}").parse().unwrap();
        assert_eq!(field.to_string(), format!("f={of_type}"));
        field.of_type.read(cell, "f", false).map(Typed::into_plain)
    }

    #[test]
    fn a_value_gets_the_one_form_of_its_type() {
        for (of_type, cell, expected) in [
            ("integer", " +007 ", "7"),
            ("integer", "-0", "0"),
            ("integer", "7.0", "7"),
            ("integer", "123456789012345678901234567890", "123456789012345678901234567890"),
            ("integer", "", "null"),
            ("number", "-.50", "-0.50"),
            ("number", "1.5e-07", "1.5e-7"),
            ("number", "0.125", "0.125"),
            ("number", "1.23425E+03", "1.23425e3"),
            ("number:.", "1.125", "1.125"),
            ("number:,", "1,125", "1.125"),
            ("boolean", "TRUE", "true"),
            ("time", "2026-11-30", "2026-11-30T00:00:00.000000Z"),
            ("time", "9999-12-31", "9999-12-31T00:00:00.000000Z"),
            ("time", "2026-11-30 10:00:05.5+01:00", "2026-11-30T09:00:05.500000Z"),
            ("time", "2026-11-30 10:00:05.000+0000", "2026-11-30T10:00:05.000000Z"),
            ("time:%d/%m/%Y", "1/2/2026", "2026-02-01T00:00:00.000000Z"),
            ("time:%m/%d/%y %I:%M %p", "1/2/26 1:05 PM", "2026-01-02T13:05:00.000000Z"),
            ("time:%m/%Y", "12/2025", "2025-12-01T00:00:00.000000Z"),
            ("time:%s", "1798275600", "2026-12-26T09:00:00.000000Z"),
        ] {
            assert_eq!(read(of_type, cell).as_deref(), Ok(expected), "{of_type} {cell}");
        }
    }

    #[test]
    fn a_value_with_another_reading_is_refused() {
        for (of_type, cells) in [
            ("integer", &["1.000", "1,000", "1 000", "1.5", "1e3", "1.23457E+12", "#N/A", "-"][..]),
            ("number", &["1.234", "1,5", "1,234.5", "12%", "$5", "(5)", "NaN", "inf", "1.23457E+12", ".", "1e"]),
            ("number:,", &["1.234", "1.234,5"]),
            ("boolean", &["2", "WAHR"]),
            ("time", &["01/02/2026", "20261130", "46356", "2026-02-30", "2026-11-30T10:00[Europe/Zurich]"]),
            ("time:%d/%m/%Y", &["30/11/26", "11/30/2026", "30/11/2026 10:00"]),
            ("time:%s", &["1798275600000"]),
        ] {
            for cell in cells {
                assert!(read(of_type, cell).is_err(), "{of_type} {cell}");
            }
        }
    }
}
