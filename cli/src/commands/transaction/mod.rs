//! `starling transact`.

pub mod flags;
pub mod snapshot;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::names::Names;
use starling_admin::transaction_json::{ParsedTransaction, parse_transaction};
use starling_client::{Action, Error, FailureReason};
use starling_core::ids::RequestId;
use starling_core::name::BucketName;
use starling_core::strict::Operation;
use starling_core::transaction::Transaction;
use starling_proto::strict::REQUEST_FORGOTTEN;
use starling_proto::transaction::{ActionKind, ActionRequest};

use self::flags::ActionFlags;
use crate::args::ordered::OrderedFlags;
use crate::args::{Global, Timeout};
use crate::commands::implied_type::{self, STRICT_TYPES};
use crate::commands::put::{bounded, read_file};
use crate::commands::trace::traced;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::trace::Traced;
use crate::report::transaction::CommitReport;

const EXAMPLES: &str = "\
Examples:
  starling transact --add accounts alice -5 --min 0 --add accounts bob 5
  starling transact --name order-19 \\
      --add stock figs -2 --min 0 \\
      --put orders alice/0019 '2 figs' --type ordered-strict --if-absent \\
      --check users alice --if-exists
  starling transact --file order.json

A transaction has up to 100 actions on distinct keys. Options such as --min and --if-absent apply to the action before them. \
Use --file for a key or a value that begins with `-` and is not a number.

After exit code 6, a condition or a bound was not met, and nothing was written. If the outcome is unknown, the exit code is 4, \
and the error says how to repeat the transaction safely.";

/// Change several strict keys together: all actions apply, or none
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, override_usage = "starling transact [OPTIONS] <ACTIONS|--file FILE>")]
pub struct TransactArgs {
    /// Read the actions from JSON as for POST /v1/transact; `-` is standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// A name such as an order number; a repetition gets the first outcome, for 10 minutes by default
    #[arg(long)]
    name: Option<String>,
    /// Retry a transaction whose outcome is unknown, with the id from its error and the same actions; an id identifies a
    /// transaction only together with its keys, but a name does not depend on the keys
    #[arg(long, value_name = "ID")]
    request: Option<RequestId>,
    #[command(flatten)]
    timeout: Timeout,
    /// Print the steps of the request on all nodes, with their times
    #[arg(long)]
    trace: bool,
    #[command(flatten)]
    actions: OrderedFlags<ActionFlags>,
}

pub async fn run(args: TransactArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let (asked, implied) = args.transaction()?;
    validate(&asked).map_err(Failure::usage)?;
    let session = Session::open(global, args.timeout.timeout).await?;
    if args.request.is_none() {
        let checked = implied_type::check(implied, STRICT_TYPES, global, &session).await;
        checked.map_err(|failure| match args.file {
            Some(_) => failure.hint(r#"give the action "type": "ordered-strict" to use the existing keys, or "strict" to use the empty bucket"#),
            None => failure,
        })?;
    }
    let (report, trace) =
        traced(args.trace, &session, out, async |session| commit(&asked, args.request, session).await).await?;
    out.print(&Traced { report, trace })?;
    Ok(ExitCode::SUCCESS)
}

impl TransactArgs {
    /// Also returns the buckets of the actions that name no type.
    fn transaction(&self) -> Result<(ParsedTransaction, Vec<BucketName>), Failure> {
        let Some(path) = &self.file else {
            let asked = ParsedTransaction { name: self.name.clone(), actions: flags::actions(&self.actions)? };
            return Ok((asked, flags::implied_buckets(&self.actions.given)?));
        };
        if let Some(flag) = self.actions.given.first() {
            return Err(Failure::usage(format!("--{} cannot be used with --file", flag.name)));
        }
        let (ParsedTransaction { name, actions }, implied) = parse_file(path)?;
        if name.is_some() && self.name.is_some() && name != self.name {
            return Err(Failure::usage("--name differs from the name in the file: leave one out"));
        }
        Ok((ParsedTransaction { name: name.or_else(|| self.name.clone()), actions }, implied))
    }
}

fn parse_file(path: &Path) -> Result<(ParsedTransaction, Vec<BucketName>), Failure> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let bytes = if is_stdin { bounded(io::stdin().lock(), &name)? } else { read_file(path)? };
    let parsed = match &bytes[..] {
        // Windows tools write these byte order marks.
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err("the text is UTF-16: save it as UTF-8".to_owned()),
        [0xef, 0xbb, 0xbf, json @ ..] => parse_json(json),
        json => parse_json(json),
    };
    parsed.map_err(|why| Failure::usage(format!("{name}: {why}")))
}

fn parse_json(json: &[u8]) -> Result<(ParsedTransaction, Vec<BucketName>), String> {
    let parsed = parse_transaction(json)?;
    let written: serde_json::Value = serde_json::from_slice(json).unwrap_or_default();
    let actions = parsed.actions.iter().zip(written["actions"].as_array().into_iter().flatten());
    let implied = actions.filter(|(_, written)| written["type"].is_null());
    let implied = implied.map(|(action, _)| action.key.bucket().clone()).collect();
    Ok((parsed, implied))
}

/// The node checks these rules too, but its refusal would not have the exit code of wrong arguments.
fn validate(asked: &ParsedTransaction) -> Result<(), String> {
    let keys = asked.actions.iter().map(|action| action.key.clone());
    let transaction = Transaction::of_reads(keys).map_err(|error| error.to_string())?;
    if let Some(name) = &asked.name {
        transaction.named(name, Duration::ZERO).map_err(|error| error.to_string())?;
    }
    for (action, number) in asked.actions.iter().zip(1_usize..) {
        if let ActionKind::Add { by, min, max } = action.kind {
            let checked = Operation::Add { by, min, max }.check(action.key.bucket().bucket_type());
            checked.map_err(|why| format!("action {number} is invalid: {why}"))?;
        }
        if action.kind == ActionKind::Check && !action.has_condition() {
            return Err(format!("action {number} is invalid: a check needs a condition"));
        }
    }
    Ok(())
}

async fn commit(asked: &ParsedTransaction, id: Option<RequestId>, session: &Session) -> Result<CommitReport, Failure> {
    let mut transaction = session.client().transaction().actions(asked.actions.iter().cloned().map(Action::from));
    if let Some(name) = &asked.name {
        transaction = transaction.name(name);
    }
    if let Some(id) = id {
        transaction = transaction.request(id);
    }
    let id = transaction.request_id();
    let committed = transaction.await.map_err(|error| explain(error, asked, id, &session.names))?;
    Ok(CommitReport { actions: asked.actions.len(), repeated: committed.repeated, request: id.to_string() })
}

/// The failure of a single strict write, with the action and the advice for a transaction.
fn explain(error: Error, asked: &ParsedTransaction, id: RequestId, names: &Names) -> Failure {
    let (failed, committed) = (error.failed_action(), error.name_has_committed());
    let is_forgotten = error.code() == Some(REQUEST_FORGOTTEN);
    let failure = Failure::from_strict(error, Intent::Write(Some(id)), names);
    if let Some(failed) = failed
        && let Some(action) = asked.actions.get(failed.index)
    {
        let (bucket, key) = (NamedBucket::of(action.key.bucket()), Blob(action.key.key().clone()).line());
        let message =
            format!("action {} has failed for {bucket}/{key}: {}", failed.index + 1, cause(failed.reason, action));
        let hint = match asked.name {
            Some(_) => {
                "nothing was written; this may be the stored answer of an earlier request with this name, and the \
                 keys may have changed since; the name is now used up, so a new attempt needs a new name"
            }
            None => "nothing was written: read the keys with `starling snapshot`, then decide",
        };
        Failure { message, action: u16::try_from(failed.index).ok(), ..failure }.hint(hint)
    } else if let Some(has_committed) = committed {
        // An undated request id acts as a name.
        name_in_use(if asked.name.is_some() { "name" } else { "request id" }, has_committed)
    } else if asked.name.is_some() && !is_forgotten {
        let hint = "all actions were applied or none; the same command repeats them safely while the name holds, \
                    which is 10 minutes by default";
        failure.hint_for(Kind::OutcomeUnknown, hint)
    } else {
        failure
    }
}

fn cause(reason: FailureReason, action: &ActionRequest) -> String {
    match (reason, &action.kind) {
        (FailureReason::ConditionNotMet, _) => {
            // An action from a file can have two conditions, and the node does not say which has failed.
            let causes = [
                action.precondition.one_of.is_some().then_some("the key has a value (--if-absent)"),
                (!action.precondition.none_of.is_empty()).then_some("the key has no value (--if-exists)"),
                action.context.is_some().then_some("the key has changed since the read (--if-context)"),
            ];
            causes.into_iter().flatten().collect::<Vec<_>>().join(", or ")
        }
        (FailureReason::OutOfBounds, ActionKind::Add { min: None, max: None, .. }) => {
            "the sum would not fit into 64 bits".to_owned()
        }
        (FailureReason::OutOfBounds, ActionKind::Add { min, max, .. }) => {
            let bounds = [min.map(|min| format!("--min {min}")), max.map(|max| format!("--max {max}"))];
            format!("the sum would be out of bounds ({})", bounds.into_iter().flatten().collect::<Vec<_>>().join(" "))
        }
        (FailureReason::NotANumber, _) => "the key's value is not a decimal integer of 64 bits".to_owned(),
        _ => "the node has refused the action".to_owned(),
    }
}

fn name_in_use(label: &str, has_committed: bool) -> Failure {
    let (outcome, hint) = if has_committed {
        ("committed", format!("read the keys first: under a new {label}, the same work could be applied twice"))
    } else {
        ("failed", format!("the first transaction wrote nothing either, so try again with a new {label}"))
    };
    let message = format!("nothing was written: a transaction with other actions has {outcome} under this {label}");
    Failure { committed: Some(has_committed), ..Failure::new(Kind::NameInUse, message) }.hint(hint)
}

#[cfg(test)]
mod tests {
    use starling_client::ClientError;

    use super::*;

    #[test]
    fn an_unknown_outcome_says_how_to_repeat_the_transaction() {
        for (name, advice) in [(None, "--request 0000"), (Some("order-19".to_owned()), "while the name holds")] {
            let error = ClientError::OutcomeUnknown { reason: "no answer".to_owned(), tried: Vec::new() };
            let asked = ParsedTransaction { name, actions: Vec::new() };
            let failure = explain(error.into(), &asked, RequestId(7), &Names::default());
            assert_eq!((failure.kind, failure.action), (Kind::OutcomeUnknown, None));
            assert!(failure.hint.unwrap().contains(advice));
        }
    }
}
