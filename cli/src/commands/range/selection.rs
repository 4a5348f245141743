//! The arguments that select the keys of `range` and `delete-range`.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use starling_admin::blob::Blob;
use starling_client::range::{Cursor, Range};
use starling_client::{Error, Listing};
use starling_core::bucket_type::TypeProperties;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::range::GroupRange;

use crate::args::{Global, ReadQuorum, bytes_parser, parse_duration, type_parser_where};
use crate::commands::other_types;
use crate::commands::paging::note_cursor;
use crate::commands::type_checks::refuse;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Out};

#[derive(Debug, Args)]
pub struct Selection {
    /// The name of the bucket
    bucket: BucketName,
    /// The text before the first / of the keys
    #[arg(value_parser = bytes_parser())]
    pub group: Bytes,
    /// The bucket type
    #[arg(long = "type", value_name = "TYPE", default_value_t = BucketType::Ordered, value_parser = type_parser_where(TypeProperties::has_ranges))]
    pub bucket_type: BucketType,
    /// The lowest sort key, inclusive
    #[arg(long, value_name = "SORT_KEY", value_parser = bytes_parser(), allow_negative_numbers = true)]
    from: Option<Bytes>,
    /// The upper bound of the sort keys, exclusive
    #[arg(long, value_name = "SORT_KEY", value_parser = bytes_parser(), allow_negative_numbers = true)]
    to: Option<Bytes>,
    /// Only sort keys with this prefix
    #[arg(long, value_parser = bytes_parser())]
    prefix: Option<Bytes>,
    /// For keys from make_key: read the group, the bounds and the prefix as parts, such as 'Globex Inc', 9 or '["open",9]'
    #[arg(long)]
    parts: bool,
    #[command(flatten)]
    pub read: ReadQuorum,
    /// The longest time for each request, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub timeout: Duration,
}

/// A valid selection with its connection.
pub struct Selected {
    pub session: Session,
    pub range: Range,
    /// The group and its `/`.
    group_key: ObjectKey,
}

impl Selection {
    pub fn bucket(&self) -> BucketName {
        self.bucket.clone().with_type(self.bucket_type)
    }

    /// Refuses an impossible range before it connects.
    pub async fn open(&self, cursor: Option<Cursor>, global: &Global) -> Result<Selected, Failure> {
        let (bucket, bounds) = (self.bucket(), self.bounds(cursor.clone())?);
        if bucket.properties().holds_items() {
            let flags = [
                ("from", self.from.is_some()),
                ("to", self.to.is_some()),
                ("prefix", self.prefix.is_some()),
                ("parts", self.parts),
            ];
            refuse(self.bucket_type, &flags, "the sort keys of a table are encoded: use `starling sql`")?;
        }
        let (group_key, _) = bounds.resolve(&bucket).map_err(|error| Failure::usage(error.to_string()))?;
        let session = Session::open(global, self.timeout).await?;
        session.check_read(&bucket, self.read.r, self.read.pr)?;
        let mut range = session.bucket(&bucket).range(bounds.group).prefix(bounds.prefix).from(bounds.from);
        if let Some(to) = bounds.to {
            range = range.to(to);
        }
        let range = range.after(cursor).r(self.read.r).pr(self.read.pr).timeout(self.timeout);
        Ok(Selected { session, range, group_key })
    }

    /// Refuses the mistakes that would delete the whole group. An empty flag often comes from an unset variable.
    pub fn check_deletable(&self) -> Result<(), Failure> {
        if [&self.from, &self.prefix].into_iter().flatten().any(Bytes::is_empty) {
            return Err(Failure::usage(
                "an empty --from or --prefix excludes no key: give it a value, or leave it out",
            ));
        }
        let range = self.bounds(None)?;
        let checked = if self.parts { range.check_deletable_parts() } else { range.check_deletable() };
        checked.map_err(|error| Failure::usage(error.to_string()))
    }

    /// Says how to continue, or why the range may be empty.
    pub async fn note_end(&self, selected: &Selected, found: u64, next: Option<&str>, out: &Out) {
        if let Some(cursor) = next {
            note_cursor(cursor, out);
        } else if found == 0 {
            out.note(format!("{} has no keys in this range", self.label()));
            other_types::note_group(&selected.group_key, &selected.session, out).await;
        }
    }

    pub fn label(&self) -> String {
        format!("group {} of {}", Blob(self.group.clone()).line(), self.bucket().label())
    }

    fn bounds(&self, cursor: Option<Cursor>) -> Result<GroupRange, Failure> {
        let range = GroupRange {
            group: self.group.clone(),
            prefix: self.prefix.clone().unwrap_or_default(),
            from: self.from.clone().unwrap_or_default(),
            to: self.to.clone(),
            after: cursor.map(Cursor::into_key),
            ..GroupRange::default()
        };
        if self.parts { range.of_typed_parts().map_err(|error| Failure::usage(error.to_string())) } else { Ok(range) }
    }
}

impl Selected {
    pub async fn count(&self) -> Result<u64, Failure> {
        self.range.clone().count().await.map_err(|error| self.failure(error, Intent::Read))
    }

    pub async fn complete_count(&self) -> Result<Listing<u64>, Failure> {
        self.range.clone().complete_count().await.map_err(|error| self.failure(error, Intent::Read))
    }

    pub fn failure(&self, error: Error, intent: Intent) -> Failure {
        self.session.key_failure(&self.group_key, error, intent)
    }
}
