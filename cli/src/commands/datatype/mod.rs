//! `starling counters`, `starling sets` and `starling maps`. This file has the options and the steps that they share.

pub mod counters;
pub mod maps;
pub mod sets;

use std::collections::BTreeSet;
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use starling_client::datatype::{Map, Mergeable, TypedBucket, TypedUpdate};
use starling_client::{Client, ClientError, Context, Fetched};
use starling_core::datatype::{DataType, TypedValue};
use starling_core::name::{BucketType, ObjectKey};
use starling_core::quorum::Level;

use crate::args::{Global, ReadQuorum, RegionQuorum, Sloppy, Ttl, WriteQuorum, parse_ttl};
use crate::commands::get::{self, GetArgs};
use crate::commands::implied_type::TypeChoice;
use crate::commands::key_request::KeyRequest;
use crate::commands::trace::traced;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::datatype::TypedReport;
use crate::report::trace::Traced;

const COUNTERS: Type<i64> = Type { name: BucketType::Counters, open: Client::counters, value: TypedValue::Counter };
const SETS: Type<BTreeSet<String>> = Type { name: BucketType::Sets, open: Client::sets, value: TypedValue::Set };
const MAPS: Type<Map> = Type { name: BucketType::Maps, open: Client::maps, value: TypedValue::Map };

/// A bucket type whose keys hold a `T`.
struct Type<T> {
    name: BucketType,
    open: fn(&Client, &str) -> Result<TypedBucket<T>, ClientError>,
    value: fn(T) -> TypedValue,
}

#[derive(Debug, Args)]
struct ReadArgs {
    #[command(flatten)]
    request: RequestArgs,
    #[command(flatten)]
    quorum: ReadQuorum,
    /// Wait until read repair has stored the result on the quorum; the default quorum does this anyway
    #[arg(long)]
    wait_repair: bool,
}

#[derive(Debug, Args)]
struct UpdateArgs {
    #[command(flatten)]
    request: RequestArgs,
    #[command(flatten)]
    quorum: WriteQuorum,
    #[command(flatten)]
    sloppy: Sloppy,
    #[command(flatten)]
    regions: RegionQuorum,
}

#[derive(Debug, Args)]
struct RequestArgs {
    #[command(flatten)]
    common: KeyRequest,
    /// Print the result of each replica, and the context
    #[arg(long)]
    explain: bool,
}

#[derive(Debug, Args)]
struct TtlArg {
    /// The TTL of a key that has no value yet, such as 30m, or `never`; a key with a value keeps its expiry time
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: Option<Ttl>,
    /// Restart the TTL (--ttl, or the bucket's) at this update; the expiry never moves earlier
    #[arg(long)]
    extend_ttl: bool,
}

#[derive(Debug, Default, Args)]
struct RemovalArgs {
    /// Remove only what the read with this context has seen
    #[arg(long)]
    context: Option<Context>,
    /// Without --context: replicas that have to answer the read before a removal
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true, conflicts_with = "context")]
    r: Level,
}

impl<T: Mergeable> Type<T> {
    async fn get(&self, args: ReadArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
        let ReadArgs { request: RequestArgs { common, explain }, quorum: read, wait_repair } = args;
        let (KeyRequest { place, timeout, trace }, of) = (common, TypeChoice::named(self.name));
        let args = GetArgs { place, of, read, timeout, wait_repair, raw: false, explain, trace, replica: None };
        get::run(args, global, out).await
    }

    /// `changes` begins the update of a key.
    async fn update(
        &self,
        UpdateArgs { request, quorum: WriteQuorum { w, pw }, regions, .. }: UpdateArgs,
        RemovalArgs { context, r }: RemovalArgs,
        changes: impl FnOnce(TypedBucket<T>, Bytes) -> TypedUpdate<T>,
        global: &Global,
        out: &Out,
    ) -> Result<ExitCode, Failure> {
        let (key, session) = request.common.open(self.name, global).await?;
        session.check_write(key.bucket(), w, pw)?;
        session.check_read(key.bucket(), r, Level::Default)?;
        let send = async |session: &Session| {
            let update = changes(self.bucket(&key, session)?, key.key().clone()).context(context).r(r).w(w).pw(pw);
            let update = update.regions(regions.count);
            update.await.map_err(|error| Failure::from_error(error, Intent::Write(None), &session.names))
        };
        let (updated, trace) = traced(request.common.trace, &session, out, send).await?;
        let (value, names) = (updated.value.map(self.value), request.explain.then_some(&session.names));
        let report = TypedReport::of_update(&key, value, &updated.stored, names);
        print(&Traced { report: TypedReport { ttl_ignored: updated.ttl_ignored, ..report }, trace }, out)?;
        Ok(ExitCode::SUCCESS)
    }

    fn bucket(&self, key: &ObjectKey, session: &Session) -> Result<TypedBucket<T>, Failure> {
        (self.open)(&session.client(), key.bucket().as_str()).map_err(|error| session.failure(error, Intent::Read))
    }
}

impl TtlArg {
    fn applied_to<T>(&self, update: TypedUpdate<T>) -> TypedUpdate<T> {
        let update = if self.extend_ttl { update.extend_ttl() } else { update };
        match self.ttl {
            None => update,
            Some(Ttl::Never) => update.for_good(),
            Some(Ttl::After(ttl)) => update.ttl(ttl),
        }
    }
}

/// A missing key reads as zero or as empty.
pub fn value_of(data_type: DataType, fetched: &Fetched) -> Result<TypedValue, Failure> {
    let Some(json) = fetched.values().next() else { return Ok(TypedValue::of_fields(data_type, Map::default())) };
    TypedValue::from_json(data_type, json).map_err(|error| Failure::new(Kind::Refused, error.to_string()))
}

pub fn print(traced: &Traced<TypedReport>, out: &Out) -> Result<(), Failure> {
    out.print(traced)?;
    if let Some(remark) = traced.report.remark() {
        out.note(remark);
    }
    Ok(())
}
