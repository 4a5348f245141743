//! `starling query`.

use std::convert::identity;
use std::process::ExitCode;

use clap::Args;
use futures::StreamExt as _;
use starling_client::index::{Query, Scalar};
use starling_client::{Bucket, Error};
use starling_core::name::BucketName;
use starling_proto::index::NO_SUCH_INDEX;

use super::{NamedIndex, index_failure};
use crate::args::{AllowIncomplete, Global};
use crate::commands::other_types;
use crate::commands::paging::{Paging, note_cursor, print_end, print_entries};
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::query::{QueryEntry, QueryReport};

const EXAMPLES: &str = "\
Examples:
  starling query users by-email ann@example.com
  starling query users by-age --from 18 --through 65 --count
  starling query users by-zip 10115 --text
  starling query orders by-customer ann --prefix 2026-12 --reverse --limit 20
  starling query users by-email --left-out --keys

The bounds and the prefix apply to the field after the given values. A JSON scalar such as 7, -1.5, true, null or '\"7\"' is read \
as JSON, and anything else as text. The number 7 does not match the text \"7\".

Results are sorted by the fields, and then by key. Each line has a key, and then a tab before each of its siblings. With arrays or \
siblings, a key can match more than once: `-o json` shows the term of each match. To find an array, give one of its elements. \
A query is not a snapshot.";

const TRY_TEXT: &str = "a value was read as a JSON number, boolean or null: if the field holds text, add --text";

const INCOMPLETE: &str = "the result may be incomplete: the unreachable members could have acknowledged writes on their own, \
                          or values that the index cannot hold were skipped. `starling cluster status` shows the members, \
                          and --left-out lists such values";

/// Find keys by the fields of a secondary index
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct QueryArgs {
    #[command(flatten)]
    named: NamedIndex,
    /// The values of the index's first fields
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    values: Vec<String>,
    /// The lower bound, inclusive
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    from: Option<String>,
    /// The upper bound, exclusive
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    to: Option<String>,
    /// The upper bound, inclusive
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true, conflicts_with = "to")]
    through: Option<String>,
    /// Only texts with this prefix
    #[arg(long)]
    prefix: Option<String>,
    /// Find the values that have no entry in the index, because they are not JSON, lack a field, or exceed a limit
    #[arg(long, conflicts_with_all = ["values", "from", "to", "through", "prefix"])]
    left_out: bool,
    /// Read all values and bounds as text
    #[arg(long)]
    text: bool,
    #[command(flatten)]
    paging: Paging,
    #[command(flatten)]
    incomplete: AllowIncomplete,
}

pub async fn run(args: QueryArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let (session, bucket) = args.named.open(global).await?;
    let (query, mut report) = (args.query(&bucket), QueryReport::new(bucket.name(), args.named.index.as_str()));
    let error = match (args.paging.count, args.paging.keys) {
        (true, _) => print_count(query, &mut report, out).await?,
        (false, true) => print_matches(query.keys_only(), &mut report, out).await?,
        (false, false) => print_matches(query, &mut report, out).await?,
    };
    if report.may_be_incomplete {
        out.warn(INCOMPLETE);
    }
    if let Some(cursor) = &report.next {
        note_cursor(cursor, out);
    }
    if let Some(error) = error {
        return Err(args.failure(error, bucket.name(), &session, out).await);
    }
    if report.count == 0 {
        out.note("no key matches");
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the query's error, if any. Fails only if it cannot print.
async fn print_count(query: Query, report: &mut QueryReport, out: &Out) -> Result<Option<Error>, Failure> {
    let counted = query.count().await;
    if let Ok(count) = &counted {
        (report.count, report.may_be_incomplete) = (count.found, count.may_be_incomplete);
        out.print(&*report)?;
    }
    Ok(counted.err())
}

/// Like [`print_count`]. The matches before an error are printed with their cursor.
async fn print_matches(query: Query, report: &mut QueryReport, out: &Out) -> Result<Option<Error>, Failure> {
    let mut pages = query.pages();
    let error = loop {
        let page = match pages.next().await {
            Some(Ok(page)) => page,
            Some(Err(error)) => break Some(error),
            None => break None,
        };
        let entries: Vec<QueryEntry> = page.matches.iter().map(QueryEntry::of).collect();
        print_entries(&entries[..], &*report, report.count, out)?;
        report.count += entries.len() as u64;
        report.next = page.next.map(|cursor| cursor.to_string());
        report.may_be_incomplete |= page.may_be_incomplete;
    };
    if error.is_none() || report.count > 0 {
        print_end(&*report, report.count, out)?;
    }
    Ok(error)
}

impl QueryArgs {
    fn query(&self, bucket: &Bucket) -> Query {
        let mut query = bucket.query(self.named.index.as_str()).after(self.paging.cursor.clone());
        query = self.values.iter().fold(query, |query, word| query.equal(self.scalar(word)));
        query = self.from.iter().fold(query, |query, word| query.from(self.scalar(word)));
        query = self.to.iter().fold(query, |query, word| query.to(self.scalar(word)));
        query = self.through.iter().fold(query, |query, word| query.through(self.scalar(word)));
        query = self.prefix.iter().fold(query, Query::prefix);
        if self.left_out {
            query = query.left_out();
        }
        if self.paging.reverse {
            query = query.reverse();
        }
        query = self.incomplete.applied_to(query, Query::allow_incomplete);
        query.limit(self.paging.limit.unwrap_or(usize::MAX))
    }

    fn scalar(&self, word: &str) -> Scalar {
        Scalar::from_json(word).ok().filter(|_| !self.text).unwrap_or_else(|| word.into())
    }

    /// Whether the JSON type of an argument may have caused a refusal. `--from 2026 --to 2026-07` mixes a number with
    /// text, and a group is always text.
    fn may_need_text(&self) -> bool {
        let bounds = || self.from.iter().chain(&self.to).chain(&self.through).map(|word| self.is_text(word));
        let is_mixed = !bounds().all(identity) && (self.prefix.is_some() || bounds().any(identity));
        let group =
            self.values.first().filter(|_| self.named.bucket_type.unwrap_or_default().properties().has_ranges());
        is_mixed || group.is_some_and(|word| !self.is_text(word))
    }

    fn is_text(&self, word: &str) -> bool {
        matches!(self.scalar(word), Scalar::Text(_))
    }

    async fn failure(&self, error: Error, bucket: &BucketName, session: &Session, out: &Out) -> Failure {
        let (is_missing, name) = (error.code() == Some(NO_SUCH_INDEX), self.named.index.as_str());
        let is_refused_page = error.is_incomplete();
        let failure = index_failure(error, Intent::Read, session);
        if is_refused_page {
            return self.incomplete.offered_in(failure);
        }
        if is_missing && let Some(hint) = other_types::index_hint(bucket, Some(name), session, out).await {
            return failure.hint(hint);
        }
        if failure.hint.is_none() && self.may_need_text() { failure.hint_for(Kind::Refused, TRY_TEXT) } else { failure }
    }
}
