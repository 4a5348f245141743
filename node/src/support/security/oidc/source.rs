//! Where the issuer's keys come from: a file, a URL, or the URL that the issuer's discovery document names.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use reqwest::Url;
use serde::Deserialize;

use super::fetch::{Fetcher, is_https, parse_url};
use super::keys::KeySet;
use crate::config::Oidc;
use crate::runtime::http_client;

pub struct Source {
    place: Place,
    fetcher: Fetcher,
}

enum Place {
    File(PathBuf),
    Url(Url),
    Discovery { issuer: String, document: Url },
}

/// OpenID Connect Discovery 1.0, section 3.
#[derive(Deserialize)]
struct Discovered {
    issuer: String,
    jwks_uri: String,
}

impl Source {
    pub fn new(config: &Oidc) -> anyhow::Result<Source> {
        let place = if config.keys.is_empty() {
            let document = format!("{}/.well-known/openid-configuration", config.issuer.trim_end_matches('/'));
            let document = parse_url(&document).context("without oidc_keys, oidc_issuer is asked for its keys")?;
            Place::Discovery { issuer: config.issuer.clone(), document }
        } else if config.keys.contains("://") {
            Place::Url(parse_url(&config.keys).context("oidc_keys")?)
        } else {
            Place::File(PathBuf::from(&config.keys))
        };
        Ok(Source { place, fetcher: Fetcher::new(config) })
    }

    /// Checks the files, so that a wrong file stops the node from starting. Returns the keys if they are in a file.
    pub fn read_at_start(&self) -> anyhow::Result<Option<KeySet>> {
        self.fetcher.check_files()?;
        match &self.place {
            Place::File(path) => read_file(path).map(Some),
            Place::Url(_) | Place::Discovery { .. } => Ok(None),
        }
    }

    /// The caller sets the timeout.
    pub async fn read(&self) -> anyhow::Result<KeySet> {
        let url = match &self.place {
            Place::File(path) => {
                let path = path.clone();
                return tokio::task::spawn_blocking(move || read_file(&path)).await?;
            }
            Place::Url(url) => url.clone(),
            Place::Discovery { issuer, document } => {
                let json = self.fetcher.get(document).await;
                json.and_then(|json| keys_url(&json, issuer, document)).with_context(|| document.to_string())?
            }
        };
        let json = self.fetcher.get(&url).await;
        json.and_then(|json| KeySet::parse(&json)).with_context(|| url.to_string())
    }
}

fn read_file(path: &Path) -> anyhow::Result<KeySet> {
    let keys = http_client::read_file(path).and_then(|json| KeySet::parse(&json));
    keys.with_context(|| format!("cannot use {} (oidc_keys)", path.display()))
}

fn keys_url(json: &[u8], issuer: &str, document: &Url) -> anyhow::Result<Url> {
    let discovered: Discovered = serde_json::from_slice(json).context("it is not a discovery document")?;
    ensure!(
        discovered.issuer == issuer,
        "it is of the issuer {:?}: set oidc_issuer to exactly that",
        discovered.issuer
    );
    let url = parse_url(&discovered.jwks_uri).context("its jwks_uri")?;
    // A remote issuer must not point the node at services on the node's own machine.
    ensure!(is_https(&url) || !is_https(document), "its jwks_uri is not https");
    Ok(url)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn discovery_names_its_own_issuer_and_neither_a_file_nor_plain_text() {
        let document = parse_url("https://id.example/.well-known/openid-configuration").unwrap();
        let is_followed = |issuer: &str, keys: &str| {
            let json = json!({ "issuer": issuer, "jwks_uri": keys }).to_string();
            keys_url(json.as_bytes(), "https://id.example", &document).is_ok()
        };
        assert!(is_followed("https://id.example", "https://keys.example/jwks"));
        assert!(!is_followed("https://other.example", "https://keys.example/jwks"));
        for keys in ["http://keys.example/jwks", "http://127.0.0.1/jwks", "file:///keys.json", "/keys.json"] {
            assert!(!is_followed("https://id.example", keys), "{keys}");
        }
    }
}
