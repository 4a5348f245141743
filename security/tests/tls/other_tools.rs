//! Certificates as produced by `openssl`, Vault and cert-manager.

use starling_proto::login::Login;
use starling_security::{ClientFiles, ClientTls, HttpsFiles, NodeFiles, NodeTls, Subject};
use tempfile::TempDir;

use crate::openssl::{AUTHORITY, EC_SEC1, LEAF, Openssl, RSA_PKCS1, RSA_PKCS8};
use crate::support::{Acceptor, assert_says, name, node, now, open, user};

/// The roots `nodes` and `clients`, and the node n1.
fn prepared() -> (Openssl, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let openssl = Openssl(directory.path().to_owned());
    openssl.root("nodes", EC_SEC1);
    openssl.root("clients", RSA_PKCS8);
    openssl.issue("n1", EC_SEC1, "/CN=n1", "nodes", LEAF);
    (openssl, directory)
}

fn files(openssl: &Openssl, holder: &str) -> NodeFiles {
    NodeFiles {
        authority: openssl.file("nodes.crt"),
        certificate: openssl.file(&format!("{holder}.crt")),
        key: openssl.file(&format!("{holder}.key")),
        client_authority: Some(openssl.file("clients.crt")),
        https: None,
        allows_root_ca: false,
    }
}

fn showing(openssl: &Openssl, holder: &str) -> ClientTls {
    let NodeFiles { authority, certificate, key, .. } = files(openssl, holder);
    ClientTls::new(ClientFiles { authority, identity: Some((certificate, key)) }, Login::Certificate).unwrap()
}

async fn start(files: NodeFiles) -> Acceptor {
    Acceptor::start(&NodeTls::load(files, &name("n1")).unwrap(), "n1").await
}

#[tokio::test]
async fn keys_of_each_common_algorithm_and_format_work_on_both_sides() {
    let (openssl, _directory) = prepared();
    let p384 = "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out {}";
    let p521 = "ecparam -name secp521r1 -genkey -out {}";
    for key in [RSA_PKCS8, RSA_PKCS1, EC_SEC1, p384, p521, "genpkey -algorithm ed25519 -out {}"] {
        openssl.issue("n1", key, "/CN=n1", "nodes", LEAF);
        openssl.issue("alice", key, "/O=Example/CN=alice", "clients", LEAF);
        assert_eq!(
            start(files(&openssl, "n1")).await.accepts(&showing(&openssl, "alice")).await,
            user("alice"),
            "{key}"
        );
    }
}

#[tokio::test]
async fn a_chain_with_its_key_in_one_file_and_a_name_only_among_the_hosts_is_accepted() {
    let (openssl, _directory) = prepared();
    openssl.issue("middle", EC_SEC1, "/CN=middle", "nodes", AUTHORITY);
    let hosts = "subjectAltName=critical,DNS:n1.starling.default.svc\nkeyUsage=digitalSignature,keyEncipherment";
    openssl.issue("n1", RSA_PKCS1, "/", "middle", hosts);
    assert_says(NodeTls::load(files(&openssl, "n1"), &name("n1")).unwrap_err(), "append the intermediate");

    openssl.cat(&["n1.key", "n1.crt", "middle.crt", "nodes.crt"], "n1.key");
    openssl.cat(&["n1.crt", "middle.crt"], "n1.crt");
    let in_one = NodeFiles { certificate: openssl.file("n1.key"), allows_root_ca: true, ..files(&openssl, "n1") };
    assert_eq!(start(in_one).await.accepts(&showing(&openssl, "n1").allow_root_ca(true)).await, node("n1"));
}

#[tokio::test]
async fn two_intermediates_of_one_root_separate_nodes_from_clients_unless_the_root_is_trusted() {
    let (openssl, _directory) = prepared();
    openssl.root("root", EC_SEC1);
    for (authority, holder) in [("nodes", "n1"), ("clients", "n2")] {
        openssl.issue(authority, EC_SEC1, &format!("/CN={authority}"), "root", AUTHORITY);
        openssl.issue(holder, EC_SEC1, &format!("/CN={holder}"), authority, LEAF);
    }
    openssl.cat(&["n2.crt", "clients.crt", "root.crt"], "n2.crt");
    assert_eq!(start(files(&openssl, "n1")).await.accepts(&showing(&openssl, "n2")).await, user("n2"));

    openssl.cat(&["nodes.crt", "root.crt"], "nodes.crt");
    assert_says(NodeTls::load(files(&openssl, "n1"), &name("n1")).unwrap_err(), "put only the intermediate");
}

#[test]
fn a_root_above_the_ca_of_nodes_or_users_is_refused_at_the_start_and_at_a_reload() {
    let (openssl, _directory) = prepared();
    let running = NodeTls::load(files(&openssl, "n1"), &name("n1")).unwrap();
    openssl.issue("people", EC_SEC1, "/CN=people", "clients", AUTHORITY);
    openssl.cat(&["people.crt", "clients.crt"], "clients.crt");
    assert_says(running.reload().unwrap_err(), "could pass for a user");

    openssl.issue("middle", EC_SEC1, "/CN=middle", "nodes", AUTHORITY);
    openssl.issue("n1", EC_SEC1, "/CN=n1", "middle", LEAF);
    openssl.cat(&["n1.crt", "middle.crt"], "n1.crt");
    assert_says(NodeTls::load(files(&openssl, "n1"), &name("n1")).unwrap_err(), "could pass for a node");
    NodeTls::load(NodeFiles { allows_root_ca: true, ..files(&openssl, "n1") }, &name("n1")).unwrap();
}

#[tokio::test]
async fn a_client_refuses_a_root_above_the_ca_of_the_nodes() {
    let (openssl, _directory) = prepared();
    openssl.root("root", EC_SEC1);
    openssl.issue("nodes", EC_SEC1, "/CN=nodes", "root", AUTHORITY);
    openssl.issue("n1", EC_SEC1, "/CN=n1", "nodes", LEAF);
    openssl.cat(&["n1.crt", "nodes.crt"], "chain.crt");
    openssl.cat(&["nodes.crt", "root.crt"], "bundle.crt");
    let trusting = |file| {
        ClientTls::new(ClientFiles { authority: openssl.file(file), identity: None }, Login::Certificate).unwrap()
    };
    for (certificate, authority) in [("chain.crt", "root.crt"), ("n1.crt", "bundle.crt")] {
        let n1 = start(NodeFiles { certificate: openssl.file(certificate), ..files(&openssl, "n1") }).await;
        assert_says(open(&trusting(authority), &n1.address).await.unwrap_err(), "has the root `root`");
        open(&trusting(authority).allow_root_ca(true), &n1.address).await.unwrap();
        open(&trusting("nodes.crt"), &n1.address).await.unwrap();
    }
}

#[tokio::test]
async fn a_certificate_that_both_authorities_verify_or_that_names_nobody_is_refused() {
    let (openssl, _directory) = prepared();
    openssl.issue("middle", EC_SEC1, "/CN=middle", "nodes", AUTHORITY);
    openssl.issue("clients", EC_SEC1, "/CN=clients", "middle", AUTHORITY);
    openssl.issue("both", EC_SEC1, "/CN=n2", "clients", LEAF);
    openssl.cat(&["both.crt", "clients.crt", "middle.crt"], "both.crt");
    openssl.issue("nobody", EC_SEC1, "/O=Example", "clients", LEAF);
    let mut n1 = start(files(&openssl, "n1")).await;
    assert_says(n1.refuses(&showing(&openssl, "both")).await.1, "both nodes and clients");
    assert_says(n1.refuses(&showing(&openssl, "nobody")).await.1, "names no user");
}

#[tokio::test]
async fn only_the_uri_makes_a_certificate_shared_and_only_under_the_authority_of_nodes() {
    let (openssl, _directory) = prepared();
    for subject in ["/CN=*.starling.svc", "/CN=starling"] {
        openssl.issue("all", EC_SEC1, subject, "nodes", "subjectAltName=DNS:*.starling.svc,DNS:n1.starling.svc");
        assert_says(NodeTls::load(files(&openssl, "all"), &name("n1")).unwrap_err(), "needs the URI `starling:node:*`");
    }
    openssl.issue("all", EC_SEC1, "/", "nodes", "subjectAltName=critical,DNS:*.starling.svc,URI:starling:node:*");
    openssl.issue("alice", EC_SEC1, "/CN=alice", "clients", "subjectAltName=URI:starling:node:*");
    let mut n1 = start(files(&openssl, "all")).await;
    assert_eq!(n1.accepts(&showing(&openssl, "all")).await, Some(Subject::AnyNode));
    assert_eq!(n1.accepts(&showing(&openssl, "alice")).await, user("alice"));
}

#[test]
fn a_certificate_for_https_may_be_self_signed_but_has_to_be_valid_and_fit_its_key() {
    let (openssl, _directory) = prepared();
    let load = |certificate, key| {
        let https = Some(HttpsFiles { certificate: openssl.file(certificate), key: openssl.file(key) });
        NodeTls::load(NodeFiles { https, ..files(&openssl, "n1") }, &name("n1"))
    };
    openssl.root("https", EC_SEC1);
    load("https.crt", "https.key").unwrap();
    assert_says(load("https.crt", "n1.key").unwrap_err(), "is not the key of");

    let key = rcgen::KeyPair::generate().unwrap();
    starling_security::write_secret(&openssl.file("https.key"), key.serialize_pem().as_bytes()).unwrap();
    for (year, problem) in [(2001, "has expired at 2002"), (3001, "is not valid before 3001")] {
        let mut params = rcgen::CertificateParams::default();
        (params.not_before, params.not_after) =
            (rcgen::date_time_ymd(year, 1, 1), rcgen::date_time_ymd(year + 1, 1, 1));
        std::fs::write(openssl.file("https.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
        assert_says(load("https.crt", "https.key").unwrap_err(), problem);
    }
}

#[test]
fn a_certificate_for_https_depends_on_its_issuer_but_not_on_further_links() {
    let (openssl, _directory) = prepared();
    let [key, issuer_key, other_key] = [(); 3].map(|()| rcgen::KeyPair::generate().unwrap());
    let until = |year| {
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        params
    };
    let leaf = until(3003).signed_by(&key, &rcgen::Issuer::new(until(3003), &issuer_key)).unwrap().pem();
    starling_security::write_secret(&openssl.file("https.key"), key.serialize_pem().as_bytes()).unwrap();
    let load = |issuer_ends, other_ends| {
        let issuer = until(issuer_ends).self_signed(&issuer_key).unwrap().pem();
        let other = until(other_ends).self_signed(&other_key).unwrap().pem();
        std::fs::write(openssl.file("https.crt"), format!("{leaf}{issuer}{other}")).unwrap();
        let https = Some(HttpsFiles { certificate: openssl.file("https.crt"), key: openssl.file("https.key") });
        NodeTls::load(NodeFiles { https, ..files(&openssl, "n1") }, &name("n1"))
    };
    for other_ends in [2001, 3001] {
        let in_use = load(3002, other_ends).unwrap().certificates(now());
        assert_eq!(in_use.iter().filter(|used| used.file.ends_with("https.crt")).count(), 2, "{other_ends}");
    }
    assert_says(load(2001, 3001).unwrap_err(), "has an intermediate certificate that has expired at 2001");
}

#[test]
fn the_usual_mistakes_with_openssl_are_explained() {
    let (openssl, _directory) = prepared();
    let refusal = || NodeTls::load(files(&openssl, "n1"), &name("n1")).unwrap_err();
    openssl.issue("n1", EC_SEC1, "/CN=n1", "nodes", "extendedKeyUsage=serverAuth");
    assert_says(refusal(), "needs serverAuth and clientAuth");
    openssl.issue("n1", EC_SEC1, "/CN=n1", "nodes", AUTHORITY);
    assert_says(refusal(), "CA:FALSE");
    openssl.issue("n1", "genrsa -out {} 1024", "/CN=n1", "nodes", LEAF);
    assert_says(refusal(), "RSA of 2048");
    for format in ["", "-traditional"] {
        openssl.run(&format!("genrsa {format} -aes128 -passout pass:example -out n1.key 2048"));
        assert_says(refusal(), "is encrypted with a passphrase");
    }
}
