//! The frames of a login, and how a connection is opened.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

mod buffered;

use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use starling_core::secret::Secret;
use starling_proto::hello::{self, Class, Hello, HelloError, HelloRefused, ServerHello};
use starling_proto::login::{self, Denied, DeniedKind, Login, MAX_LOGIN_BYTES};
use starling_proto::network::{self, BoxedStream, Listener, Network, Tcp};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::buffered::Buffered;

fn password() -> Login {
    Login::Password { user: "al".parse().unwrap(), password: Secret::new("pw") }
}

/// What the acceptor has received, and what the dialer is told.
async fn log_in(login: &Login, reply: Result<(), Denied>) -> (Login, Result<(), HelloError>) {
    let (near, far) = tokio::io::duplex(16);
    let (mut dialer, mut acceptor) = (Buffered::new(near), Buffered::new(far));
    let accept = async {
        let received = login::accept(&mut acceptor).await.unwrap();
        login::answer(&mut acceptor, &reply).await.unwrap();
        received
    };
    tokio::join!(accept, login::dial(&mut dialer, login))
}

#[tokio::test]
async fn each_kind_of_login_arrives() {
    let longest = Login::Token(Secret::new("t".repeat(MAX_LOGIN_BYTES - 4)));
    for login in [Login::Certificate, password(), longest] {
        let (received, answer) = log_in(&login, Ok(())).await;
        assert_eq!(received, login);
        answer.unwrap();
    }
}

#[tokio::test]
async fn the_dialer_learns_why_it_was_denied_and_whether_to_retry() {
    for (kind, is_final) in DeniedKind::ALL.into_iter().zip([true, true, false, false]) {
        let refused = log_in(&password(), Err(Denied::new(kind, "no"))).await.1.unwrap_err();
        assert!(matches!(&refused, HelloError::Denied(denied) if denied.kind == kind), "{refused:?}");
        assert_eq!((refused.to_string().as_str(), refused.is_denied()), ("no", is_final));
    }
    assert!(HelloError::NotWelcome(HelloRefused::NeedsTls).is_denied());
    assert!(!HelloError::NotWelcome(HelloRefused::Busy).is_denied());
}

#[tokio::test]
async fn the_bytes_of_a_login_are_frozen() {
    let (mut dialer, mut acceptor) = tokio::io::duplex(1024);
    acceptor.write_all(b"STLLOGIN\x01\x00\x01\x00").await.unwrap();
    login::dial(&mut dialer, &password()).await.unwrap();
    drop(dialer);
    let mut sent = Vec::new();
    acceptor.read_to_end(&mut sent).await.unwrap();
    assert_eq!(sent, b"STLLOGIN\x01\x00\x07\x01\x02al\x02pw");
}

#[tokio::test]
async fn a_login_over_the_limit_is_neither_sent_nor_received() {
    let (mut dialer, mut acceptor) = tokio::io::duplex(1024);
    let too_long = Login::Token(Secret::new("t".repeat(MAX_LOGIN_BYTES)));
    assert!(login::dial(&mut dialer, &too_long).await.unwrap_err().is_denied());
    assert!(acceptor.read_u8().now_or_never().is_none(), "nothing was sent");

    let frame = [b"STLLOGIN\x01\xff\xff".as_slice(), &[0; 0xffff]].concat();
    let mut unread = frame.as_slice();
    assert!(matches!(login::accept(&mut unread).await, Err(HelloError::Malformed(_))));
    assert!(unread.len() >= 0xffff - MAX_LOGIN_BYTES - 1, "the rest is not read");
}

#[tokio::test]
async fn a_hello_does_not_pass_for_a_login_nor_a_login_for_a_hello() {
    let (mut hello, mut login): (&[u8], &[u8]) = (b"STARLING\x01\x00\x01\x00", b"STLLOGIN\x01\x00\x01\x00");
    assert!(matches!(login::accept(&mut hello).await, Err(HelloError::NotStarling)));
    assert!(matches!(hello::accept(&mut login).await, Err(HelloError::NotStarling)));
}

#[tokio::test]
async fn an_invalid_user_name_is_refused_without_being_repeated() {
    let mut frame: &[u8] = b"STLLOGIN\x01\x00\x0c\x01\x07my pass\x02pw";
    let refused = login::accept(&mut frame).await.unwrap_err();
    assert!(matches!(refused, HelloError::Malformed(_)) && !format!("{refused:?}").contains("my pass"), "{refused:?}");
}

struct OwnHandshake;

impl Network for OwnHandshake {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }

    fn open<'a>(&'a self, _: &'a str, _: &'a Hello) -> BoxFuture<'a, Result<(BoxedStream, ServerHello), HelloError>> {
        ready(Err(HelloError::Tls("its certificate has expired".to_owned()))).boxed()
    }
}

#[tokio::test]
async fn dialling_leaves_the_handshake_to_the_network() {
    let hello = Hello::of_client(Class::Data, None);
    let refused = network::dial(&OwnHandshake, "n1:7401", &hello, Duration::from_secs(60)).await.err().unwrap();
    assert!(matches!(refused, HelloError::Tls(_)) && refused.is_denied(), "{refused:?}");
}

#[tokio::test]
async fn a_listener_tells_where_a_connection_comes_from() {
    let mut listener = Tcp::listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let dialer = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    assert_eq!(listener.accept_from().await.unwrap().1, Some(dialer.local_addr().unwrap()));
}
