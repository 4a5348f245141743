//! `starling put`, which also serves `strict put`.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytes::Bytes;
use clap::{ArgGroup, Args};
use starling_admin::units::size;
use starling_client::{Context, MAX_PAYLOAD_BYTES, Metadata, Put, Stored};
use starling_core::bucket_type::TypeProperties;
use starling_core::metadata::CONTENT_TYPE;
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;

use crate::args::{Global, KeyArgs, Ttl, WriteArgs, bytes_parser, parse_ttl};
use crate::commands::implied_type::{self, TypeChoice};
use crate::commands::trace::traced;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Out};
use crate::report::trace::Traced;
use crate::report::write::WriteReport;

const EXAMPLES: &str = "\
Examples:
  starling put carts alice '3 apples'
  starling put images logo --file logo.png --content-type image/png
  date | starling put log last -           read the value from standard input
  starling put carts alice '4 apples' --resolve
  starling put carts alice '4 apples' --context AQIDBA
  starling put carts alice pears --sloppy  even if most primaries are down
  starling put sessions alice 'logged in' --ttl 30m
  starling put sessions alice 'still there' --resolve --keep-ttl
  starling put names alice 'user 17' --if-absent
  starling put carts alice '5 apples' --if-context AQIDBA
  starling put stock figs 7 --type strict  as `starling strict put`
  starling put readings device-7/2026-12-30T10:00:00Z 21.5 --type ordered

Without --context or --resolve, the value becomes a sibling of the values that are there. After `starling bucket \
overwrite`, each put replaces them instead.

A TTL belongs to the value, not to the key: a value that is put later without --ttl gets the bucket's TTL, if there \
is one. With --keep-ttl it expires when the current value does. Combine --keep-ttl with --resolve: with a context from \
an earlier command, a value that has expired since then would come back without its TTL.

With --if-absent and --if-context, exit code 6 says that the condition was not met and nothing was written. Of several \
writers at the same time, at most one succeeds. During a failure, a loser may be stored as a sibling, and gets exit code 4. \
With --sloppy or --w one, several writers may succeed. `starling strict put` never stores a loser.";

/// Write a value
#[derive(Debug, Args)]
#[command(
    after_help = EXAMPLES,
    // clap's generated usage would put the value before the bucket.
    override_usage = "starling put [OPTIONS] <BUCKET> <KEY> <VALUE|-|--file FILE>",
    group = ArgGroup::new("reads"),
)]
pub struct PutArgs {
    #[command(flatten)]
    pub place: KeyArgs,
    #[command(flatten)]
    pub of: TypeChoice,
    #[command(flatten)]
    pub value: ValueArgs,
    /// Overwrite exactly what the read with this context returned
    #[arg(long)]
    pub context: Option<Context>,
    /// Read first, and overwrite all siblings, with their content types and other metadata
    #[arg(long, conflicts_with = "context", group = "reads")]
    pub resolve: bool,
    /// Write only if the key has no value
    #[arg(long, conflicts_with = "context", group = "reads")]
    pub if_absent: bool,
    /// Write only if the key was not written since the read with this context
    #[arg(long, value_name = "CONTEXT", conflicts_with = "context", group = "reads")]
    pub if_context: Option<Context>,
    #[command(flatten)]
    pub expiry: ExpiryArgs,
    /// Replicas that have to answer the read of --resolve, --if-absent or --if-context
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true, requires = "reads")]
    pub r: Level,
    #[command(flatten)]
    pub write: WriteArgs,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true))]
pub struct ValueArgs {
    /// The value, or `-` for standard input
    #[arg(group = "what", value_parser = bytes_parser(), allow_negative_numbers = true)]
    value: Option<Bytes>,
    /// Read the value from a file
    #[arg(long, value_name = "FILE", group = "what")]
    file: Option<PathBuf>,
    /// The media type that HTTP clients get with the value [default: application/octet-stream]
    #[arg(long, value_name = "TYPE", value_parser = parse_content_type)]
    content_type: Option<Metadata>,
}

#[derive(Debug, Args)]
pub struct ExpiryArgs {
    /// The TTL, such as 30m or 7days; `never` for no expiry, even if the bucket has a TTL
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: Option<Ttl>,
    /// Keep the expiry time of the key's current value
    #[arg(long, conflicts_with = "ttl")]
    keep_ttl: bool,
}

pub fn parse_content_type(text: &str) -> Result<Metadata, String> {
    let metadata = Metadata::new([(CONTENT_TYPE, text)]).ok().filter(|_| text.contains('/'));
    metadata.ok_or_else(|| "expected a media type such as application/json".to_owned())
}

pub async fn run(args: PutArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let key = args.place.object(args.of.bucket_type())?;
    let value = args.value.read()?;
    let session = Session::open(global, args.write.timeout.timeout).await?;
    session.check_write(key.bucket(), args.write.quorum.w, args.write.quorum.pw)?;
    session.check_read(key.bucket(), args.r, Level::Default)?;
    if args.of.named_type.is_none() && args.write.request.is_none() {
        let accepts = args.of.among(TypeProperties::has_opaque_values);
        implied_type::check([key.bucket().clone()], accepts, global, &session).await?;
    }
    let (stored, trace) =
        traced(args.write.trace, &session, out, async |session| write(&args, &key, value, session).await).await?;
    let names = args.write.explain.then_some(&session.names);
    let report = WriteReport::new("put", &key, &stored, names).in_regions(args.write.regions.count);
    out.print(&Traced { report, trace })?;
    Ok(ExitCode::SUCCESS)
}

async fn write(args: &PutArgs, key: &ObjectKey, value: Bytes, session: &Session) -> Result<Stored, Failure> {
    let context = if args.resolve { read_context(args, key, session).await? } else { args.context.clone() };
    let bucket = session.bucket(key.bucket());
    let mut put =
        bucket.put(key.key().clone(), value).context(context).r(args.r).w(args.write.quorum.w).pw(args.write.quorum.pw);
    put = args.expiry.applied_to(put.metadata(args.value.metadata())).regions(args.write.regions.count);
    if args.if_absent {
        put = put.if_absent();
    }
    if let Some(context) = args.if_context.clone() {
        put = put.if_unchanged(context);
    }
    if let Some(request) = args.write.request {
        put = put.request(request);
    }
    let request = put.request_id();
    put.send().await.map_err(|error| session.key_failure(key, error, Intent::Write(Some(request))))
}

async fn read_context(args: &PutArgs, key: &ObjectKey, session: &Session) -> Result<Option<Context>, Failure> {
    let get = session.bucket(key.bucket()).get(key.key().clone()).r(args.r);
    let read = if args.write.quorum.pw == Level::SLOPPY { get.sloppy().await } else { get.await };
    let fetched = read.map_err(|error| session.failure(error, Intent::Read))?;
    Ok(fetched.context())
}

impl ValueArgs {
    pub fn read(&self) -> Result<Bytes, Failure> {
        match (&self.value, &self.file) {
            (_, Some(path)) => read_file(path),
            (Some(dash), None) if dash.as_ref() == b"-" => bounded(io::stdin().lock(), "standard input"),
            (Some(value), None) => Ok(value.clone()),
            (None, None) => Err(Failure::usage("no value: give one, or --file FILE, or `-` for standard input")),
        }
    }

    pub fn metadata(&self) -> Metadata {
        self.content_type.clone().unwrap_or_default()
    }
}

impl ExpiryArgs {
    pub fn applied_to(&self, put: Put) -> Put {
        match self.ttl {
            None if self.keep_ttl => put.keep_ttl(),
            None => put,
            Some(Ttl::Never) => put.for_good(),
            Some(Ttl::After(ttl)) => put.ttl(ttl),
        }
    }
}

pub fn read_file(path: &Path) -> Result<Bytes, Failure> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| Failure::io(format_args!("read {name}"), &error))?;
    bounded(file, &name)
}

pub fn bounded(source: impl Read, name: &str) -> Result<Bytes, Failure> {
    let mut value = Vec::new();
    let limit = MAX_PAYLOAD_BYTES as u64;
    source.take(limit + 1).read_to_end(&mut value).map_err(|error| Failure::io(format_args!("read {name}"), &error))?;
    if value.len() > MAX_PAYLOAD_BYTES {
        return Err(Failure::failed(format!("{name} has more than {}, the limit for a request", size(limit))));
    }
    Ok(value.into())
}
