//! Checks a node's files as its peers would, so that a mistake is reported on this node, and not as refused connections
//! on other machines.

use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, ClientConfig, Error, ServerConfig};
use starling_core::name::NodeName;
use starling_core::wall::WallTime;

use crate::authority::{Authority, Chain, Usage};
use crate::certificate::{NODE_URI, SHARED_URI};
use crate::configs::{self, Identity};
use crate::node::{CertificateInUse, CertificateRole, root_ca};
use crate::pem::PemFile;
use crate::verifiers::Trust;
use crate::{NodeFiles, Port, SecurityError, Subject, reasons};

/// The contents of the files at one moment.
#[derive(PartialEq)]
pub(super) struct Contents {
    authority: PemFile,
    certificate: PemFile,
    key: PemFile,
    client_authority: Option<PemFile>,
}

/// Files that passed all checks, as rustls configurations.
pub(super) struct Loaded {
    pub contents: Contents,
    pub trust: Arc<Trust>,
    pub native: Arc<ServerConfig>,
    pub http: Arc<ServerConfig>,
    pub dialing: Arc<ClientConfig>,
    pub expires: WallTime,
    pub in_use: Vec<CertificateInUse>,
}

impl Contents {
    pub fn read(files: &NodeFiles) -> Result<Contents, SecurityError> {
        Ok(Contents {
            authority: PemFile::read(&files.authority)?,
            certificate: PemFile::read(&files.certificate)?,
            key: PemFile::read_secret(&files.key)?,
            client_authority: files.client_authority.as_deref().map(PemFile::read).transpose()?,
        })
    }

    pub fn load(self, name: &NodeName, allows_root_ca: bool) -> Result<Loaded, SecurityError> {
        let now = UnixTime::now();
        let identity = Identity::parse(&self.certificate, &self.key)?;
        let nodes = Authority::parse(&self.authority)?;
        let clients =
            self.client_authority.as_ref().map(|file| self.parse_client_authority(&nodes, file)).transpose()?;
        let ends =
            identity.chain.iter().map(|link| link.expires).chain(clients.iter().map(|clients| clients.expires(now)));
        let expires = ends.fold(nodes.expires(now), WallTime::min);
        let in_use = self.in_use(&identity, &nodes, clients.as_ref());
        if !allows_root_ca {
            root_ca::refuse(&self.authority, &identity.chain, self.client_authority.as_ref())?;
        }
        let trust = Trust::new(nodes, clients);
        let chain = Chain::of(&identity.signer.cert).expect("a file without certificates is refused");
        for usage in [Usage::Server, Usage::Client] {
            let certified = trust.identify(chain, usage, now).map_err(|error| self.refused(&error))?;
            self.check_name(&certified.subject, name)?;
        }
        Ok(Loaded {
            native: configs::server(&trust, &identity, Port::Native),
            http: configs::server(&trust, &identity, Port::Http),
            dialing: configs::client(&trust, Some(&identity)),
            contents: self,
            trust,
            expires,
            in_use,
        })
    }

    fn in_use(&self, identity: &Identity, nodes: &Authority, clients: Option<&Authority>) -> Vec<CertificateInUse> {
        let (links, issuer) = nodes.path_of(&identity.chain);
        let links = links.iter().map(|link| CertificateInUse::of(CertificateRole::Node, &self.certificate.path, link));
        let issuer = issuer.map(|issuer| CertificateInUse::of(CertificateRole::Node, &self.authority.path, issuer));
        let mut in_use: Vec<CertificateInUse> = links.chain(issuer).collect();
        if let Some((file, clients)) = self.client_authority.as_ref().zip(clients) {
            let of_clients = |ca| CertificateInUse::of(CertificateRole::ClientsAuthority, &file.path, ca);
            in_use.extend(clients.certificates().iter().map(of_clients));
        }
        in_use
    }

    fn parse_client_authority(&self, nodes: &Authority, file: &PemFile) -> Result<Authority, SecurityError> {
        let clients = Authority::parse(file)?;
        if clients.overlaps(nodes) {
            return Err(file.unusable(format!(
                "and {} have an authority in common, so a client could pass for a node: use two authorities; \
                 under one root, put only the intermediate that signs clients or nodes into each file (the ca.crt of \
                 cert-manager and the ca_chain of Vault usually have the root)",
                self.authority.path.display()
            )));
        }
        Ok(clients)
    }

    fn refused(&self, error: &Error) -> SecurityError {
        self.certificate.unusable(match error {
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => format!(
                "is not signed by an authority in {}: renew it, or append the intermediate certificates to it",
                self.authority.path.display()
            ),
            error => reasons::of_certificate(error),
        })
    }

    fn check_name(&self, subject: &Subject, name: &NodeName) -> Result<(), SecurityError> {
        let holder = match subject {
            Subject::Node(certified) if certified == name => return Ok(()),
            Subject::AnyNode => return Ok(()),
            Subject::Node(certified) => format!("the node {certified}"),
            Subject::User(user) => format!("the client {user}"),
        };
        let naming = if name.as_str().contains('.') {
            format!("the URI `{NODE_URI}{name}`")
        } else {
            format!("the common name `{name}`")
        };
        Err(self.certificate.unusable(format!(
            "is the certificate of {holder}, but this node is {name}: run `starling certs node {name}`, \
             or have one issued with {naming}; a certificate for all nodes needs the URI `{SHARED_URI}`"
        )))
    }
}
