//! Sample values that the golden tests of several services share.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use starling_core::clock::{Clock, Dot};
use starling_core::condition::Condition;
use starling_core::coordinate::{Mutation, ObjectLimits, coordinate};
use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::layout::{BucketRules, FirstLayout, Layout, Member};
use starling_core::metadata::Metadata;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::{Object, SiblingMode, Value};
use starling_core::paxos::Ballot;
use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};
use starling_core::report::{Outcome, Repair, ReplicaReport, Role};
use starling_core::token::PartitionCount;
use starling_proto::compat::data::{ConditionalPut, Put, PutReply};

pub fn conditional() -> ConditionalPut {
    ConditionalPut { put: put(), condition: Condition::Absent }
}

pub fn put() -> Put {
    Put {
        key: key(),
        value: Value::live(bytes("value")),
        context: Some(bytes("context")),
        request: RequestId(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10),
        w: Level::All,
        pw: Level::One,
        r: Level::Quorum,
    }
}

pub fn written() -> PutReply {
    PutReply {
        siblings: 1,
        context: Some(bytes("context")),
        repeated: true,
        quorum: quorum(),
        acknowledged: Tally { primaries: 2, fallbacks: 1 },
        replicas: vec![report()],
    }
}

pub fn ballot() -> Ballot {
    Ballot { round: 3, proposer: NodeId(4), nonce: 5 }
}

pub fn layout() -> Layout {
    Layout::first(FirstLayout {
        cluster: ClusterId(9),
        partitions: PartitionCount::try_from(8).unwrap(),
        replicas: ReplicaCount::DEFAULT,
        members: vec![member()],
        buckets: rules(),
    })
    .unwrap()
}

pub fn member() -> Member {
    Member {
        node: NodeId(1),
        directory: DirectoryId(2),
        name: "n1".parse().unwrap(),
        zone: "z1".parse().unwrap(),
        weight: 3,
        address: "n1:7400".to_owned(),
    }
}

pub fn rules() -> BTreeMap<BucketName, BucketRules> {
    let rules = BucketRules { replicas: Some(ReplicaCount::try_from(2).unwrap()), mode: SiblingMode::LastWriteWins };
    [(bucket(), rules)].into()
}

/// An object with a sibling, and with the trace of the one it superseded.
pub fn object() -> Object {
    let minter = DotGenerator { directory: DirectoryId(2), run: 1, trusted: TrustedCounters::OfThisRun };
    let limits = ObjectLimits { siblings: 9, bytes: 99 };
    let (mut object, mut mark) = (Object::default(), None);
    for (request, value) in [(1, Value::live(bytes("old"))), (2, Value::live(bytes("value")))] {
        let write = Mutation {
            value,
            seen: object.seen(),
            request: RequestId(request),
            condition: None,
            kind: ValueKind::Siblings,
            wall: Hlc::from_millis(1_700_000_000_000),
            typed: None,
            exceeds_limits: false,
            is_retry: false,
            remembered_since: None,
            receipt_only: false,
            fresh_birth: Birth(3),
        };
        coordinate(&mut object, &mut mark, write, &minter, &limits).unwrap();
    }
    object
}

pub fn clock() -> Clock {
    object().clock().clone()
}

pub fn dot() -> Dot {
    object().siblings().first().unwrap().dot
}

pub fn report() -> ReplicaReport {
    ReplicaReport {
        node: NodeId(1),
        role: fallback(),
        hedge: true,
        outcome: Outcome::Found { siblings: 2 },
        took: Duration::new(1, 500),
        repair: Repair::Sent,
    }
}

pub fn fallback() -> Role {
    Role::Fallback { stands_in_for: NodeId(7) }
}

pub fn quorum() -> Quorum {
    Quorum::of_write(Level::Count(2), Level::Count(1), ReplicaCount::DEFAULT).unwrap()
}

pub fn key() -> ObjectKey {
    ObjectKey::new(bucket(), "key").unwrap()
}

pub fn bucket() -> BucketName {
    "carts".parse().unwrap()
}

pub fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

pub fn text() -> String {
    "why".to_owned()
}

pub fn metadata() -> Metadata {
    Metadata::new([("content-type", "text/plain"), ("meta-a", "b")]).unwrap()
}
