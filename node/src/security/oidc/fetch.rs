//! Gets a small document from the issuer. Redirects are not followed.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::header::{ACCEPT, HOST, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use starling_proto::network::{BoxedStream, Network as _, Tcp};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

/// A longer document is refused.
pub const MAX_DOCUMENT_BYTES: usize = 1 << 20;

/// `https://`, or `http://` on loopback.
#[derive(Debug, Clone)]
pub struct Url(Uri);

impl Url {
    pub fn parse(text: &str) -> anyhow::Result<Url> {
        let url = Url(text.parse().context("it is not a URL")?);
        let is_loopback = url.host() == "localhost" || url.host().parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let is_safe = url.is_https() || (url.0.scheme_str() == Some("http") && is_loopback);
        ensure!(is_safe, "the URL has to begin with https://; http:// works only on loopback");
        ensure!(!url.authority().contains('@'), "the URL must not contain a user or a password");
        Ok(url)
    }

    pub fn is_https(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }

    /// The caller sets the timeout.
    pub async fn get(&self, authority: Option<&Path>) -> anyhow::Result<Bytes> {
        let stream = self.connect(authority).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let request = Request::get(self.0.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, self.authority())
            .header(ACCEPT, "application/json, application/jwk-set+json")
            .header(USER_AGENT, "starling");
        let response = sender.send_request(request.body(Empty::<Bytes>::new())?).await?;
        ensure!(response.status() == StatusCode::OK, "it answers {}", response.status());
        let body = Limited::new(response.into_body(), MAX_DOCUMENT_BYTES).collect().await;
        Ok(body.map_err(|error| anyhow!("its answer is cut off, or too long: {error}"))?.to_bytes())
    }

    async fn connect(&self, authority: Option<&Path>) -> anyhow::Result<BoxedStream> {
        let port = self.0.port_u16().unwrap_or(if self.is_https() { 443 } else { 80 });
        let stream = Tcp.connect(&format!("{}:{port}", self.0.host().unwrap_or_default())).await?;
        if !self.is_https() {
            return Ok(stream);
        }
        // Read for each fetch, so that a changed file needs no restart.
        let authority = authority.map(Path::to_owned);
        let roots = tokio::task::spawn_blocking(move || authorities(authority.as_deref())).await??;
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = ServerName::try_from(self.host().to_owned())?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok(Box::new(stream.context("TLS 1.3 has failed; a private authority belongs in oidc_keys_authority_file")?))
    }

    /// An IPv6 address has no brackets here.
    fn host(&self) -> &str {
        self.0.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    fn authority(&self) -> &str {
        self.0.authority().map_or("", |authority| authority.as_str())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The authorities in this file, or those of the system. Blocks.
pub fn authorities(file: Option<&Path>) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    let Some(file) = file else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        ensure!(!roots.is_empty(), "the system has no authorities: install them, or set oidc_keys_authority_file");
        return Ok(roots);
    };
    let unusable = || format!("cannot use {} (oidc_keys_authority_file)", file.display());
    let certificates = CertificateDer::pem_file_iter(file).with_context(unusable)?;
    roots.add_parsable_certificates(certificates.map_while(Result::ok));
    ensure!(!roots.is_empty(), "{}: it has no certificate in PEM", unusable());
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_only_for_loopback() {
        for url in ["https://id.example/keys", "http://127.0.0.1:8080/keys", "http://[::1]/", "http://localhost/keys"] {
            assert!(Url::parse(url).is_ok(), "{url}");
        }
        let others =
            ["http://id.example/", "http://127.0.0.1.example/", "http://localhost@id.example/", "ftp://[::1]/"];
        for url in others.into_iter().chain(["https://a:b@id.example/", "id.example", ""]) {
            assert!(Url::parse(url).is_err(), "{url}");
        }
    }
}
