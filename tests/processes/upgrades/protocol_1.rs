//! The clients of 227e1fb and 5c3b54d, without their binaries: today's client speaks their protocol, which golden files pin.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use starling_client::{Client, ErrorKind, Metadata};
use starling_proto::hello::{Hello, HelloError, ProtocolRange, ServerHello};
use starling_proto::network::{BoxedStream, Network};
use starling_tests::{Cluster, Starling, texts};

const WITHIN: Duration = Duration::from_secs(30);

struct Protocol1(Arc<dyn Network>);

impl Network for Protocol1 {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        self.0.connect(address)
    }

    fn open<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
    ) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        let hello = Hello { protocols: ProtocolRange { oldest: 1, newest: 1 }, ..hello.clone() };
        Box::pin(async move { self.0.open(address, &hello).await })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_protocol_1_works_beside_typed_data_and_never_gets_the_name_of_a_typed_bucket() {
    let cluster = Cluster::builder(1).secure().partitions(8).start().await;
    let tags = cluster.patient_client().await.sets("tags").unwrap();
    Starling::of(&cluster).json(0, &["bucket", "set", "tags", "--type", "sets", "--ttl", "1h"]);
    tags.add("full", ["x".repeat(600_000)]).await.unwrap();
    tags.add("full", ["y".repeat(600_000)]).await.unwrap_err();

    let builder = Client::builder(cluster.addresses()).network(Arc::new(Protocol1(cluster.network())));
    let old = builder.timeout(WITHIN).patience(WITHIN).connect().await.unwrap();
    let (carts, metadata) = (old.bucket("carts").unwrap(), Metadata::new([("meta-shop", "north")]).unwrap());
    assert_eq!(carts.scan().page().await.unwrap_err().kind(), ErrorKind::Unsupported, "protocol 1 has no scans");
    let first = carts.put("alice", "apples").if_absent().ttl(Duration::from_secs(3600)).await.unwrap();
    carts.put("alice", "figs").if_unchanged(first.context()).metadata(metadata.clone()).keep_ttl().await.unwrap();
    let read = carts.get("alice").await.unwrap();
    assert_eq!((texts(&read), read.metadata(0), read.expires(0).is_some()), (vec!["figs".to_owned()], metadata, true));
    assert_eq!(carts.keys().await.unwrap().keys, ["alice"]);
    assert_eq!(old.buckets().await.unwrap(), [carts.name().clone()]);

    let control = old.control(cluster.address(1)).await.unwrap();
    assert_eq!(control.settings(WITHIN).await.unwrap().buckets().count(), 0);
    assert!(control.refused_writes(WITHIN).await.unwrap().is_empty());
    assert_eq!(control.whoami(WITHIN).await.unwrap().user.as_deref(), Some("root"));
    assert_eq!(control.cluster(WITHIN).await.unwrap().seen_by, control.status(WITHIN).await.unwrap().name);
}
