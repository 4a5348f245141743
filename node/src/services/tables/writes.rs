//! The writes of single items, of batches and of transactions.

use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{join_all, try_join_all};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::strict::{Attempt, Change, Outcome, Precondition, Version, Write};
use starling_dynamodb::request::{CallIdentity, Envelope, ItemWrite, Writes, Written};
use starling_dynamodb::{Error, ErrorKind, Result, WriteOperation};
use starling_proto::hello::Features;
use starling_proto::transaction::TransactOutcome;

use super::patience::{Patience, outcome_unknown, translate};
use super::reads::{READS_AT_ONCE, item_of};
use super::{TableCall, Tables};
use crate::services::transactions::Conclusion;

const BEFORE_RESTORE: &str = "This transaction committed before a restore, which may have undone its writes. Read the \
                              items, and use a new ClientRequestToken if the writes are gone";

impl Tables {
    pub(super) async fn write(
        &self,
        call: &TableCall<'_>,
        operation: WriteOperation,
        time: &Patience,
    ) -> Result<Vec<u8>> {
        let envelope = Envelope::of_writes(operation, call.body)?;
        let tables = self.open_tables(call, &envelope, time).await?;
        for table in &tables.0 {
            self.coordinator.check_write_is_for(table, time.began).map_err(translate)?;
        }
        let writes = Writes::new(operation, envelope, &tables, |table| self.security.may_read(call.caller, table))?;
        writes.items.iter().for_each(|item| self.telemetry.keys.note(&item.key, true, Instant::now()));
        let response = match operation {
            WriteOperation::PutItem | WriteOperation::UpdateItem | WriteOperation::DeleteItem => {
                self.write_item(call, &writes.items[0], time).await.map(|written| writes.respond_to_single(written))
            }
            WriteOperation::BatchWriteItem => self.write_batch(call, writes, time).boxed().await,
            WriteOperation::TransactWriteItems => self.transact(call, writes, time).boxed().await,
        };
        if response.as_ref().is_err_and(|error| error.kind.status() >= 500 || error.kind == ErrorKind::ResourceNotFound)
        {
            return response;
        }
        match self.confirm_tables(&tables, time).await {
            Ok(()) => response,
            Err(gone) if gone.kind == ErrorKind::ResourceNotFound && tables.0.len() == 1 => Err(gone),
            Err(error) => Err(outcome_unknown(error)),
        }
    }

    /// A write without a precondition, and with an id of its own.
    pub(super) fn new_write(&self, change: Change) -> Write {
        let (request, date) = (RequestId(rand::random()), self.cluster.expiry_time().now);
        Write { request, date, attempt: Attempt::First, precondition: Precondition::default(), change }
    }

    /// Returns the outcome, and the output of the write's program.
    pub(super) async fn write_key(&self, key: &ObjectKey, write: &Write, time: &Patience) -> Result<(Outcome, Bytes)> {
        let attempt = |request, is_in_doubt| {
            let mut write = write.clone();
            write.note_attempt(attempt_after(is_in_doubt));
            async move { self.coordinator.run_write(&request, key.clone(), write).await }
        };
        time.retry_write(attempt).await
    }

    async fn write_item(&self, call: &TableCall<'_>, item: &ItemWrite, time: &Patience) -> Result<Written> {
        let (write, began) = (self.new_write(item.change.clone()), Instant::now());
        let mut write = identity_of(call).apply_to_write(write, time.began.elapsed());
        if write.attempt == Attempt::Unnumbered && !self.cluster.all_members_have(Features::REQUEST_MEMORY) {
            write.attempt = Attempt::First;
        }
        let (outcome, mut output) = self.write_key(&item.key, &write, time).await?;
        self.coordinator.writes.note(began.elapsed());
        if let Outcome::Done { version, .. } = outcome
            && output.is_empty()
            && item.returns_new_values()
            && let Ok(current) = self.read_key(&item.key, time).boxed().await
            && current.as_ref().map_or(Version::ABSENT, Version::of) == version
        {
            output = item.rebuild_output(item_of(current).as_ref())?;
        }
        item.result_of(outcome, &output)
    }

    async fn write_batch(&self, call: &TableCall<'_>, writes: Writes<'_>, time: &Patience) -> Result<Vec<u8>> {
        let write = |item| async move {
            let _turn = self.admission.wait_for_turn(time.deadline).await;
            self.write_item(call, item, time).await
        };
        let results = join_all(writes.items.iter().map(write)).await;
        writes.respond_to_batch(results)
    }

    async fn transact(&self, call: &TableCall<'_>, writes: Writes<'_>, time: &Patience) -> Result<Vec<u8>> {
        let identity = identity_of(call);
        let (transaction, id) =
            identity.apply_to_transaction(writes.transaction()?, writes.token.as_deref(), rand::random());
        let results = self.measure_costs(&writes.items, time).await?;
        let id = id.unwrap_or_else(|| RequestId::dated(self.cluster.expiry_time().now, rand::random()));
        let run = |request, is_in_doubt| {
            let sent_as = attempt_after(is_in_doubt).max(identity.attempt_of_transaction());
            self.transactions.run(request, transaction.clone(), id, sent_as)
        };
        let conclusion =
            time.retry_write(run).await.map_err(|error| self.blame_home(error, transaction.home(), time))?;
        let Conclusion::Outcome(outcome) = conclusion else {
            return Err(Error::new(ErrorKind::IdempotentParameterMismatch, BEFORE_RESTORE));
        };
        match outcome {
            TransactOutcome::Committed { .. } => Ok(writes.respond_to_commit(results)),
            TransactOutcome::Failed(failure) => {
                let keys = writes.keys_to_explain(failure);
                let items = if keys.is_empty() {
                    Vec::new()
                } else {
                    self.read_snapshot(&keys, time).await.unwrap_or_default()
                };
                Err(writes.cancellation(failure, &items))
            }
            TransactOutcome::NameInUse { .. } => Err(Error::new(
                ErrorKind::IdempotentParameterMismatch,
                "A transaction with other actions, or on an earlier table of the same name, has used this ClientRequestToken",
            )),
        }
    }

    /// The home of a transaction is unrelated to its items, so a missed quorum alone would point to the wrong partition.
    fn blame_home(&self, error: Error, home: &ObjectKey, time: &Patience) -> Error {
        if time.request().is_ok_and(|request| !self.coordinator.has_responsive_majority(&request, home)) {
            let cause = "the partition that stores the outcome of this call's token has no majority";
            return Error::new(error.kind, format!("{}; {cause}", error.message));
        }
        error
    }

    /// Reads the items whose sizes count towards a transaction's capacity.
    async fn measure_costs<'a>(&self, items: &'a [ItemWrite], time: &Patience) -> Result<Vec<Written>> {
        let measure = |item: &'a ItemWrite| async move {
            if !item.needs_cost_read {
                return Ok(Written::default());
            }
            let _turn = self.admission.wait_for_turn(time.deadline).await;
            self.read_key(&item.key, time).boxed().await.map(|stored| item.measure_cost(item_of(stored).as_ref()))
        };
        let mut results = Vec::new();
        for chunk in items.chunks(READS_AT_ONCE) {
            let reads = Vec::from_iter(chunk.iter().map(measure));
            results.extend(try_join_all(reads).await?);
        }
        Ok(results)
    }
}

fn attempt_after(is_in_doubt: bool) -> Attempt {
    if is_in_doubt { Attempt::Retry } else { Attempt::First }
}

fn identity_of<'a>(call: &TableCall<'a>) -> CallIdentity<'a> {
    CallIdentity { user: call.caller.name(), invocation: call.invocation }
}
