//! Reads records from CSV, JSON and export files, and defines the format of exports.
//!
//! [`ImportFile::open`] reads the whole input once, to check that it is text (`scan.rs`), and detects how the records are written
//! (`form.rs`). [`ImportFile::records`] then reads one record after another, with the reader for that format: `table/` for CSV,
//! `json/`, or `entries.rs` for exports. [`Records`] joins the records of several files.
//! `field_type.rs`, `number.rs` and `time.rs` read typed values, and `key.rs` makes the keys.
//! [`Check`] reads all records before the first write. It finds malformed records, repeated keys (`duplicates.rs`), and keys
//! that will sort unexpectedly (`order.rs`).
//! `items/` turns JSON records into the items of a table, and reads the manifests of DynamoDB's exports.
//!
//! A file that can be read in several ways is refused with an [`ImportError`], whose hint names the option of `starling import`
//! that decides. A malformed record does not end the reading: its [`Record`] has the reason, which never quotes the data.
//!
//! Left out on purpose: the cluster, checkpoints, argument parsing and the terminal. They are in the CLI.

mod check;
mod compression;
mod duplicates;
mod entries;
mod error;
pub mod export;
mod field_type;
mod file;
mod fingerprint;
mod form;
mod input;
mod items;
mod json;
mod key;
mod lines;
mod number;
mod options;
mod order;
mod record;
mod records;
mod scan;
mod source;
mod table;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod wrong_encoding;

pub use encoding_rs::Encoding;

pub use self::check::{Check, KEPT_MALFORMED, Malformed};
pub use self::compression::{Compression, Compressor};
pub use self::duplicates::Duplicates;
pub use self::error::ImportError;
pub use self::field_type::{FieldType, TypedField};
pub use self::file::ImportFile;
pub use self::fingerprint::Fingerprint;
pub use self::items::manifest::DataFile;
pub use self::items::write_item;
pub use self::options::{Escape, ReadOptions, RecordFormat};
pub use self::order::{Surprise, Surprises};
pub use self::record::{Content, Expiry, Record};
pub use self::records::Records;
pub use self::source::Source;
pub use self::table::rows::RepeatedHeader;
pub use self::text::parse_encoding;
pub use self::time::{DateOrder, TimeFormat};
