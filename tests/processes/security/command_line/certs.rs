//! `starling certs`, and files with secrets. No node runs.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::Value;
use starling_tests::{Starling, list, text};

use super::mode;

/// A certificate directory with both CAs, the node n1 and the user alice.
struct Certs {
    starling: Starling,
    dir: String,
}

impl Certs {
    fn new() -> Certs {
        let starling = Starling::without_cluster();
        let certs = Certs { dir: starling.home().join("certs").to_str().unwrap().to_owned(), starling };
        certs.run(&["authority"]);
        // The certificate is backdated by an hour, so with 15 minutes left its renewal is overdue.
        certs.run(&["node", "n1", "--host", "db1.example.com", "--lifetime", "15m"]);
        certs.run(&["client", "alice"]);
        certs
    }

    fn run(&self, args: &[&str]) -> Value {
        self.starling.json(0, &[&["certs", "--certs-dir", &self.dir], args].concat())
    }

    fn refused(&self, code: i32, args: &[&str]) -> String {
        text(&self.starling.error(code, &[&["certs", "--certs-dir", &self.dir], args].concat())["message"]).to_owned()
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = fs::read_dir(&self.dir).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }

    /// The names of the files that a command changes.
    fn changed_by(&self, args: &[&str]) -> Vec<String> {
        let before = self.files();
        self.run(args);
        let changed = self.files().into_iter().filter(|(path, bytes)| before.get(path) != Some(bytes));
        changed.map(|(path, _)| path.file_name().unwrap().to_str().unwrap().to_owned()).collect()
    }
}

#[test]
fn certificates_are_private_and_never_overwritten_silently() {
    let certs = Certs::new();
    let files = certs.files();
    assert_eq!((files.len(), mode(&certs.dir)), (8, 0o700));
    assert!(files.keys().all(|path| mode(path) == 0o600));
    for again in [&["authority"][..], &["node", "n1"], &["client", "alice"]] {
        let message = certs.refused(1, again);
        assert!(message.contains("exists"), "{message}");
    }
    assert_eq!(certs.refused(2, &["renew", "node-n1", "n9"]), "there is no certificate `n9`");
    assert_eq!(certs.refused(2, &["renew", "node-n1", "--rotate"]), "node-n1 is no authority");
    assert!(certs.files() == files);
}

#[test]
fn a_certificate_that_expires_soon_is_shown_and_renewed_with_its_hosts() {
    let certs = Certs::new();
    let show = || certs.starling.run(&["certs", "show", "--certs-dir", &certs.dir]).text();
    assert!(show().ends_with("next: `starling certs renew node-n1`\n"), "{}", show());
    assert_eq!(certs.changed_by(&["renew", "node-n1"]), ["node-n1.crt", "node-n1.key"]);
    assert!(!show().contains("next:") && show().contains("db1.example.com"), "{}", show());
    assert_eq!(list(&certs.run(&["show"])["certificates"]).len(), 4);
    assert!(certs.files().keys().all(|path| mode(path) == 0o600));
}

#[test]
fn an_old_authority_is_retired_only_after_its_certificates_were_renewed() {
    let certs = Certs::new();
    let rotated = certs.changed_by(&["renew", "nodes-authority", "--rotate"]);
    assert_eq!(rotated, ["nodes-authority.crt", "nodes-authority.key"]);
    let retire = ["renew", "nodes-authority", "--retire-old"];
    assert!(certs.refused(2, &retire).contains("node-n1"));
    let renewed = certs.changed_by(&["renew", "--all"]);
    assert_eq!(renewed, ["client-alice.crt", "client-alice.key", "node-n1.crt", "node-n1.key"]);
    assert_eq!(certs.changed_by(&retire), ["nodes-authority.crt"]);
}

#[test]
fn a_secret_that_others_can_read_is_refused_with_the_chmod_to_run() {
    let certs = Certs::new();
    let (secret, key) = (certs.starling.file("secret", "correct horse"), format!("{}/client-alice.key", certs.dir));
    for (file, args) in [
        (&secret, &["whoami", "--user", "bob", "--password-file", &secret][..]),
        (&secret, &["whoami", "--token-file", &secret]),
        (&secret, &["user", "add", "bob", "--new-password-file", &secret]),
        (&key, &["whoami", "--user", "alice"]),
    ] {
        fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        let error = certs.starling.error(2, &[args, &["--certs-dir", &certs.dir]].concat()).to_string();
        assert!(error.contains(&format!("chmod 600 {file}")) && !error.contains("horse"), "{args:?}: {error}");
    }
}
