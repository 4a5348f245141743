//! Checks all records before the first write, and refuses an import whose result would be wrong.
//!
//! `--dry-run` ends after this check. `--verify` writes nothing, so it takes only the counts.

use std::path::Path;
use std::process::ExitCode;

use clap::ValueEnum;
use starling_admin::blob::Blob;
use starling_admin::units::plural;
use starling_core::name::BucketName;
use starling_import::{Check, Duplicates, ImportFile, Malformed};

use crate::commands::import::files::Files;
use crate::commands::import::progress::bar;
use crate::commands::import::{ImportArgs, order};
use crate::output::{FAILED, Failure, Out};
use crate::report::import::{ImportPreview, RecordFailure, line_of};

/// The findings that `--allow` accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Allowance {
    Duplicates,
    Malformed,
    KeyOrder,
    TotalRow,
    BucketName,
    Unmarked,
}

/// A reason to refuse an import.
pub struct Finding {
    pub problem: String,
    /// How to get the right result.
    pub remedy: String,
    pub allowance: Option<Allowance>,
}

/// Reads all records, without a cluster.
pub fn read(files: &Files, out: &Out) -> Result<Check, Failure> {
    let progress = bar(files.size(), out.shows_progress()).with_message("checking");
    let check = Check::of(files.all(), &|end| progress.set_position(end));
    progress.finish_and_clear();
    let check = check?;
    files.warn_about_headers(&check.repeated_headers, out);
    Ok(check)
}

pub fn dry_run(check: &Check, files: &Files, args: &ImportArgs, out: &Out) -> Result<ExitCode, Failure> {
    out.print(&preview(check, files))?;
    refuse_findings(check, files, args)?;
    Ok(if check.malformed == 0 { ExitCode::SUCCESS } else { FAILED.into() })
}

/// Names all findings at once, so that the user needs only one more attempt.
pub fn refuse_findings(check: &Check, files: &Files, args: &ImportArgs) -> Result<(), Failure> {
    let mut findings = Vec::new();
    findings.extend(file_as_bucket(args));
    findings.extend(missing_pages(files).filter(|_| !args.allow_incomplete));
    findings.extend(malformed(check));
    findings.extend(duplicates(&check.duplicates));
    findings.extend(total_row(files));
    findings.extend(order::findings(&check.surprises, files, args)?);
    findings.retain(|finding| finding.allowance.is_none_or(|allowance| !args.allow.contains(&allowance)));
    if findings.is_empty() { Ok(()) } else { Err(refusal(&findings)) }
}

/// Keeps exported siblings out of a last-write-wins bucket. The last line of a key would win there, but an export has no
/// timestamps, so that line may hold the oldest value.
pub fn refuse_siblings(check: &Check, file: &str, bucket: &BucketName) -> Result<(), Failure> {
    let Some(line) = check.first_sibling_line else { return Ok(()) };
    Err(Failure::failed(format!(
        "{file} has siblings, the first on line {line}, but {bucket} is last-write-wins, and an export does not say which \
         sibling was written last"
    ))
    .hint("import it into a bucket that keeps siblings, or export again after `starling bucket overwrite`"))
}

fn preview(check: &Check, files: &Files) -> ImportPreview {
    let failure = |record: &Malformed| {
        RecordFailure::malformed(record.number, record.file.as_deref(), record.line, record.reason.clone())
    };
    ImportPreview {
        file: files.first().name().to_string(),
        files: files.names(),
        records: check.records,
        first_keys: check.first_keys.iter().cloned().map(Blob).collect(),
        bytes: check.bytes,
        failed: check.malformed,
        failures: check.first_malformed.iter().map(failure).collect(),
        duplicates: check.duplicates.clone().into(),
    }
}

/// `starling import *.csv` lacks the bucket, so the first file would name the bucket. A file `people` beside `people.csv`
/// is no such mistake.
fn file_as_bucket(args: &ImportArgs) -> Option<Finding> {
    let bucket = args.bucket.name();
    let path = Path::new(bucket.as_str());
    let lacks_extension = |file: &Path| file.extension().is_none() && file != Path::new("-");
    let is_like_files = path.extension().is_some() || args.files.iter().any(|file| lacks_extension(file));
    let is_imported = args.files.iter().any(|file| file.canonicalize().ok() == path.canonicalize().ok());
    (path.is_file() && is_like_files && !is_imported).then(|| Finding {
        problem: format!("the bucket {} has the name of a file, which would not be imported", bucket.label()),
        remedy: "Name the bucket before the files".to_owned(),
        allowance: Some(Allowance::BucketName),
    })
}

/// A scan may be saved as one file for each page. Only its last page has no cursor.
fn missing_pages(files: &Files) -> Option<Finding> {
    let last_page = files.all().iter().rfind(|file| file.has_next_page().is_some())?;
    (last_page.has_next_page() == Some(true)).then(|| Finding {
        problem: format!("the scan in {} is truncated: it ends with a cursor for a further page", name(last_page)),
        remedy: "Scan without --max-items, --limit and --no-paginate, or name the file of the last page last. \
                 --allow-incomplete imports only the given pages"
            .to_owned(),
        allowance: None,
    })
}

fn malformed(check: &Check) -> Option<Finding> {
    let described =
        |record: &Malformed| format!("{} ({})", line_of(record.file.as_deref(), record.line), record.reason);
    if let Some(record) = &check.swapped_date {
        return Some(Finding {
            problem: format!("the format of a time is wrong for {}", described(record)),
            remedy: "In --field, swap dmy and mdy, or %d and %m. Or correct the file".to_owned(),
            allowance: None,
        });
    }
    let records = plural(check.malformed, "malformed record");
    let mut problem = format!("found {records}, the first on {}", described(check.first_malformed.first()?));
    let mut remedy = "Correct the malformed records, which --dry-run lists".to_owned();
    if let Some(record) = &check.truncated {
        let line = line_of(record.file.as_deref(), record.line);
        problem = format!("the file seems truncated, because it ends in the middle of the record on {line}; {problem}");
        remedy = format!("Get the whole file. {remedy}");
    }
    Some(Finding { problem, remedy, allowance: Some(Allowance::Malformed) })
}

fn duplicates(duplicates: &Duplicates) -> Option<Finding> {
    let line = line_of(duplicates.first_file.as_deref(), duplicates.first_line?);
    let records = plural(duplicates.records, "record");
    Some(Finding {
        problem: format!("found {records} with the key of an earlier record, the first on {line}"),
        remedy:
            "Records that share a key are lost or become siblings: in CSV and JSON, a further --key keeps them apart"
                .to_owned(),
        allowance: Some(Allowance::Duplicates),
    })
}

fn total_row(files: &Files) -> Option<Finding> {
    let file = files.all().iter().find(|file| file.has_total_row())?;
    Some(Finding {
        problem: format!("the last row of {} seems to be a total, and not a record", name(file)),
        remedy: "Delete the row with the total".to_owned(),
        allowance: Some(Allowance::TotalRow),
    })
}

fn name(file: &ImportFile) -> String {
    Blob::of_text(file.name()).line()
}

fn refusal(findings: &[Finding]) -> Failure {
    let problems: Vec<&str> = findings.iter().map(|finding| finding.problem.as_str()).collect();
    let mut advice: Vec<String> = findings.iter().map(|finding| finding.remedy.clone()).collect();
    let values = findings.iter().filter_map(|finding| finding.allowance?.to_possible_value());
    let mut allowances: Vec<String> = values.map(|value| value.get_name().to_owned()).collect();
    allowances.dedup();
    if !allowances.is_empty() {
        advice.push(format!("Or import it as it is with `--allow {}`", allowances.join(",")));
    }
    Failure::failed(problems.join("; ")).hint(format!("nothing was imported. {}", advice.join(". ")))
}
