//! The messages of secondary indexes. Their lines are in `data.golden` and `peer.golden`.

use std::ops::Bound;

use starling_core::index::{BucketIndexes, Definition, EntryPage, IndexId, Scalar, Source, TermRange};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::options::NoOptions;
use starling_core::ring::Epoch;
use starling_core::strict::Recollection;
use starling_core::table_fence::TableCopy;
use starling_core::token::Partition;
use starling_proto::index::*;
use starling_proto::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};
use starling_proto::strict::Recall;
use starling_proto::table::{LearnTable, LearnedTable};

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

pub fn table_calls() -> [(Request, Response); 4] {
    let name = || "pets".parse::<BucketName>().expect("the name is valid").with_type(BucketType::Tables);
    let copy = || TableCopy { revision: 5, live: Some(6), closed: None, purged: vec![7], entry: bytes("entry") };
    let read = ReadCatalog { known: Some(9), after: Some(name()) };
    let learn = LearnTable { epoch: Epoch(3), name: name(), copy: copy() };
    let learned = LearnedTable { counts_for_barrier: true, emptied: vec![7] };
    let recall =
        Recall { epoch: Epoch(3), key: ObjectKey::new(name(), "k").expect("the key is short"), hashes: vec![1, 2, 3] };
    let recalled = vec![Recollection::Seen, Recollection::NeverSeen, Recollection::CannotTell];
    [
        (Request::ReadTables { request: read.into() }, Response::ReadTables(Ok(vec![(name(), copy())]).into())),
        (Request::LearnTable { request: learn.into() }, Response::LearnTable(Ok(learned).into())),
        (Request::HasNoItemCommits { request: Epoch(3).into() }, Response::HasNoItemCommits(Ok(true).into())),
        (Request::Recall { request: recall.into() }, Response::Recall(Ok(recalled).into())),
    ]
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
    table.row("unindexed", &NodeEntriesOptions { unindexed: page() });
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
