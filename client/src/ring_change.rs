//! Changes the ring: stages changes, proposes them as the next layout, and waits until the cluster uses it.
//!
//! An operator goes step by step: [`ControlClient::stage`] returns a plan, [`ControlClient::commit`] proposes it, and
//! [`wait_settled`] follows the change. A program does the first two steps at once, with [`propose`].
//!
//! ```no_run
//! # use std::time::{Duration, Instant};
//! use starling_client::core::change::Change;
//! use starling_client::proto::control::Committed;
//! use starling_client::{ControlClient, ring_change};
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let connect = || ControlClient::connect("127.0.0.1:7401");
//! let join = Change::Join { name: "n4".parse()?, weight: 1 };
//! if let Committed::Chosen(version) = ring_change::propose(&connect().await?, &[join]).await? {
//!     let deadline = Instant::now() + Duration::from_secs(60);
//!     ring_change::wait_settled(connect, version, deadline, |progress| println!("{}", progress.phase)).await?;
//! }
//! # Ok(())
//! # }
//! ```
//!
//! A proposal without an answer may still be chosen. Look at the layout before you repeat it.

use std::time::{Duration, Instant};

use starling_core::change::Change;
use starling_core::layout::LayoutVersion;
use starling_core::ring::Phase;
use starling_proto::control::{Committed, Transition};

use crate::control::ControlClient;
use crate::error::ClientError;

/// Time limit for staging changes. The node asks the joining nodes whether they are ready.
pub const STAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for proposing a plan. A node gives up a little earlier, and then says why.
pub const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Time limit for the other calls.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts, and between two polls of the progress.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Stages changes on one node, in place of those already staged there, and proposes them once.
///
/// # Errors
/// [`ClientError::Invalid`] if the changes are not possible now, [`ClientError::Incomplete`] or
/// [`ClientError::DeadlinePassed`] if the outcome is unknown: the changes may still be chosen.
pub async fn propose(control: &ControlClient, changes: &[Change]) -> Result<Committed, ClientError> {
    control.unstage(CALL_TIMEOUT).await?;
    let plan = control.stage(changes.to_vec(), STAGE_TIMEOUT).await?;
    control.commit(plan.after.checksum(), COMMIT_TIMEOUT).await
}

/// Waits until a node reports that the ring has settled on this layout or a later one. Calls `on_progress` about four
/// times per second until then.
///
/// # Errors
/// At the deadline, returns the last error, or [`ClientError::Incomplete`] with what the change is waiting for. The
/// change itself continues. A denial is returned immediately.
pub async fn wait_settled<F>(
    connect: impl Fn() -> F,
    version: LayoutVersion,
    deadline: Instant,
    mut on_progress: impl FnMut(&Transition),
) -> Result<(), ClientError>
where
    F: Future<Output = Result<ControlClient, ClientError>>,
{
    loop {
        let transition = async { connect().await?.transition(CALL_TIMEOUT).await };
        let error = match transition.await {
            // Check the version too: a node that has not heard of the change yet reports the previous layout as
            // settled.
            Ok(transition) if transition.phase == Phase::Settled && transition.read >= version => return Ok(()),
            Ok(transition) => {
                on_progress(&transition);
                ClientError::Incomplete(unsettled(version, &transition))
            }
            Err(error) if error.is_denied() => return Err(error),
            Err(error) => error,
        };
        if Instant::now() + RETRY_PAUSE >= deadline {
            return Err(error);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn unsettled(version: LayoutVersion, transition: &Transition) -> String {
    let waiting: Vec<String> = transition.waiting.iter().map(|(node, lack)| format!("node {node} {lack}")).collect();
    let reason = if waiting.is_empty() { format!("the phase is {}", transition.phase) } else { waiting.join(", ") };
    format!("layout {version} is chosen, but not in use everywhere yet: {reason}")
}
