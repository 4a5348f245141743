//! Makes certificates with the `openssl` command, as an operator with their own CA would.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The arguments that make a key, with `{}` for its file.
pub const RSA_PKCS8: &str = "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out {}";
pub const RSA_PKCS1: &str = "genrsa -traditional -out {} 2048";
pub const EC_SEC1: &str = "ecparam -name prime256v1 -genkey -out {}";

pub const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign";
pub const LEAF: &str = "basicConstraints=CA:FALSE";

/// Works in one directory, where each certificate `NAME.crt` has its key in `NAME.key`.
pub struct Openssl(pub PathBuf);

impl Openssl {
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub fn root(&self, name: &str, key: &str) {
        self.key(name, key);
        self.run(&format!("req -x509 -new -key {name}.key -subj /O=Example/CN={name} -days 900 -out {name}.crt"));
    }

    pub fn issue(&self, name: &str, key: &str, subject: &str, issuer: &str, extensions: &str) {
        self.key(name, key);
        std::fs::write(self.file("extensions"), extensions).unwrap();
        self.run(&format!("req -new -key {name}.key -subj {subject} -out request"));
        self.run(&format!(
            "x509 -req -in request -CA {issuer}.crt -CAkey {issuer}.key -CAcreateserial -days 90 -extfile extensions \
             -out {name}.crt"
        ));
    }

    /// Joins files into one.
    pub fn cat(&self, parts: &[&str], into: impl AsRef<Path>) {
        let parts = parts.iter().map(|part| std::fs::read_to_string(self.file(part)).unwrap());
        std::fs::write(self.0.join(into), parts.collect::<String>()).unwrap();
    }

    /// Runs `openssl`, and returns its output.
    pub fn run(&self, arguments: &str) -> String {
        let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(&self.0).output();
        let output = output.expect("this test needs the command `openssl`, version 3");
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn key(&self, name: &str, arguments: &str) {
        self.run(&arguments.replace("{}", &format!("{name}.key")));
    }
}
