//! Which files a node accepts, at its start and on a reload.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::time::Duration;

use starling_security::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, CertificateRole, Folder, NodeFiles, NodeTls};

use crate::support::{Acceptor, Certs, assert_says, name, node, now, user, wait_until_past};

const DAY: Duration = Duration::from_secs(86_400);

#[tokio::test]
async fn a_node_refuses_files_that_its_peers_would_refuse() {
    let (certs, other) = (Certs::new(), Certs::new());
    let refusal = |files| NodeTls::load(files, &name("n1")).unwrap_err();
    let own = || certs.files("n1");
    assert_says(refusal(certs.files("n2")), "is the certificate of the node n2, but this node is n1");
    assert_says(refusal(NodeFiles { key: certs.files("n2").key, ..own() }), "node-n2.key is not the key of");
    assert_says(
        refusal(NodeFiles { authority: other.files("n1").authority, ..own() }),
        "is not signed by an authority in",
    );
    assert_says(refusal(NodeFiles { client_authority: Some(own().authority), ..own() }), "have an authority in common");
    assert_says(refusal(NodeFiles { authority: own().certificate, ..own() }), "not an authority's");
    assert_says(refusal(NodeFiles { certificate: own().authority, ..own() }), "begins with an authority's certificate");
    assert_says(refusal(NodeFiles { certificate: own().key, ..own() }), "has no certificate");
    assert!(refusal(certs.files("n9")).is_not_found());

    wait_until_past(certs.folder.renew("node-n1", Duration::ZERO).unwrap().expires).await;
    assert_says(refusal(own()), "node-n1.crt has expired at");
    fs::set_permissions(own().key, fs::Permissions::from_mode(0o604)).unwrap();
    assert_says(refusal(own()), "chmod 600");
}

#[test]
fn a_node_depends_on_the_ca_that_has_signed_it_and_on_the_valid_cas_of_clients() {
    let certs = Certs::new();
    let ends = |role, at| {
        let in_use = certs.node("n1").certificates(at).into_iter().filter(|used| used.role == role);
        in_use.map(|used| used.validity.expires).collect::<Vec<_>>()
    };
    let stems = ["nodes-authority", "clients-authority"];
    let old = stems.map(|stem| certs.folder.renew(stem, DAY).unwrap().expires);
    let new = stems.map(|stem| certs.folder.rotate_authority(stem, AUTHORITY_LIFETIME).unwrap().expires);
    let later = now().after(2 * DAY);
    assert_eq!(ends(CertificateRole::Node, later)[1..], [old[0]], "the new CA does not vouch for it");
    certs.folder.renew("node-n1", CERTIFICATE_LIFETIME).unwrap();
    assert_eq!(ends(CertificateRole::Node, now())[1..], [new[0]], "the old CA may expire now");
    assert_eq!(ends(CertificateRole::ClientsAuthority, now()), [new[1], old[1]]);
    assert_eq!(ends(CertificateRole::ClientsAuthority, later), [new[1]]);
}

#[tokio::test]
async fn the_old_pair_stays_in_use_until_both_certificate_and_key_are_replaced() {
    let certs = Certs::new();
    let (source, copies) = (certs.files("n1"), tempfile::tempdir().unwrap());
    let files = NodeFiles { certificate: copies.path().join("crt"), key: copies.path().join("key"), ..source.clone() };
    fs::copy(&source.certificate, &files.certificate).unwrap();
    fs::copy(&source.key, &files.key).unwrap();
    let tls = NodeTls::load(files.clone(), &name("n1")).unwrap();
    let (mut n1, before) = (Acceptor::start(&tls, "n1").await, tls.expires());
    assert!(!tls.reload().unwrap());

    let renewed = certs.folder.renew("node-n1", DAY).unwrap();
    fs::copy(&source.certificate, &files.certificate).unwrap();
    assert_says(tls.reload().unwrap_err(), "is not the key of");
    assert_eq!((tls.expires(), n1.accepts(&certs.alice()).await), (before, user("alice")));

    fs::copy(&source.key, &files.key).unwrap();
    assert!(tls.reload().unwrap());
    assert_eq!((tls.expires(), n1.accepts(&certs.alice()).await), (renewed.expires, user("alice")));
}

#[tokio::test]
async fn a_swapped_symbolic_link_is_followed_by_nodes_and_clients() {
    let (old, new, mount) = (Certs::new(), Certs::new(), tempfile::tempdir().unwrap());
    let link = mount.path().join("..data");
    symlink(old.folder.path(), &link).unwrap();
    let tls = NodeTls::load(Folder::new(&link).node_files(&name("n1")), &name("n1")).unwrap();
    let alice = starling_security::ClientTls::from_folder(&link, "alice").unwrap();
    let mut n1 = Acceptor::start(&tls, "n1").await;
    assert_eq!(n1.accepts(&alice).await, user("alice"));

    symlink(new.folder.path(), mount.path().join("next")).unwrap();
    fs::rename(mount.path().join("next"), &link).unwrap();
    assert!(tls.reload().unwrap());
    assert_eq!(n1.accepts(&alice).await, user("alice"));
    assert_says(n1.refuses(&old.alice()).await.0, "not signed by a trusted authority");

    fs::remove_file(&link).unwrap();
    assert!(tls.reload().is_err());
    assert_eq!(n1.accepts(&alice).await, user("alice"));
}

#[tokio::test]
async fn a_client_of_a_retired_authority_cannot_come_back_on_an_earlier_session() {
    let (certs, elsewhere) = (Certs::new(), Certs::new());
    for end in ["crt", "key"] {
        let file = format!("client-alice.{end}");
        fs::rename(certs.folder.path().join(&file), elsewhere.folder.path().join(&file)).unwrap();
    }
    let (tls, alice) = (certs.node("n1"), certs.showing(&elsewhere, "client-alice"));
    let mut n1 = Acceptor::start(&tls, "n1").await;
    certs.folder.rotate_authority("clients-authority", AUTHORITY_LIFETIME).unwrap();
    assert!(tls.reload().unwrap());
    assert_eq!(n1.accepts(&alice).await, user("alice"));

    certs.folder.retire_old_authorities("clients-authority").unwrap();
    assert!(tls.reload().unwrap());
    assert_says(n1.refuses(&alice).await.1, "not signed by a trusted authority");
}

#[tokio::test]
async fn a_renewed_authority_vouches_for_what_it_has_signed_and_its_end_counts() {
    let certs = Certs::new();
    let renewed = certs.folder.renew("nodes-authority", DAY).unwrap();
    let tls = certs.node("n1");
    assert_eq!(tls.expires(), renewed.expires);
    certs.folder.renew("node-n2", CERTIFICATE_LIFETIME).unwrap();
    assert_eq!(Acceptor::start(&tls, "n1").await.accepts(&certs.showing(&certs, "node-n2")).await, node("n2"));
}
