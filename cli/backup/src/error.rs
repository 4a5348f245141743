//! Why a backup or a restore has failed.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use starling_admin::units::age;
use starling_client::ClientError;
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use crate::manifest::FORMAT;
use crate::target::explain;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Cluster(#[from] starling_client::Error),
    /// An option cannot be used.
    #[error("{0}")]
    Invalid(String),
    #[error(
        "{target} refuses the credentials: check them, and their permissions to list, read and write there: {source}"
    )]
    Denied { target: String, source: Box<object_store::Error> },
    #[error("{target} is full: free some space, for example with `starling backup prune`, and run the command again")]
    Full { target: String, source: Box<object_store::Error> },
    #[error("cannot use {target}: {}", explain(source))]
    Target { target: String, source: Box<object_store::Error> },
    #[error("the file {file} of the backup is missing: restore an earlier time with `--at`, and take a new backup")]
    Missing { file: String },
    #[error(
        "the file {file} of the backup is archived: retrieve its generation from the archive before a restore, and exempt the \
         target from the lifecycle rule of the store"
    )]
    Archived { file: String },
    #[error(
        "the file {file} of the backup is damaged, because {reason}: restore an earlier time with `--at`, and take a new backup with `--full`"
    )]
    Damaged { file: String, reason: String },
    #[error(
        "the file {file} has backup format {format}, and this build reads up to format {FORMAT}: use a newer `starling`"
    )]
    NewerFormat { file: String, format: u32 },
    #[error(
        "the backup is encrypted, and no key fits: pass the age identity file for one of its recipients with `--identity`"
    )]
    NoIdentity,
    #[error("{target} holds no backup: check the path, or run `starling backup create`")]
    NoBackup { target: String },
    #[error("the backup has no restore point at or before {}; its first one is at {}", utc(*at), utc(*first))]
    TooEarly { at: WallTime, first: WallTime },
    #[error(
        "the cluster has no bucket or table {0} that can be backed up: compare the name with `starling buckets`. For a \
         bucket that is still empty, first run `starling bucket set {0} --feed on`"
    )]
    UnknownBucket(BucketName),
    #[error(
        "the backup has no whole restore point by that time, so its strict keys and tables may hold parts of transactions: \
         to restore the newest point anyway, pass `--allow-split`, and not `--whole`"
    )]
    NoWholePoint,
    #[error(
        "the newest restore point may hold parts of transactions, and the last whole point, closed at {}, is {} older: \
         pass `--whole` to restore the whole point, a longer `--whole-within` to take only the strict keys and tables \
         from it, or `--allow-split` to restore the newest point",
        utc(*closed),
        age(*gap)
    )]
    OldWholePoint { closed: WallTime, gap: Duration },
    #[error(
        "{} is newer than the last whole point, and may hold parts of transactions: choose a later time with `--at`, or \
         pass `--allow-split`",
        .0.label()
    )]
    NotInWholePoint(BucketName),
    #[error(
        "this run has changed nothing, because the restore could split a transaction: {0}. If no transaction spans the restored \
         keys and the other keys, pass `--allow-partial`"
    )]
    Split(#[from] crate::Split),
    #[error(
        "the backup lacks the names of transactions, so this cluster would apply a restored transaction again if a client \
         repeats it. Names can be in use until {}. If no client will repeat a transaction from before the restore, \
         pass `--allow-missing-names`",
        utc(*until)
    )]
    NamesNotSaved { until: WallTime },
    #[error(
        "the node's release cannot restore the names of transactions, so this cluster would apply a restored transaction \
         again if a client repeats it: upgrade the nodes. If no client will repeat a transaction from before the \
         restore, pass `--allow-missing-names`"
    )]
    NamesUnsupported,
    #[error("the backup has no bucket {0} at that time: `starling backup list` shows its buckets")]
    NoBucket(BucketName),
    #[error(
        "the backup has no table {table} at that time; the last point with that table was closed at {closed}: restore it \
         with `--at {closed}`"
    )]
    DeletedTable { table: BucketName, closed: String },
    #[error(
        "the backup has no table {table} at that time; the last point with that table was closed at {closed}, and has been \
         pruned"
    )]
    PrunedTable { table: BucketName, closed: String },
    #[error(
        "at that time the backup lacks {count} partitions, from {first} on: let the other workers finish their backups, or \
         restore only some partitions with `--partitions` and `--check-own-partitions`"
    )]
    Uncovered { first: u16, count: usize },
    #[error(
        "{target} holds backups of several clusters: choose one of {clusters} with `--cluster ID`; `starling backup list` \
         shows their times"
    )]
    SeveralClusters { target: String, clusters: String },
    #[error("cannot restore the index {index}, because {reason}, or restore with `--no-indexes`")]
    IndexRefused { index: String, reason: &'static str },
    #[error("restoring the index {index} needs the permission `settings`; `--no-indexes` restores everything else")]
    IndexDenied { index: String },
    #[error("cannot restore the table {table}, because {reason}, or name a new table with `--into`")]
    TableRefused { table: BucketName, reason: &'static str },
    #[error("restoring the definition of the table {0} needs the permission `settings`")]
    TableDenied(BucketName),
    #[error(transparent)]
    Unfinished(#[from] crate::Unfinished),
    #[error("cannot keep the progress in {}: {source}", path.display())]
    Checkpoint { path: PathBuf, source: io::Error },
}

impl BackupError {
    /// Whether the files of the backup are at fault, and not the way to them.
    pub fn is_in_backup(&self) -> bool {
        matches!(
            self,
            BackupError::Missing { .. }
                | BackupError::Archived { .. }
                | BackupError::Damaged { .. }
                | BackupError::NewerFormat { .. }
        )
    }

    pub(crate) fn damaged(file: &str, reason: impl ToString) -> BackupError {
        BackupError::Damaged { file: file.to_owned(), reason: reason.to_string() }
    }
}

impl From<ClientError> for BackupError {
    fn from(error: ClientError) -> BackupError {
        BackupError::Cluster(error.into())
    }
}

/// `2026-12-26T09:00:00.000Z`
pub(crate) fn utc(time: WallTime) -> String {
    /// The end of the year 9999. Later times cannot be printed.
    const LAST: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + Duration::from_millis(time.0.min(LAST))).to_string()
}
