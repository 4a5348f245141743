//! Gets a small document from the issuer.

use std::path::PathBuf;

use anyhow::{Context as _, anyhow, bail, ensure};
use reqwest::header::ACCEPT;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, StatusCode, Url};
use starling_core::secret::Secret;
use starling_security::read_secret;

use crate::config::Oidc;
use crate::runtime::http_client::{Authorities, is_loopback, read_body};

const MAX_REDIRECTS: usize = 5;

/// The files are read for each fetch, so that a changed file needs no restart.
#[derive(Clone)]
pub struct Fetcher {
    /// The CA that signs the certificate of the issuer.
    authority: Option<PathBuf>,
    /// A bearer token for the issuer.
    token: Option<PathBuf>,
}

impl Fetcher {
    pub fn new(config: &Oidc) -> Fetcher {
        Fetcher { authority: config.keys_authority.clone(), token: config.keys_token.clone() }
    }

    /// Checks that the files can be used. Blocks on the disk.
    pub fn check_files(&self) -> anyhow::Result<()> {
        self.authorities().read()?;
        self.read_token().map(drop)
    }

    /// The caller sets the timeout.
    pub async fn get(&self, url: &Url) -> anyhow::Result<Vec<u8>> {
        let (fetcher, url) = (self.clone(), url.clone());
        let request = tokio::task::spawn_blocking(move || fetcher.request(url)).await??;
        let response = request.send().await.map_err(|error| self.authorities().explain(error))?;
        match response.status() {
            StatusCode::OK => read_body(response).await,
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                bail!("it answers {status}: oidc_keys_token_file has to name a token that it accepts")
            }
            status => bail!("it answers {status}"),
        }
    }

    fn request(&self, url: Url) -> anyhow::Result<RequestBuilder> {
        let token = self.read_token()?;
        let (first, has_token) = (url.clone(), token.is_some());
        let redirects = Policy::custom(move |attempt| {
            match check_redirect(&first, attempt.url(), attempt.previous().len(), has_token) {
                Ok(()) => attempt.follow(),
                Err(error) => attempt.error(error),
            }
        });
        let client = self.authorities().client(&url, Client::builder().redirect(redirects))?;
        let request = client.get(url).header(ACCEPT, "application/json, application/jwk-set+json");
        Ok(match token {
            Some(token) => request.bearer_auth(token.expose()),
            None => request,
        })
    }

    fn read_token(&self) -> anyhow::Result<Option<Secret>> {
        // Keep only the message, which already includes its cause.
        self.token.as_deref().map(read_secret).transpose().map_err(|error| anyhow!("oidc_keys_token_file: {error}"))
    }

    fn authorities(&self) -> Authorities<'_> {
        Authorities { file: self.authority.as_deref(), setting: "oidc_keys_authority_file" }
    }
}

/// Accepts `https://`, and `http://` on loopback.
pub fn parse_url(text: &str) -> anyhow::Result<Url> {
    let url = Url::parse(text).context("it is not a URL")?;
    let is_safe = is_https(&url) || (url.scheme() == "http" && is_loopback(&url));
    ensure!(is_safe, "the URL has to begin with https://; http:// works only on loopback");
    ensure!(url.username().is_empty() && url.password().is_none(), "the URL must not contain a user or a password");
    Ok(url)
}

pub fn is_https(url: &Url) -> bool {
    url.scheme() == "https"
}

/// `number` counts the redirects of one fetch from 1.
fn check_redirect(first: &Url, next: &Url, number: usize, has_token: bool) -> anyhow::Result<()> {
    ensure!(number <= MAX_REDIRECTS, "it redirects more than {MAX_REDIRECTS} times");
    let origin = next.origin();
    let may_leave = is_https(first) && is_https(next) && !has_token;
    ensure!(
        origin == first.origin() || may_leave,
        "it redirects to {}: another server is followed only over HTTPS and without a token; put the URL of the keys into oidc_keys",
        origin.ascii_serialization()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_only_for_loopback() {
        for url in ["https://id.example/keys", "http://127.0.0.1:8080/keys", "http://[::1]/", "http://localhost/keys"] {
            assert!(parse_url(url).is_ok(), "{url}");
        }
        let others =
            ["http://id.example/", "http://127.0.0.1.example/", "http://localhost@id.example/", "ftp://[::1]/"];
        for url in others.into_iter().chain(["https://a:b@id.example/", "id.example", ""]) {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }

    #[test]
    fn a_redirect_leads_neither_to_plain_text_nor_with_a_token_to_another_server() {
        let first = parse_url("https://id.example/keys").unwrap();
        let is_followed =
            |next: &str, number, has_token| check_redirect(&first, &next.parse().unwrap(), number, has_token).is_ok();
        assert!(is_followed("https://id.example/v2/keys", MAX_REDIRECTS, true));
        assert!(!is_followed("https://id.example/v2/keys", MAX_REDIRECTS + 1, true));
        assert!(is_followed("https://keys.example/", 1, false));
        assert!(!is_followed("https://keys.example/", 1, true));
        assert!(!is_followed("http://id.example/keys", 1, false) && !is_followed("http://127.0.0.1/", 1, false));
    }
}
