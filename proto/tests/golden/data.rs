//! The data service of protocol 1.

use std::time::Duration;

use starling_core::clock::Clock;
use starling_core::condition::Condition;
use starling_core::hlc::Hlc;
use starling_core::ids::NodeId;
use starling_core::object::SiblingMode;
use starling_core::quorum::Level;
use starling_core::report::Refusal;
use starling_core::token::Token;
use starling_core::wall::WallTime;
use starling_proto::compat::data::{
    DataServiceRequest, DataServiceResponse, Get, GetReply, GetReplyWithExpiry, GetReplyWithMetadata, Keys, PutIf,
    PutLasting, PutReplyWithExpiry, PutWithTtl,
};
use starling_proto::data::{Expiry, KeysPage, LiveSibling, Location, ReplicaContent, ReplicaView, RequestError, Ttl};

use crate::examples::{bucket, bytes, clock, conditional, dot, key, layout, metadata, put, quorum, report, written};
use crate::table::{Table, every};

pub fn add_rows(table: &mut Table) {
    table.heading("data: requests");
    every!(table, DataServiceRequest {
        Get => DataServiceRequest::Get { request: get() },
        Put => DataServiceRequest::Put { request: put() },
        GetOwn => DataServiceRequest::GetOwn { key: key() },
        Keys => DataServiceRequest::Keys {
            request: Keys { bucket: bucket(), prefix: bytes("p"), after: Some(bytes("pa")), limit: 1000 },
        },
        Buckets => DataServiceRequest::Buckets {},
        Locate => DataServiceRequest::Locate { key: key() },
        Layout => DataServiceRequest::Layout {},
        PutFor => DataServiceRequest::PutFor { request: PutWithTtl { put: put(), lifetime: Duration::from_millis(1_500) } },
        GetLasting => DataServiceRequest::GetLasting { request: get() },
        GetOwnLasting => DataServiceRequest::GetOwnLasting { key: key() },
        PutForGood => DataServiceRequest::PutForGood { request: put() },
        PutIf => DataServiceRequest::PutIf { request: PutIf { write: conditional(), lasts: Ttl::Never } },
        PutLasting => DataServiceRequest::PutLasting {
            request: PutLasting { put: put(), ttl: Ttl::Keep, condition: Some(Condition::Unchanged) },
        },
        GetAnnotated => DataServiceRequest::GetAnnotated { request: get() },
    });
    table.heading("data: responses");
    every!(table, DataServiceResponse {
        Get => DataServiceResponse::Get(Ok(got())),
        Put => DataServiceResponse::Put(Ok(written())),
        GetOwn => DataServiceResponse::GetOwn(Ok(absent())),
        Keys => DataServiceResponse::Keys(Ok(KeysPage { keys: vec![bytes("pb"), bytes("pc")], next: Some(bytes("pc")) })),
        Buckets => DataServiceResponse::Buckets(Ok(vec![bucket()])),
        Locate => DataServiceResponse::Locate(Ok(location())),
        Layout => DataServiceResponse::Layout(Ok(layout())),
        PutFor => DataServiceResponse::PutFor(Ok(written())),
        GetLasting => DataServiceResponse::GetLasting(Ok(lasting(got()))),
        GetOwnLasting => DataServiceResponse::GetOwnLasting(Ok(lasting(absent()))),
        PutForGood => DataServiceResponse::PutForGood(Ok(written())),
        PutIf => DataServiceResponse::PutIf(Ok(written())),
        PutLasting => DataServiceResponse::PutLasting(Ok(PutReplyWithExpiry {
            written: written(),
            expiry: Expiry::At(WallTime(1_800_000_000_000)),
        })),
        GetAnnotated => DataServiceResponse::GetAnnotated(Ok(GetReplyWithMetadata {
            got: lasting(got()),
            metadata: vec![metadata()],
        })),
    });
    table.row("Get, failed", &DataServiceResponse::Get(Err(RequestError::Refused(Refusal::Overloaded))));
}

fn get() -> Get {
    Get { key: key(), r: Level::Count(2), pr: Level::Default, wait_for_repair: true }
}

fn lasting(got: GetReply) -> GetReplyWithExpiry {
    let until = got.siblings.iter().map(|_| Some(WallTime(1_780_000_000_000))).collect();
    GetReplyWithExpiry { got, until }
}

fn got() -> GetReply {
    let sibling = LiveSibling { value: bytes("value"), dot: dot(), stamp: Hlc::from_millis(1_700_000_000_000) };
    GetReply {
        siblings: vec![sibling],
        context: Some(bytes("context")),
        deleted: false,
        clock: clock(),
        quorum: Some(quorum()),
        replicas: vec![report()],
    }
}

fn absent() -> GetReply {
    GetReply {
        siblings: Vec::new(),
        context: None,
        deleted: true,
        clock: Clock::default(),
        quorum: None,
        replicas: Vec::new(),
    }
}

pub fn location() -> Location {
    let holds = ReplicaContent::Copy { clock: clock(), siblings: 1 };
    Location {
        token: Token(0x0102_0304_0506_0708),
        preference: layout().preference_list(&key()),
        mode: SiblingMode::LastWriteWins,
        replicas: vec![ReplicaView { node: NodeId(1), alive: true, holds }],
    }
}
