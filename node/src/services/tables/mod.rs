//! Serves DynamoDB's API. [`starling_dynamodb`] parses the requests and writes the responses, and this service reads and
//! writes their strict keys.
//!
//! | file | job |
//! | --- | --- |
//! | `control.rs` | creates, describes, changes and deletes tables |
//! | `reads.rs`, `writes.rs`, `pages.rs` | gets, writes and transactions, and queries and scans |
//! | `statements.rs` | carries out the requests of PartiQL's statements |
//! | `patience.rs` | waits out failovers, because SDKs give up quickly |
//! | `cleanup.rs` | runs the background work, and finishes the changes of the catalog |
//! | `purge.rs` | deletes this node's records of deleted tables |
//! | `expiry.rs` | deletes expired items |
//! | `census.rs` | stores the item counts of tables |
//! | `recovery.rs` | reports the tables that ask for recovery, and have no continuous backup |

mod census;
mod cleanup;
mod control;
mod expiry;
mod pages;
mod patience;
mod purge;
mod reads;
mod recovery;
mod statements;
mod writes;

use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use starling_core::access::Need;
use starling_core::quorum::Level;
use starling_dynamodb::request::{Definitions, Envelope, Invocation};
use starling_dynamodb::table::not_found;
use starling_dynamodb::{Error, ErrorKind, Operation, PageOperation, ReadOperation, Result, WriteOperation};
use starling_proto::login::DeniedKind;
use starling_proto::trace::Trace;

use self::patience::Patience;
use crate::cluster::Cluster;
use crate::runtime::counters::Counters;
use crate::services::bucket_settings::SettingsSync;
use crate::services::coordinator::Coordinator;
use crate::services::indexes::Indexes;
use crate::services::sizes::Sizes;
use crate::services::transactions::Transactions;
use crate::support::admission::Admission;
use crate::support::security::{Caller, Security};
use crate::support::telemetry::Telemetry;
use crate::support::telemetry::labels::{Outcome, Protocol, RequestLabels, Verb};

pub struct Tables {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) security: Arc<Security>,
    pub(crate) settings: Arc<SettingsSync>,
    pub(crate) indexes: Arc<Indexes>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) sizes: Arc<Sizes>,
}

pub struct TableCall<'a> {
    pub caller: &'a Caller,
    pub operation: Operation,
    pub body: &'a [u8],
    pub invocation: Option<Invocation<'a>>,
    /// The AWS region that the client believes it talks to. It appears only in ARNs.
    pub region: &'a str,
    /// The endpoint under which the client has reached this node. Only control operations need it.
    pub address: &'a str,
    pub trace: Trace,
    pub deadline: Option<Instant>,
}

impl Tables {
    /// Authorizes and carries out a call. Returns the JSON of the response.
    ///
    /// # Errors
    /// The error for the client.
    pub async fn execute(self: &Arc<Self>, call: TableCall<'_>) -> Result<Vec<u8>> {
        let labels = RequestLabels::new(Protocol::DynamoDb, verb_of(call.operation), Level::Default);
        let observation = self.telemetry.observe(labels, call.trace, None);
        let time = self.patience(observation.trace(), call.deadline);
        let response = self.with_current_definitions(&time, || self.attempt(&call, &time)).await;
        observation.end(response.as_ref().map_or_else(outcome_of, |_| Outcome::Ok), &[]);
        response
    }

    /// Repeats the work once, if an outdated definition may have caused its error.
    async fn with_current_definitions<'a, T>(
        &self,
        time: &Patience,
        work: impl Fn() -> BoxFuture<'a, Result<T>>,
    ) -> Result<T> {
        match work().await {
            Err(error) if self.may_be_stale(&error, time).boxed().await => work().await,
            result => result,
        }
    }

    fn attempt<'a>(&'a self, call: &'a TableCall<'_>, time: &'a Patience) -> BoxFuture<'a, Result<Vec<u8>>> {
        match call.operation {
            Operation::Control(operation) => self.control(call, operation, time).boxed(),
            Operation::Read(operation) => self.read(call, operation, time).boxed(),
            Operation::Write(operation) => self.write(call, operation, time).boxed(),
            Operation::Page(operation) => self.page(call, operation, time).boxed(),
            Operation::Statement(operation) => self.statements(call, operation, time).boxed(),
        }
    }

    /// Whether a failed call has used an outdated definition, which may have caused the error. Only errors after which
    /// the call has written nothing count.
    async fn may_be_stale(&self, error: &Error, time: &Patience) -> bool {
        let opened = time.take_opened();
        let is_suspect =
            matches!(error.kind, ErrorKind::Validation | ErrorKind::ResourceNotFound | ErrorKind::ServiceUnavailable);
        let Some(request) = time.request().ok().filter(|_| is_suspect) else { return false };
        let checks: Vec<_> = opened.iter().map(|table| self.coordinator.is_outdated(&request, table)).collect();
        join_all(checks).await.contains(&true)
    }

    fn authorize(&self, call: &TableCall<'_>, need: &Need) -> Result<()> {
        self.security.authorize(call.caller, need, call.operation.name()).map_err(|denied| {
            let kind = match denied.kind {
                DeniedKind::Unauthenticated => ErrorKind::UnrecognizedClient,
                DeniedKind::Forbidden => ErrorKind::AccessDenied,
                DeniedKind::Throttled => ErrorKind::Throttling,
                DeniedKind::NotReady => ErrorKind::ServiceUnavailable,
            };
            Error::new(kind, denied)
        })
    }

    /// The permissions come first, so that a stranger cannot learn which tables exist.
    async fn open_tables(&self, call: &TableCall<'_>, envelope: &Envelope<'_>, time: &Patience) -> Result<Definitions> {
        envelope.needs().iter().try_for_each(|need| self.authorize(call, need))?;
        let mut tables = Definitions::default();
        for name in envelope.tables() {
            tables.0.extend(time.retry(|request| async move { self.coordinator.table(&request, name).await }).await?);
        }
        time.note_opened(&tables);
        Ok(tables)
    }

    /// Call this before each answer. A table may have been deleted during the request, and its items with it (R54).
    async fn confirm_tables(&self, tables: &Definitions, time: &Patience) -> Result<()> {
        for table in &tables.0 {
            if !time.retry(|request| async move { self.coordinator.is_current(&request, table).await }).await? {
                return Err(not_found());
            }
        }
        Ok(())
    }
}

fn verb_of(operation: Operation) -> Verb {
    match operation {
        Operation::Control(_) => Verb::Tables,
        Operation::Read(ReadOperation::GetItem) => Verb::Get,
        Operation::Read(ReadOperation::BatchGetItem) => Verb::GetMany,
        Operation::Read(ReadOperation::TransactGetItems) => Verb::Snapshot,
        Operation::Write(WriteOperation::PutItem) => Verb::Put,
        Operation::Write(WriteOperation::UpdateItem) => Verb::Update,
        Operation::Write(WriteOperation::DeleteItem) => Verb::Delete,
        Operation::Write(WriteOperation::BatchWriteItem) => Verb::PutMany,
        Operation::Write(WriteOperation::TransactWriteItems) => Verb::Transact,
        Operation::Page(PageOperation::Query) => Verb::Query,
        Operation::Page(PageOperation::Scan) => Verb::Scan,
        Operation::Statement(_) => Verb::Statement,
    }
}

fn outcome_of(error: &Error) -> Outcome {
    match error.kind {
        ErrorKind::ConditionalCheckFailed | ErrorKind::DuplicateItem | ErrorKind::TransactionCanceled => {
            Outcome::ConditionNotMet
        }
        ErrorKind::ResourceNotFound | ErrorKind::TableNotFound => Outcome::NotFound,
        ErrorKind::Throttling => Outcome::Overloaded,
        ErrorKind::ServiceUnavailable => Outcome::Unavailable,
        ErrorKind::InternalServerError => Outcome::Unknown,
        _ => Outcome::Invalid,
    }
}
