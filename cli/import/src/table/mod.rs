//! CSV files.
//!
//! `preview.rs` parses the first rows with each possible separator. From those rows, `header.rs` or `headerless.rs`
//! determines the [`Table`]. If that fails, `no_key_column.rs` explains why. `rows.rs` then reads the records.

pub mod backslashes;
pub mod cells;
mod header;
mod headerless;
mod no_key_column;
pub mod preview;
pub mod quotes;
pub mod rows;

use std::collections::BTreeMap;

use crate::error::{ImportError, offer_fields};
use crate::field_type::{FieldType, TypedField};
use crate::key::KeyForm;
use crate::options::{Escape, ReadOptions};

/// The reader appends this row to the file. If a quote is never closed, this text ends up inside the last row instead.
const END_ROW: &str = "\n\u{0}\u{1}\u{2}\u{1}\u{0}\n";
pub const UNCLOSED: &str = "a quote is never closed, so the rest of the file belongs to this row";

/// The structure of a CSV file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    pub separator: u8,
    /// The number of rows above the first record, including the header. Blank lines do not count.
    pub skipped: usize,
    pub header: Vec<String>,
    pub key_column: usize,
    pub more_key_columns: Vec<usize>,
    pub key_form: KeyForm,
    pub value_column: Option<usize>,
    /// By column. All other columns are text.
    pub types: BTreeMap<usize, FieldType>,
    pub escape: Escape,
    /// The maximum number of fields in a row. The fields beyond the header have to be empty.
    pub width: usize,
    /// A space follows each separator, and is not part of the next value.
    pub is_spaced: bool,
}

impl Table {
    pub fn find(start: &str, options: ReadOptions) -> Result<Table, ImportError> {
        let mut table = if let Some(escape @ (Escape::Backslash | Escape::Cqlsh)) = options.escape {
            let table = header::find(&backslashes::masked(start), options)?;
            let header = table.header.iter().map(|name| backslashes::unescaped(name, escape)).collect();
            Table { header, escape, ..table }
        } else {
            header::find(start, options)?
        };
        let names = &table.header;
        for key in options.more_keys {
            let column =
                preview::column(names, key).ok_or_else(|| ImportError::no_key_field(key, offer_fields(names)))?;
            table.more_key_columns.push(column);
        }
        let value_column = |name| preview::column(names, name).ok_or_else(|| ImportError::no_value_field(name, names));
        table.value_column = options.value.map(value_column).transpose()?;
        for TypedField { name, of_type } in options.types {
            let column = preview::column(names, name).ok_or_else(|| ImportError::no_typed_column(name, names))?;
            table.types.insert(column, of_type.clone());
        }
        Ok(Table { key_form: options.key_form(), ..table })
    }
}

fn reader(separator: u8) -> csv::ReaderBuilder {
    let mut reader = csv::ReaderBuilder::new();
    reader.has_headers(false).flexible(true).delimiter(separator);
    reader
}

fn is_end_row(row: &csv::StringRecord) -> bool {
    row.len() == 1 && row.get(0) == Some(END_ROW.trim_matches('\n'))
}

/// Whether a row has a quote that is never closed. Such a row is always the last.
fn is_unclosed(last_field: Option<&str>) -> bool {
    last_field.is_some_and(|field| field.ends_with(END_ROW))
}
