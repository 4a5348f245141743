//! The name of a target. Errors never repeat a name that is refused, because it may contain credentials.

use std::path::{Path, PathBuf};

use crate::BackupError;

const FORMS: &str = "s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH";
const SCHEMES: [&str; 10] = ["s3", "s3a", "gs", "gcs", "az", "azure", "abfs", "http", "https", "file"];
const DOMAINS: [&str; 3] = [".amazonaws.com", ".googleapis.com", ".core.windows.net"];

#[derive(Clone)]
pub(super) enum Address {
    Directory(PathBuf),
    Remote(Remote),
}

#[derive(Clone)]
pub(super) struct Remote {
    pub service: Service,
    pub bucket: String,
    pub prefix: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    S3,
    Gcs,
    Azure,
}

impl Address {
    pub fn parse(name: &str) -> Result<Address, BackupError> {
        if let Some(path) = name.strip_prefix("file://").or((!name.contains(":/")).then_some(name)) {
            return Ok(Address::Directory(path.into()));
        }
        let (scheme, rest) = name.split_once("://").unwrap_or_default();
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || "-._:$".contains(letter);
        let is_plain = !bucket.is_empty() && bucket.chars().all(is_in_name) && !rest.contains(['@', '?']);
        let service = match scheme {
            "s3" if is_plain => Service::S3,
            "gs" if is_plain => Service::Gcs,
            "az" if is_plain => Service::Azure,
            _ => {
                return Err(BackupError::Invalid(format!(
                    "a target is a directory, {FORMS}; credentials and endpoints go into the environment"
                )));
            }
        };
        Ok(Address::Remote(Remote { service, bucket: bucket.to_owned(), prefix: prefix.to_owned() }))
    }
}

/// A backup to a directory like `s3:backups` would succeed, and be lost with the machine.
pub(super) fn refuse_mistyped(directory: &str) -> Result<(), BackupError> {
    if directory.starts_with("file://") || !(looks_remote(directory) || lacks_colon(directory)) {
        return Ok(());
    }
    Err(BackupError::Invalid(format!(
        "the target looks like a mistyped address: write {FORMS}, or begin the name of a local directory with `/` or `./`"
    )))
}

fn looks_remote(name: &str) -> bool {
    let name = name.trim_start().to_ascii_lowercase();
    let follows_scheme = |rest: &str| rest.starts_with([':', ';', '\\']) || rest.starts_with("//");
    let has_scheme = SCHEMES.iter().any(|scheme| name.strip_prefix(scheme).is_some_and(follows_scheme));
    let first = name.split('/').next().unwrap_or_default();
    let has_host = first.split_once(':').is_some_and(|(before, after)| !is_time_of_day(before, after));
    // systemd and Kubernetes do not expand `~` or a mistyped variable.
    let is_unexpanded = first.starts_with(['$', '~']);
    has_scheme || has_host || is_unexpanded || DOMAINS.iter().any(|domain| first.ends_with(domain))
}

/// Whether the name is like `s3/backups`, and there is no directory `s3`.
fn lacks_colon(name: &str) -> bool {
    let is_scheme = |first: &str| SCHEMES.iter().any(|scheme| first.trim().eq_ignore_ascii_case(scheme));
    name.split_once('/').is_some_and(|(first, _)| is_scheme(first) && !Path::new(first).is_dir())
}

/// Whether the colon between these texts is like the one in `backup-09:30`.
fn is_time_of_day(before: &str, after: &str) -> bool {
    before.ends_with(|letter: char| letter.is_ascii_digit())
        && after.bytes().take_while(u8::is_ascii_digit).count() == 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_address_is_no_directory() {
        let schemes = ["s3:backups/shop", "s3//backups", "S3;//backups", r"gs:\\backups", " az//backups", "s3:26"];
        let hosts = ["me@nas:backups", "10.0.0.1:9000/b", "arn:aws:s3:::b", "b.s3.amazonaws.com/shop"];
        for name in schemes.into_iter().chain(hosts).chain(["$(TARGET)", "~/backups", "s3/backups", "GS/backups"]) {
            assert!(refuse_mistyped(name).is_err(), "{name}");
        }
    }

    #[test]
    fn the_usual_names_of_directories_are_accepted() {
        for name in ["backups//shop", "s3-copy", "./s3/shop", "./s3:b", "/mnt/a:b", "file:///b", "2026-12-26T09:00:00"]
        {
            assert!(refuse_mistyped(name).is_ok(), "{name}");
        }
    }
}
