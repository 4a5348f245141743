//! Reads certificates and keys from PEM files, as tools write them and as people paste them.

use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::SecurityError;
use crate::certificate::Certificate;
use crate::error::quoted;
use crate::secret_file::{MAX_FILE_BYTES, decode, read_public, read_secret_bytes};

/// The content of a file at one moment. Changes are detected by comparing content, because a swapped symbolic link or a
/// copy may keep the modification time and the size.
#[derive(PartialEq, Eq)]
pub(crate) struct PemFile {
    pub path: PathBuf,
    bytes: Vec<u8>,
}

impl PemFile {
    pub fn read(path: &Path) -> Result<PemFile, SecurityError> {
        Ok(PemFile { path: path.to_owned(), bytes: read_public(path)? })
    }

    pub fn read_secret(path: &Path) -> Result<PemFile, SecurityError> {
        Ok(PemFile { path: path.to_owned(), bytes: read_secret_bytes(path, MAX_FILE_BYTES)? })
    }

    /// Whether the path is a pipe, as with `<(command)` in a shell. A pipe can be read only once.
    pub fn is_pipe(path: &Path) -> bool {
        path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo())
    }

    /// At least one certificate, in the order of the file.
    pub fn certificates(&self) -> Result<Vec<Certificate>, SecurityError> {
        let sections = self.sections::<CertificateDer>(&self.text())?;
        if sections.is_empty() {
            return Err(self.unusable(
                "has no certificate: it needs a line `-----BEGIN CERTIFICATE-----`; `openssl x509 -inform der` converts DER",
            ));
        }
        sections.into_iter().map(|der| Certificate::parse(der).ok_or_else(|| self.damaged())).collect()
    }

    /// The first private key: PKCS #8, PKCS #1 or SEC 1.
    pub fn key(&self) -> Result<PrivateKeyDer<'static>, SecurityError> {
        let text = self.text();
        if text.contains("-----BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(self.unusable(format!(
                "is encrypted with a passphrase: write it without one by `openssl pkey -in {} -out NEW_FILE`",
                quoted(&self.path)
            )));
        }
        self.sections(&text)?.into_iter().next().ok_or_else(|| {
            self.unusable(
                "has no private key in PEM form: is it the right file? `openssl pkey -inform der` converts DER",
            )
        })
    }

    pub fn unusable(&self, problem: impl Into<String>) -> SecurityError {
        SecurityError::unusable(&self.path, problem)
    }

    /// The text without indentation and byte order marks. This repairs bundles made with `cat`, which leaves byte order
    /// marks in the middle, and joins two lines if a file has no final newline (as with Vault).
    fn text(&self) -> String {
        let text = decode(&self.bytes).unwrap_or_else(|| String::from_utf8_lossy(&self.bytes).into_owned());
        let text = text.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ");
        text.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect()
    }

    fn sections<T: PemObject>(&self, text: &str) -> Result<Vec<T>, SecurityError> {
        // The parser skips a section that lacks its BEGIN line, which would silently drop a CA.
        let count = |marker| text.lines().filter(|line| line.starts_with(marker)).count();
        if count("-----BEGIN ") != count("-----END ") {
            return Err(self.damaged());
        }
        // Discard the parser's error, because it quotes the file, which may be a private key.
        T::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(|_| self.damaged())
    }

    fn damaged(&self) -> SecurityError {
        self.unusable("is damaged or cut off: copy it again, with all its BEGIN and END lines")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: impl Into<Vec<u8>>) -> PemFile {
        PemFile { path: "a.pem".into(), bytes: text.into() }
    }

    fn certificate_and_key() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(["n1".to_owned()]).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn a_bundle_is_read_whole_however_it_was_saved_or_joined() {
        let (pem, key) = certificate_and_key();
        let forms = [
            format!("{pem}{pem}").replace('\n', "\r\n").into_bytes(),
            format!("\u{feff}{pem}\u{feff}{pem}").into_bytes(),
            format!("{}{}", pem.trim(), pem.trim()).into_bytes(),
            format!("ca.crt: |\n{pem}{pem}").replace('\n', " \n    ").into_bytes(),
            format!("{key}{pem}\n{pem}").into_bytes(),
            [b"subject=M\xfcller\n", pem.as_bytes(), pem.as_bytes()].concat(),
            format!("\u{feff}{pem}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ];
        let expected = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        for (number, form) in forms.into_iter().enumerate() {
            let read: Vec<_> = file(form).certificates().unwrap().into_iter().map(|read| read.der).collect();
            assert_eq!(read, [expected.clone(), expected.clone()], "form {number}");
        }
    }

    #[test]
    fn a_bundle_with_a_part_missing_is_refused() {
        let (pem, _) = certificate_and_key();
        let (start, end) = pem.split_at(100);
        for text in [format!("{pem}{start}"), format!("{end}{pem}"), format!("{start}\n{pem}")] {
            assert!(file(text).certificates().unwrap_err().to_string().contains("damaged or cut off"));
        }
    }

    #[test]
    fn errors_about_keys_say_what_is_wrong_and_quote_nothing() {
        let (pem, key) = certificate_and_key();
        let problem = |text: String| file(text).key().unwrap_err().to_string();
        assert!(problem(pem).contains("has no private key"));
        assert!(problem(key.replace("PRIVATE", "ENCRYPTED PRIVATE")).contains("openssl pkey -in a.pem"));
        assert!(problem(key.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1)).contains("passphrase"));
        assert_eq!(problem(key.replacen('\n', "", 1)), file("").damaged().to_string());
    }
}
