//! The manifests of a DynamoDB export. They show whether a download has all data files and all items.

use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{incremental_refused, ion_refused};
use crate::error::{ImportError, plural, printable};

const SUMMARY: &str = "manifest-summary.json";
const FILES: &str = "manifest-files.json";
/// The rest of a longer manifest is not read, so that manifest is refused as incomplete.
const MAX_MANIFEST_BYTES: u64 = 16 << 20;
const DOWNLOAD_AGAIN: &str = "nothing was imported. Download the export again";

/// A file to import.
#[derive(Debug)]
pub struct DataFile {
    pub path: PathBuf,
    /// The number of its items, if a manifest lists the file.
    pub items: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    item_count: u64,
    output_format: String,
    export_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedFile {
    item_count: u64,
    data_file_s3_key: String,
}

impl DataFile {
    /// The data files of the export in this directory. There is at least one.
    ///
    /// # Errors
    /// The manifests are missing or incomplete, or describe an export that cannot be imported.
    pub fn of_export(directory: &Path) -> Result<Vec<DataFile>, ImportError> {
        let name = directory.display().to_string();
        if matches!(directory.join(SUMMARY).try_exists(), Ok(false)) {
            let hint = "name the directory of one export, such as AWSDynamoDB/EXPORT_ID, or its data files";
            return Err(ImportError::usage(format!("{name} is a directory without {SUMMARY}"), hint));
        }
        let summary: Summary = read(&directory.join(SUMMARY))?.swap_remove(0);
        if summary.output_format == "ION" {
            return Err(ion_refused(&name));
        }
        if summary.export_type.as_deref() == Some("INCREMENTAL_EXPORT") {
            return Err(incremental_refused(&name));
        }
        let files: Vec<ListedFile> = read(&directory.join(FILES))?;
        let items = files.iter().map(|file| file.item_count).fold(0, u64::saturating_add);
        check_count(&directory.join(FILES).display().to_string(), items, summary.item_count)?;
        Ok(files.iter().map(|file| file.in_export(directory)).collect())
    }
}

impl ListedFile {
    /// Uses only the last part of the S3 key, so that a manifest cannot name a file outside the export.
    fn in_export(&self, directory: &Path) -> DataFile {
        let name = printable(self.data_file_s3_key.rsplit('/').next().unwrap_or_default());
        DataFile { path: directory.join("data").join(name), items: Some(self.item_count) }
    }
}

pub fn check_count(file: &str, found: u64, expected: u64) -> Result<(), ImportError> {
    if found == expected {
        return Ok(());
    }
    let (found, expected) = (plural(found, "item"), plural(expected, "item"));
    Err(ImportError::content(
        format!("{file} has {found}, but the export's manifest counts {expected}"),
        DOWNLOAD_AGAIN,
    ))
}

/// The JSON objects of a manifest. There is at least one.
fn read<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, ImportError> {
    let file = File::open(path).map_err(|source| ImportError::Read { path: path.to_owned(), source })?;
    let parser = serde_json::Deserializer::from_reader(BufReader::new(file.take(MAX_MANIFEST_BYTES)));
    let objects: Result<Vec<T>, _> = parser.into_iter::<T>().collect();
    let malformed = || ImportError::content(format!("{} is empty or malformed", path.display()), DOWNLOAD_AGAIN);
    objects.ok().filter(|objects| !objects.is_empty()).ok_or_else(malformed)
}
