//! Who passes the TLS handshake of a node, and what refused callers are told.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use starling_client::{Client, ClientFiles, ClientTls, ControlClient, Login};
use starling_proto::hello::{self, Class, Hello, HelloError, HelloRefused, NodeIdentity, ServerHello};
use starling_proto::login;
use starling_proto::network::{BoxedStream, Network, Tcp};
use starling_security::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, Folder, NodeTls, PlainText, Port};
use starling_tests::{Cluster, Starling, blocking, eventually};
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

use crate::security::WITHIN;

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_a_certificate_or_another_login_is_refused() {
    let cluster = Cluster::start_secure(1).await;
    assert_denied(&cluster, cluster.tls_with(Login::Certificate), "log in with a client certificate").await;
    assert_eq!(cluster.https_without_certificate(1).get("/metrics").await.status, 401);
    wait_audited(&cluster, 1, "log in with a client certificate").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_the_wrong_authority_is_refused_by_either_side() {
    let cluster = Cluster::start_secure(1).await;
    let (directory, root) = (tempfile::tempdir().unwrap(), "root".parse().unwrap());
    let foreign = Folder::new(directory.path());
    foreign.create_authorities(AUTHORITY_LIFETIME).unwrap();
    foreign.create_client(&root, CERTIFICATE_LIFETIME).unwrap();

    let files =
        ClientFiles { identity: foreign.client_files(Some(&root)).identity, ..cluster.certs().client_files(None) };
    let stranger = ClientTls::new(files, Login::Certificate).unwrap();
    assert_denied(&cluster, stranger.clone(), "our certificate, which is not signed by an authority that it trusts")
        .await;
    assert_no_https(&cluster, stranger).await;
    wait_audited(&cluster, 1, "the caller's certificate is not signed by a trusted authority").await;

    let of_another_cluster = ClientTls::from_folder(foreign.path(), "root").unwrap();
    assert_denied(&cluster, of_another_cluster, "the node's certificate is not signed by a trusted authority").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_is_refused() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["metrics"], None).await;
    let alice = cluster.tls_of("alice");
    cluster.client_with(alice.clone()).await.unwrap();
    let expires = cluster.certs().renew("client-alice", Duration::ZERO).unwrap().expires;
    eventually("the certificate's last second is over", || async {
        let is_over = SystemTime::now() > UNIX_EPOCH + Duration::from_millis(expires.0 + 1000);
        is_over.then_some(()).ok_or_else(String::new)
    })
    .await;
    assert_denied(&cluster, alice.clone(), "our certificate, which has expired").await;
    assert_no_https(&cluster, alice).await;
    wait_audited(&cluster, 1, "the caller's certificate has expired at").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clients_certificate_does_not_pass_for_a_nodes() {
    let cluster = Cluster::start_secure(2).await;
    cluster.add_user("n2", &["admin"], None).await;
    let n2 = hello_of(&cluster, 2).await;
    for user in ["n2", "root"] {
        for class in [Class::Peer, Class::Bulk, Class::Control] {
            let refusal = refusal_of(&cluster.tls_of(user), &cluster, &claiming(&n2, class, n2.node.clone())).await;
            assert_eq!(refusal, HelloRefused::NotAMember, "{user}, {class:?}");
        }
    }
    let control = ControlClient::connect_over(&cluster.tls_of("n2"), cluster.address(1)).await.unwrap();
    assert_eq!(control.whoami(WITHIN).await.unwrap().method.as_str(), "certificate");
    // The same hello succeeds with n2's certificate, so only the certificate caused the refusals above.
    let hello = claiming(&n2, Class::Peer, n2.node.clone());
    assert!(network_of(&cluster, 2).open(cluster.address(1), &hello).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_cannot_dial_as_another_node() {
    let cluster = Cluster::start_secure(3).await;
    let (n2, n3) = (hello_of(&cluster, 2).await, network_of(&cluster, 3));
    for class in [Class::Peer, Class::Bulk, Class::Control] {
        let refusal = refusal_of(&*n3, &cluster, &claiming(&n2, class, n2.node.clone())).await;
        assert_eq!(refusal, HelloRefused::WrongName { certified: Cluster::name(3) }, "{class:?}");
    }
    wait_audited(&cluster, 1, "it says that it is n2, but its certificate names n3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_cannot_dial_with_its_own_name_and_the_id_of_another() {
    let cluster = Cluster::start_secure(3).await;
    let (n2, n3) = (hello_of(&cluster, 2).await, network_of(&cluster, 3));
    let with_the_id_of_n2 = NodeIdentity { name: Cluster::name(3), ..n2.node.clone() };
    refusal_of(&*n3, &cluster, &claiming(&n2, Class::Peer, with_the_id_of_n2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_cannot_answer_as_another_node() {
    let mut cluster = Cluster::start_secure(3).await;
    let n2 = hello_of(&cluster, 2).await;
    cluster.kill(2);

    let mut calls = impersonate(&cluster, 3, n2.clone());
    let error = ControlClient::connect_over(&cluster.tls_of("root"), cluster.address(2)).await.err().unwrap();
    assert!(error.is_denied() && error.to_string().contains("it is n2, but its certificate is that of n3"), "{error}");
    assert_eq!(tokio::time::timeout(3 * WITHIN, calls.recv()).await.unwrap(), Some(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_cannot_answer_with_its_own_name_and_the_id_of_another() {
    let mut cluster = Cluster::start_secure(3).await;
    let n2 = hello_of(&cluster, 2).await;
    cluster.kill(2);

    let with_the_id_of_n2 = NodeIdentity { name: Cluster::name(3), ..n2.node };
    let mut calls = impersonate(&cluster, 3, ServerHello { node: with_the_id_of_n2, ..n2 });
    assert_eq!(tokio::time::timeout(3 * WITHIN, calls.recv()).await.unwrap(), Some(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_no_member_can_neither_dial_nor_answer_with_the_id_of_a_member() {
    let mut cluster = Cluster::start_secure(3).await;
    cluster.certs().create_node(&Cluster::name(9), &[], CERTIFICATE_LIFETIME).unwrap();
    let (n2, n9) = (hello_of(&cluster, 2).await, network_of(&cluster, 9));
    let with_the_id_of_n2 = NodeIdentity { name: Cluster::name(9), ..n2.node.clone() };
    for class in [Class::Peer, Class::Bulk, Class::Control] {
        let refusal = refusal_of(&*n9, &cluster, &claiming(&n2, class, with_the_id_of_n2.clone())).await;
        assert_eq!(refusal, HelloRefused::WrongName { certified: Cluster::name(9) }, "{class:?}");
    }
    wait_audited(&cluster, 1, "it has the id of n2, but its name is n9").await;

    cluster.kill(2);
    let mut calls = impersonate(&cluster, 9, ServerHello { node: with_the_id_of_n2, ..n2 });
    assert_eq!(tokio::time::timeout(3 * WITHIN, calls.recv()).await.unwrap(), Some(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_certificate_may_take_any_name_that_fits_the_id_and_frees_no_other_certificate() {
    let cluster = Cluster::start_secure(3).await;
    cluster.certs().create_shared(&[], CERTIFICATE_LIFETIME).unwrap();
    // n9 has no certificate of its own, so it uses the shared certificate.
    let (n2, shared) = (hello_of(&cluster, 2).await, network_of(&cluster, 9));
    let as_n2 = claiming(&n2, Class::Peer, n2.node.clone());
    assert!(shared.open(cluster.address(1), &as_n2).await.is_ok());
    let misnamed = claiming(&n2, Class::Peer, NodeIdentity { name: Cluster::name(9), ..n2.node.clone() });
    assert_eq!(
        refusal_of(&*shared, &cluster, &misnamed).await,
        HelloRefused::WrongName { certified: Cluster::name(9) }
    );
    let refusal = refusal_of(&*network_of(&cluster, 3), &cluster, &as_n2).await;
    assert_eq!(refusal, HelloRefused::WrongName { certified: Cluster::name(3) });
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_text_to_a_secure_node_is_told_to_use_tls() {
    let cluster = Cluster::start_secure(1).await;
    let error = Client::connect(cluster.addresses().iter().cloned()).await.err().unwrap();
    assert!(error.is_denied() && error.to_string().contains("accepts only TLS"), "{error}");
    let output = Starling::of(&cluster).without_login().run(&["get", "carts", "a"]);
    assert!(output.code == Some(7) && output.stderr.contains("accepts only TLS"), "{}", output.stderr);
    let reply = cluster.http(1).plain().get("/metrics").await;
    assert!(reply.status >= 400 && reply.text().to_lowercase().contains("https"), "{reply:?}");
    wait_audited(&cluster, 1, "plain text").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_to_an_open_node_is_told_that_it_has_none() {
    let cluster = Cluster::start(1).await;
    assert_denied(&cluster, cluster.tls_of("root"), "does not speak TLS").await;
    let error = cluster.http(1).over(cluster.tls_of("root")).connect().await.err().unwrap();
    assert!(error.contains("does not speak TLS"), "{error}");
    let folder = cluster.certs().path().to_str().unwrap();
    let output = Starling::of(&cluster).run(&["--certs-dir", folder, "get", "carts", "a"]);
    assert!(output.code == Some(7) && output.stderr.contains("does not speak TLS"), "{}", output.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ports_speak_tls_1_3_and_refuse_1_2() {
    let cluster = Cluster::start_secure(1).await;
    for address in [cluster.address(1).to_owned(), cluster.http(1).0.to_string()] {
        let handshake = |version| {
            let mut openssl = Command::new("openssl");
            openssl.args(["s_client", "-brief", "-verify_return_error", "-x509_strict", version, "-connect", &address]);
            openssl.arg("-CAfile").arg(cluster.certs().client_files(None).authority).stdin(Stdio::null());
            let output = blocking(|| openssl.output().expect("this test needs the command `openssl`"));
            (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
        };
        let (_, said) = handshake("-tls1_3");
        assert!(said.contains("Protocol version: TLSv1.3") && said.contains("Verification: OK"), "{address}: {said}");
        let (has_connected, said) = handshake("-tls1_2");
        assert!(!has_connected && said.contains("alert protocol version"), "{address}: {said}");
    }
    wait_audited(&cluster, 1, "does not speak TLS 1.3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_is_not_taken_for_one_that_refuses() {
    let mut cluster = Cluster::start_secure(1).await;
    let standing = cluster.control(1).await.unwrap();
    cluster.kill(1);
    for error in [standing.whoami(WITHIN).await.unwrap_err(), cluster.control(1).await.err().unwrap()] {
        assert!(!error.is_denied(), "{error}");
    }
}

async fn assert_denied(cluster: &Cluster, tls: ClientTls, part: &str) {
    let error = cluster.client_with(tls).await.err().expect("the client is refused");
    assert!(error.is_denied() && error.to_string().contains(part), "{error}");
}

/// Checks that the node ends the connection with a TLS alert, before any request.
async fn assert_no_https(cluster: &Cluster, tls: ClientTls) {
    let mut stream = tls.https(&cluster.http(1).0.to_string(), b"http/1.1").await.unwrap();
    let error = stream.read_u8().await.unwrap_err();
    assert!(error.to_string().contains("fatal alert"), "{error}");
}

async fn wait_audited(cluster: &Cluster, index: usize, reason: &str) {
    eventually("the refusal is in the audit log", || async {
        let lines = cluster.audit_lines(index);
        let mut reasons =
            lines.iter().filter(|line| line["outcome"] == "refused").filter_map(|line| line["reason"].as_str());
        reasons.any(|given| given.contains(reason)).then_some(()).ok_or_else(|| format!("{lines:?}"))
    })
    .await;
}

async fn hello_of(cluster: &Cluster, index: usize) -> ServerHello {
    cluster.network().open(cluster.address(index), &Hello::of_client(Class::Control, None)).await.unwrap().1
}

fn claiming(member: &ServerHello, class: Class, identity: NodeIdentity) -> Hello {
    Hello { from: Some(identity), ..Hello::of_client(class, member.cluster) }
}

/// Why n1 refuses this hello.
async fn refusal_of(dialer: &dyn Network, cluster: &Cluster, hello: &Hello) -> HelloRefused {
    match dialer.open(cluster.address(1), hello).await.map(|(_, answer)| answer) {
        Err(HelloError::NotWelcome(refusal)) => refusal,
        other => panic!("{hello:?} was answered with {other:?}"),
    }
}

fn tls_of_node(cluster: &Cluster, index: usize) -> Arc<NodeTls> {
    let name = Cluster::name(index);
    NodeTls::load(cluster.certs().node_files(&name), &name).unwrap()
}

fn network_of(cluster: &Cluster, index: usize) -> Arc<dyn Network> {
    tls_of_node(cluster, index).network(Arc::new(Tcp), PlainText::Refused)
}

/// Listens at the address of n2 with the certificate of `holder`, and answers with this hello. For each peer connection
/// from n1, reports whether n1 has sent a call over it.
fn impersonate(cluster: &Cluster, holder: usize, answer: ServerHello) -> mpsc::Receiver<bool> {
    let (tls, listener) = (tls_of_node(cluster, holder), Tcp::listen(cluster.address(2).parse().unwrap()).unwrap());
    let (report, calls) = mpsc::channel(1);
    let serve = move |stream: BoxedStream| {
        let (tls, answer, report) = (Arc::clone(&tls), answer.clone(), report.clone());
        async move {
            let mut stream = tls.accept(stream, Port::Native).await.ok()?.0;
            login::accept(&mut stream).await.ok()?;
            login::answer(&mut stream, &Ok(())).await.ok()?;
            let hello = hello::accept(&mut stream).await.ok()?;
            hello::answer(&mut stream, &Ok(answer)).await.ok()?;
            hello.from.filter(|from| from.name == Cluster::name(1) && hello.class == Class::Peer)?;
            report.try_send(stream.read_u8().await.is_ok()).ok()
        }
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(Box::new(stream)));
        }
    });
    calls
}
