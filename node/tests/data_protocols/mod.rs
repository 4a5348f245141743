//! The data service as clients of an earlier and of a later release see it.

use std::time::Duration;

use serde::de::DeserializeOwned;
use starling_core::condition::Condition;
use starling_core::ids::RequestId;
use starling_core::metadata::Metadata;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_proto::calls::client::{self, Caller};
use starling_proto::calls::not_understood;
use starling_proto::compat::data::{ConditionalPut, DataServiceClient, Get, Keys, Put, PutIf, PutLasting, PutWithTtl};
use starling_proto::data::{Expiry, GetReply, RequestError, Ttl};
use starling_proto::hello::{Class, Hello, PROTOCOLS, ProtocolRange};
use starling_proto::network::dial;
use starling_proto::{CallContext, call_within, compat};
use starling_storage::MemoryDisk;

use crate::{NOON, Started, TIMEOUT, TestCluster, address};

const HOUR: Duration = Duration::from_secs(3600);

/// Starts a cluster of one node, and connects to it with this protocol.
async fn connect<Req, Resp>(protocol: u16) -> (TestCluster, [Started; 1], Caller<Req, Resp>)
where
    Req: 'static,
    Resp: DeserializeOwned + Send + 'static,
{
    let cluster = TestCluster::default();
    let members = [cluster.start(1, &MemoryDisk::default()).await];
    cluster.init(1, &members).await;
    cluster.client().await.bucket("carts").unwrap().put("alice", "figs").await.unwrap();
    let protocols = ProtocolRange { oldest: protocol, newest: protocol };
    let hello = Hello { protocols, ..Hello::of_client(Class::Data, None) };
    let (stream, _) = dial(&cluster.network, &address(1), &hello, TIMEOUT).await.unwrap();
    let (caller, calls) = client::open(stream, Class::Data);
    tokio::spawn(calls);
    (cluster, members, caller)
}

fn call() -> CallContext {
    call_within(TIMEOUT)
}

fn key(key: &'static str) -> ObjectKey {
    ObjectKey::new("carts".parse().unwrap(), key).unwrap()
}

fn get(name: &'static str) -> Get {
    Get { key: key(name), r: Level::Default, pr: Level::Default, wait_for_repair: false }
}

fn put(name: &'static str, metadata: Metadata) -> Put {
    let (value, request, level) =
        (Value::new("nuts".into(), None, metadata), RequestId(rand::random()), Level::Default);
    Put { key: key(name), value, context: None, request, w: level, pw: level, r: level }
}

#[tokio::test]
async fn each_write_of_protocol_1_keeps_its_ttl_and_its_condition() {
    let (_cluster, _members, caller) = connect(compat::PROTOCOL).await;
    let node = DataServiceClient::from(caller);
    let plain = |name| put(name, Metadata::default());
    let if_absent = |name| PutIf {
        write: ConditionalPut { put: plain(name), condition: Condition::Absent },
        lasts: Ttl::For(HOUR),
    };

    assert_eq!(node.put(call(), plain("alice")).await.unwrap().unwrap().siblings, 2);
    node.put_for(call(), PutWithTtl { put: plain("bob"), lifetime: HOUR }).await.unwrap().unwrap();
    node.put_for_good(call(), plain("carol")).await.unwrap().unwrap();
    node.put_if(call(), if_absent("dave")).await.unwrap().unwrap();
    assert!(matches!(node.put_if(call(), if_absent("dave")).await.unwrap(), Err(RequestError::ConditionNotMet(_))));
    let in_an_hour = NOON.after(HOUR);
    for (name, until) in [("bob", Some(in_an_hour)), ("carol", None), ("dave", Some(in_an_hour))] {
        assert_eq!(node.get_lasting(call(), get(name)).await.unwrap().unwrap().until, [until], "{name}");
    }
    let keeping = PutLasting { put: plain("bob"), ttl: Ttl::Keep, condition: None };
    assert_eq!(node.put_lasting(call(), keeping).await.unwrap().unwrap().expiry, Expiry::At(in_an_hour));
}

#[tokio::test]
async fn each_read_of_protocol_1_is_answered_in_its_own_form() {
    let (cluster, _members, caller) = connect(compat::PROTOCOL).await;
    let node = DataServiceClient::from(caller);
    let typed = Metadata::new([("content-type", "text/plain")]).unwrap();
    node.put_for(call(), PutWithTtl { put: put("bob", typed.clone()), lifetime: HOUR }).await.unwrap().unwrap();

    let read = node.get(call(), get("alice")).await.unwrap().unwrap();
    let own = node.get_own(call(), key("alice")).await.unwrap().unwrap();
    assert!(read.siblings[0].value == "figs" && read.context.is_some() && read.quorum.is_some());
    assert_eq!((own.siblings, own.quorum), (read.siblings, None));
    assert_eq!(node.get_own_lasting(call(), key("bob")).await.unwrap().unwrap().until, [Some(NOON.after(HOUR))]);
    assert_eq!(node.get_annotated(call(), get("bob")).await.unwrap().unwrap().metadata, [typed]);
    assert_eq!(node.get_annotated(call(), get("alice")).await.unwrap().unwrap().metadata, []);

    let bucket = key("bob").bucket().clone();
    let keys = Keys { bucket: bucket.clone(), prefix: "".into(), after: Some("alice".into()), limit: 10 };
    assert_eq!(node.keys(call(), keys).await.unwrap().unwrap().keys, ["bob"]);
    assert_eq!(node.buckets(call()).await.unwrap().unwrap(), [bucket]);
    assert_eq!(node.locate(call(), key("bob")).await.unwrap().unwrap().replicas.len(), 1);
    assert_eq!(node.layout(call()).await.unwrap().unwrap(), *cluster.client().await.layout());
}

starling_core::options! {
    struct LaterOptions {
        optional 98 => is_urgent: bool,
        required 99 => is_linearizable: bool,
    }
}

/// The first method of the data service, as a later release may have it.
#[tarpc::service]
trait LaterData {
    async fn get(
        key: (String, String),
        quorums: (Level, Level),
        wait_for_repair: bool,
        options: LaterOptions,
    ) -> Result<GetReply, RequestError>;
}

#[tokio::test]
async fn an_unknown_optional_field_is_skipped_and_an_unknown_required_field_or_bucket_type_is_refused_in_words() {
    let (_cluster, _members, caller) = connect(PROTOCOLS.newest).await;
    let node = LaterDataClient::from(caller);
    let read = async |bucket: &str, options| {
        node.get(call(), (bucket.to_owned(), "alice".to_owned()), (Level::Default, Level::Default), false, options)
            .await
    };

    let required = LaterOptions { is_linearizable: true, ..LaterOptions::default() };
    let refused = read("carts", required).await.unwrap_err();
    assert!(not_understood(&refused).unwrap().contains("it requires option 99"), "{refused}");
    let refused = read("queues\0carts", LaterOptions::default()).await.unwrap_err();
    assert!(not_understood(&refused).unwrap().contains("there is no such bucket type"), "{refused}");
    let optional = LaterOptions { is_urgent: true, ..LaterOptions::default() };
    assert_eq!(read("carts", optional).await.unwrap().unwrap().siblings[0].value, "figs");
}
