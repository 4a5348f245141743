//! Checks a client's transaction before anything is written. Each action has the rules of a single strict write.

use std::time::Instant;

use bytes::Bytes;
use starling_core::access::Need;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::strict::{ClaimRefused, Operation, retry_window};
use starling_core::transaction::{Action, InvalidTransaction, Transaction};
use starling_proto::data::{PutRequest, RequestError};
use starling_proto::login::Denied;
use starling_proto::transaction::{ActionKind, ActionRequest, TransactRequest};

use super::Transactions;
use crate::services::coordinator::{Request, invalid};
use crate::support::security::{Caller, Security};

impl Transactions {
    /// A condition or a sum reveals what the key holds, and so needs the permission to read.
    ///
    /// # Errors
    /// The first permission that is missing.
    pub fn authorize(
        security: &Security,
        caller: &Caller,
        actions: &[ActionRequest],
        name: Option<&str>,
    ) -> Result<(), Denied> {
        // A name is a stored key, which a user who may only read must not create.
        let checks_need_write = name.is_some() && actions.iter().all(|action| action.kind == ActionKind::Check);
        for action in actions {
            let bucket = action.key.bucket();
            if action.kind != ActionKind::Check || checks_need_write {
                security.authorize(caller, &Need::Write(bucket.clone()), "write")?;
            }
            if action.has_condition() || !matches!(action.kind, ActionKind::Set(_)) {
                security.authorize(caller, &Need::Read(bucket.clone()), "read")?;
            }
        }
        Ok(())
    }

    pub(super) fn validate(
        &self,
        request: &Request,
        user: Option<&str>,
        asked: TransactRequest,
    ) -> Result<Transaction, RequestError> {
        check_keys(asked.actions.iter().map(|action| &action.key)).map_err(invalid)?;
        let numbered = |(action, number)| {
            self.validate_action(request, asked.request_id, action).map_err(|error| match error {
                RequestError::Invalid(why) => invalid(format!("action {number} is invalid: {why}")),
                error => error,
            })
        };
        let actions = asked.actions.into_iter().zip(1_usize..).map(numbered).collect::<Result<_, _>>()?;
        let transaction = Transaction::new(actions).map_err(invalid)?;
        // A hot home can tell a retry from a new request only by the date in its id.
        let of_undated_id = asked.request_id.date().is_none().then(|| format!("$request {}", asked.request_id));
        let Some(name) = asked.name.or(of_undated_id) else { return Ok(transaction) };
        let named = transaction.named(&name, self.cluster.config.transaction_name_ttl).map_err(invalid)?;
        Ok(match user {
            Some(user) => named.of_user(user, self.cluster.name_homes(self.cluster.config.transaction_name_ttl)),
            None => named,
        })
    }

    /// The home would refuse this request too. But if this node's clock is years ahead, the home would then keep the abort
    /// for years.
    pub(super) fn check_date(&self, asked: &TransactRequest) -> Result<(), RequestError> {
        let earliest = self.cluster.expiry_time().now.before(retry_window(self.cluster.config.reap_after));
        if asked.request_id.date().is_none_or(|date| date >= earliest) {
            return Ok(());
        }
        let refused = if asked.first_attempt { ClaimRefused::Misdated } else { ClaimRefused::Forgotten };
        Err(self.coordinator.claim_error(refused, asked.request_id))
    }

    fn validate_action(
        &self,
        request: &Request,
        id: RequestId,
        action: ActionRequest,
    ) -> Result<(ObjectKey, Action), RequestError> {
        let is_check = action.kind == ActionKind::Check;
        if is_check && !action.has_condition() {
            return Err(invalid("a check needs a condition"));
        }
        let (value, operation) = match action.kind {
            ActionKind::Check => (Value::Tombstone, None),
            ActionKind::Set(value) => (value, None),
            ActionKind::Add { by, min, max } => {
                (Value::live(Bytes::new()), Some(Box::new(Operation::Add { by, min, max })))
            }
        };
        let mut put = PutRequest { context: action.context, ttl: action.ttl, ..PutRequest::new(action.key, value, id) };
        (put.options.operation, put.options.precondition) = (operation, Some(Box::new(action.precondition)));
        let (put, write) = self.coordinator.strict_write(request, self.coordinator.validate(put)?)?;
        self.telemetry.keys.note(&put.key, !is_check, Instant::now());
        Ok((put.key, Action { precondition: write.precondition, change: (!is_check).then_some(write.change) }))
    }
}

/// Items take part only in the transactions of DynamoDB's API, which check them against their tables.
pub(super) fn check_keys<'a>(mut keys: impl Iterator<Item = &'a ObjectKey> + Clone) -> Result<(), InvalidTransaction> {
    Transaction::of_reads(keys.clone().cloned())?;
    let item = keys.position(|key| key.bucket().properties().holds_items());
    item.map_or(Ok(()), |action| Err(InvalidTransaction::NotStrict { action }))
}
