//! Why a file cannot be imported, and what to do about it.

use std::io;
use std::path::PathBuf;

use crate::export::ExportError;

pub use starling_core::plural::plural;

/// The number of field names that a hint lists.
pub const SUGGESTED: usize = 12;

#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// An option is missing, or does not fit the file.
    #[error("{message}")]
    Usage { message: String, hint: String },
    /// The file is not text, is ambiguous, or is malformed as a whole.
    #[error("{message}")]
    Content { message: String, hint: String },
    #[error("the first record has no field `{field}` for the key")]
    NoKeyField { field: String, hint: String },
    #[error("the header of {file} is malformed: {reason}")]
    Header { file: String, reason: &'static str },
    #[error("cannot read {} from line {line} on: {source}", path.display())]
    Csv { path: PathBuf, line: u64, source: csv::Error },
    #[error("cannot read {} as an export: {source}", path.display())]
    Export { path: PathBuf, source: ExportError },
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot copy {} to a temporary file in {}: {source}", path.display(), directory.display())]
    Spool { path: PathBuf, directory: PathBuf, source: io::Error },
    #[error("cannot check the keys for duplicates in a temporary file in {}: {source}", directory.display())]
    Spill { directory: PathBuf, source: io::Error },
    #[error("{} was changed during the import", path.display())]
    Changed { path: PathBuf },
}

impl ImportError {
    /// What the user can do next.
    pub fn hint(&self) -> Option<&str> {
        match self {
            Self::Usage { hint, .. } | Self::Content { hint, .. } | Self::NoKeyField { hint, .. } => Some(hint),
            Self::Spool { .. } => {
                Some("set TMPDIR to a writable directory with room for the input; in a container, a volume or /dev/shm")
            }
            Self::Spill { .. } => Some("set TMPDIR to a writable directory with 24 bytes of room for each record"),
            Self::Changed { .. } => Some("old and new records may be mixed: run the same command again with --restart"),
            Self::Header { .. } | Self::Csv { .. } | Self::Export { .. } | Self::Read { .. } => None,
        }
    }

    pub(crate) fn usage(message: impl Into<String>, hint: impl Into<String>) -> ImportError {
        ImportError::Usage { message: printable(&message.into()), hint: printable(&hint.into()) }
    }

    pub(crate) fn content(message: impl Into<String>, hint: impl Into<String>) -> ImportError {
        ImportError::Content { message: printable(&message.into()), hint: printable(&hint.into()) }
    }

    pub(crate) fn no_value_field(field: &str, names: &[String]) -> ImportError {
        ImportError::content(format!("the first record has no field `{field}` for the value"), offer("--value", names))
    }

    pub(crate) fn no_typed_column(column: &str, names: &[String]) -> ImportError {
        ImportError::usage(format!("there is no column `{column}` to give a type"), offer("--field", names))
    }

    pub(crate) fn no_key_field(field: &str, hint: impl Into<String>) -> ImportError {
        ImportError::NoKeyField { field: field.to_owned(), hint: printable(&hint.into()) }
    }
}

/// Escapes control characters and bidirectional overrides. Messages quote field names, with which a file could send
/// commands to the terminal, or reorder its text.
pub fn printable(text: &str) -> String {
    let is_unsafe = |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().map(|c| if is_unsafe(c) { c.escape_default().to_string() } else { c.to_string() }).collect()
}

/// A hint that lists the fields that `--key` can name.
pub fn offer_fields(names: &[String]) -> String {
    offer("--key", names)
}

fn offer(option: &str, names: &[String]) -> String {
    let named: Vec<&str> = names.iter().map(String::as_str).filter(|name| !name.is_empty()).collect();
    let Some(listed) = named.chunks(SUGGESTED).next() else { return "it has no fields".to_owned() };
    let more = if named.len() > SUGGESTED { ", …" } else { "" };
    format!("name the field with {option}: there are {}{more}", listed.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_separators_and_a_plural() {
        let expected = ["1 row", "999 rows", "1,000 rows", "1,234,567 rows"];
        assert_eq!([1, 999, 1_000, 1_234_567].map(|number| plural(number, "row")), expected);
    }
}
