//! The peer service of protocol 2. Its lines are in `peer.golden`.
//!
//! Most bodies are those of protocol 1, so the examples are taken from `wire.golden`.

use std::future::ready;
use std::time::Duration;

use serde::de::DeserializeOwned;
use starling_core::codec;
use starling_core::feed::{LogGap, LogItem, LogPage, LogPosition, Selection};
use starling_core::get::ReplicaState;
use starling_core::ids::DirectoryId;
use starling_core::ring::Epoch;
use starling_core::settings::{Changes, Settings};
use starling_core::token::Partition;
use starling_core::tombstone_gc::RoundId;
use starling_core::wall::WallTime;
use starling_proto::calls::server::serve;
use starling_proto::compat::peer::{PeerServiceRequest as OldRequest, PeerServiceResponse as OldResponse};
use starling_proto::connection::ReceiveBudget;
use starling_proto::data::{Ttl, WithOptions};
use starling_proto::feed::{LogEnd, LogEndReply, ReadLog};
use starling_proto::hello::Class;
use starling_proto::peer::{
    Content, PeerError, PeerServiceRequest as Request, PeerServiceResponse as Response, Read, ReadReply, Store,
};
use starling_proto::{call_within, compat};
use tarpc::client::stub::Stub as _;

use crate::examples::{bucket, bytes, clock, conditional, key, object, put, written};
use crate::region;
use crate::strict;
use crate::table::{Table, every, example};

/// Each call, in the order of its method, under the name of the method that carries it in protocol 1.
fn calls() -> Vec<(&'static str, Request, Response)> {
    macro_rules! same_bodies {
        ($method:ident, $old:literal) => {
            ($old, Request::$method { request: body("requests", $old) }, Response::$method(body("responses", $old)))
        };
    }
    let read = |name, digest_only| {
        let reply = ReadReply { state: ReplicaState::Complete, content: Some(Content::of(object(), digest_only)) };
        let request = Read { epoch: Epoch(1), key: key(), digest_only }.into();
        (name, Request::Read { request }, Response::Read(Ok(reply).into()))
    };
    let forward = |name, put: compat::data::Put, condition| {
        let request = put.upgrade(Ttl::Never, condition).into();
        (name, Request::Forward { request }, Response::Forward(Ok(written().into()).into()))
    };
    vec![
        read("Read", false),
        same_bodies!(Store, "StoreRead"),
        forward("Forward", put(), None),
        same_bodies!(Offer, "Offer"),
        same_bodies!(List, "List"),
        same_bodies!(Buckets, "Buckets"),
        same_bodies!(Clock, "Clock"),
        same_bodies!(Prepare, "Prepare"),
        same_bodies!(Accept, "Accept"),
        same_bodies!(Progress, "Progress"),
        same_bodies!(Pull, "Pull"),
        same_bodies!(Compare, "Compare"),
        same_bodies!(Fetch, "Fetch"),
        same_bodies!(GcFences, "RoundsOver"),
        same_bodies!(GcStep, "Reap"),
        read("ReadDigest", true),
        forward("ForwardIf", conditional().put, Some(conditional().condition)),
    ]
}

/// Protocol 1 lacks the bulk calls.
fn bulk_calls() -> Vec<(&'static str, Request, Response)> {
    let read = Read { epoch: Epoch(1), key: key(), digest_only: true };
    let reply = ReadReply { state: ReplicaState::Complete, content: Some(Content::of(object(), true)) };
    let store: WithOptions<Store> = body("requests", "StoreRead");
    let stored = vec![Ok(()), Err(PeerError::Unknown)];
    let forward = put().upgrade(Ttl::Never, None);
    vec![
        ("ReadMany", Request::ReadMany { request: vec![read].into() }, Response::ReadMany(Ok(vec![Ok(reply)]).into())),
        ("StoreMany", Request::StoreMany { request: vec![store.body].into() }, Response::StoreMany(Ok(stored).into())),
        (
            "ForwardMany",
            Request::ForwardMany { request: vec![forward].into() },
            Response::ForwardMany(Ok(vec![Ok(written().into())]).into()),
        ),
    ]
}

/// Protocol 1 lacks the calls about the change log too.
fn feed_calls() -> Vec<(&'static str, Request, Response)> {
    let (mut settings, on) = (Settings::default(), Changes::from([("feed".to_owned(), Some("on".to_owned()))]));
    settings.apply(&bucket(), &on, WallTime(5), DirectoryId(2)).unwrap();
    let ask = LogEnd { epoch: Epoch(1), settings: settings.clone(), bucket: Some(bucket()) };
    let end = LogEndReply { end: position(9), settings };
    let selection = Selection { bucket: bucket(), prefix: bytes("k"), first: Partition(3), last: Partition(5) };
    // No log of a new cluster has this position, so a node answers `await_log` at once, as the test of permissions needs.
    let read = ReadLog { epoch: Epoch(1), selection, from: position(6), limit: 7 };
    let items = vec![(position(8), LogItem::Changed { key: key(), clock: clock(), author: None })];
    let page = LogPage { items, next: position(9), is_last: true, age: Duration::from_millis(1_500) };
    vec![
        ("LogEnd", Request::LogEnd { request: ask.into() }, Response::LogEnd(Ok(end).into())),
        ("ReadLog", Request::ReadLog { request: read.clone().into() }, Response::ReadLog(Ok(Ok(page)).into())),
        ("AwaitLog", Request::AwaitLog { request: read.into() }, Response::AwaitLog(Ok(()).into())),
    ]
}

fn add_feed_enums(table: &mut Table) {
    table.heading("LogItem");
    every!(table, LogItem {
        Changed => LogItem::Changed { key: key(), clock: clock(), author: None },
        Copied => LogItem::Copied { partition: Partition(3), source: DirectoryId(2), up_to: position(9) },
    });
    table.heading("LogGap");
    every!(table, LogGap {
        Trimmed => LogGap::Trimmed,
        NotLogged => LogGap::NotLogged,
        RolledBack => LogGap::RolledBack,
    });
}

fn position(number: u64) -> LogPosition {
    LogPosition { run: 4, number }
}

#[test]
fn the_peer_service_has_not_changed() {
    let (calls, bulk, feed, mut table) = (calls(), bulk_calls(), feed_calls(), Table::default());
    let (methods, variants) = calls.split_at(calls.len() - 2);
    let (of_strict_keys, of_regions) = (strict::calls(), region::peer_calls());
    let round = RoundId { epoch: Epoch(1), partition: Partition(3), number: 4 };
    let of_gc =
        [("AbandonRound", Request::AbandonRound { request: round.into() }, Response::AbandonRound(Ok(true).into()))];
    let of_rollbacks = crate::rollback::peer_calls();
    let methods: Vec<_> =
        [methods, &bulk, &feed, &of_strict_keys, &of_regions, &of_gc, &of_rollbacks].into_iter().flatten().collect();
    let variants: Vec<_> = variants.iter().collect();
    for (heading, calls) in [("peer", &methods), ("peer, with a digest or a condition", &variants)] {
        table.heading(&format!("{heading}: requests"));
        calls.iter().for_each(|(_, request, _)| table.row(method_of(request), request));
        table.heading(&format!("{heading}: responses"));
        calls.iter().for_each(|(_, request, response)| table.row(method_of(request), response));
    }
    add_feed_enums(&mut table);
    strict::add_commands(&mut table);
    strict::add_answers(&mut table);
    region::add_peer_parts(&mut table);
    table.compare("peer.golden");
    let beyond = codec::decode::<Request>(&[u8::try_from(methods.len()).unwrap()], 1, "a request").unwrap_err();
    assert!(beyond.reason().to_string().contains("variant index"), "a method has no example: {beyond:?}");
}

#[tokio::test]
async fn each_call_reaches_a_node_of_the_previous_release_with_the_bytes_of_that_release() {
    for (old, request, response) in calls() {
        let (near, far) = tokio::io::duplex(1 << 16);
        let (stub, connection) = compat::peer::PeerStub::spawn(near, Class::Peer, compat::PROTOCOL);
        let (budget, mut received) = (ReceiveBudget::new(1 << 20), Vec::new());
        let node = serve(far, Class::Peer, &budget, |_, request: OldRequest| {
            received = codec::encode(&request);
            ready(Ok(decode::<OldResponse>(&row("responses", old))))
        });
        let answer = tokio::select! {
            answer = stub.call(call_within(Duration::from_secs(60)), request) => answer.unwrap(),
            () = node => panic!("{old}: the node has closed the connection"),
            () = connection => panic!("{old}: the stub has closed the connection"),
        };
        assert_eq!((received, codec::encode(&answer)), (row("requests", old), codec::encode(&response)), "{old}");
    }
}

fn method_of(request: &Request) -> &str {
    tarpc::RequestName::name(request).trim_start_matches("PeerService.")
}

fn row(direction: &str, method: &str) -> Vec<u8> {
    example(include_str!("../wire.golden"), &format!("[peer: {direction}] {method}"))
}

/// The body of a message of protocol 1, without options. The body follows the number of the method.
fn body<T: DeserializeOwned>(direction: &str, method: &str) -> WithOptions<T> {
    decode::<T>(&row(direction, method)[1..]).into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    codec::decode(bytes, bytes.len(), "an example").unwrap()
}
