//! Replaces certificates while their cluster runs.
//!
//! A CA is rotated in three steps, and each step must reach every machine before the next begins. `rotate_authority`
//! adds a new key to the trusted CA file, `renew` signs each certificate with the new key, and `retire_old_authorities`
//! removes the old key from the CA file.

use std::fs::Metadata;
use std::path::Path;
use std::time::Duration;

use crate::SecurityError;
use crate::certificate::Certificate;
use crate::durable_file::{self, Ownership};
use crate::folder::stem::Stem;
use crate::folder::{CertificateInfo, Folder, issue, unwritable};

impl Folder {
    /// Replaces the certificate `stem`, such as `node-n1`. A node or a client gets a new key, and keeps its name and
    /// hosts. A CA keeps its key, so everything that it has signed stays valid.
    ///
    /// # Errors
    /// The certificate or the key of its CA is missing, or the directory cannot be written.
    pub fn renew(&self, stem: &str, lifetime: Duration) -> Result<CertificateInfo, SecurityError> {
        let stem: Stem = stem.parse()?;
        let old = self.certificates(&stem)?;
        let issued = match &stem {
            Stem::Node(name) => self.signer(&Stem::NodesAuthority)?.node(name, &old[0].hosts(), lifetime)?,
            Stem::NodesShared => self.signer(&Stem::NodesAuthority)?.shared(&old[0].hosts(), lifetime)?,
            Stem::Client(name) => self.signer(&Stem::ClientsAuthority)?.client(name, lifetime)?,
            Stem::NodesAuthority | Stem::ClientsAuthority => {
                let signer = self.signer(&stem)?;
                let renewed = signer.renewed(lifetime)?;
                return self.write_bundle(&stem, [&renewed].into_iter().chain(&signer.others));
            }
        };
        replace(&self.key_path(&stem), issued.key.expose(), Ownership::of_key)?;
        self.write_bundle(&stem, [&issued.certificate])
    }

    /// Gives a CA a new key, which signs from now on. The CA file keeps the old certificates, so they stay trusted.
    ///
    /// # Errors
    ///
    /// `stem` is not a CA of this directory, another tool has made the CA, or the directory cannot be written.
    pub fn rotate_authority(&self, stem: &str, lifetime: Duration) -> Result<CertificateInfo, SecurityError> {
        let stem = authority(stem)?;
        // Do not overwrite the key of a CA that another tool has made. A trial renewal detects such a CA. A missing key
        // may be replaced.
        if self.key_path(&stem).exists() {
            self.signer(&stem)?.renewed(lifetime)?;
        }
        let (old, new) = (self.certificates(&stem)?, issue::new_authority(&stem, lifetime)?);
        // Write the certificates before the key. After a crash in between, the old key still has its certificate in the
        // file, and can still sign.
        self.write_bundle(&stem, [&new.certificate].into_iter().chain(&old))?;
        replace(&self.key_path(&stem), new.key.expose(), Ownership::of_key)?;
        self.info(&stem)
    }

    /// Removes all certificates from a CA file except the one whose key signs now.
    ///
    /// # Errors
    ///
    /// A certificate in the directory is still signed by an old key.
    pub fn retire_old_authorities(&self, stem: &str) -> Result<CertificateInfo, SecurityError> {
        let stem = authority(stem)?;
        let signer = self.signer(&stem)?;
        let mut outdated = Vec::new();
        for leaf in self.stems()?.iter().filter(|leaf| leaf.authority().as_ref() == Some(&stem)) {
            let chain = self.certificates(leaf)?;
            let is_signed_by = |issuer| chain.iter().any(|link| link.is_signed_by(issuer));
            if !is_signed_by(&signer.certificate) && signer.others.iter().any(is_signed_by) {
                outdated.push(leaf.to_string());
            }
        }
        if !outdated.is_empty() {
            return Err(SecurityError::Invalid(format!(
                "an old key of {stem} has signed certificates that would be refused: first run `starling certs renew {}`, \
                 or delete the files of those that are to be shut out",
                outdated.join(" ")
            )));
        }
        self.write_bundle(&stem, [&signer.certificate])
    }

    fn write_bundle<'a>(
        &self,
        stem: &Stem,
        certificates: impl IntoIterator<Item = &'a Certificate>,
    ) -> Result<CertificateInfo, SecurityError> {
        replace(&self.certificate_path(stem), &issue::to_pem(certificates), Ownership::of_certificate)?;
        self.info(stem)
    }
}

fn authority(text: &str) -> Result<Stem, SecurityError> {
    text.parse().ok().filter(|stem| Stem::AUTHORITIES.contains(stem)).ok_or_else(|| {
        SecurityError::Invalid(format!("`{text}` is not an authority: use nodes-authority or clients-authority"))
    })
}

/// Replaces a file but keeps its owner and read permissions, so that a node can still read a file that root has
/// renewed.
fn replace(path: &Path, text: &str, ownership: fn(&Metadata) -> Ownership) -> Result<(), SecurityError> {
    durable_file::replace_secret(path, text.as_bytes(), path.metadata().ok().as_ref().map(ownership))
        .map_err(unwritable(path))
}
