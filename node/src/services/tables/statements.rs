//! Carries out the requests that PartiQL's statements [become](starling_dynamodb::partiql).

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use starling_core::access::Need;
use starling_core::strict::Attempt;
use starling_dynamodb::partiql::{Batch, Plan, Request, Single, Source, Transaction};
use starling_dynamodb::request::Definitions;
use starling_dynamodb::table::not_found;
use starling_dynamodb::{Result, StatementOperation};

use super::patience::Patience;
use super::{TableCall, Tables};

impl Tables {
    pub(super) async fn statements(
        &self,
        call: &TableCall<'_>,
        operation: StatementOperation,
        time: &Patience,
    ) -> Result<Vec<u8>> {
        self.authorize(call, &Need::Login)?;
        match operation {
            StatementOperation::ExecuteStatement => self.single_statement(call, time).await,
            StatementOperation::BatchExecuteStatement => self.batch_of_statements(call, time).boxed().await,
            StatementOperation::ExecuteTransaction => self.transaction_of_statements(call, time).boxed().await,
        }
    }

    async fn single_statement(&self, call: &TableCall<'_>, time: &Patience) -> Result<Vec<u8>> {
        let single = Single::parse(call.body)?;
        let plan = self.plan(call, &single.source, time).await?;
        let mut execution = single.begin(plan)?;
        while let Some(request) = execution.next_request(time.is_half_spent())? {
            execution.add(self.carry_out(call, &request, time).await)?;
        }
        execution.respond()
    }

    /// The errors of single statements do not fail the call, so each statement checks for a stale definition itself.
    async fn batch_of_statements(&self, call: &TableCall<'_>, time: &Patience) -> Result<Vec<u8>> {
        let batch = Batch::parse(call.body)?;
        let mut plans = Vec::new();
        for source in &batch.sources {
            let plan = self.with_current_definitions(time, || self.plan(call, source, time).boxed()).await;
            plans.push(plan.and_then(Plan::for_one_item));
        }
        let carry_out = |request: Result<Request>| async move {
            let request = request?;
            let time = time.fork();
            let _turn = self.admission.wait_for_turn(time.deadline).await;
            self.with_current_definitions(&time, || self.carry_out(call, &request, &time)).await
        };
        let results = join_all(batch.requests(&plans)?.into_iter().map(carry_out)).await;
        let may_be_retry = call.invocation.is_some_and(|invocation| invocation.attempt != Attempt::First);
        batch.respond(&plans, results, may_be_retry)
    }

    async fn transaction_of_statements(&self, call: &TableCall<'_>, time: &Patience) -> Result<Vec<u8>> {
        let transaction = Transaction::parse(call.body)?;
        let mut plans = Vec::new();
        for (position, source) in transaction.sources.iter().enumerate() {
            let plan = self.plan(call, source, time).await.and_then(Plan::for_one_item);
            plans.push(plan.map_err(|error| Transaction::blame(position, error))?);
        }
        let request = transaction.request(&plans)?;
        Transaction::respond(&plans, self.carry_out(call, &request, time).await)
    }

    async fn plan(&self, call: &TableCall<'_>, source: &Source<'_>, time: &Patience) -> Result<Plan> {
        let statement = source.parse()?;
        self.authorize(call, &statement.need())?;
        let name = &statement.table;
        let table = time.retry(|request| async move { self.coordinator.table(&request, name).await }).await?;
        let table = table.ok_or_else(not_found)?;
        time.note_opened(&Definitions(vec![table.clone()]));
        Plan::new(statement, source, table)
    }

    /// The request has the caller and the invocation id of the call.
    fn carry_out<'a>(
        &'a self,
        call: &'a TableCall<'_>,
        request: &'a Request,
        time: &'a Patience,
    ) -> BoxFuture<'a, Result<Vec<u8>>> {
        let call = TableCall { operation: request.operation, body: &request.body, ..*call };
        async move { self.attempt(&call, time).await }.boxed()
    }
}
