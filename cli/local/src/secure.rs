//! The certificates of a secure cluster.

use std::io;
use std::path::PathBuf;

use starling_core::name::{NodeName, UserName};
use starling_security::{AUTHORITY_LIFETIME, CERTIFICATE_LIFETIME, Folder, SecurityError};

use crate::cluster::LocalCluster;
use crate::error::{LocalError, failed};
use crate::view::ClusterView;

pub(crate) const CERTS_FOLDER: &str = "cluster-certs";

impl ClusterView {
    /// The directory with the certificates of the nodes and of `root`. `None` if the cluster runs without TLS.
    pub fn certs_dir(&self) -> Option<PathBuf> {
        self.state.secure.then(|| self.dir.join(CERTS_FOLDER))
    }
}

impl LocalCluster {
    /// Makes the CAs and the certificate of `root`, unless they exist. Nodes that start from now on get a certificate,
    /// and require TLS. Running nodes are not affected.
    ///
    /// # Errors
    /// A certificate or `cluster.toml` cannot be written.
    pub fn secure(&mut self) -> Result<(), LocalError> {
        let (folder, root) = (Folder::new(self.view.dir.join(CERTS_FOLDER)), UserName::root());
        if !folder.has_authorities() {
            folder.create_authorities(AUTHORITY_LIFETIME).map_err(cannot_make("the authorities"))?;
        }
        if !folder.client_files(Some(&root)).identity.is_some_and(|(certificate, _)| certificate.exists()) {
            folder.create_client(&root, CERTIFICATE_LIFETIME).map_err(cannot_make("the certificate of root"))?;
        }
        self.view.state.make_secure();
        self.save()
    }

    /// Makes the certificate of a node before its first start. Returns the certificate directory, or `None` if the
    /// cluster runs without TLS.
    pub(crate) fn certify(&self, name: &NodeName) -> Result<Option<PathBuf>, LocalError> {
        let Some(dir) = self.view.certs_dir() else { return Ok(None) };
        let folder = Folder::new(&dir);
        if !folder.node_files(name).certificate.exists() {
            let made = folder.create_node(name, &[], CERTIFICATE_LIFETIME);
            made.map_err(cannot_make(&format!("the certificate of {name}")))?;
        }
        Ok(Some(dir))
    }
}

fn cannot_make(what: &str) -> impl FnOnce(SecurityError) -> LocalError {
    move |error| failed(format_args!("make {what}"))(io::Error::other(error))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::shape::{Ports, Shape};

    fn create(dir: &tempfile::TempDir) -> LocalCluster {
        LocalCluster::create(dir.path(), Shape { ports: Ports::Free, ..Shape::default() }).unwrap()
    }

    #[test]
    fn a_cluster_stays_secure_and_keeps_its_certificates_until_it_is_wiped() {
        let dir = tempfile::tempdir().unwrap();
        let (mut cluster, name) = (create(&dir), "n2".parse().unwrap());
        assert_eq!(cluster.certify(&name).unwrap(), None);
        cluster.secure().unwrap();
        let certs = ClusterView::read(dir.path()).unwrap().certs_dir().unwrap();
        cluster.certify(&name).unwrap();
        let files = || {
            ["nodes-authority.crt", "client-root.crt", "node-n2.crt"].map(|file| fs::read(certs.join(file)).unwrap())
        };
        let first = files();
        cluster.secure().unwrap();
        cluster.certify(&name).unwrap();
        assert_eq!(files(), first);
        cluster.wipe().unwrap();
        assert!(!certs.exists());
    }

    #[test]
    fn only_a_secure_cluster_has_a_format_that_earlier_programs_refuse() {
        let dir = tempfile::tempdir().unwrap();
        let (mut cluster, file) = (create(&dir), || fs::read_to_string(dir.path().join("cluster.toml")).unwrap());
        assert!(file().contains("\nformat = 1\n") && !file().contains("secure"), "{}", file());
        cluster.secure().unwrap();
        assert!(file().contains("\nformat = 2\n"), "{}", file());
    }
}
