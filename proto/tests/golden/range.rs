//! The messages of range reads. Their lines are in `data.golden` and `peer.golden`.

use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_core::range::{Detail, Direction, GroupRange, Omit, RangeRecord, ReplicaPage, Stretch};
use starling_core::ring::Epoch;
use starling_core::token::RingPosition;
use starling_core::tree::Fingerprint;
use starling_proto::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};
use starling_proto::range::{
    RangeContents, RangeOptions, RangePageOptions, RangeRequest, ReadRange, ReadRangeOptions, ReplicaPageOptions,
};

use crate::examples::{bucket, bytes};
use crate::table::{Table, every};

pub fn request() -> RangeRequest {
    let range = GroupRange {
        group: bytes("g"),
        prefix: bytes("p"),
        from: bytes("pa"),
        to: Some(bytes("pz")),
        direction: Direction::Descending,
        after: Some(bytes("g/pk")),
    };
    RangeRequest { limit: 7, r: Level::All, ..RangeRequest::new(bucket().with_type(BucketType::Ordered), range) }
}

pub fn peer_call() -> (Request, Response) {
    let (group, span) = request().range.resolve(&request().bucket).unwrap();
    let read = ReadRange { epoch: Epoch(3), group, span, limit: 7, detail: Detail::Object };
    let record =
        RangeRecord { key: bytes("g/pb"), fingerprint: Fingerprint(5), object: Some(Object::default()), held: None };
    let page = ReplicaPage { records: [record].into(), has_more: true };
    (Request::ReadRange { request: read.into() }, Response::ReadRange(Ok(page).into()))
}

pub fn add_enums(table: &mut Table) {
    table.heading("ranges");
    every!(table, Direction { Ascending => Direction::Ascending, Descending => Direction::Descending });
    every!(table, Detail { Nothing => Detail::Nothing, Outline => Detail::Outline, Object => Detail::Object });
    every!(table, RangeContents {
        Count => RangeContents::Count,
        Entries => RangeContents::Entries { values: false, contexts: true },
    });
    table.heading("options of ranges");
    table.row("RangeOptions", &RangeOptions { complete: true, ..RangeOptions::default() });
    table.row("RangePageOptions", &RangePageOptions { may_be_incomplete: Some(true) });
    table.row("ReadRangeOptions", &ReadRangeOptions { omit: Omit::Tombstones });
    table.row(
        "ReplicaPageOptions",
        &ReplicaPageOptions { omitted: [Stretch { position: 1, count: 2, hash: 3 }].into() },
    );
    every!(table, Omit {
        Nothing => Omit::Nothing,
        Tombstones => Omit::Tombstones,
        ChosenTombstones => Omit::ChosenTombstones { voters: 2 },
    });
    table.heading("ordered keys with their positions on the ring");
    for bucket_type in [BucketType::Ordered, BucketType::OrderedStrict] {
        let key = ObjectKey::new(bucket().with_type(bucket_type), "g/k").unwrap();
        table.row(bucket_type.as_str(), &(key.clone(), RingPosition::of(&key).0));
    }
}
