//! Encryption with [age](https://age-encryption.org). A backup needs only public keys, so the machine that takes it cannot
//! read it.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::sync::Arc;

use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient};

use crate::BackupError;

/// The most recipients of a backup.
const MAX_RECIPIENTS: usize = 16;

/// The public keys that can read a backup. Without any, the backup is not encrypted.
#[derive(Clone, Default)]
pub struct Recipients(Arc<[(String, Box<dyn Recipient + Send + Sync>)]>);

/// The private keys for reading a backup.
#[derive(Clone, Default)]
pub struct Identities(Arc<[Box<dyn Identity + Send + Sync>]>);

impl Recipients {
    /// # Errors
    /// A text is not a public key of age. The error leaves the text out, because it may be a private key.
    pub fn parse(texts: &[String]) -> Result<Recipients, BackupError> {
        if texts.len() > MAX_RECIPIENTS {
            return Err(BackupError::Invalid(format!("a backup has at most {MAX_RECIPIENTS} recipients")));
        }
        let invalid = |message: &str| BackupError::Invalid(message.to_owned());
        let named = |text: &String| Some((text.to_lowercase(), recipient_of(text)?));
        let recipients = texts.iter().map(named).collect::<Option<_>>().map(Recipients);
        let recipients =
            recipients.ok_or_else(|| invalid("a recipient is a public key `age1…`, as `age-keygen` prints it"))?;
        if !texts.is_empty() && recipients.encryptor().is_none() {
            return Err(invalid("either all recipients or none have to be post-quantum keys (`age1pq1…`)"));
        }
        Ok(recipients)
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.0.iter().map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn encrypt(&self, plain: Vec<u8>) -> Vec<u8> {
        if self.0.is_empty() {
            return plain;
        }
        let writer =
            self.encryptor().expect("the recipients were checked").wrap_output(Vec::with_capacity(plain.len()));
        let encrypted = writer.and_then(|mut writer| writer.write_all(&plain).and_then(|()| writer.finish()));
        encrypted.expect("writing to memory does not fail")
    }

    fn encryptor(&self) -> Option<Encryptor> {
        Encryptor::with_recipients(self.0.iter().map(|(_, recipient)| &**recipient as &dyn Recipient)).ok()
    }
}

impl Identities {
    /// Reads the text of an identity file, as `age-keygen` writes it. Ignores the spaces that pasting adds to a line.
    ///
    /// # Errors
    /// The text has no private key.
    pub fn parse(text: &str) -> Result<Identities, BackupError> {
        let text = text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
        let identities = IdentityFile::from_buffer(text.as_bytes()).ok().and_then(|file| file.into_identities().ok());
        let invalid = || BackupError::Invalid("it has no private key of age: make one with `age-keygen`".to_owned());
        Ok(Identities(identities.filter(|identities| !identities.is_empty()).ok_or_else(invalid)?.into()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn decrypt(&self, file: &str, encrypted: &[u8]) -> Result<Vec<u8>, BackupError> {
        let identities = self.0.iter().map(|identity| &**identity as &dyn Identity);
        let mut reader = match Decryptor::new_buffered(encrypted).and_then(|decryptor| decryptor.decrypt(identities)) {
            Ok(reader) => reader,
            Err(DecryptError::NoMatchingKeys) => return Err(BackupError::NoIdentity),
            Err(_) => return Err(BackupError::damaged(file, "it cannot be decrypted")),
        };
        let mut plain = Vec::with_capacity(encrypted.len());
        reader.read_to_end(&mut plain).map_err(|_| BackupError::damaged(file, "it cannot be decrypted"))?;
        Ok(plain)
    }
}

#[allow(deprecated, reason = "age prefers post-quantum keys, but most existing keys are X25519")]
fn recipient_of(text: &str) -> Option<Box<dyn Recipient + Send + Sync>> {
    match text.parse::<age::pq::Recipient>() {
        Ok(recipient) => Some(Box::new(recipient)),
        Err(_) => Some(Box::new(text.parse::<age::x25519::Recipient>().ok()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pasted_private_key_is_read_despite_spaces() {
        let key = include_str!("../../../tests/fixtures/backup-1/identity.txt").trim();
        let identities = Identities::parse(&format!("  # a comment\n  {key} \r\n \n")).unwrap();
        assert_eq!(identities.0.len(), 1);
    }
}
