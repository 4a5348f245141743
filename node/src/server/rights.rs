//! The right that each call of the native protocol needs. The matches name every method, so a new one cannot be forgotten.

use starling_core::access::Need;
use starling_core::name::ObjectKey;
use starling_proto::data::DataServiceRequest as Data;
use starling_proto::login::Denied;

use crate::config::TlsMode;
use crate::support::security::{Caller, Security};

pub fn authorize_data(security: &Security, caller: &Caller, request: &Data) -> Result<(), Denied> {
    if security.mode() == TlsMode::Off {
        return Ok(());
    }
    let check = |need, action| security.authorize(caller, &need, action);
    let read = |key: &ObjectKey| check(Need::Read(key.bucket().clone()), "read");
    let write = |key: &ObjectKey| check(Need::Write(key.bucket().clone()), "write");
    match request {
        Data::Get { request } => read(&request.key),
        Data::Locate { request } => read(&request.key),
        Data::Put { request } if request.condition.is_none() => write(&request.key),
        // The outcome of a condition reveals what the key holds.
        Data::Put { request } => write(&request.key).and_then(|()| read(&request.key)),
        Data::Keys { request } => check(Need::List(request.bucket.clone()), "list keys"),
        // Any user may make these calls, because the answers are filtered by the user's permissions.
        Data::Buckets { .. } => check(Need::Login, "list buckets"),
        Data::Layout { .. } => check(Need::Login, "read the layout"),
    }
}
