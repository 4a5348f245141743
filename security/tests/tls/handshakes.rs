//! Which certificates are accepted as which node or user, and what both sides are told after a refusal.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use starling_proto::hello::HelloError;
use starling_proto::login::Login;
use starling_proto::network::{Network, Tcp};
use starling_security::{CERTIFICATE_LIFETIME, ClientTls, PlainText, Port, SecurityError, sniff};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::{Acceptor, Certs, assert_says, listen, name, node, open, user, wait_until_past, welcome};

fn dialer_of(certs: &Certs, plain: PlainText) -> Arc<dyn Network> {
    certs.node("n2").network(Arc::new(Tcp), plain)
}

#[tokio::test]
async fn the_authority_decides_whether_a_name_is_that_of_a_node_or_a_user() {
    let certs = Certs::new();
    certs.folder.create_client(&"n2".parse().unwrap(), CERTIFICATE_LIFETIME).unwrap();
    certs.folder.create_node(&name("root"), &[], CERTIFICATE_LIFETIME).unwrap();
    let mut n1 = Acceptor::start(&certs.node("n1"), "n1").await;
    assert_eq!(n1.accepts(&*dialer_of(&certs, PlainText::Refused)).await, node("n2"));
    assert_eq!(n1.accepts(&certs.showing(&certs, "client-n2")).await, user("n2"));
    assert_eq!(n1.accepts(&certs.showing(&certs, "node-root")).await, node("root"));
    let anonymous = ClientTls::new(certs.folder.client_files(None), Login::Certificate).unwrap();
    assert_eq!(n1.accepts(&anonymous).await, None);
}

#[tokio::test]
async fn a_node_keeps_the_dots_of_its_name() {
    let certs = Certs::new();
    assert_eq!(certs.folder.create_node(&name("n1.eu"), &[], CERTIFICATE_LIFETIME).unwrap().name, "n1.eu");
    let mut acceptor = Acceptor::start(&certs.node("n1.eu"), "n1.eu").await;
    assert_eq!(acceptor.accepts(&certs.showing(&certs, "node-n1.eu")).await, node("n1.eu"));
}

#[tokio::test]
async fn both_sides_learn_that_a_certificate_is_of_the_wrong_authority() {
    let (ours, theirs) = (Certs::new(), Certs::new());
    let mut n1 = Acceptor::start(&ours.node("n1"), "n1").await;

    let (dialer, acceptor) = n1.refuses(&ours.showing(&theirs, "client-alice")).await;
    assert_says(dialer, "the node has refused our certificate, which is not signed by an authority that it trusts");
    assert_says(acceptor, "the caller's certificate is not signed by a trusted authority");

    // A bad certificate is no reason to fall back to plain text.
    let (dialer, acceptor) = n1.refuses(&*dialer_of(&theirs, PlainText::Allowed)).await;
    assert_says(dialer, "the node's certificate is not signed by a trusted authority");
    assert_says(acceptor, "the caller has refused our certificate");
}

#[tokio::test]
async fn a_certificate_is_refused_when_it_or_its_authority_has_expired() {
    let certs = Certs::new();
    let tls = certs.node("n1");
    let mut n1 = Acceptor::start(&tls, "n1").await;
    wait_until_past(certs.folder.create_client(&"bob".parse().unwrap(), Duration::ZERO).unwrap().expires).await;
    let (dialer, acceptor) = n1.refuses(&certs.showing(&certs, "client-bob")).await;
    assert_says(dialer, "our certificate, which has expired");
    assert_says(acceptor, "the caller's certificate has expired at 2");

    wait_until_past(certs.folder.renew("clients-authority", Duration::ZERO).unwrap().expires).await;
    assert!(tls.reload().unwrap());
    assert_says(n1.refuses(&certs.alice()).await.1, "or its authority has");
}

#[tokio::test]
async fn a_node_whose_hello_has_another_name_than_its_certificate_is_refused() {
    let certs = Certs::new();
    let impostor = Acceptor::start(&certs.node("n1"), "n3").await;
    for dialer in [dialer_of(&certs, PlainText::Allowed), Arc::new(certs.alice())] {
        let error = open(&*dialer, &impostor.address).await.unwrap_err();
        assert!(error.is_denied());
        assert_says(error, "says that it is n3, but its certificate is that of n1");
    }
}

#[tokio::test]
async fn a_node_that_hangs_up_on_tls_is_dialled_in_plain_text_only_where_that_is_allowed() {
    let certs = Certs::new();
    let plain = listen(|stream| welcome(stream, "n1")).await;
    assert_eq!(open(&*dialer_of(&certs, PlainText::Allowed), &plain).await.unwrap().node.name, name("n1"));
    for dialer in [dialer_of(&certs, PlainText::Refused), Arc::new(certs.alice())] {
        let error = open(&*dialer, &plain).await.unwrap_err();
        assert!(error.is_denied());
        assert_says(error, "does not speak TLS");
    }
}

#[tokio::test]
async fn a_node_that_takes_both_is_not_taken_for_a_plain_one_after_it_has_dropped_a_handshake() {
    let certs = Certs::new();
    let (tls, seen) = (certs.node("n1"), AtomicUsize::new(0));
    let address = listen(move |stream| {
        let (tls, is_first) = (Arc::clone(&tls), seen.fetch_add(1, Ordering::Relaxed) == 0);
        async move {
            match sniff(stream).await.unwrap() {
                _ if is_first => {}
                (stream, false) => welcome(stream, "plain").await,
                (stream, true) => {
                    let mut stream = tls.accept(stream, Port::Native).await.unwrap().0;
                    starling_proto::login::accept(&mut stream).await.unwrap();
                    starling_proto::login::answer(&mut stream, &Ok(())).await.unwrap();
                    welcome(stream, "n1").await;
                }
            }
        }
    });
    let answer = open(&*dialer_of(&certs, PlainText::Allowed), &address.await).await.unwrap();
    assert_eq!(answer.node.name, name("n1"));
}

#[tokio::test]
async fn a_connection_that_breaks_before_or_after_the_handshake_is_no_refusal() {
    let certs = Certs::new();
    let tls = certs.node("n1");
    let before = listen(|stream| async { drop(stream) }).await;
    let after = listen(move |stream| {
        let tls = Arc::clone(&tls);
        async move { drop(tls.accept(stream, Port::Native).await.unwrap()) }
    });
    for address in [before, after.await] {
        for dialer in [dialer_of(&certs, PlainText::Allowed), Arc::new(certs.alice())] {
            let error = open(&*dialer, &address).await.unwrap_err();
            assert!(matches!(error, HelloError::Io(_) | HelloError::Unreachable(_)), "{error:?}");
        }
    }
    let (near, far) = tokio::io::duplex(64);
    drop(near);
    assert!(matches!(certs.node("n1").accept(Box::new(far), Port::Native).await, Err(SecurityError::Broken(_))));
}

#[tokio::test]
async fn plain_text_is_named_on_either_side_of_a_handshake() {
    let certs = Certs::new();
    let mut n1 = Acceptor::start(&certs.node("n1"), "n1").await;
    assert!(open(&Tcp, &n1.address).await.is_err());
    assert_says(n1.outcome().await.unwrap_err(), "does not speak TLS");

    let http = listen(|mut stream| async move {
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    assert_says(certs.alice().https(&http.await, b"h2").await.err().unwrap(), "does not speak TLS");
}

#[tokio::test]
async fn the_two_ports_are_told_apart() {
    let certs = Certs::new();
    let native = Acceptor::start(&certs.node("n1"), "n1").await;
    let mut http = Acceptor::start_on(&certs.node("n1"), "n1", Port::Http).await;
    let _stream = certs.alice().https(&http.address, b"h2").await.unwrap();
    assert_eq!(http.outcome().await.unwrap(), user("alice"));
    assert!(matches!(open(&certs.alice(), &http.address).await, Err(HelloError::NotStarling)));
    assert_says(certs.alice().https(&native.address, b"h2").await.err().unwrap(), "not the port for HTTP");
}

#[tokio::test]
async fn without_an_authority_of_clients_the_http_port_asks_for_no_certificate() {
    let certs = Certs::new();
    std::fs::remove_file(certs.folder.path().join("clients-authority.crt")).unwrap();
    let mut http = Acceptor::start_on(&certs.node("n1"), "n1", Port::Http).await;
    let _stream = certs.alice().https(&http.address, b"http/1.1").await.unwrap();
    assert_eq!(http.outcome().await.unwrap(), None);
}
