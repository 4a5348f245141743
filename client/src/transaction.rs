//! Transactions: writes of several strict keys that all happen, or do not happen at all.
//!
//! ```no_run
//! # async fn example(client: starling_client::Client) -> Result<(), starling_client::Error> {
//! use starling_client::Action;
//! let (stock, orders) = (client.strict("stock")?, client.strict("orders")?);
//! let order = client
//!     .transaction()
//!     .action(Action::add(&stock, "figs", -2).min(0))
//!     .action(Action::put(&orders, "alice/0019", "2 figs").if_absent());
//! match order.await {
//!     Ok(_) => println!("ordered"),
//!     Err(error) if error.failed_action().is_some_and(|failed| failed.index == 0) => println!("too few figs"),
//!     Err(error) => return Err(error),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! [`Client::snapshot`] reads several keys at one instant, and [`Client::transact_with`] writes what a function computes
//! from such a read. These requests and single strict requests together are strictly serializable. A range, a scan or the
//! feed can show a part of a transaction.

mod action;
mod failure;
mod read_and_retry;
mod snapshot;

use std::future::IntoFuture;
use std::sync::OnceLock;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::options::NoOptions;
use starling_core::transaction::InvalidTransaction;
pub use starling_core::transaction::{MAX_BYTES, MAX_KEYS, MAX_NAME_BYTES};
use starling_proto::transaction::{ActionKind, ActionRequest, TransactOutcome, TransactRequest};

pub use self::action::Action;
pub use self::failure::{FailedAction, FailureReason};
pub use self::snapshot::Snapshot;
use crate::connection::Connection;
use crate::error::invalid;
use crate::retry::Access;
use crate::router::{AttemptKind, Hedging, Reply, Target};
use crate::{Client, ClientError, Error, new_request_id};

impl Client {
    /// Begins to build a [transaction](crate::transaction). It runs in this client's first region, and never fails over.
    pub fn transaction(&self) -> Transaction {
        Transaction {
            client: self.clone(),
            actions: Vec::new(),
            name: None,
            request: OnceLock::new(),
            is_repetition: false,
        }
    }
}

/// Actions on 1 to [`MAX_KEYS`] distinct keys, with at most [`MAX_BYTES`] of keys and values. Commit them with `.await`.
/// They apply at most once, however often the request is retried.
#[must_use = "a request is sent when it is awaited"]
pub struct Transaction {
    client: Client,
    actions: Vec<Action>,
    name: Option<String>,
    /// The id has a date, so it is made as late as possible.
    request: OnceLock<RequestId>,
    is_repetition: bool,
}

/// The result of a [`Transaction`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// An earlier attempt, or an earlier transaction with this name, had already committed.
    pub repeated: bool,
    /// The address of the node that served the request.
    pub via: String,
}

impl Transaction {
    pub fn action(self, action: Action) -> Transaction {
        self.actions([action])
    }

    pub fn actions(mut self, actions: impl IntoIterator<Item = Action>) -> Transaction {
        self.actions.extend(actions);
        self
    }

    /// Names the transaction, so that any client of the same user can repeat it safely. A name has 1 to
    /// [`MAX_NAME_BYTES`] bytes, and is kept for the nodes' `transaction_name_ttl`, which is ten minutes by default.
    ///
    /// The same name with the same actions gets the first outcome again, even if that was a failed action. With other
    /// actions, the error is [`ErrorKind::NameInUse`](crate::ErrorKind::NameInUse). If a restore may have undone the first
    /// commit, the error has the [code](Error::code) `request_forgotten`: read the keys.
    pub fn name(self, name: impl Into<String>) -> Transaction {
        Transaction { name: Some(name.into()), ..self }
    }

    /// The time limit of the request, including retries and the wait for other transactions.
    pub fn timeout(mut self, timeout: Duration) -> Transaction {
        self.client.timeout = timeout;
        self
    }

    /// The id of this transaction, for [`Transaction::request`].
    pub fn request_id(&self) -> RequestId {
        *self.request.get_or_init(new_request_id)
    }

    /// Repeats a transaction whose outcome is unknown. Hot keys forget an id soon, so prefer a [name](Transaction::name).
    ///
    /// Repeat exactly the same actions. An id identifies a transaction only together with its keys, so the same id with
    /// other keys may commit as a separate transaction. A name does not depend on the keys.
    pub fn request(self, id: RequestId) -> Transaction {
        Transaction { request: id.into(), is_repetition: true, ..self }
    }

    /// Sends the request, as `.await` does.
    ///
    /// # Errors
    /// An error with a [failed action](Error::failed_action) is final: no attempt has committed, or ever will. The
    /// [code](Error::code) `key_busy` says that other transactions have blocked a key until the deadline. The other errors
    /// are those of a strict put, including an unknown outcome.
    pub async fn send(self) -> Result<Committed, Error> {
        let (request_id, first_attempt) = (self.request_id(), !self.is_repetition);
        let Transaction { client, actions, name, .. } = self;
        let actions = actions.into_iter().map(Action::into_request).collect::<Result<Vec<_>, _>>()?;
        let target = target_of(actions.iter().map(|action| &action.key))?;
        let bytes = checked_size(&actions, name.as_deref()).map_err(invalid)?;
        let asked = TransactRequest { actions, request_id, first_attempt, name, options: NoOptions {} };
        let call = |node: Connection, context, kind: AttemptKind| {
            let mut asked = asked.clone();
            asked.first_attempt &= kind == AttemptKind::First;
            async move { node.transact(context, asked).await }
        };
        let mut request = client.request(target, Access::StrictWrite, client.timeout);
        request.hedging = Hedging::Waiting { bytes };
        let Reply { answer, via, .. } = client.router.call_with_kind(&request, call).await?;
        match answer.body {
            TransactOutcome::Committed { repeated } => Ok(Committed { repeated, via }),
            TransactOutcome::Failed(failure) => Err(Error::of_action(failure, &asked.actions)),
            TransactOutcome::NameInUse { has_committed } => Err(Error::name_in_use(has_committed)),
        }
    }
}

impl IntoFuture for Transaction {
    type Output = Result<Committed, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.send().boxed()
    }
}

/// Checks the number of keys, and chooses the last key in sort order, which stores the decision of an unnamed transaction.
fn target_of<'a>(keys: impl ExactSizeIterator<Item = &'a ObjectKey>) -> Result<Target, ClientError> {
    let count = keys.len();
    let last = keys.max_by_key(|&key| (key.bucket().as_str(), key.key())).filter(|_| count <= MAX_KEYS);
    last.cloned().map(Target::Key).ok_or_else(|| invalid(InvalidTransaction::KeyCount(count)))
}

/// The node checks all limits, but a request that does not fit into a message would never reach it.
fn checked_size(actions: &[ActionRequest], name: Option<&str>) -> Result<usize, InvalidTransaction> {
    if name.is_some_and(|name| name.len() > MAX_NAME_BYTES) {
        return Err(InvalidTransaction::Name);
    }
    let value_size = |kind: &ActionKind| if let ActionKind::Set(value) = kind { value.size() } else { 0 };
    let bytes: usize = actions.iter().map(|action| action.key.key().len() + value_size(&action.kind)).sum();
    if bytes > MAX_BYTES { Err(InvalidTransaction::TooLarge(bytes)) } else { Ok(bytes) }
}
