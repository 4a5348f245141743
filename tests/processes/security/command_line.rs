//! The CLI with secure clusters.

mod backup;
mod certs;
mod local;
mod users;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use starling_tests::Starling;

fn mode(path: impl AsRef<Path>) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Writes a file that only its owner can read, and returns its path.
fn secret_file(starling: &Starling, name: &str, secret: &str) -> String {
    let path = starling.file(name, secret);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}
