//! The requests that a node makes over HTTP: to an OpenID issuer, and to a collector of traces.
//!
//! They use TLS 1.2 or 1.3, and the proxy in `HTTPS_PROXY`, `HTTP_PROXY` or `ALL_PROXY` unless `NO_PROXY` names the host.

use std::error::Error;
use std::fs::File;
use std::io::{self, Read as _};
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context as _, ensure};
use reqwest::{Certificate, Client, ClientBuilder, Response, Url};
use rustls::CertificateError;

/// Maximum size of a response or a file. Both are read into memory, so reading a larger one fails.
pub const MAX_BYTES: usize = 1 << 20;

/// The CAs that may sign the certificate of a server.
#[derive(Clone, Copy)]
pub struct Authorities<'a> {
    /// A PEM file with the CAs, or `None` for the system's CAs.
    pub file: Option<&'a Path>,
    /// The setting that names the file.
    pub setting: &'static str,
}

impl Authorities<'_> {
    /// Makes a client for this URL. Blocks.
    pub fn client(self, url: &Url, builder: ClientBuilder) -> anyhow::Result<Client> {
        let builder = builder.user_agent(concat!("starling/", env!("CARGO_PKG_VERSION"))).referer(false);
        // Bypass the proxy for loopback URLs. The proxy would connect to its own loopback interface, and would see the
        // plain-text request.
        let builder = if is_loopback(url) { builder.no_proxy() } else { builder };
        if self.file.is_none() && url.scheme() == "https" {
            let advice = || format!("cannot use the system's CAs: install ca-certificates, or set {}", self.setting);
            return builder.build().with_context(advice);
        }
        // Do not load the system's CAs here, because plain HTTP must also work on a system that has none.
        builder.tls_certs_only(self.read()?).build().with_context(|| format!("cannot use {}", self.setting))
    }

    /// The certificates in the file, if there is one. Blocks.
    pub fn read(self) -> anyhow::Result<Vec<Certificate>> {
        let Some(file) = self.file else { return Ok(Vec::new()) };
        let read = || {
            let certificates = Certificate::from_pem_bundle(&read_file(file)?)?;
            ensure!(!certificates.is_empty(), "it has no certificate in PEM");
            Ok(certificates)
        };
        read().with_context(|| format!("cannot use {} ({})", file.display(), self.setting))
    }

    /// The error of a request that got no answer. It leaves out the URL, whose query may hold a secret.
    pub fn explain(self, error: reqwest::Error) -> anyhow::Error {
        let error = anyhow::Error::new(error.without_url());
        if error.chain().any(is_unknown_issuer) {
            return error.context(format!("its CA is unknown: a private CA belongs in {}", self.setting));
        }
        error
    }
}

pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

pub async fn read_body(mut response: Response) -> anyhow::Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(chunk) =
        response.chunk().await.map_err(reqwest::Error::without_url).context("its answer is cut off")?
    {
        ensure!(body.len() + chunk.len() <= MAX_BYTES, "its answer is longer than {MAX_BYTES} bytes");
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Reads a file of at most `MAX_BYTES`. Blocks.
pub fn read_file(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() <= MAX_BYTES, "it is longer than {MAX_BYTES} bytes");
    Ok(bytes)
}

/// Whether the error is rustls's unknown issuer. Unwraps an `io::Error` by hand, because its `source` skips the wrapped
/// error.
fn is_unknown_issuer(error: &(dyn Error + 'static)) -> bool {
    match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        Some(wrapped) => is_unknown_issuer(wrapped),
        None => error.downcast_ref() == Some(&rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)),
    }
}
