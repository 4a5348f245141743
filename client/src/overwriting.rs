//! Makes a bucket last-write-wins.

use std::time::{Duration, Instant};

use starling_proto::control::{OVERWRITE_TIMEOUT, OverwriteError, call};
use starling_proto::deadline_in;

use crate::denial::NoAnswer;
use crate::router::Target;
use crate::{Bucket, ClientError, ControlClient, Error, ErrorKind};

/// Longer than the node's own limit, so that the node can say why it has given up.
const ANSWER_TIMEOUT: Duration = OVERWRITE_TIMEOUT.saturating_add(Duration::from_secs(5));
const RETRY_PAUSE: Duration = Duration::from_millis(200);

impl Bucket {
    /// Makes the bucket last-write-wins, so that a put needs no context and a get never returns siblings. New values expire
    /// after `ttl`; with `None`, the bucket keeps its TTL. Returns whether this call has changed something.
    ///
    /// An ordered bucket and the plain bucket of the same name share their mode, but not their TTL. So the call fails with
    /// [`ErrorKind::Invalid`] if the other bucket has keys. Afterwards, the other bucket refuses values
    /// until it gets this call too.
    ///
    /// Call it at each start of an application. Many processes may call it at once. It returns when the reachable nodes use
    /// the change. The members vote on the change, so an attempt may take up to 25 s. The client's timeout limits only the retries.
    ///
    /// ```no_run
    /// # async fn example(sessions: starling_client::Bucket) -> Result<(), starling_client::Error> {
    /// sessions.ensure_overwriting(Some(std::time::Duration::from_secs(1800))).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Denied`]: changing the mode needs `operate`, and changing the TTL needs `settings`. If nothing changes, any
    /// permission on the bucket is enough. [`ErrorKind::Unavailable`]: the mode cannot change without a majority of the members,
    /// or during a change of the ring. Repeating the call is always safe.
    pub async fn ensure_overwriting(&self, ttl: Option<Duration>) -> Result<bool, Error> {
        let retry_until = deadline_in(self.client.timeout);
        loop {
            let result = self.overwrite_at_any_node(ttl).await;
            let kind = result.as_ref().err().map(Error::kind);
            let may_retry = matches!(kind, Some(ErrorKind::Unavailable | ErrorKind::DeadlinePassed));
            if !may_retry || Instant::now() + RETRY_PAUSE >= retry_until {
                return result;
            }
            tokio::time::sleep(RETRY_PAUSE.mul_f64(rand::random_range(0.5..1.0))).await;
        }
    }

    /// Passes over the nodes that are too old for the call.
    async fn overwrite_at_any_node(&self, ttl: Option<Duration>) -> Result<bool, Error> {
        let mut addresses = self.client.router.ranked(&Target::AnyNode);
        loop {
            let node = ControlClient::connect_first_over(self.client.network(), &addresses).await?;
            addresses.retain(|address| address != node.address());
            match node.ask(call::ensure_overwriting(self.name.clone(), ttl), ANSWER_TIMEOUT).await {
                Err(error) if error.kind() == ErrorKind::Unsupported && !addresses.is_empty() => {}
                answer => return answer?.map_err(|error| client_error(error, node.address()).into()),
            }
        }
    }
}

fn client_error(error: OverwriteError, address: &str) -> ClientError {
    match error {
        OverwriteError::Denied(denied) => NoAnswer::of_denied(&denied).into_error(address),
        OverwriteError::Unavailable(reason) => ClientError::Incomplete(reason),
        OverwriteError::Invalid(reason) => ClientError::Invalid(reason),
    }
}
