//! Read-modify-write of several keys.

use std::time::Instant;

use bytes::Bytes;
use starling_core::condition::{Condition, ConditionNotMet};
use starling_core::name::ObjectKey;
use starling_core::strict::Version;
use starling_proto::deadline_in;
use starling_proto::transaction::{ActionKind, ActionRequest};

use super::{Action, FailureReason, Snapshot};
use crate::update::BACKOFF;
use crate::{Bucket, Client, ClientError, Error, Fetched};

impl Client {
    /// Reads the keys at one instant, and calls `decide` with their values and an empty list of actions. Commits the actions
    /// if none of these keys has changed, and otherwise starts again. Returns the result of the last call of `decide`.
    ///
    /// A put of a key that was read keeps the key's expiry time and metadata, as [`Bucket::update`] does. A TTL of the put
    /// replaces the expiry time, and [`Action::metadata`] replaces all metadata. The content encoding stays only if
    /// the bytes are unchanged.
    ///
    /// Nothing is written if `decide` fails or adds no action. The keys that were read count towards the limit of keys.
    /// The client's timeout is for all rounds together, but cannot interrupt `decide`.
    ///
    /// ```no_run
    /// # async fn example(client: starling_client::Client) -> Result<(), starling_client::Error> {
    /// use starling_client::Action;
    /// let (carts, orders) = (client.strict("carts")?, client.strict("orders")?);
    /// let checkout = client.transact_with([(&carts, "alice")], |read, actions| {
    ///     let Some(cart) = read[0].values().next() else { return Ok("the cart is empty") };
    ///     actions.push(Action::put(&orders, "alice/0019", cart.clone()).if_absent());
    ///     actions.push(Action::delete(&carts, "alice"));
    ///     Ok("ordered")
    /// });
    /// println!("{}", checkout.await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The errors of `decide`, of a snapshot and of a transaction. A failed action is an error only if the keys are
    /// unchanged.
    /// [`ErrorKind::ConditionNotMet`](crate::ErrorKind::ConditionNotMet) without a [failed action](Error::failed_action)
    /// says that other writers kept changing the keys until shortly before the timeout.
    pub fn transact_with<'a, K: Into<Bytes>, T>(
        &self,
        keys: impl IntoIterator<Item = (&'a Bucket, K)>,
        decide: impl FnMut(&[Fetched], &mut Vec<Action>) -> Result<T, Error>,
    ) -> impl Future<Output = Result<T, Error>> {
        // Not an `async fn`, so that the future is `Send` even if `keys` is not.
        read_and_retry(self.snapshot(keys), decide)
    }
}

async fn read_and_retry<T>(
    Snapshot { client, keys }: Snapshot,
    mut decide: impl FnMut(&[Fetched], &mut Vec<Action>) -> Result<T, Error>,
) -> Result<T, Error> {
    let (keys, deadline, mut backoff) = (keys?, deadline_in(client.timeout), BACKOFF);
    let time_left = || deadline.saturating_duration_since(Instant::now());
    let snapshot = || client.snapshot_of(keys.clone()).timeout(time_left());
    // A round needs this much time. A commit that begins just before the deadline would end with an unknown outcome.
    let reserve = client.patience.min(client.timeout / 3);
    loop {
        let read = snapshot().await?;
        let mut actions = Vec::new();
        let result = decide(&read, &mut actions)?;
        if actions.is_empty() {
            return Ok(result);
        }
        let updates = actions.into_iter().map(|action| action.into_update(&keys, &read));
        let mut actions = updates.collect::<Result<Vec<_>, _>>()?;
        require_unchanged(&mut actions, &keys, &read);
        let transaction = client.transaction().actions(actions.iter().cloned().map(Action::from));
        let Err(error) = transaction.timeout(time_left()).await else { return Ok(result) };
        if error.failed_action().is_none() {
            return Err(error);
        }
        // Comparing versions is not enough: a key that was created and deleted again has its old version.
        let is_conflict =
            failed_read(&error, &actions, &keys).is_some_and(|(action, at)| is_known_to_accept(action, &read[at]));
        if !is_conflict {
            // If any key has changed, the failed action may have been computed from an outdated value.
            let latest = snapshot().await?;
            if latest.iter().map(version).eq(read.iter().map(version)) {
                return Err(error);
            }
        }
        let pause = backoff.advance().mul_f64(rand::random());
        if pause + reserve >= time_left() {
            // The failed action may be a check that the caller has never seen.
            return Err(ClientError::ConditionNotMet(ConditionNotMet { condition: Condition::Unchanged }).into());
        }
        tokio::time::sleep(pause).await;
    }
}

/// Requires versions and not contexts, because an action may already have a context from the caller.
fn require_unchanged(actions: &mut Vec<ActionRequest>, keys: &[ObjectKey], read: &[Fetched]) {
    for (key, fetched) in keys.iter().zip(read) {
        let index = actions.iter().position(|action| action.key == *key).unwrap_or(actions.len());
        if index == actions.len() {
            actions.push(ActionRequest::new(key.clone(), ActionKind::Check));
        }
        actions[index].precondition.require(version(fetched));
    }
}

/// If a condition on one of `keys` has failed, returns its action and the position of the key.
fn failed_read<'a>(
    error: &Error,
    actions: &'a [ActionRequest],
    keys: &[ObjectKey],
) -> Option<(&'a ActionRequest, usize)> {
    let failed = error.failed_action().filter(|failed| failed.reason == FailureReason::ConditionNotMet)?;
    let action = actions.get(failed.index)?;
    Some((action, keys.iter().position(|key| *key == action.key)?))
}

/// Whether the action's conditions hold for what was read. Only a node can judge the context of another read.
fn is_known_to_accept(action: &ActionRequest, read: &Fetched) -> bool {
    let is_of_read = |context: &Bytes| read.context().is_some_and(|own| own.as_bytes() == context);
    action.precondition.allows(version(read)) && action.context.as_ref().is_none_or(is_of_read)
}

/// The dot of a strict value holds its version.
fn version(read: &Fetched) -> Version {
    read.siblings().first().map_or(Version::ABSENT, |sibling| Version(sibling.dot.counter))
}
