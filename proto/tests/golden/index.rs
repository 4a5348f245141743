//! The messages of secondary indexes. Their lines are in `data.golden` and `peer.golden`.

use std::ops::Bound;

use starling_core::index::{BucketIndexes, Definition, EntryPage, IndexId, Scalar, Source, TermRange};
use starling_core::options::NoOptions;
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_proto::index::*;
use starling_proto::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};

use crate::examples::{bucket, bytes};
use crate::table::{Table, every};

pub fn query() -> QueryRequest {
    let range = TermRange {
        equal: vec![7.into()],
        prefix: Some("p".into()),
        from: Some("pa".into()),
        to: Bound::Included("pz".into()),
        ..TermRange::default()
    };
    QueryRequest { limit: 7, ..QueryRequest::new(bucket(), definition().name, range) }
}

pub fn page() -> QueryPage {
    QueryPage { terms: vec![vec![Scalar::Null, "pb".into()]], ..QueryPage::default() }
}

pub fn request() -> IndexRequest {
    IndexRequest::new(bucket(), IndexCommand::List)
}

pub fn reply() -> IndexReply {
    let builds = vec![("n1".parse().unwrap(), Some(progress()))];
    let status = IndexStatus { definition: definition(), is_ready: false, builds, options: NoOptions {} };
    IndexReply { has_changed: true, indexes: vec![status], options: NoOptions {} }
}

pub fn peer_calls() -> [(Request, Response); 3] {
    let (span, index) = (query().range.span(&definition().source).unwrap(), definition().id);
    let read = ReadIndex { epoch: Epoch(3), bucket: bucket(), index, partition: Some(Partition(4)), span, limit: 7 };
    let catalog = ReadCatalog { known: Some(6), after: Some(bucket()) };
    [
        (Request::ReadIndex { request: read.into() }, Response::ReadIndex(Ok(NodeEntries::Building).into())),
        (
            Request::LearnIndexes { request: (bucket(), indexes()).into() },
            Response::LearnIndexes(Ok([(index, progress())].into()).into()),
        ),
        (
            Request::ReadCatalog { request: catalog.into() },
            Response::ReadCatalog(Ok(vec![(bucket(), indexes())]).into()),
        ),
    ]
}

pub fn retained_call() -> (Request, Response) {
    let entry = (definition().id, bytes("entry"));
    let read = ReadRetained { epoch: Epoch(3), partition: Partition(4), after: Some(entry.clone()) };
    let page = RetainedPage { entries: vec![entry], next: None, built: [definition().id].into() };
    (Request::ReadRetained { request: read.into() }, Response::ReadRetained(Ok(page).into()))
}

pub fn add_enums(table: &mut Table) {
    table.heading("indexes");
    let page = || EntryPage { entries: vec![bytes("e")], has_more: true };
    every!(table, IndexCommand {
        List => IndexCommand::List,
        Create => IndexCommand::Create(definition().name, Source::Riak),
        Drop => IndexCommand::Drop(definition().name),
    });
    every!(table, NodeEntries {
        Complete => NodeEntries::Complete(page()),
        Partial => NodeEntries::Partial(page()),
        Building => NodeEntries::Building,
        Unknown => NodeEntries::Unknown(indexes()),
    });
}

fn definition() -> Definition {
    Definition { name: "i".parse().unwrap(), id: IndexId(5), source: Source::of_fields(["a", "b.c"]).unwrap() }
}

fn indexes() -> BucketIndexes {
    BucketIndexes { revision: 2, definitions: vec![definition()] }
}

fn progress() -> BuildProgress {
    BuildProgress { percent: 40, records: 9, problem: Some("full".into()) }
}
