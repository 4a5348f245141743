//! `starling keys`.

use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_client::{Keys, Listing};
use starling_dynamodb::table::KeySchema;
use starling_proto::data::{KeysPage, MAX_PAGE};

use crate::args::{AllowIncomplete, BucketArg, Global, bytes_parser, parse_duration, parse_limit};
use crate::commands::other_types;
use crate::connect::bucket_walk::BucketWalk;
use crate::connect::session::Session;
use crate::connect::table;
use crate::output::{Failure, Intent, Out};
use crate::report::listing::{KeysReport, warn_if_incomplete};

const EXAMPLES: &str = "\
Examples:
  starling keys carts
  starling keys views --type counters
  starling keys carts --prefix al --limit 10
  starling keys carts --after alice        only keys after alice
  starling keys carts -o json | jq '.keys | length'";

/// Up to this many keys are read with listings. A scan is faster for each key, but begins with a page of every partition.
const MAX_LISTED: usize = 10 * MAX_PAGE;

/// List the keys of a bucket in ascending order
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct KeysArgs {
    #[command(flatten)]
    bucket: BucketArg,
    /// Only keys with this prefix
    #[arg(long, value_parser = bytes_parser())]
    prefix: Option<Bytes>,
    /// Only keys after this one
    #[arg(long, value_name = "KEY", value_parser = bytes_parser())]
    after: Option<Bytes>,
    /// The maximum number of keys [default: all]
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    limit: Option<usize>,
    #[command(flatten)]
    incomplete: AllowIncomplete,
    /// The longest time for each page of keys, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
}

pub async fn run(mut args: KeysArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let session = Session::open(global, args.timeout).await?;
    args.bucket.resolve_implied(global, &session, out).await?;
    if let Some(prefix) = args.prefix {
        args.prefix = Some(table::prefix(&args.bucket.name(), prefix, &session).await?);
    }
    let schema = table::key_for_people(&args.bucket.name(), &session, out).await;
    let mut all = KeysReport {
        bucket: NamedBucket::of(&args.bucket.name()),
        keys: Vec::new(),
        next: None,
        may_be_incomplete: false,
    };
    if let Some(after) = args.after.clone() {
        all.next = Some(Blob(table::item_key(&args.bucket.name(), after, &session).await?));
    }
    let (limit, mut found) = (args.limit.unwrap_or(usize::MAX), 0);
    loop {
        let after = all.next.take().map(|Blob(key)| key);
        let Listing { found: page, may_be_incomplete, .. } = fetch(&session, &args, after, limit - found).await?;
        all.may_be_incomplete |= may_be_incomplete;
        found += page.keys.len();
        all.next = page.next.map(Blob);
        show(page.keys, schema.as_ref(), &mut all, out)?;
        if all.next.is_none() || found >= limit {
            break;
        }
        if limit - found > MAX_LISTED {
            found += scan_rest(&session, &args, schema.as_ref(), limit - found, &mut all, out).await?;
            break;
        }
    }
    match &all.next {
        _ if out.is_json() => out.print(&all)?,
        Some(Blob(next)) => {
            out.note(how_to_continue(&Blob(schema.map_or_else(|| next.clone(), |schema| schema.readable(next)))));
        }
        None if found == 0 && !all.may_be_incomplete => {
            out.note(no_keys(&args));
            other_types::note_bucket(&args.bucket.name(), &session, out).await;
        }
        None => {}
    }
    warn_if_incomplete(all.may_be_incomplete, "the list", out);
    Ok(ExitCode::SUCCESS)
}

/// Shows up to `limit` keys after `all.next`, and returns their number.
async fn scan_rest(
    session: &Session,
    args: &KeysArgs,
    schema: Option<&KeySchema>,
    limit: usize,
    all: &mut KeysReport,
    out: &Out,
) -> Result<usize, Failure> {
    let (prefix, mut last) = (args.prefix.clone().unwrap_or_default(), all.next.take().map(|Blob(key)| key));
    let mut walk =
        BucketWalk::new(session.bucket(&args.bucket.name()), prefix, last.clone(), args.timeout, args.incomplete)
            .scanning(|scan| scan);
    let mut found = 0;
    while let Some(batch) =
        walk.next().await.map_err(|error| args.incomplete.offered_in(session.failure(error, Intent::Read)))?
    {
        let mut keys = batch.into_keys();
        let has_more = keys.len() > limit - found;
        keys.truncate(limit - found);
        found += keys.len();
        last = keys.last().cloned().or(last);
        show(keys, schema, all, out)?;
        if has_more {
            all.next = last.map(Blob);
            break;
        }
    }
    all.may_be_incomplete |= walk.may_be_incomplete();
    Ok(found)
}

/// Text is printed page by page, so that `head` need not wait. JSON is printed at the end, as one value.
fn show(keys: Vec<Bytes>, schema: Option<&KeySchema>, all: &mut KeysReport, out: &Out) -> Result<(), Failure> {
    all.keys.extend(keys.into_iter().map(|key| Blob(schema.map(|schema| schema.readable(&key)).unwrap_or(key))));
    if !out.is_json() {
        out.print(all)?;
        all.keys.clear();
    }
    Ok(())
}

fn no_keys(args: &KeysArgs) -> String {
    match (&args.prefix, &args.after) {
        (None, None) => {
            format!("bucket {} has no keys; `starling buckets` lists all buckets", args.bucket.name().label())
        }
        _ => format!("bucket {} has no such keys", args.bucket.name().label()),
    }
}

/// An option that can be pasted into a shell. It has a `=` because a key may begin with a dash.
fn how_to_continue(next: &Blob) -> String {
    let word = next.shell_word();
    match (next.0.contains(&0), word.starts_with('$')) {
        (true, _) => format!("more follow {word}, but no shell can pass its zero byte: use a higher --limit"),
        (false, true) => format!("more follow: --after={word} (for bash and zsh)"),
        (false, false) => format!("more follow: --after={word}"),
    }
}

async fn fetch(
    session: &Session,
    args: &KeysArgs,
    after: Option<Bytes>,
    left: usize,
) -> Result<Listing<KeysPage>, Failure> {
    let mut request = session.bucket(&args.bucket.name()).keys().limit(left.min(MAX_PAGE)).timeout(args.timeout);
    if let Some(prefix) = &args.prefix {
        request = request.prefix(prefix.clone());
    }
    if let Some(after) = after {
        request = request.after(after);
    }
    let listing = args.incomplete.applied_to(request, Keys::allow_incomplete).listing().await;
    listing.map_err(|error| args.incomplete.offered_in(session.failure(error.into_details(), Intent::Read)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_for_the_next_page_can_be_pasted_into_a_shell() {
        let hint = |key: &'static [u8]| how_to_continue(&Blob(Bytes::from_static(key)));
        assert_eq!(hint(b"alice"), "more follow: --after=alice");
        assert_eq!(hint(b"-it's"), r"more follow: --after='-it'\''s'");
        assert_eq!(hint(b"\xff"), r"more follow: --after=$'\xff' (for bash and zsh)");
        assert!(hint(b"a\x00").ends_with("use a higher --limit"));
    }
}
