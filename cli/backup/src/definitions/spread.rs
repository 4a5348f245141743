//! Waits until the members use a bucket's rules and settings. Any member may coordinate a restored write, and applies the
//! sibling mode and the limits that it knows.

use std::time::{Duration, Instant};

use futures::future::join_all;
use starling_admin::network::connect;
use starling_client::proto::control::{PeerView, call};
use starling_client::{ClientError, ControlClient, ErrorKind};
use starling_core::layout::LayoutVersion;
use starling_core::name::BucketName;
use starling_core::settings::Registers;

use super::{CALL_TIMEOUT, layout_of};
use crate::BackupError;

/// The restore fails if a member that answers still lacks the change after this time.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the restore waits if it cannot ask the members. Gossip needs less time.
const USUAL_SPREAD: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// Waits until each serving member has these registers and the layout of `control`'s node. Returns a note for each member that
/// could not be asked.
pub(super) async fn wait_for_members(
    control: &ControlClient,
    bucket: &BucketName,
    registers: &Registers,
) -> Result<Vec<String>, BackupError> {
    match control.try_ask(call::sync_bucket(bucket.clone()), CALL_TIMEOUT).await {
        Ok(unconfirmed) if unconfirmed.is_empty() => Ok(Vec::new()),
        Err(error) if error.kind() != ErrorKind::Unsupported => Err(error.into()),
        Ok(_) | Err(_) => ask_each_member(control, bucket, registers).await,
    }
}

/// Polls the members directly. This is needed if the node runs c5a66c9, which lacks `sync_bucket`, or if a member has
/// not confirmed the sync. This client may still write to a member that the node cannot reach.
async fn ask_each_member(
    control: &ControlClient,
    bucket: &BucketName,
    registers: &Registers,
) -> Result<Vec<String>, BackupError> {
    let layout = layout_of(control).await?;
    let mut members = match control.cluster(CALL_TIMEOUT).await {
        Ok(view) => view.peers,
        // Only a user with the permission `metrics` learns which members serve.
        Err(error) if error.is_denied() => {
            tokio::time::sleep(USUAL_SPREAD).await;
            return Ok(Vec::new());
        }
        Err(error) => return Err(error.into()),
    };
    members.retain(|peer| {
        peer.alive && layout.member(peer.node).is_some() && matches!(peer.standing.as_str(), "serving" | "filling")
    });
    let mut waits = Vec::new();
    for member in &members {
        waits.push(catches_up(&member.address, layout.version(), bucket, registers));
    }
    let outcomes = join_all(waits).await;
    let mut notes = Vec::new();
    for (PeerView { name, .. }, outcome) in members.iter().zip(outcomes) {
        match outcome {
            Ok(true) => {}
            Ok(false) => {
                let message = format!(
                    "{name} has not learned the rules and settings of bucket {}: see `starling doctor`, and run the restore \
                     again",
                    bucket.label()
                );
                return Err(ClientError::Incomplete(message).into());
            }
            Err(error) => notes.push(format!("{name} has not confirmed its rules and settings: {error}")),
        }
    }
    if !notes.is_empty() {
        tokio::time::sleep(USUAL_SPREAD).await;
    }
    Ok(notes)
}

/// Returns false after [`SPREAD_TIMEOUT`].
async fn catches_up(
    address: &str,
    layout: LayoutVersion,
    bucket: &BucketName,
    registers: &Registers,
) -> Result<bool, BackupError> {
    let (member, began) = (connect(address).await?, Instant::now());
    while began.elapsed() < SPREAD_TIMEOUT {
        let known = member.settings(CALL_TIMEOUT).await?.registers(bucket).cloned().unwrap_or_default();
        let has_settings = registers.iter().all(|(name, register)| known.get(name) >= Some(register));
        if has_settings && layout_of(&member).await?.version() >= layout {
            return Ok(true);
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(false)
}
