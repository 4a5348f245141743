//! Making, listing and renewing certificates.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::time::Duration;

use starling_security::CertificateKind::{Client, ClientsAuthority, Node, NodesAuthority};
use starling_security::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, ClientTls, Folder};

use crate::openssl::{Openssl, RSA_PKCS8};
use crate::support::{Certs, assert_says, name, now};

fn contents(folder: &Folder) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect();
    files.sort();
    files
}

#[test]
fn only_the_owner_can_read_the_folder_and_nothing_in_it_is_overwritten() {
    let Certs { folder, .. } = &Certs::new();
    let before = contents(folder);
    assert_eq!(folder.path().metadata().unwrap().mode() & 0o777, 0o700);
    assert!(before.iter().all(|(path, _)| path.metadata().unwrap().mode() & 0o777 == 0o600));
    assert_says(folder.create_authorities(AUTHORITY_LIFETIME).unwrap_err(), "exists already");
    assert_says(folder.create_node(&name("n1"), &[], CERTIFICATE_LIFETIME).unwrap_err(), "certs renew node-n1");
    assert_says(folder.create_client(&"alice".parse().unwrap(), CERTIFICATE_LIFETIME).unwrap_err(), "exists already");
    assert!(before == contents(folder));
}

#[test]
fn the_list_has_authorities_then_nodes_then_clients() {
    let Certs { folder, .. } = &Certs::new();
    folder.create_client(&"bob.b@example.com".parse().unwrap(), CERTIFICATE_LIFETIME).unwrap();
    fs::remove_file(folder.path().join("node-n2.key")).unwrap();
    fs::write(folder.path().join("notes.crt"), "not one of ours").unwrap();
    let listed = folder.list().unwrap();
    let kinds: Vec<_> = listed.iter().map(|info| info.kind).collect();
    assert_eq!(kinds, [NodesAuthority, ClientsAuthority, Node, Node, Client, Client]);
    let leaves: Vec<_> = listed[2..].iter().map(|info| (info.name.as_str(), info.has_key)).collect();
    assert_eq!(leaves, [("n1", true), ("n2", false), ("alice", true), ("bob.b@example.com", true)]);
}

#[test]
fn a_renewed_node_has_a_new_key_and_end_and_the_same_hosts() {
    let Certs { folder, .. } = &Certs::new();
    let hosts = ["DB.example.com", "*.db.example.com", "10.0.0.3", "[fd00::3]", "localhost"].map(String::from);
    let made = folder.create_node(&name("n3"), &hosts, Duration::from_secs(60)).unwrap();
    let expected = ["n3", "db.example.com", "*.db.example.com", "10.0.0.3", "fd00::3", "localhost", "127.0.0.1", "::1"];
    assert_eq!(made.hosts, expected);
    let key = || fs::read(folder.path().join("node-n3.key")).unwrap();
    let old_key = key();
    let renewed = folder.renew("node-n3", CERTIFICATE_LIFETIME).unwrap();
    assert!(key() != old_key && renewed.hosts == made.hosts && renewed.expires > made.expires);
}

#[test]
fn mistakes_are_refused_with_advice_and_leave_no_file() {
    let Certs { folder, .. } = &Certs::new();
    let before = contents(folder);
    for host in ["n3:7400", "https://n3", "a b", "", "bücher.example"] {
        assert_says(
            folder.create_node(&name("n3"), &[host.to_owned()], CERTIFICATE_LIFETIME).unwrap_err(),
            "is not a host",
        );
    }
    assert_says(folder.renew("node-n1", Duration::MAX).unwrap_err(), "at most 100 years");
    assert_says(folder.renew("node-../n1", CERTIFICATE_LIFETIME).unwrap_err(), "names no certificate");
    assert_says(folder.renew("node-n3", CERTIFICATE_LIFETIME).unwrap_err(), "`starling certs node n3` makes it");
    assert_says(folder.rotate_authority("node-n1", AUTHORITY_LIFETIME).unwrap_err(), "is not an authority");
    assert_says(ClientTls::from_folder(folder.path(), "bob").unwrap_err(), "`starling certs client bob` makes it");
    assert_says(Folder::new(folder.path().join("none")).list().unwrap_err(), "`starling certs authority` makes it");
    assert!(before == contents(folder));

    fs::remove_file(folder.path().join("nodes-authority.key")).unwrap();
    assert_says(folder.renew("node-n1", CERTIFICATE_LIFETIME).unwrap_err(), "where the authority was made");
}

#[test]
fn a_renewal_keeps_who_may_read_a_file() {
    let certs = Certs::new();
    let files = certs.files("n1");
    for file in [&files.certificate, &files.key] {
        fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
    }
    certs.folder.renew("node-n1", CERTIFICATE_LIFETIME).unwrap();
    let (certificate, key) = (files.certificate.metadata().unwrap(), files.key.metadata().unwrap());
    assert_eq!(certificate.mode() & 0o777, 0o644);
    assert_eq!(key.mode() & 0o777, if key.uid() == 0 { 0o640 } else { 0o600 });
}

#[test]
fn a_rotation_replaces_a_lost_key_but_not_that_of_another_tool() {
    let Certs { folder, .. } = &Certs::new();
    fs::remove_file(folder.path().join("clients-authority.key")).unwrap();
    assert!(folder.rotate_authority("clients-authority", AUTHORITY_LIFETIME).unwrap().has_key);

    Openssl(folder.path().to_owned()).root("nodes-authority", RSA_PKCS8);
    let before = contents(folder);
    assert_says(folder.rotate_authority("nodes-authority", AUTHORITY_LIFETIME).unwrap_err(), "made by another tool");
    assert!(before == contents(folder));
}

#[test]
fn an_old_authority_is_retired_only_when_nothing_in_the_folder_depends_on_it() {
    let certs = Certs::new();
    let (folder, bundle) = (&certs.folder, certs.files("n1").authority);
    let trusted = || fs::read_to_string(&bundle).unwrap().matches("BEGIN").count();
    let rotated = folder.rotate_authority("nodes-authority", AUTHORITY_LIFETIME).unwrap();
    folder.renew("node-n1", CERTIFICATE_LIFETIME).unwrap();
    assert_says(folder.retire_old_authorities("nodes-authority").unwrap_err(), "`starling certs renew node-n2`");
    assert_eq!(trusted(), 2);

    let renewed = folder.renew("node-n2", CERTIFICATE_LIFETIME).unwrap();
    assert_eq!(folder.retire_old_authorities("nodes-authority").unwrap(), rotated);
    assert_eq!((trusted(), certs.node("n2").expires()), (1, renewed.expires));
}

/// Python verifies certificates this strictly since version 3.13.
#[test]
fn our_certificates_pass_a_strict_verifier_whose_clock_is_most_of_an_hour_behind() {
    let Certs { folder, .. } = &Certs::new();
    folder.renew("nodes-authority", AUTHORITY_LIFETIME).unwrap();
    folder.rotate_authority("nodes-authority", AUTHORITY_LIFETIME).unwrap();
    folder.renew("node-n2", CERTIFICATE_LIFETIME).unwrap();
    let openssl = Openssl(folder.path().to_owned());
    let strict = format!("verify -x509_strict -check_ss_sig -auth_level 2 -attime {}", now().0 / 1000 - 50 * 60);
    for check in [
        "-CAfile nodes-authority.crt -purpose sslserver -verify_hostname localhost -verify_ip ::1 node-n1.crt",
        "-CAfile nodes-authority.crt -purpose sslclient -verify_hostname n2 -verify_ip 127.0.0.1 node-n2.crt",
        "-CAfile clients-authority.crt -purpose sslclient client-alice.crt",
    ] {
        assert_says(openssl.run(&format!("{strict} {check}")), ": OK");
    }
}
