//! The right that each call of the native protocol needs. The matches name every method, so a new one cannot be forgotten.

use starling_core::access::Need;
use starling_core::name::BucketName;
use starling_proto::data::{DataServiceRequest as Data, PutRequest};
use starling_proto::login::Denied;
use starling_proto::scan::ScanContents;

use crate::config::TlsMode;
use crate::services::indexes::Indexes;
use crate::services::transactions::Transactions;
use crate::support::security::{Caller, Security};

pub fn authorize_data(security: &Security, caller: &Caller, request: &Data) -> Result<(), Denied> {
    if security.mode() == TlsMode::Off {
        return Ok(());
    }
    let check = |need, action| security.authorize(caller, &need, action);
    let read = |bucket: &BucketName| check(Need::Read(bucket.clone()), "read");
    let list = |bucket: &BucketName| check(Need::List(bucket.clone()), "list keys");
    let write = |put: &PutRequest| {
        check(Need::Write(put.key.bucket().clone()), "write")?;
        if put.options.exceeds_limits {
            check(Need::Settings(put.key.bucket().clone()), "write beyond the limits")?;
        }
        if put.reveals_content() { read(put.key.bucket()) } else { Ok(()) }
    };
    match request {
        Data::Get { request } => read(request.key.bucket()),
        Data::GetMany { request } => {
            let mut runs = request.body.chunk_by(|one, next| one.key.bucket() == next.key.bucket());
            runs.try_for_each(|run| read(run[0].key.bucket()))
        }
        Data::Locate { request } => read(request.key.bucket()),
        Data::Put { request } => write(request),
        Data::PutMany { request } => {
            let needs_the_same = |one: &PutRequest, next: &PutRequest| {
                one.key.bucket() == next.key.bucket()
                    && one.reveals_content() == next.reveals_content()
                    && one.options.exceeds_limits == next.options.exceeds_limits
            };
            request.body.chunk_by(needs_the_same).try_for_each(|run| write(&run[0]))
        }
        Data::Keys { request } => list(&request.bucket),
        Data::Scan { request } if request.contents == ScanContents::default() => list(&request.bucket),
        Data::Scan { request } => list(&request.bucket).and_then(|()| read(&request.bucket)),
        Data::Range { request } if !request.contents.reveals_content() => list(&request.bucket),
        Data::Range { request } => list(&request.bucket).and_then(|()| read(&request.bucket)),
        // Even the keys of a query tell what their values contain.
        Data::Query { request } => list(&request.bucket).and_then(|()| read(&request.bucket)),
        Data::Indexes { request } => Indexes::authorize(security, caller, request),
        Data::Transact { request } => {
            Transactions::authorize(security, caller, &request.actions, request.name.as_deref())
        }
        Data::Snapshot { request } => request.keys.iter().try_for_each(|key| read(key.bucket())),
        Data::Feed { request } => authorize_feed(security, caller, &request.bucket),
        // `Tables::execute` checks the permissions, because the names of the tables are in the JSON.
        Data::Dynamodb { .. } => check(Need::Login, "use tables"),
        // Any user may make these calls, because the answers are filtered by the user's permissions.
        Data::Buckets { .. } => check(Need::Login, "list buckets"),
        Data::Feeds { .. } => check(Need::Login, "watch"),
        Data::Layout { .. } => check(Need::Login, "read the layout"),
    }
}

/// A page of the feed can take a minute. So this is checked again before the answer, in case a permission was revoked.
pub fn authorize_feed(security: &Security, caller: &Caller, bucket: &BucketName) -> Result<(), Denied> {
    if security.mode() == TlsMode::Off {
        return Ok(());
    }
    security.authorize(caller, &Need::List(bucket.clone()), "watch")?;
    security.authorize(caller, &Need::Read(bucket.clone()), "watch")
}
