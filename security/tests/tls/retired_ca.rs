//! Open connections end when the CA of the other side is retired, and only then.

use std::sync::Arc;
use std::time::Duration;

use starling_proto::login;
use starling_proto::network::{BoxedStream, Network, Tcp};
use starling_security::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, NodeTls, PlainText, Port};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::support::{Certs, assert_says, wait_until_past};

const RETIRED: &str = "is no longer trusted";

/// The dialled and the accepted end of a new connection.
async fn connect(dialer: &dyn Network, node: &NodeTls) -> (BoxedStream, BoxedStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accept = async {
        let stream = listener.accept().await.unwrap().0;
        let (mut stream, _) = node.accept(Box::new(stream), Port::Native).await.unwrap();
        login::accept(&mut stream).await.unwrap();
        login::answer(&mut stream, &Ok(())).await.unwrap();
        stream
    };
    let (dialled, accepted) = tokio::join!(dialer.connect(&address), accept);
    (dialled.unwrap(), accepted)
}

async fn assert_open((dialled, accepted): &mut (BoxedStream, BoxedStream)) {
    dialled.write_u8(7).await.unwrap();
    dialled.flush().await.unwrap();
    assert_eq!(accepted.read_u8().await.unwrap(), 7);
}

fn replace_ca(certs: &Certs, ca: &str, holders: &[&str]) {
    certs.folder.rotate_authority(ca, AUTHORITY_LIFETIME).unwrap();
    for holder in holders {
        certs.folder.renew(holder, CERTIFICATE_LIFETIME).unwrap();
    }
    certs.folder.retire_old_authorities(ca).unwrap();
}

#[tokio::test]
async fn a_retired_client_ca_ends_the_connections_of_its_users_and_no_others() {
    let certs = Certs::new();
    let n1 = certs.node("n1");
    let (_dialled, mut of_alice) = connect(&certs.alice(), &n1).await;
    let mut of_n2 = connect(&*certs.node("n2").network(Arc::new(Tcp), PlainText::Refused), &n1).await;

    replace_ca(&certs, "clients-authority", &["client-alice"]);
    // The read is already waiting when the node reloads.
    let (read, reloaded) = tokio::join!(biased; of_alice.read_u8(), async { n1.reload() });
    assert!(reloaded.unwrap());
    assert_says(read.unwrap_err(), RETIRED);
    assert_says(of_alice.write_u8(7).await.unwrap_err(), RETIRED);
    assert_open(&mut of_n2).await;
    assert_open(&mut connect(&certs.alice(), &n1).await).await;
}

#[tokio::test]
async fn a_retired_node_ca_ends_both_accepted_and_dialled_connections() {
    let certs = Certs::new();
    let n1 = certs.node("n1");
    let n2 = certs.node("n2");
    let alice = certs.alice();
    let (_dialled, mut from_n2) = connect(&*n2.network(Arc::new(Tcp), PlainText::Refused), &n1).await;
    let (mut to_n2, _accepted) = connect(&*n1.network(Arc::new(Tcp), PlainText::Refused), &n2).await;
    let (mut of_alice, _accepted) = connect(&alice, &n2).await;

    replace_ca(&certs, "nodes-authority", &["node-n1", "node-n2"]);
    assert!(n1.reload().unwrap());
    // A client reads its files when it dials.
    assert_open(&mut connect(&alice, &n1).await).await;
    for stream in [&mut from_n2, &mut of_alice] {
        assert_says(stream.write_u8(7).await.unwrap_err(), RETIRED);
    }
    tokio::time::pause();
    tokio::time::advance(NodeTls::HANDOVER).await;
    assert_says(to_n2.write_u8(7).await.unwrap_err(), RETIRED);
}

#[tokio::test]
async fn a_connection_outlasts_its_certificate_and_a_rotation_that_keeps_its_ca() {
    let certs = Certs::new();
    let n1 = certs.node("n1");
    let expires = certs.folder.renew("client-alice", Duration::from_secs(5)).unwrap().expires;
    let mut connection = connect(&certs.alice(), &n1).await;
    wait_until_past(expires).await;

    certs.folder.renew("clients-authority", AUTHORITY_LIFETIME).unwrap();
    certs.folder.rotate_authority("clients-authority", AUTHORITY_LIFETIME).unwrap();
    assert!(n1.reload().unwrap());
    assert_open(&mut connection).await;
}
