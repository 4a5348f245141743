//! The data service of protocol 2. Its lines are in `data.golden`.

use std::time::Duration;

use starling_core::condition::Condition;
use starling_core::datatype::{FieldType, Update, UpdateAttempt};
use starling_core::hlc::Hlc;
use starling_core::ids::RequestId;
use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::options::NoOptions;
use starling_core::quorum::Level;
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use starling_proto::data::{
    BucketsRequest, DataServiceRequest, DataServiceResponse, Effect, Expiry, GetOptions, GetReply, GetReplyOptions,
    GetRequest, KeysPage, KeysRequest, ListOptions, ListingOptions, LocateRequest, OtherError, PutOptions, PutReply,
    PutReplyOptions, PutRequest, RequestError, SiblingView, Ttl, WithOptions,
};
use starling_proto::feed::{FeedEvent, FeedPage, FeedRequest, FeedStart};
use starling_proto::index::QueryOptions;
use starling_proto::range::RangeOptions;
use starling_proto::range::RangePage;
use starling_proto::scan::ScanOptions;
use starling_proto::scan::{ScanContents, ScanEntry, ScanPage, ScanPosition, ScanRequest};
use starling_proto::table::DynamodbRequest;
use starling_proto::transaction::TransactOutcome;

use crate::data::location;
use crate::examples::{bucket, bytes, clock, dot, key, layout, metadata, put, quorum, report, text, written};
use crate::table::{Table, every};

const LATER: WallTime = WallTime(1_800_000_000_000);

#[test]
fn the_data_service_has_not_changed() {
    let mut table = Table::default();
    add_requests(&mut table);
    add_responses(&mut table);
    add_feed_enums(&mut table);
    add_data_types(&mut table);
    crate::range::add_enums(&mut table);
    crate::index::add_enums(&mut table);
    crate::transaction::add_data_enums(&mut table);
    table.compare("data.golden");
}

fn add_requests(table: &mut Table) {
    table.heading("data: requests");
    every!(table, DataServiceRequest {
        Get => DataServiceRequest::Get {
            request: GetRequest { r: Level::Count(2), wait_for_repair: true, ..GetRequest::new(key()) },
        },
        Put => DataServiceRequest::Put { request: put().upgrade(Ttl::For(Duration::from_millis(1_500)), None) },
        Keys => DataServiceRequest::Keys {
            request: KeysRequest { prefix: bytes("p"), after: Some(bytes("pa")), ..KeysRequest::new(bucket()) },
        },
        Buckets => DataServiceRequest::Buckets { request: BucketsRequest::default() },
        Locate => DataServiceRequest::Locate { request: LocateRequest::new(key()) },
        Layout => DataServiceRequest::Layout { options: NoOptions {} },
        GetMany => DataServiceRequest::GetMany { request: vec![GetRequest::new(key())].into() },
        PutMany => DataServiceRequest::PutMany { request: vec![put().upgrade(Ttl::Never, None)].into() },
        Scan => DataServiceRequest::Scan { request: ScanRequest::new(bucket()) },
        Feed => DataServiceRequest::Feed { request: FeedRequest::new(bucket()) },
        Range => DataServiceRequest::Range { request: crate::range::request() },
        Query => DataServiceRequest::Query { request: crate::index::query() },
        Indexes => DataServiceRequest::Indexes { request: crate::index::request() },
        Transact => DataServiceRequest::Transact { request: crate::transaction::request() },
        Snapshot => DataServiceRequest::Snapshot { request: crate::transaction::snapshot() },
        Dynamodb => DataServiceRequest::Dynamodb { request: list_tables() },
        Feeds => DataServiceRequest::Feeds { request: crate::backup::feeds() },
    });
    table.heading("data: options");
    table.row("own_copy", &DataServiceRequest::Get { request: GetRequest::of_own_copy(key()) });
    let mut request = put().upgrade(Ttl::Keep, Some(Condition::Unchanged));
    request.options.read_expiry = Some(LATER);
    table.row("read_expiry", &DataServiceRequest::Put { request });
    let contents = ScanContents { values: true, clocks: false, tombstones: true };
    let (prefix, from, last) = (bytes("p"), position(), Some(Partition(5)));
    let request = ScanRequest { prefix, from, last, limit: 7, contents, ..ScanRequest::new(bucket()) };
    table.row("scan with values", &DataServiceRequest::Scan { request });
    let request = FeedRequest {
        prefix: bytes("p"),
        first: Partition(3),
        last: Some(Partition(5)),
        from: FeedStart::After("cursor".to_owned()),
        limit: 7,
        wait: Duration::from_millis(1_500),
        ..FeedRequest::new(bucket())
    };
    table.row("feed after a cursor", &DataServiceRequest::Feed { request });
    table.row("update", &DataServiceRequest::Put { request: update() });
}

fn add_responses(table: &mut Table) {
    let page = KeysPage { keys: vec![bytes("pb"), bytes("pc")], next: Some(bytes("pc")) };
    table.heading("data: responses");
    every!(table, DataServiceResponse {
        Get => DataServiceResponse::Get(Ok(found())),
        Put => DataServiceResponse::Put(Ok(PutReply { expiry: Expiry::At(LATER), ..written().into() })),
        Keys => DataServiceResponse::Keys(Ok(WithOptions::from(page))),
        Buckets => DataServiceResponse::Buckets(Ok(WithOptions::from(vec![bucket()]))),
        Locate => DataServiceResponse::Locate(Ok(WithOptions::from(location()))),
        Layout => DataServiceResponse::Layout(Ok(WithOptions::from(layout()))),
        GetMany => DataServiceResponse::GetMany(Ok(vec![Ok(found()), Err(RequestError::Invalid(text()))].into())),
        PutMany => DataServiceResponse::PutMany(Ok(vec![Ok(written().into())].into())),
        Scan => DataServiceResponse::Scan(Ok(scanned())),
        Feed => DataServiceResponse::Feed(Ok(FeedPage {
            events: vec![FeedEvent::Change(entry()), FeedEvent::Scanned],
            cursor: "cursor".to_owned(),
            is_caught_up: true,
            options: ListingOptions::default(),
        })),
        Range => DataServiceResponse::Range(Ok(RangePage {
            entries: vec![entry()],
            count: 1,
            next: Some(bytes("g/k")),
            options: Default::default(),
        })),
        Query => DataServiceResponse::Query(Ok(crate::index::page())),
        Indexes => DataServiceResponse::Indexes(Ok(crate::index::reply())),
        Transact => DataServiceResponse::Transact(Ok(TransactOutcome::Committed { repeated: false }.into())),
        Snapshot => DataServiceResponse::Snapshot(Ok(vec![found()].into())),
        Dynamodb => DataServiceResponse::Dynamodb(Ok(bytes("{}").into())),
        Feeds => DataServiceResponse::Feeds(Ok(crate::backup::pages().into())),
    });
    let other =
        OtherError { kind: "kind".into(), message: text(), effect: Effect::TryElsewhere, options: NoOptions {} };
    table.row("Get, failed", &DataServiceResponse::Get(Err(RequestError::Other(Box::new(other)))));
    let options = ListingOptions { may_be_incomplete: true };
    table.row("Buckets, incomplete", &DataServiceResponse::Buckets(Ok(WithOptions { body: vec![bucket()], options })));
    table.heading("options for restores");
    table.row("is_retry", &PutOptions { is_retry: true, ..PutOptions::default() });
    table.row("receipt_only", &PutOptions { receipt_only: true, ..PutOptions::default() });
    table.row("exceeds_limits", &PutOptions { exceeds_limits: true, ..PutOptions::default() });
    table.row("adds_up_puts", &GetReplyOptions { adds_up_puts: true });
    table.heading("options for primary quorums");
    table.row("keeps_receipt", &PutOptions { keeps_receipt: true, ..PutOptions::default() });
    table.row("is_own_id", &PutOptions { is_own_id: true, ..PutOptions::default() });
    table.row("ListOptions", &ListOptions { allow_incomplete: true });
    table.row("QueryOptions", &QueryOptions { allow_incomplete: true, ..QueryOptions::default() });
    table.row("failover of a get", &GetOptions { is_failover: true, ..GetOptions::default() });
    table.row("failover of a put", &PutOptions { is_failover: true, ..PutOptions::default() });
    table.row("failover of a range", &RangeOptions { is_failover: true, ..RangeOptions::default() });
    table.row("failover of a query", &QueryOptions { is_failover: true, ..QueryOptions::default() });
    table.row("ScanOptions, incomplete", &ScanOptions { allow_incomplete: true, ..ScanOptions::default() });
    table.row("ScanOptions, repair", &ScanOptions { wait_for_repair: true, ..ScanOptions::default() });
    table.row("RangeOptions, incomplete", &RangeOptions { allow_incomplete: true, ..RangeOptions::default() });
    table.heading("options for TTLs");
    table.row("extends_ttl", &PutOptions { extends_ttl: true, ..PutOptions::default() });
    table.row("ttl_ignored", &PutReplyOptions { ttl_ignored: true, ..PutReplyOptions::default() });
    table.heading("Effect");
    every!(table, Effect {
        NothingDone => Effect::NothingDone,
        TryElsewhere => Effect::TryElsewhere,
        OutcomeUnknown => Effect::OutcomeUnknown,
    });
}

fn add_feed_enums(table: &mut Table) {
    table.heading("FeedStart");
    every!(table, FeedStart {
        Now => FeedStart::Now,
        Start => FeedStart::Start,
        After => FeedStart::After("cursor".to_owned()),
    });
    table.heading("FeedEvent");
    every!(table, FeedEvent {
        Reset => FeedEvent::Reset,
        Change => FeedEvent::Change(ScanEntry { key: bytes("pb"), deleted: true, ..ScanEntry::default() }),
        Scanned => FeedEvent::Scanned,
    });
}

fn add_data_types(table: &mut Table) {
    table.heading("data types");
    let mut reply = PutReply::from(written());
    reply.options.updated = Some(bytes(r#"{"figs_counter":2}"#));
    table.row("updated", &DataServiceResponse::Put(Ok(reply)));
    for bucket_type in BucketType::ALL {
        table.row(bucket_type.as_str(), &(*bucket_type, bucket().with_type(*bucket_type)));
    }
    FieldType::ALL.iter().for_each(|field_type| table.row(field_type.as_str(), field_type));
    table.heading("UpdateAttempt");
    every!(table, UpdateAttempt {
        Apply => UpdateAttempt::Apply,
        Confirm => UpdateAttempt::Confirm,
    });
}

fn list_tables() -> DynamodbRequest {
    let (operation, body) = ("ListTables".to_owned(), bytes("{}"));
    DynamodbRequest { operation, body, invocation: RequestId(9), is_retry: true, options: NoOptions {} }
}

fn update() -> PutRequest {
    let mut update = Update::default();
    update.increment("figs", -2);
    update.enable("gift");
    update.assign("coupon", "X");
    update.add_element("tags", "a");
    update.remove_element("tags", "b");
    update.remove_field("milk", FieldType::Counter);
    let key = ObjectKey::new(bucket().with_type(BucketType::Maps), "alice").unwrap();
    let mut put = PutRequest::new(key, Value::live(update.encode()), RequestId(7));
    put.options.update = Some(UpdateAttempt::Apply);
    put
}

fn position() -> ScanPosition {
    ScanPosition { partition: Partition(3), key: bytes("pd") }
}

fn scanned() -> ScanPage {
    ScanPage { entries: vec![entry()], next: Some(position()), options: ListingOptions::default() }
}

fn entry() -> ScanEntry {
    let GetReply { siblings, context, clock, .. } = found();
    ScanEntry { key: bytes("pb"), siblings, context, clock: Some(clock), ..ScanEntry::default() }
}

fn found() -> GetReply {
    let sibling = SiblingView {
        value: bytes("value"),
        dot: dot(),
        stamp: Hlc::from_millis(1_700_000_000_000),
        expires: Some(LATER),
        metadata: metadata(),
        options: NoOptions {},
    };
    GetReply {
        siblings: vec![sibling],
        context: Some(bytes("context")),
        clock: clock(),
        quorum: Some(quorum()),
        replicas: vec![report()],
        ..GetReply::default()
    }
}
