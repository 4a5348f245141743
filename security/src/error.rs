//! What can go wrong with files and handshakes.

use std::io;
use std::path::{Path, PathBuf};

/// Why a file cannot be used, or a connection was not accepted. No message contains a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SecurityError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error(
        "{} holds a secret, but is open to other users (mode {mode:04o}): run `chmod 600 {}`, or mount it read-only in a \
         container",
        path.display(),
        quoted(path)
    )]
    LooseMode { path: PathBuf, mode: u32 },
    /// The content of a file is invalid. `problem` continues a sentence that begins with the path.
    #[error("{} {problem}", path.display())]
    Unusable { path: PathBuf, problem: String },
    /// A file of a [`Folder`](crate::Folder) would be overwritten.
    #[error("{} exists already: `starling certs renew {stem}` replaces it", path.display())]
    Exists { path: PathBuf, stem: String },
    /// A file of a [`Folder`](crate::Folder) does not exist.
    #[error("{} does not exist: {advice}", path.display())]
    Missing { path: PathBuf, advice: String },
    /// A name, a host or a lifetime that no certificate can have.
    #[error("{0}")]
    Invalid(String),
    /// One side refused the other in the TLS handshake.
    #[error("{0}")]
    Handshake(String),
    /// The connection broke during the handshake, without a refusal.
    #[error("the connection broke during the TLS handshake: {0}")]
    Broken(#[source] io::Error),
}

impl SecurityError {
    /// Whether a file does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, SecurityError::Missing { .. })
            || matches!(self, SecurityError::Read { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    pub(crate) fn unusable(path: &Path, problem: impl Into<String>) -> SecurityError {
        SecurityError::Unusable { path: path.to_owned(), problem: problem.into() }
    }
}

/// Quotes a path for use in a shell command.
pub(crate) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    if text.chars().all(|c| c.is_alphanumeric() || "/._-@+".contains(c)) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
