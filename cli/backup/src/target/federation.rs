//! Google's workload identity federation (credentials of the type `external_account`), which `object_store` lacks.
//!
//! A token of another identity provider is exchanged for an access token, and that token optionally for the token of a service
//! account. See <https://google.aip.dev/auth/4117>.

use std::collections::HashMap;
use std::error::Error;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use object_store::client::{HttpClient, HttpConnector as _, HttpRequest, ReqwestConnector};
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{ClientOptions, CredentialProvider, HeaderMap};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::remote::read_small_file;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The token of a service account expires after this many seconds.
const LONGEST_TTL: u64 = 3600;
const UNSUPPORTED: &str = "an external account has to be of a workload identity pool, and take its token from a file or a URL: \
                           for AWS, an executable or a certificate, pass an access token in GOOGLE_BEARER_TOKEN";

type Reason = Box<dyn Error + Send + Sync>;
type Headers = HashMap<String, String>;

pub(super) struct Federation {
    account: Account,
    http: HttpClient,
    /// The access token, and when to renew it.
    cached: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

#[derive(Deserialize)]
struct Account {
    audience: String,
    subject_token_type: String,
    token_url: String,
    service_account_impersonation_url: Option<String>,
    credential_source: Source,
}

#[derive(Deserialize)]
struct Source {
    file: Option<PathBuf>,
    url: Option<String>,
    #[serde(default)]
    headers: Headers,
    #[serde(default)]
    format: Value,
}

impl Federation {
    /// None if other credentials apply. The builder then also reports a file that cannot be read.
    pub fn configured_in(builder: &GoogleCloudStorageBuilder) -> object_store::Result<Option<Federation>> {
        let preferred =
            [GoogleConfigKey::BearerToken, GoogleConfigKey::ServiceAccount, GoogleConfigKey::ServiceAccountKey];
        if preferred.iter().any(|key| builder.get_config_value(key).is_some()) {
            return Ok(None);
        }
        // A pipe could not be read again by the builder.
        let path = builder.get_config_value(&GoogleConfigKey::ApplicationCredentials).map(PathBuf::from);
        let file = path.filter(|path| path.is_file()).and_then(|path| read_small_file(&path).ok());
        let fields = parse(&file.unwrap_or_default());
        if fields["type"] != "external_account" {
            return Ok(None);
        }
        let is_supported =
            fields["credential_source"]["environment_id"].is_null() && fields["workforce_pool_user_project"].is_null();
        let account =
            serde_json::from_value(fields).ok().filter(|_| is_supported).ok_or_else(|| failed(UNSUPPORTED.into()))?;
        // A source on the same machine has no TLS.
        let http = ReqwestConnector::default().connect(&ClientOptions::new().with_allow_http(true))?;
        Ok(Some(Federation { account, http, cached: Mutex::new(None) }))
    }

    /// An access token, and its TTL.
    async fn exchange(&self) -> Result<(String, Duration), Reason> {
        let subject_token = self.subject_token().await?;
        let form = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("scope", SCOPE),
            ("audience", self.account.audience.as_str()),
            ("subject_token_type", self.account.subject_token_type.as_str()),
            ("subject_token", subject_token.as_str()),
        ];
        let form =
            form.map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))).join("&");
        let headers = Headers::from([("content-type".into(), "application/x-www-form-urlencoded".into())]);
        let answer = parse(&self.request(&self.account.token_url, &headers, Some(form)).await?);
        let ttl = Duration::from_secs(answer["expires_in"].as_u64().unwrap_or(LONGEST_TTL).min(LONGEST_TTL));
        Ok((self.impersonate(token_in(&answer, "access_token")?).await?, ttl))
    }

    /// Reads the source each time, because the identity provider renews its token too.
    async fn subject_token(&self) -> Result<String, Reason> {
        let Source { file, url, headers, format } = &self.account.credential_source;
        let bytes = match (file, url) {
            (Some(file), _) => {
                read_small_file(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?
            }
            (None, Some(url)) => self.request(url, headers, None).await?,
            (None, None) => return Err(UNSUPPORTED.into()),
        };
        match format["subject_token_field_name"].as_str().filter(|_| format["type"] == "json") {
            Some(field) => token_in(&parse(&bytes), field),
            None => Ok(String::from_utf8_lossy(&bytes).trim().to_owned()),
        }
    }

    async fn impersonate(&self, token: String) -> Result<String, Reason> {
        let Some(url) = &self.account.service_account_impersonation_url else { return Ok(token) };
        let headers = Headers::from([
            ("content-type".into(), "application/json".into()),
            ("authorization".into(), format!("Bearer {token}")),
        ]);
        let body = json!({ "scope": [SCOPE] }).to_string();
        token_in(&parse(&self.request(url, &headers, Some(body)).await?), "accessToken")
    }

    /// Reports a status in the words of `object_store`, so that `failure.rs` knows whether to repeat the request.
    async fn request(&self, url: &str, headers: &Headers, body: Option<String>) -> Result<Vec<u8>, Reason> {
        let method = if body.is_some() { "POST" } else { "GET" };
        let mut request = HttpRequest::new(body.unwrap_or_default().into());
        *request.method_mut() = method.parse()?;
        *request.uri_mut() = url.parse()?;
        *request.headers_mut() = HeaderMap::try_from(headers)?;
        let host = request.uri().scheme().and(request.uri().host()).ok_or("a URL lacks `https://`")?.to_owned();
        let is_loopback = matches!(host.as_str(), "localhost" | "127.0.0.1" | "[::1]");
        if method == "POST" && request.uri().scheme_str() != Some("https") && !is_loopback {
            return Err(format!("a token is sent to {host} only over `https://`").into());
        }
        let (head, body) = self.http.execute(request).await?.into_parts();
        let bytes = body.bytes().await?;
        if head.status.is_success() {
            return Ok(bytes.into());
        }
        let answer = parse(&bytes);
        let reason =
            answer["error_description"].as_str().or(answer["error"]["message"].as_str()).unwrap_or("no reason");
        Err(format!("{host} has issued no token, with status code: {}: {reason}", head.status).into())
    }
}

#[async_trait]
impl CredentialProvider for Federation {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut cached = self.cached.lock().await;
        if let Some((token, _)) = cached.as_ref().filter(|(_, renewal)| Instant::now() < *renewal) {
            return Ok(Arc::clone(token));
        }
        let (bearer, ttl) = self.exchange().await.map_err(failed)?;
        let token = Arc::new(GcpCredential { bearer });
        *cached = Some((Arc::clone(&token), Instant::now() + ttl / 2));
        Ok(token)
    }
}

/// Leaves out the tokens and the headers.
impl fmt::Debug for Federation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Federation").finish_non_exhaustive()
    }
}

/// Null if the bytes are not JSON.
fn parse(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_default()
}

fn token_in(answer: &Value, field: &str) -> Result<String, Reason> {
    Ok(answer[field].as_str().ok_or_else(|| format!("expected JSON with a token in `{field}`"))?.to_owned())
}

fn failed(source: Reason) -> object_store::Error {
    object_store::Error::Generic { store: "GOOGLE_APPLICATION_CREDENTIALS", source }
}
