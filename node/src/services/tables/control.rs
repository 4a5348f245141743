//! Creates, describes, changes, lists and deletes tables.

use std::time::Instant;

use starling_core::access::Need;
use starling_core::codec;
use starling_core::index::IndexId;
use starling_core::name::BucketName;
use starling_dynamodb::catalog::{ChangeId, Entry, LEASE_WAIT};
use starling_dynamodb::table::{Context, ControlRequest, ListTables, Report, TableChange};
use starling_dynamodb::{ControlOperation, Error, ErrorKind, Result};
use starling_proto::data::RequestError;
use xxhash_rust::xxh3::xxh3_64;

use super::patience::{Patience, translate};
use super::{TableCall, Tables};
use crate::services::coordinator::Request;
use crate::support::security::{Caller, Security};

/// Writes the audit record when it is dropped, so a change is recorded even if the caller disconnects.
struct PendingAudit<'a> {
    security: &'a Security,
    caller: &'a Caller,
    act: String,
    outcome: Result<(), String>,
}

impl Tables {
    pub(super) async fn control(
        &self,
        call: &TableCall<'_>,
        operation: ControlOperation,
        time: &Patience,
    ) -> Result<Vec<u8>> {
        self.authorize(call, &Need::Login)?;
        let now = self.cluster.expiry_time().now;
        let context = Context {
            random: rand::random(),
            now,
            region: call.region,
            address: call.address,
            is_encrypted_and_backed_up: self.cluster.config.encrypted_and_backed_up,
        };
        match ControlRequest::parse(operation, call.body, &context)? {
            ControlRequest::Change(name, change) => {
                self.authorize(call, &Need::Settings(name.clone()))?;
                let mut audit = PendingAudit::begin(&self.security, call, &name);
                let response = self.change_table(&name, &change, change_id(call), time).await;
                audit.end(response.as_ref().map(drop).map_err(ToString::to_string));
                response
            }
            ControlRequest::Describe(name, report) => {
                if !self.security.rights(call.caller).sees(&name) {
                    self.authorize(call, &Need::Read(name.clone()))?;
                }
                let entry = time.retry(|request| self.entry_to_describe(request, &name, &report)).await?;
                report.response(&name, entry.live_table())
            }
            ControlRequest::List(list) => self.list_tables(call.caller, &list, time).await,
            ControlRequest::Answered(response) => Ok(response),
        }
    }

    async fn change_table(
        &self,
        name: &BucketName,
        change: &TableChange,
        id: ChangeId,
        time: &Patience,
    ) -> Result<Vec<u8>> {
        let entry = time.retry(|request| self.decide_change(request, name, change, id, time.began)).await??;
        time.retry(|request| self.spread_change(request, name, &entry)).await.map_err(|error| {
            Error::new(ErrorKind::InternalServerError, format!("The change is stored, and will finish later: {error}"))
        })?;
        if change.outdates_leases() && !entry.is_copied() {
            tokio::time::sleep(LEASE_WAIT).await;
        }
        Ok(change.response(name, entry.table.as_ref()))
    }

    async fn decide_change(
        &self,
        request: Request,
        name: &BucketName,
        change: &TableChange,
        id: ChangeId,
        began: Instant,
    ) -> Result<Result<Entry>, RequestError> {
        self.coordinator.finish_table_deletion(&request, name).await?;
        let apply = |entry: &mut Entry| {
            if let Some(table) = entry.live_table().filter(|_| !entry.has_applied(id)) {
                self.coordinator.check_write_is_for(table, began).map_err(translate)?;
            }
            entry.apply(name, change, id)
        };
        self.coordinator.try_change_table_entry(&request, name, apply).await
    }

    async fn spread_change(&self, request: Request, name: &BucketName, entry: &Entry) -> Result<(), RequestError> {
        if entry.is_deleting() {
            self.coordinator.finish_table_deletion(&request, name).await?;
        } else {
            self.coordinator.spread_table_entry(&request, name, entry).await;
        }
        if !entry.is_copied() && entry.indexes().revision > 0 {
            self.indexes.tell_members(&request, name).await;
        }
        Ok(())
    }

    /// Records the end of a backfill, so that an active index stays active when a member fails later.
    async fn entry_to_describe(
        &self,
        request: Request,
        name: &BucketName,
        report: &Report,
    ) -> Result<Entry, RequestError> {
        let entry = self.coordinator.settled_table_entry(&request, name).await?;
        let mut built = backfilling(&entry);
        if *report != Report::Table || built.is_empty() {
            return Ok(entry);
        }
        let statuses = self.indexes.tell_members(&request, name).await;
        built.retain(|id| statuses.iter().any(|status| status.definition.id == *id && status.is_built()));
        if built.is_empty() {
            return Ok(entry);
        }
        let entry = self.coordinator.change_table_entry(&request, name, |entry| entry.finish_backfill(&built)).await?;
        if entry.is_copied() {
            self.coordinator.spread_table_entry(&request, name, &entry).await;
        } else {
            tokio::time::sleep(LEASE_WAIT).await;
        }
        Ok(entry)
    }

    async fn list_tables(&self, caller: &Caller, list: &ListTables, time: &Patience) -> Result<Vec<u8>> {
        let (rights, mut names, mut last) = (self.security.rights(caller), Vec::new(), list.after.clone());
        while names.len() <= list.limit {
            let after = last.as_ref();
            let page =
                time.retry(|request| async move { self.coordinator.table_entries(&request, after).await }).await?;
            let Some((name, _)) = page.last() else { break };
            last = Some(name.clone());
            let visible = page.into_iter().filter(|(name, entry)| entry.live_table().is_some() && rights.sees(name));
            names.extend(visible.map(|(name, _)| name));
        }
        Ok(list.response(&names))
    }
}

impl<'a> PendingAudit<'a> {
    fn begin(security: &'a Security, call: &TableCall<'a>, table: &BucketName) -> PendingAudit<'a> {
        let outcome = Err("the call was cancelled, and may have taken effect".to_owned());
        PendingAudit { security, caller: call.caller, act: format!("{} {table}", call.operation.name()), outcome }
    }

    fn end(&mut self, outcome: Result<(), String>) {
        self.outcome = outcome;
    }
}

impl Drop for PendingAudit<'_> {
    fn drop(&mut self) {
        self.security.audit(self.caller, &self.act, self.outcome.clone());
    }
}

/// An SDK repeats its invocation id, so its retry of CreateTable does not fail against the first attempt.
fn change_id(call: &TableCall<'_>) -> ChangeId {
    let Some(invocation) = &call.invocation else { return ChangeId(rand::random()) };
    ChangeId(xxh3_64(&codec::encode(&(call.caller.name(), invocation.id, call.operation.name(), xxh3_64(call.body)))))
}

fn backfilling(entry: &Entry) -> Vec<IndexId> {
    let indexes = entry.live_table().into_iter().flat_map(|table| &table.indexes);
    indexes.filter(|index| index.is_backfilling).map(|index| index.id).collect()
}
