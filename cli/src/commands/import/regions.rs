//! Keeps an imported export from merging with its originals in another region, where counters would double.

use std::time::{Duration, Instant};

use starling_admin::probe::STATUS_LIMIT;
use starling_admin::units::wall_time;
use starling_client::{ControlClient, Error, ErrorKind};
use starling_core::name::{BucketName, BucketType};
use starling_core::settings::AnySetting;
use starling_proto::control::{SettingsChange, call};
use starling_proto::region::{DRAIN_TIMEOUT, Directions};

use crate::args::Global;
use crate::connect::member::MemberConnection;
use crate::output::{Failure, Intent, Kind, Out};

const MARK_TIMEOUT: Duration = Duration::from_secs(30);
/// No further wait for the links begins after this time.
const PATIENCE: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Marks the bucket, so that `region link` does not join it with the originals. If the bucket is linked already, waits for
/// the originals that are on their way, because the import keeps only the counters that it can read.
pub async fn prepare(bucket: &BucketName, global: &Global, out: &Out) -> Result<(), Failure> {
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    match mark_and_wait(&member.control, bucket).await {
        Ok(None) => Ok(()),
        Ok(Some(left)) => Err(Failure::new(
            Kind::Incomplete,
            format!("nothing was imported, because counters that another region has not shipped would double ({left})"),
        )
        .hint("run the same command again when `starling region status --wait` succeeds in the other regions")),
        // The writes report a missing permission themselves.
        Err(error) if error.kind() == ErrorKind::Denied => Ok(()),
        Err(error) if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::Invalid) => {
            out.warn(format!("if another region has the exported values, a link may duplicate them: {error}"));
            Ok(())
        }
        Err(error) => Err(member.failure(error.into_details(), Intent::Read)),
    }
}

/// Returns what the links still have to do.
async fn mark_and_wait(control: &ControlClient, bucket: &BucketName) -> Result<Option<String>, Error> {
    let is_linked = match control.try_ask(call::mark_copied(bucket.clone()), MARK_TIMEOUT).await {
        Err(error) if error.kind() == ErrorKind::Unsupported && mark_on_older_node(control, bucket).await => false,
        marked => marked?,
    };
    if !is_linked || !matches!(bucket.bucket_type(), BucketType::Counters | BucketType::Maps) {
        return Ok(None);
    }
    let deadline = Instant::now() + PATIENCE;
    loop {
        let left = control.try_ask(call::drain_links(bucket.clone(), Directions::Incoming), DRAIN_TIMEOUT).await?;
        if left.is_none() || Instant::now() >= deadline {
            return Ok(left);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns false if the node has regions, but refuses the mark: in a linked bucket, or without the permission `settings`.
async fn mark_on_older_node(control: &ControlClient, bucket: &BucketName) -> bool {
    let changes = [(AnySetting::RESTORED.to_owned(), Some(wall_time().0.to_string()))].into();
    control.ask(call::regions(), MARK_TIMEOUT).await.is_err_and(|error| error.kind() == ErrorKind::Unsupported)
        || control.change_settings(SettingsChange { bucket: bucket.clone(), changes }, MARK_TIMEOUT).await.is_ok()
}
