//! Refuses a CA file with a root above the cluster's own CA. Such a root usually signs for other services too, and all
//! their certificates would be accepted.

use std::path::Path;

use crate::authority::Authority;
use crate::certificate::Certificate;
use crate::pem::PemFile;
use crate::{NodeFiles, SecurityError};

impl NodeFiles {
    /// Finds a root CA without reading any key, so that an upgrade can fail before it stops the node. Files that cannot
    /// be read here are left to the start of the node.
    ///
    /// # Errors
    /// A CA file has a root above another CA, and [`NodeFiles::allows_root_ca`] is not set.
    pub fn check_for_root_ca(&self) -> Result<(), SecurityError> {
        if self.allows_root_ca {
            return Ok(());
        }
        let read = |path: &Path| if PemFile::is_pipe(path) { None } else { PemFile::read(path).ok() };
        let Some((nodes, certificate)) = read(&self.authority).zip(read(&self.certificate)) else { return Ok(()) };
        let clients = self.client_authority.as_deref().and_then(read);
        refuse(&nodes, &certificate.certificates()?, clients.as_ref())
    }
}

/// `chain` is the node's certificate with its intermediates.
pub(super) fn refuse(nodes: &PemFile, chain: &[Certificate], clients: Option<&PemFile>) -> Result<(), SecurityError> {
    refuse_in(nodes, chain, "node")?;
    clients.map_or(Ok(()), |clients| refuse_in(clients, &[], "user"))
}

fn refuse_in(file: &PemFile, chain: &[Certificate], holder: &str) -> Result<(), SecurityError> {
    let authority = Authority::parse(file)?;
    let Some(root) = authority.parent_of(chain) else { return Ok(()) };
    Err(file.unusable(format!(
        "has the root `{}`, so every certificate under that root could pass for a {holder}: keep only the intermediate CA \
         that signs {holder}s in this file. If the root signs only for this cluster, set `tls_allow_root_ca = \"on\"`",
        root.common_name().unwrap_or_default()
    )))
}
