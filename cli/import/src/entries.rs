//! Reads the entries of an export as the records of an import.

use starling_core::metadata::Metadata;
use starling_core::wall::WallTime;

use crate::error::{ImportError, plural, printable};
use crate::export::{Entry, ExportError, Header, Line, Lines, totals};
use crate::input::{FromStart, Input};
use crate::record::{Content, Expiry, Found, checked_key};
use crate::scan::Scan;
use crate::text::Text;
use crate::time;

/// Reads the header, and checks that the export is complete.
pub fn open_export(
    text: Text<FromStart>,
    scan: &Scan,
    input: &Input,
) -> Result<(Header, Lines<Text<FromStart>>), ImportError> {
    let mut lines = Lines::new(text);
    let header = lines.header().map_err(|source| ImportError::Export { path: input.path.clone(), source })?;
    let Some(totals) = totals(&scan.excerpt.end) else {
        return Err(ImportError::content(
            format!("the export in {} is truncated", input.path.display()),
            "run the same `starling export` again to complete it",
        ));
    };
    // The header and the totals are the only lines without a value.
    let values = scan.filled_lines.saturating_sub(2);
    if values != totals.values {
        return Err(ImportError::content(
            format!(
                "the export in {} has {}, where its last line counts {}",
                input.path.display(),
                plural(values, "value"),
                totals.values
            ),
            "lines are missing, or belong to another export: import the files that `starling export` wrote, one by one",
        ));
    }
    Ok((header, lines))
}

pub fn next_entry(lines: &mut Lines<Text<FromStart>>, input: &Input) -> Result<Option<Found>, ImportError> {
    let content = match lines.next_line() {
        Ok(Some(Line::Entry(entry))) => entry_record(entry),
        Ok(Some(Line::End(_) | Line::Export(_)) | None) => return Ok(None),
        Err(ExportError::Malformed(_)) => Err("not a line of an export".to_owned()),
        Err(source) => return Err(ImportError::Export { path: input.path.clone(), source }),
    };
    Ok(Some((lines.number, lines.source().position, content)))
}

fn entry_record(Entry { key, value, expires_at, metadata }: Entry) -> Result<Content, String> {
    let expiry = match expires_at {
        None => Expiry::Never,
        Some(at) => Expiry::At(parse_time(&at).ok_or("`expires_at` is not a time")?),
    };
    Ok(Content {
        key_fields: Vec::new(),
        key: checked_key(key)?,
        value,
        expiry,
        metadata: Metadata::new(metadata).map_err(|error| printable(&error.to_string()))?,
    })
}

fn parse_time(text: &str) -> Option<WallTime> {
    let since_epoch = time::read_usual(text, None).ok()?.duration_since(time::EPOCH);
    Some(WallTime(0).after(since_epoch.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_expiry_time_may_have_any_offset() {
        for text in ["1970-01-01T00:00:01.500Z", "1970-01-01 05:30:01.5+05:30"] {
            assert_eq!(parse_time(text), Some(WallTime(0).after(Duration::from_millis(1500))), "{text}");
        }
        assert_eq!(parse_time("1969-12-31T23:59:59Z"), None);
    }
}
