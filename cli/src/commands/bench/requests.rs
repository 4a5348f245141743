//! The requests of a benchmark, with the options of the command.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use starling_admin::names::Names;
use starling_client::range::Range;
use starling_client::{Bucket, ClientError, Get, Put};
use starling_core::name::BucketName;
use starling_core::quorum::Level;
use starling_load::Values;

use crate::commands::bench::BenchArgs;
use crate::commands::bench::keys::split;
use crate::connect::session::Session;
use crate::output::{Failure, Intent};

/// Shared by all clients.
pub struct Requests {
    bucket: Bucket,
    names: Names,
    r: Level,
    pr: Level,
    w: Level,
    pw: Level,
    timeout: Duration,
    values: Values,
    /// The number of reads of preloaded keys that found no value.
    pub not_found: AtomicU64,
}

impl Requests {
    pub fn new(args: &BenchArgs, session: &Session) -> Requests {
        Requests {
            bucket: session.bucket(&args.bucket),
            names: session.names.clone(),
            r: args.read.r,
            pr: args.read.pr,
            w: args.write.w,
            pw: args.write.pw,
            timeout: args.timeout,
            values: Values::new(usize::try_from(args.value_size.as_u64()).unwrap_or(usize::MAX)),
            not_found: AtomicU64::new(0),
        }
    }

    pub fn bucket(&self) -> &BucketName {
        self.bucket.name()
    }

    pub fn get(&self, key: impl Into<Bytes>) -> Get {
        self.bucket.get(self.key_of(key.into())).r(self.r).pr(self.pr).timeout(self.timeout)
    }

    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Put {
        self.bucket.put(self.key_of(key.into()), value).w(self.w).pw(self.pw).timeout(self.timeout)
    }

    /// The range ends early at the end of its group.
    pub fn range(&self, first: &Bytes, length: usize) -> Range {
        let (group, from) = split(first);
        self.bucket.range(group).from(from).limit(length).r(self.r).pr(self.pr).timeout(self.timeout)
    }

    /// The stored key of a name.
    pub fn key_of(&self, name: Bytes) -> Bytes {
        if !self.bucket().properties().has_ranges() {
            return name;
        }
        let (group, sort_key) = split(&name);
        [&group[..], &sort_key[..]].join(&b'/').into()
    }

    /// A value of the size that was asked for.
    pub fn value(&self) -> Bytes {
        self.values.random()
    }

    pub fn failure(&self, error: ClientError, intent: Intent) -> Failure {
        Failure::from_client(error, intent, &self.names)
    }
}
