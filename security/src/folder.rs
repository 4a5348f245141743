//! The certificate directory of `starling certs`: two CAs, and the certificates that they have signed.
//!
//! Each certificate `STEM.crt` has its key in `STEM.key`. The stems are `nodes-authority`, `clients-authority`,
//! `node-NAME`, `nodes-shared` and `client-NAME`. A machine needs only its own key and the CA certificates.

mod issue;
mod renewal;
mod stem;

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use starling_core::name::{NodeName, UserName};
use starling_core::wall::WallTime;

use crate::certificate::Certificate;
use crate::durable_file::create_secret;
use crate::folder::issue::{Issued, Signer};
pub use crate::folder::stem::CertificateKind;
use crate::folder::stem::Stem;
use crate::pem::PemFile;
use crate::{ClientFiles, NodeFiles, SecurityError};

const DAY: u64 = 24 * 60 * 60;
/// Default validity of a CA certificate: 10 years.
pub const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3650 * DAY);
/// Default validity of a node or client certificate: 1 year.
pub const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(365 * DAY);

/// A certificate directory. New keys use ECDSA P-256, and new files get mode 0600. Only a renewal overwrites a file.
#[derive(Debug, Clone)]
pub struct Folder {
    path: PathBuf,
}

/// Describes the first certificate of a file. In a CA file, that is the newest certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    pub file: PathBuf,
    pub kind: CertificateKind,
    pub name: String,
    /// The DNS names and IP addresses that HTTPS clients accept the certificate for.
    pub hosts: Vec<String>,
    pub starts: WallTime,
    pub expires: WallTime,
    /// Whether the certificate's key is in the directory.
    pub has_key: bool,
}

impl Folder {
    pub fn new(path: impl Into<PathBuf>) -> Folder {
        Folder { path: path.into() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn has_authorities(&self) -> bool {
        Stem::AUTHORITIES.iter().all(|stem| self.certificate_path(stem).exists())
    }

    /// Creates both CAs. A missing directory is created with mode 0700.
    ///
    /// # Errors
    ///
    /// A CA exists already, or the directory cannot be written.
    pub fn create_authorities(&self, lifetime: Duration) -> Result<Vec<CertificateInfo>, SecurityError> {
        Stem::AUTHORITIES.iter().try_for_each(|stem| self.check_absent(stem))?;
        let issued = Stem::AUTHORITIES.iter().map(|stem| issue::new_authority(stem, lifetime));
        let issued = issued.collect::<Result<Vec<_>, _>>()?;
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path).map_err(unwritable(&self.path))?;
        Stem::AUTHORITIES.iter().zip(&issued).map(|(stem, issued)| self.create(stem, issued)).collect()
    }

    /// Makes a node's certificate. It is valid for `hosts`, the node's name, and loopback.
    ///
    /// # Errors
    /// The certificate exists already, a host is not valid, or the node CA or its key is missing.
    pub fn create_node(
        &self,
        name: &NodeName,
        hosts: &[String],
        lifetime: Duration,
    ) -> Result<CertificateInfo, SecurityError> {
        let stem = Stem::Node(name.clone());
        self.check_absent(&stem)?;
        self.create(&stem, &self.signer(&Stem::NodesAuthority)?.node(name, hosts, lifetime)?)
    }

    /// Makes one certificate that any node may use. It is valid for `hosts` and loopback.
    ///
    /// # Errors
    /// As [`Folder::create_node`].
    pub fn create_shared(&self, hosts: &[String], lifetime: Duration) -> Result<CertificateInfo, SecurityError> {
        self.check_absent(&Stem::NodesShared)?;
        self.create(&Stem::NodesShared, &self.signer(&Stem::NodesAuthority)?.shared(hosts, lifetime)?)
    }

    /// Makes a user's client certificate.
    ///
    /// # Errors
    ///
    /// The certificate exists already, or the client CA or its key is missing.
    pub fn create_client(&self, name: &UserName, lifetime: Duration) -> Result<CertificateInfo, SecurityError> {
        let stem = Stem::Client(name.clone());
        self.check_absent(&stem)?;
        self.create(&stem, &self.signer(&Stem::ClientsAuthority)?.client(name, lifetime)?)
    }

    /// Lists the certificates: first the CAs, then the nodes, then the clients. Other files are ignored.
    ///
    /// # Errors
    ///
    /// The directory or a certificate cannot be read.
    pub fn list(&self) -> Result<Vec<CertificateInfo>, SecurityError> {
        self.stems()?.iter().map(|stem| self.info(stem)).collect()
    }

    /// The files of a node, with its own certificate or else the shared certificate. The client CA is included only if
    /// its file exists.
    pub fn node_files(&self, name: &NodeName) -> NodeFiles {
        let own = Stem::Node(name.clone());
        let is_shared = !self.certificate_path(&own).exists() && self.certificate_path(&Stem::NodesShared).exists();
        let stem = if is_shared { Stem::NodesShared } else { own };
        NodeFiles {
            authority: self.certificate_path(&Stem::NodesAuthority),
            certificate: self.certificate_path(&stem),
            key: self.key_path(&stem),
            client_authority: Some(self.certificate_path(&Stem::ClientsAuthority)).filter(|path| path.exists()),
            https: None,
            allows_root_ca: false,
        }
    }

    /// The files of a client. Without `user`, the client has no certificate.
    pub fn client_files(&self, user: Option<&UserName>) -> ClientFiles {
        let stem = user.cloned().map(Stem::Client);
        ClientFiles {
            authority: self.certificate_path(&Stem::NodesAuthority),
            identity: stem.map(|stem| (self.certificate_path(&stem), self.key_path(&stem))),
        }
    }

    /// The users that have a certificate here.
    pub(crate) fn users(&self) -> Result<Vec<UserName>, SecurityError> {
        let user_of = |stem: Stem| if let Stem::Client(user) = stem { Some(user) } else { None };
        Ok(self.stems()?.into_iter().filter_map(user_of).collect())
    }

    fn check_absent(&self, stem: &Stem) -> Result<(), SecurityError> {
        let (certificate, key) = (self.certificate_path(stem), self.key_path(stem));
        if certificate.exists() {
            return Err(SecurityError::Exists { path: certificate, stem: stem.to_string() });
        }
        if key.exists() {
            return Err(SecurityError::unusable(&key, "exists already, without its certificate: move it away"));
        }
        Ok(())
    }

    fn create(&self, stem: &Stem, issued: &Issued) -> Result<CertificateInfo, SecurityError> {
        let (certificate, key) = (self.certificate_path(stem), self.key_path(stem));
        create_secret(&key, issued.key.expose().as_bytes()).map_err(unwritable(&key))?;
        let created = create_secret(&certificate, issue::to_pem([&issued.certificate]).as_bytes());
        created.inspect_err(|_| drop(fs::remove_file(&key))).map_err(unwritable(&certificate))?;
        self.info(stem)
    }

    fn signer(&self, authority: &Stem) -> Result<Signer, SecurityError> {
        let (certificates, path) = (self.certificates(authority)?, self.key_path(authority));
        if !path.exists() {
            return Err(SecurityError::Missing { path, advice: "run this where the authority was made".to_owned() });
        }
        Signer::new(authority, certificates, &PemFile::read_secret(&path)?)
    }

    fn stems(&self) -> Result<Vec<Stem>, SecurityError> {
        let entries = fs::read_dir(&self.path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => {
                SecurityError::Missing { path: self.path.clone(), advice: Stem::NodesAuthority.advice() }
            }
            _ => SecurityError::Read { path: self.path.clone(), source },
        })?;
        let stem_of = |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_suffix(".crt")?.parse().ok();
        let mut stems: Vec<Stem> = entries.iter().filter_map(stem_of).collect();
        stems.sort();
        Ok(stems)
    }

    fn info(&self, stem: &Stem) -> Result<CertificateInfo, SecurityError> {
        let (certificate, kind) = (self.certificates(stem)?.swap_remove(0), stem.kind());
        let name = if kind == CertificateKind::Node { certificate.node_name().map(String::from) } else { None };
        Ok(CertificateInfo {
            file: self.certificate_path(stem),
            kind,
            name: name.or_else(|| certificate.common_name()).unwrap_or_default(),
            hosts: certificate.hosts(),
            starts: certificate.starts,
            expires: certificate.expires,
            has_key: self.key_path(stem).exists(),
        })
    }

    fn certificates(&self, stem: &Stem) -> Result<Vec<Certificate>, SecurityError> {
        let path = self.certificate_path(stem);
        match PemFile::read(&path) {
            Err(error) if error.is_not_found() => Err(SecurityError::Missing { path, advice: stem.advice() }),
            file => file?.certificates(),
        }
    }

    fn certificate_path(&self, stem: &Stem) -> PathBuf {
        self.path.join(format!("{stem}.crt"))
    }

    fn key_path(&self, stem: &Stem) -> PathBuf {
        self.path.join(format!("{stem}.key"))
    }
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> SecurityError {
    |source| SecurityError::Write { path: path.to_owned(), source }
}
