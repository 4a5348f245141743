//! `starling import --dry-run`: reads all records, without a cluster and without a checkpoint.

use std::process::ExitCode;

use starling_admin::blob::Blob;
use starling_import::Record;

use crate::commands::import::ImportArgs;
use crate::commands::import::checkpoint::MOST_FAILED;
use crate::commands::import::files::Files;
use crate::commands::import::order::warn_about_order;
use crate::output::{FAILED, Failure, Out};
use crate::report::import::{ImportPreview, RecordFailure};

const SHOWN_KEYS: usize = 3;

pub fn run(files: &Files, args: &ImportArgs, out: &Out) -> Result<ExitCode, Failure> {
    let (mut source, file) = (files.records(), files.first().name().to_string());
    let mut report = ImportPreview { file, files: files.names(), ..ImportPreview::default() };
    while let Some(Record { number, file, line, content, .. }) = source.next_record()? {
        report.records = number;
        match content {
            Ok(content) => {
                report.bytes += content.value.len() as u64;
                if report.first_keys.len() < SHOWN_KEYS {
                    report.first_keys.push(Blob(content.key));
                }
            }
            Err(reason) => {
                report.failed += 1;
                if report.failures.len() < MOST_FAILED {
                    report.failures.push(RecordFailure::malformed(number, file.as_deref(), line, reason));
                }
            }
        }
    }
    report.duplicates = source.duplicates().into();
    files.warn_about_headers(source.repeated_headers(), out);
    warn_about_order(source.surprises(), args, out);
    out.print(&report)?;
    Ok(if report.failed == 0 { ExitCode::SUCCESS } else { FAILED.into() })
}
