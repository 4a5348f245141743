//! The types that `--field` gives to columns and to the fields of a key.
//!
//! Text that has several readings is refused, such as `1,234` or `01/02/2026`. No error contains a value.

use std::fmt;
use std::str::FromStr;

use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::number::{DecimalSeparator, Number};
use crate::table::cells;
use crate::time::{self, DateOrder, TimeFormat};

/// What R, databases and people write for a missing value, in any case.
const MISSING: [&str; 5] = ["", "NA", "N/A", "NaN", "NULL"];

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
    /// In ISO 8601 or another common format. A date such as `01/02/2026` needs the order of its day and its month.
    Time(Option<DateOrder>),
    FormattedTime(TimeFormat),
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
                                time:dmy, time:mdy, or time:FORMAT such as time:%d/%m/%y";
        let (name, of_type) = text.split_at(text.find("=time:").or(text.rfind('=')).ok_or(EXPECTED)?);
        let of_type = match &of_type[1..] {
            "text" => FieldType::Text,
            "integer" => FieldType::Integer,
            "number" => FieldType::Number(None),
            "number:," => FieldType::Number(Some(',')),
            "number:." => FieldType::Number(Some('.')),
            "boolean" => FieldType::Boolean,
            "time" => FieldType::Time(None),
            "time:dmy" => FieldType::Time(Some(DateOrder::DayFirst)),
            "time:mdy" => FieldType::Time(Some(DateOrder::MonthFirst)),
            other => FieldType::FormattedTime(
                other.strip_prefix("time:").filter(|format| format.contains('%')).ok_or(EXPECTED)?.parse()?,
            ),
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
            FieldType::Time(Some(DateOrder::DayFirst)) => write!(f, "{name}=time:dmy"),
            FieldType::Time(Some(DateOrder::MonthFirst)) => write!(f, "{name}=time:mdy"),
            FieldType::FormattedTime(format) => write!(f, "{name}=time:{format}"),
        }
    }
}

impl FieldType {
    /// `has_commas` says that commas separate the file's columns, so a point in a number does not group thousands.
    pub(crate) fn read(&self, cell: &str, name: &str, has_commas: bool) -> Result<Typed, String> {
        let text = cells::trim(cell);
        let number = |separator| Number::read(text, separator).map(|number| Typed::Number(number.to_string()));
        let typed = match self {
            FieldType::Text => Ok(Typed::Text(cell.to_owned())),
            _ if MISSING.iter().any(|word| text.eq_ignore_ascii_case(word)) => Ok(Typed::Empty),
            FieldType::Integer => integer(text).map(Typed::Number),
            FieldType::Number(Some(separator)) => number(DecimalSeparator::Named(*separator)),
            FieldType::Number(None) if has_commas => number(DecimalSeparator::LikelyPoint),
            FieldType::Number(None) => number(DecimalSeparator::Unknown),
            FieldType::Boolean => boolean(text).map(Typed::Boolean),
            FieldType::Time(order) => time::read_usual(text, *order).map(Typed::of_time),
            FieldType::FormattedTime(format) => format.read(text).map(Typed::of_time),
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

/// In a column of integers, `7.000` may be seven thousand, whatever separates the columns.
fn integer(text: &str) -> Result<String, &'static str> {
    Number::read(text, DecimalSeparator::Unknown)?.integer().ok_or("is not an integer: use the type `number`")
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
            ("integer", "NA", "null"),
            ("integer", "1e+05", "100000"),
            ("integer", "-1.20E+01", "-12"),
            ("integer", "1 000", "1000"),
            ("integer", "1,234,567.00", "1234567"),
            ("number", "1,5", "1.5"),
            ("number", "0,125", "0.125"),
            ("number", "1,234.5", "1234.5"),
            ("number", "1.234,5", "1234.5"),
            ("number", "1\u{a0}234,5", "1234.5"),
            ("number", "1'234.50", "1234.50"),
            ("number", "12,34,567.8", "1234567.8"),
            ("number", "1.234E+03", "1.234e3"),
            ("number", "\u{2212}5", "-5"),
            ("number", "(1,234.50)", "-1234.50"),
            ("number", "5,5-", "-5.5"),
            ("number", "n/a", "null"),
            ("number:.", "1,125", "1125"),
            ("number:,", "1.125", "1125"),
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
            ("time", "2026/11/30", "2026-11-30T00:00:00.000000Z"),
            ("time", "2026-1-5 9:05", "2026-01-05T09:05:00.000000Z"),
            ("time", "2026-11-30 10:00:05.5 UTC", "2026-11-30T10:00:05.500000Z"),
            ("time", "2026-11-30 10:00:05 +0100", "2026-11-30T09:00:05.000000Z"),
            ("time", "1 Feb 2026 10:00:05.5", "2026-02-01T10:00:05.500000Z"),
            ("time", "30-NOV-2026", "2026-11-30T00:00:00.000000Z"),
            ("time", "November 30, 2026, 12:05 AM", "2026-11-30T00:05:00.000000Z"),
            ("time:dmy", "01.02.2026 10:05", "2026-02-01T10:05:00.000000Z"),
            ("time:dmy", "2026-01-02", "2026-01-02T00:00:00.000000Z"),
            ("time:mdy", "1/2/2026 1:05:07 PM", "2026-01-02T13:05:07.000000Z"),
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
            ("integer", &["1.000", "1,000", "1.5", "1.25e1", "1e-1", "1e15", "1.23457E+12", "#N/A", "-"][..]),
            ("number", &["1.234", "1,234", "12%", "$5", "inf", "1.23457E+12", ".", "1e", "5.-", "(-5)", "-5-"]),
            ("number", &["1,2,3", "1.2.2026", "12 34", "1234,567.8", "0,123.4", "1,234 567.8", "1,234.567,8"]),
            ("number:,", &["1.5", "1,234.5"]),
            ("number:.", &["1,5", "1.234,5"]),
            ("boolean", &["2", "WAHR"]),
            ("time", &["01/02/2026", "20261130", "46356", "2026-02-30", "2026-11-30T10:00[Europe/Zurich]"]),
            ("time", &["01/02/03", "30-Nov-26", "Nov 2026", "2026-11-30-05:00", "2026/11/30 10:00:05 CST"]),
            ("time:dmy", &["01/02/26", "01/02/20260", "30/02/2026"]),
            ("time:%d/%m/%Y", &["30/11/26", "11/30/2026", "30/11/2026 10:00"]),
            ("time:%s", &["1798275600000"]),
        ] {
            for cell in cells {
                assert!(read(of_type, cell).is_err(), "{of_type} {cell}");
            }
        }
    }

    #[test]
    fn a_refusal_names_a_type_that_reads_the_value() {
        for (of_type, cell, remedy) in [
            ("integer", "1,000", "number:."),
            ("integer", "1.5", "number"),
            ("number", "1.234", "number:,"),
            ("number", "5 kg", "text"),
            ("number:.", "1.234,5", "number:,"),
            ("time", "30.11.2026 10:00", "time:dmy"),
            ("time", "11/30/2026 1:05 PM", "time:mdy"),
            ("time", "30/11/26", "time:%d/%m/%y"),
            ("time", "20261130", "time:%Y%m%d"),
            ("time", "1798275600", "time:%s"),
            ("time:%s", "1798275600.5", "time:%s%.f"),
            ("time:%s", "1798275600000", "integer"),
        ] {
            let refusal = read(of_type, cell).unwrap_err();
            assert!(refusal.contains(&format!("`{remedy}`")), "{of_type} {cell}: {refusal}");
            assert!(read(remedy, cell).is_ok(), "{remedy} {cell}");
        }
        assert!(read("time", "46356.5").unwrap_err().contains("format the column as dates"));
        assert!(read("time:dmy", "11/30/2026").unwrap_err().ends_with(time::DAY_AND_MONTH_SWAPPED));
    }

    #[test]
    fn a_file_with_commas_has_decimal_points_unless_the_type_says_otherwise() {
        let read = |cell| FieldType::Number(None).read(cell, "f", true).map(Typed::into_plain);
        assert_eq!(["1.234", "1,234.5"].map(|cell| read(cell).unwrap()), ["1.234", "1234.5"]);
        for cell in ["1,5", "1,234", "1.234,5", "1.234.567"] {
            assert!(read(cell).unwrap_err().contains("`number:,`"), "{cell}");
        }
    }
}
