//! Encryption with [age](https://age-encryption.org). A backup needs only public keys, so the machine that takes it cannot
//! read it.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::sync::Arc;

use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, x25519};

use crate::BackupError;

/// The most recipients of a backup.
const MAX_RECIPIENTS: usize = 16;

/// The public keys that can read a backup. Without any, the backup is not encrypted.
#[derive(Clone, Default)]
pub struct Recipients(Arc<[x25519::Recipient]>);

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
        let invalid =
            |_| BackupError::Invalid("a recipient is a public key `age1…`, as `age-keygen` prints it".to_owned());
        Ok(Recipients(texts.iter().map(|text| text.parse().map_err(invalid)).collect::<Result<_, _>>()?))
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    pub(crate) fn encrypt(&self, plain: Vec<u8>) -> Vec<u8> {
        if self.0.is_empty() {
            return plain;
        }
        let encryptor = Encryptor::with_recipients(self.0.iter().map(|recipient| recipient as &dyn age::Recipient));
        let writer = encryptor.expect("there are recipients of one kind").wrap_output(Vec::with_capacity(plain.len()));
        let encrypted = writer.and_then(|mut writer| writer.write_all(&plain).and_then(|()| writer.finish()));
        encrypted.expect("writing to memory does not fail")
    }
}

impl Identities {
    /// Reads the text of an identity file, as `age-keygen` writes it.
    ///
    /// # Errors
    /// The text has no private key.
    pub fn parse(text: &str) -> Result<Identities, BackupError> {
        let identities = IdentityFile::from_buffer(text.as_bytes()).ok().and_then(|file| file.into_identities().ok());
        let invalid = || {
            BackupError::Invalid(
                "an identity file has a line `AGE-SECRET-KEY-1…`, as `age-keygen` writes it".to_owned(),
            )
        };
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
