//! Keeps an imported export from merging with its originals in another region, where counters would double.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::TryStreamExt as _;
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::units::wall_time;
use starling_client::{ControlClient, Error, ErrorKind};
use starling_core::name::BucketName;
use starling_core::quorum::Level;
use starling_core::settings::AnySetting;
use starling_import::Source;
use starling_proto::control::{SettingsChange, call};
use starling_proto::region::{DRAIN_TIMEOUT, Directions};

use crate::args::Global;
use crate::connect::member::MemberConnection;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind};

const MARK_TIMEOUT: Duration = Duration::from_secs(30);
/// No further wait for the links begins after this time.
const PATIENCE: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const KEYS_AT_ONCE: usize = 1000;

/// Whether an earlier import or restore may have marked the bucket. Call this before [`prepare`].
pub async fn is_marked(bucket: &BucketName, global: &Global) -> Result<bool, Failure> {
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    match starling_backup::is_marked(&member.control, bucket).await {
        Err(error) if error.is_incomplete() => Ok(true),
        answer => answer.map_err(|error| member.failure(error.into_details(), Intent::Read)),
    }
}

/// Marks the bucket, so that `region link` does not join it with the originals. If the bucket is linked already, waits for
/// the originals that are on their way, because the import keeps only the counters that it can read.
///
/// Returns whether the bucket has linked counters, which need [`check_counters`] after the import.
pub async fn prepare(bucket: &BucketName, allows_unmarked: bool, global: &Global) -> Result<bool, Failure> {
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    let has_counters = bucket.properties().has_counters();
    let left = match mark(&member.control, bucket).await {
        Ok(true) if has_counters => wait_for_links(&member.control, bucket).await,
        Ok(_) => return Ok(false),
        Err(error) => Err(error),
    };
    match left {
        Ok(None) => Ok(true),
        Ok(Some(left)) => Err(undrained(
            "nothing was imported, because counters that another region has not shipped would double",
            &left,
        )),
        // The writes report a missing permission themselves.
        Err(error) if error.kind() == ErrorKind::Denied => Ok(false),
        Err(error) if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::Invalid) || error.is_incomplete() => {
            check_unmarked(&error, allows_unmarked).map(|()| false)
        }
        Err(error) => Err(member.failure(error.into_details(), Intent::Read)),
    }
}

/// Fails if an import or a restore in another region has written the same counters meanwhile. The later of two imports
/// always notices the earlier one.
pub async fn check_counters(
    mut export: Source,
    bucket: &BucketName,
    session: &Session,
    global: &Global,
) -> Result<(), Failure> {
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    let left = wait_for_links(&member.control, bucket).await;
    if let Some(left) = left.map_err(|error| member.failure(error.into_details(), Intent::Read))? {
        return Err(undrained("the imported counters cannot be compared with the writes of other regions", &left));
    }
    let counters = session.bucket(bucket);
    loop {
        let (lines, keys) = next_keys(&mut export)?;
        if keys.is_empty() {
            return Ok(());
        }
        let reads = counters.get_many(keys).each(|get| get.r(Level::Quorum)).outcomes();
        let doubled: Vec<bool> = reads
            .map_ok(|read| read.adds_up_puts())
            .try_collect()
            .await
            .map_err(|error| session.failure(error, Intent::Read))?;
        if let Some((line, _)) = lines.iter().zip(doubled).find(|(_, is_doubled)| *is_doubled) {
            return Err(Failure::failed(format!(
                "two imports or restores have added up counters, the first on line {line}"
            ))
            .hint("import in one region only: `--replace` sets the counters to the values of the file"));
        }
    }
}

/// The keys of the next records, and their lines.
fn next_keys(export: &mut Source) -> Result<(Vec<u64>, Vec<Bytes>), Failure> {
    let mut keys = Vec::new();
    while keys.len() < KEYS_AT_ONCE
        && let Some(record) = export.next_record()?
    {
        keys.extend(record.content.ok().map(|content| (record.line, content.key)));
    }
    Ok(keys.into_iter().unzip())
}

fn check_unmarked(error: &Error, is_allowed: bool) -> Result<(), Failure> {
    if is_allowed {
        return Ok(());
    }
    Err(Failure::failed(format!("nothing was imported, because the bucket cannot be marked as a copy: {error}"))
        .hint("pass `--allow unmarked` if the bucket will never be linked to a region that has the exported values"))
}

fn undrained(consequence: &str, left: &str) -> Failure {
    Failure::new(Kind::Incomplete, format!("{consequence} ({left})"))
        .hint("run the same command again when `starling region status --wait` succeeds in the other regions")
}

/// Returns what the links still have to do.
async fn wait_for_links(control: &ControlClient, bucket: &BucketName) -> Result<Option<String>, Error> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let left = control.try_ask(call::drain_links(bucket.clone(), Directions::Incoming), DRAIN_TIMEOUT).await?;
        if left.is_none() || Instant::now() >= deadline {
            return Ok(left);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns whether the bucket is linked.
async fn mark(control: &ControlClient, bucket: &BucketName) -> Result<bool, Error> {
    match control.try_ask(call::mark_copied(bucket.clone()), MARK_TIMEOUT).await {
        Err(error) if error.kind() == ErrorKind::Unsupported && mark_on_older_node(control, bucket).await => Ok(false),
        marked => marked,
    }
}

/// Returns false if the node has regions, but refuses the mark: in a linked bucket, or without the permission `settings`.
async fn mark_on_older_node(control: &ControlClient, bucket: &BucketName) -> bool {
    let changes = [(AnySetting::RESTORED.to_owned(), Some(wall_time().0.to_string()))].into();
    control.ask(call::regions(), MARK_TIMEOUT).await.is_err_and(|error| error.kind() == ErrorKind::Unsupported)
        || control.change_settings(SettingsChange { bucket: bucket.clone(), changes }, MARK_TIMEOUT).await.is_ok()
}
