//! Formats transactions and their steps.

use starling_core::transaction::{Proposal, Step};
use starling_proto::transaction::{ActionKind, ActionRequest, TransactRequest};

use crate::names;

pub fn request(request: &TransactRequest) -> String {
    let actions: Vec<String> = request.actions.iter().map(action).collect();
    let name = request.name.as_ref().map(|name| format!(", named {name}")).unwrap_or_default();
    format!("transact [{}], request {}{name}", actions.join(", "), names::request(request.request_id))
}

pub fn step(step: &Step) -> String {
    let (verb, attempt) = match step {
        Step::Prepare { owner, .. } => ("prepare", owner.attempt),
        Step::Hold(owner) => ("hold for", owner.attempt),
        Step::Decide(decide) => match decide.proposal {
            Proposal::Commit { .. } => ("commit", decide.attempt),
            Proposal::CommitAfter { .. } => ("commit after a cut", decide.attempt),
            Proposal::Fail(_) => ("fail", decide.attempt),
            Proposal::Withdraw => ("withdraw", decide.attempt),
        },
        Step::Confirm(attempt) => ("confirm", *attempt),
        Step::Inquire { attempt, .. } => ("inquire about", *attempt),
        Step::Abort { attempt, .. } => ("abort", *attempt),
        Step::Resolve { attempt, .. } => ("resolve", *attempt),
        Step::Close(attempt) => ("close", *attempt),
    };
    format!("{verb} {}", names::attempt(attempt))
}

fn action(action: &ActionRequest) -> String {
    let (key, condition) = (names::key(&action.key), if action.has_condition() { " with a condition" } else { "" });
    match &action.kind {
        ActionKind::Check => format!("check {key}"),
        ActionKind::Set(value) => format!("{key} = {}{condition}", names::value(value)),
        ActionKind::Add { by, .. } => format!("{key} += {by}{condition}"),
    }
}
