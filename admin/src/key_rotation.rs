//! Replaces the gossip key or the context key while the cluster runs.
//!
//! 1. **Add** a key. Members accept it, and still use the old one.
//! 2. **Switch** to it, once every member has it. A member without it could not read what the others send.
//! 3. **Retire** the older keys, once every member has switched.
//!
//! Each step is idempotent, and its reply names the members that have not confirmed it. So a step is repeated until
//! no member is missing, and a rotation that has stopped before the switch continues with the same key.

use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Serialize;
use starling_client::{ClientError, ControlClient};
use starling_core::keyring::{Generation, KeyPurpose};
use starling_proto::access::{AccessReply, AccessRequest};
use starling_proto::deadline_in;

use crate::probe::STATUS_LIMIT;

/// The time limit of one step, in which the node waits for the other members.
const STEP_LIMIT: Duration = Duration::from_secs(15);
/// The pause before a step is repeated. Each repetition adds a line to the audit log.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RotationReport {
    /// The kind of key.
    #[schemars(extend("enum" = ["gossip key", "context key"]))]
    pub purpose: String,
    /// The generation of the key with which all members seal or sign.
    pub in_use: u32,
    /// The generations of all keys that the members accept.
    pub accepted: Vec<u32>,
}

/// Rotates a key through this node. `within` limits the time for which missing members are waited for.
///
/// # Errors
/// [`ClientError::Incomplete`] if a member has not confirmed a step. It says how far the rotation has come.
pub async fn rotate(
    control: &ControlClient,
    purpose: KeyPurpose,
    retire: bool,
    within: Duration,
) -> Result<RotationReport, ClientError> {
    take_steps(purpose, retire, deadline_in(within), |request| control.change_access(request, STEP_LIMIT)).await?;
    let keys = control.keyrings(STATUS_LIMIT).await?;
    let keys = match purpose {
        KeyPurpose::Gossip => keys.gossip,
        KeyPurpose::Contexts => keys.contexts,
    };
    let accepted = keys.keys.keys().map(|generation| generation.0).collect();
    Ok(RotationReport { purpose: purpose.to_string(), in_use: keys.in_use.0, accepted })
}

async fn take_steps<F>(
    purpose: KeyPurpose,
    retire: bool,
    deadline: Instant,
    change: impl Fn(AccessRequest) -> F,
) -> Result<(), ClientError>
where
    F: Future<Output = Result<AccessReply, ClientError>>,
{
    let stopped = format!("the new {purpose} is not in use yet, and the old one still is");
    let added = everywhere(&change, AccessRequest::AddKey(purpose), deadline, &stopped).await?;
    let generation =
        added.ok_or_else(|| ClientError::Incomplete(format!("{stopped}: the node returned no generation")))?;
    let stopped = format!("{purpose} {generation} is not in use everywhere yet, and older ones are still accepted");
    everywhere(&change, AccessRequest::SwitchKey(purpose, generation), deadline, &stopped).await?;
    if retire {
        let stopped = format!("{purpose} {generation} is in use, but older ones are not retired everywhere yet");
        everywhere(&change, AccessRequest::RetireKeys(purpose), deadline, &stopped).await?;
    }
    Ok(())
}

/// Repeats a step until every member has confirmed it. `stopped` describes the state of the keys, for the error after the
/// deadline.
async fn everywhere<F>(
    change: &impl Fn(AccessRequest) -> F,
    step: AccessRequest,
    deadline: Instant,
    stopped: &str,
) -> Result<Option<Generation>, ClientError>
where
    F: Future<Output = Result<AccessReply, ClientError>>,
{
    loop {
        let reason = match change(step.clone()).await {
            Ok(reply) if reply.missing.is_empty() => return Ok(reply.generation),
            Ok(reply) => {
                let missing: Vec<&str> = reply.missing.iter().map(|name| name.as_str()).collect();
                format!("{} did not answer", missing.join(", "))
            }
            Err(ClientError::Incomplete(reason)) => reason,
            Err(error) => return Err(error),
        };
        if Instant::now() + PAUSE >= deadline {
            let advice = "run the same command again when all members are up";
            return Err(ClientError::Incomplete(format!("{stopped}: {reason}; {advice}")));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const GOSSIP: KeyPurpose = KeyPurpose::Gossip;
    const ADD: AccessRequest = AccessRequest::AddKey(GOSSIP);
    const SWITCH: AccessRequest = AccessRequest::SwitchKey(GOSSIP, Generation(2));

    /// Returns the steps that were sent. n3 does not confirm the first `unconfirmed` of them.
    async fn rotation(
        retire: bool,
        unconfirmed: usize,
        within: Duration,
    ) -> (Vec<AccessRequest>, Result<(), ClientError>) {
        let steps = RefCell::new(Vec::new());
        let change = |step| {
            steps.borrow_mut().push(step);
            let missing = (steps.borrow().len() <= unconfirmed).then(|| "n3".parse().unwrap()).into_iter().collect();
            std::future::ready(Ok(AccessReply { token: None, generation: Some(Generation(2)), missing }))
        };
        let result = take_steps(GOSSIP, retire, deadline_in(within), change).await;
        (steps.take(), result)
    }

    #[tokio::test]
    async fn older_keys_are_retired_only_on_request() {
        assert_eq!(rotation(false, 0, Duration::ZERO).await.0, [ADD, SWITCH]);
        assert_eq!(rotation(true, 0, Duration::ZERO).await.0, [ADD, SWITCH, AccessRequest::RetireKeys(GOSSIP)]);
    }

    #[tokio::test]
    async fn the_switch_waits_until_every_member_has_the_key() {
        let (steps, result) = rotation(false, 1, Duration::from_secs(600)).await;
        assert_eq!((steps, result.is_ok()), (vec![ADD, ADD, SWITCH], true));
    }

    #[tokio::test]
    async fn a_member_that_stays_away_stops_the_rotation_before_the_switch() {
        let (steps, result) = rotation(true, usize::MAX, Duration::ZERO).await;
        assert_eq!(steps, [ADD]);
        let expected = "the new gossip key is not in use yet, and the old one still is: n3 did not answer; run the same \
                        command again when all members are up";
        assert_eq!(result.unwrap_err().to_string(), expected);
    }
}
