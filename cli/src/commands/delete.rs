//! `starling delete`.

use std::process::ExitCode;

use clap::Args;
use starling_client::{Context, Stored};
use starling_core::name::{BucketType, ObjectKey};
use starling_core::quorum::Level;

use crate::args::{Global, KeyArgs, WriteArgs, type_parser};
use crate::commands::implied_type::{ANY_TYPE, TypeChoice};
use crate::commands::other_types;
use crate::commands::trace::traced;
use crate::connect::session::Session;
use crate::connect::table;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::trace::Traced;
use crate::report::write::WriteReport;

const EXAMPLES: &str = "\
Examples:
  starling delete carts alice              all siblings that a read returns now
  starling delete carts alice --context AQIDBA
  starling delete carts alice --w all --explain
  starling delete views home --type counters

For a strict key, --context is a condition. A lock can be deleted only after its release.";

/// Delete a key: the values that a context covers, or else all that a read returns now
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct TypedDeleteArgs {
    #[command(flatten)]
    pub delete: DeleteArgs,
    /// The bucket type. Without it, the command fails if only another type has the key
    #[arg(long = "type", value_name = "TYPE", value_parser = type_parser())]
    pub bucket_type: Option<BucketType>,
}

#[derive(Debug, Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    pub place: KeyArgs,
    /// Delete exactly what the read with this context returned
    #[arg(long)]
    pub context: Option<Context>,
    /// Without --context: replicas that have to answer the first read
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true, conflicts_with = "context")]
    pub r: Level,
    #[command(flatten)]
    pub write: WriteArgs,
}

/// `named_type` is `None` if the user has not named one.
pub async fn run(
    args: DeleteArgs,
    named_type: Option<BucketType>,
    global: &Global,
    out: &Out,
) -> Result<ExitCode, Failure> {
    run_with_type(args, TypeChoice { named_type, implied: BucketType::Default }, global, out).await
}

pub async fn run_with_type(args: DeleteArgs, of: TypeChoice, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let key = args.place.object(of.bucket_type())?;
    let session = Session::open(global, args.write.timeout.timeout).await?;
    let key = table::object(key, &session).await?;
    session.check_write(key.bucket(), args.write.quorum.w, args.write.quorum.pw)?;
    session.check_read(key.bucket(), args.r, Level::Default)?;
    // Skip the check with a context, which proves the type, or with a request id, whose first attempt may have
    // deleted the key.
    if of.named_type.is_none() && args.context.is_none() && args.write.request.is_none() {
        other_types::check_key(&key, of.among(ANY_TYPE), &session).await?;
    }
    let (stored, trace) =
        traced(args.write.trace, &session, out, async |session| delete(&args, &key, session).await).await?;
    let names = args.write.explain.then_some(&session.names);
    let report = WriteReport::new("delete", &key, &stored, names).in_regions(args.write.regions.count);
    out.print(&Traced { report, trace })?;
    if args.context.is_none() && !key.bucket().properties().uses_paxos() {
        other_types::note_key(&key, &session, out).await;
    }
    Ok(ExitCode::SUCCESS)
}

async fn delete(args: &DeleteArgs, key: &ObjectKey, session: &Session) -> Result<Stored, Failure> {
    let bucket = session.bucket(key.bucket());
    let delete = bucket.delete(key.key().clone()).context(args.context.clone()).r(args.r);
    let mut delete = delete.w(args.write.quorum.w).pw(args.write.quorum.pw).regions(args.write.regions.count);
    if let Some(request) = args.write.request {
        delete = delete.request(request);
    }
    let request = delete.request_id();
    delete.send().await.map_err(|error| {
        let failure = session.key_failure(key, error, Intent::Write(Some(request)));
        failure.hint_for(Kind::LockHeld, "only a free lock can be deleted: `starling lock release` frees it")
    })
}
