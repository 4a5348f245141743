//! The peer service of protocol 1.

use starling_core::get::ReplicaState;
use starling_core::ids::DirectoryId;
use starling_core::layout::LayoutVersion;
use starling_core::report::Role;
use starling_core::ring::{Epoch, LogDecree};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{GcFence, Round, RoundId};
use starling_core::transition::Progress;
use starling_core::tree::{Answer, Branch, Fingerprint, Position, ReplicationClass, Sum};
use starling_proto::compat::peer::{PeerServiceRequest, PeerServiceResponse};
use starling_proto::peer::{
    Accept, BranchSum, Compare, Fetch, Fetched, GcStep, List, ListReply, Offer, OfferReply, PeerError, Prepare,
    PullPage, PulledPage, Store,
};

use crate::examples::{ballot, bucket, bytes, clock, conditional, fallback, key, object, put, written};
use crate::table::{Table, every};

pub fn add_rows(table: &mut Table) {
    let epoch = Epoch(1);
    table.heading("peer: requests");
    every!(table, PeerServiceRequest {
        Read => PeerServiceRequest::Read { epoch, key: key() },
        Store => PeerServiceRequest::Store { epoch, key: key(), object: object(), role: fallback() },
        Forward => PeerServiceRequest::Forward { request: put() },
        Offer => PeerServiceRequest::Offer { request: Offer { epoch, hints: vec![(key(), clock())] } },
        List => PeerServiceRequest::List { request: list() },
        Buckets => PeerServiceRequest::Buckets { epoch },
        Clock => PeerServiceRequest::Clock {},
        Prepare => PeerServiceRequest::Prepare { request: Prepare { epoch, ballot: ballot() } },
        Accept => PeerServiceRequest::Accept { request: Accept { epoch, ballot: ballot(), decree: decree() } },
        Progress => PeerServiceRequest::Progress {},
        Pull => PeerServiceRequest::Pull {
            request: PullPage { epoch, partition: Partition(300), after: Some(key()), bytes: 1000 },
        },
        Compare => PeerServiceRequest::Compare {
            request: Compare {
                epoch,
                branches: vec![BranchSum { branch: branch(), least: ReplicationClass(2), sum: sum() }],
            },
        },
        Fetch => PeerServiceRequest::Fetch { request: Fetch { epoch, keys: vec![key()], bytes: 1000 } },
        StoreRead => PeerServiceRequest::StoreRead {
            request: Store { epoch, key: key(), object: object(), role: Role::Primary, gc_fence: GcFence(3) },
        },
        RoundsOver => PeerServiceRequest::RoundsOver { epoch },
        Reap => PeerServiceRequest::Reap { request: GcStep::Ask(round()) },
        ForwardIf => PeerServiceRequest::ForwardIf { request: conditional() },
        ReadDigest => PeerServiceRequest::ReadDigest { epoch, key: key() },
    });
    table.heading("peer: responses");
    every!(table, PeerServiceResponse {
        Read => PeerServiceResponse::Read(Ok((ReplicaState::Complete, Some(object())))),
        Store => PeerServiceResponse::Store(Ok(())),
        Forward => PeerServiceResponse::Forward(Ok(written())),
        Offer => PeerServiceResponse::Offer(Ok(OfferReply { wanted: vec![true, false] })),
        List => PeerServiceResponse::List(Ok(ListReply { keys: vec![(bytes("pb"), object().outline())], more: true })),
        Buckets => PeerServiceResponse::Buckets(Ok(vec![bucket()])),
        Clock => PeerServiceResponse::Clock(1_700_000_000_000),
        Prepare => PeerServiceResponse::Prepare(Ok(Some((ballot(), decree())))),
        Accept => PeerServiceResponse::Accept(Ok(())),
        Progress => PeerServiceResponse::Progress(Ok(progress())),
        Pull => PeerServiceResponse::Pull(Ok(PulledPage { objects: bytes("page"), checksum: 7, next: Some(key()) })),
        Compare => PeerServiceResponse::Compare(Ok(vec![
            Answer::Same,
            Answer::Below(vec![sum()]),
            Answer::Keys([(key(), Fingerprint(9))].into()),
        ])),
        Fetch => PeerServiceResponse::Fetch(Ok(Fetched { objects: bytes("objects"), checksum: 7, looked_at: 2 })),
        StoreRead => PeerServiceResponse::StoreRead(Ok(())),
        RoundsOver => PeerServiceResponse::RoundsOver(Ok([(Partition(300), GcFence(3))].into())),
        Reap => PeerServiceResponse::Reap(Ok([key()].into())),
        ForwardIf => PeerServiceResponse::ForwardIf(Ok(written())),
        ReadDigest => PeerServiceResponse::ReadDigest(Ok((ReplicaState::Complete, Some(object().clock().clone())))),
    });
    let (id, keys) = (round().id, std::collections::BTreeSet::from([key()]));
    table.heading("Reap");
    every!(table, GcStep {
        Ask => GcStep::Ask(round()),
        Mark => GcStep::Mark { id, keys: keys.clone() },
        End => GcStep::End { id, keys },
    });
    table.row("Read, failed", &PeerServiceResponse::Read(Err(PeerError::Unknown)));
}

fn list() -> List {
    List {
        epoch: Epoch(1),
        bucket: bucket(),
        partitions: vec![Partition(3), Partition(300)],
        prefix: bytes("p"),
        after: None,
        limit: 100,
    }
}

fn round() -> Round {
    let id = RoundId { epoch: Epoch(2), partition: Partition(300), number: 4 };
    Round { id, tombstones: [(key(), object())].into() }
}

fn decree() -> LogDecree {
    LogDecree::Switch(LayoutVersion(2))
}

fn progress() -> Progress {
    Progress { directory: DirectoryId(1), adopted: Epoch(2), copied: Some(LayoutVersion(3)) }
}

fn branch() -> Branch {
    Branch::around(Partition(300), 2, Position(0xabcd_0000_0000_0000))
}

fn sum() -> Sum {
    Sum { keys: 3, hash: 0x0102_0304 << 96 }
}
