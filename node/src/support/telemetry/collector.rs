//! Posts one batch of spans to a collector, and reads its answer as OTLP/HTTP specifies.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, anyhow};
use bytes::Bytes;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::redirect::Policy;
use reqwest::{Client, Identity, RequestBuilder, Url};
use serde_json::Value;
use starling_security::{read_secret, read_secret_bytes};

use crate::config::{PAIRS, Tracing, parse_pairs};
use crate::runtime::http_client::{Authorities, MAX_BYTES, read_body, read_file};

/// A collector's message is cut to this many characters in the log.
const MAX_MESSAGE: usize = 200;

pub struct CollectorClient {
    url: String,
    config: Arc<Tracing>,
    /// The HTTP client, which keeps the connection open. It is rebuilt after a failure, so that renewed certificates
    /// are read.
    client: Option<Client>,
}

pub enum Answer {
    /// The collector accepted the batch. It may have rejected some spans, which must not be sent again.
    Accepted(Rejected),
    /// The same batch may be accepted later.
    NotNow {
        error: anyhow::Error,
        retry_after: Option<Duration>,
    },
    Failed(anyhow::Error),
}

/// The `partialSuccess` of an answer.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Rejected {
    pub spans: u64,
    /// The collector's explanation. If no spans were rejected, it is a warning.
    pub message: String,
}

impl CollectorClient {
    pub fn new(url: String, config: Tracing) -> CollectorClient {
        CollectorClient { url, config: Arc::new(config), client: None }
    }

    /// Reads the files that a request needs, and sends nothing.
    pub async fn check_files(&mut self) -> anyhow::Result<()> {
        self.request().await.map(drop)
    }

    pub async fn post(&mut self, json: Bytes) -> Answer {
        let sent = match self.request().await {
            Ok(request) => request.body(json).send().await,
            Err(error) => return Answer::Failed(error),
        };
        let response = match sent {
            Ok(response) => response,
            Err(error) => {
                self.client = None;
                let (is_silent, error) = (error.is_timeout(), authorities(&self.config).explain(error));
                // Do not retry after a timeout: a slow collector may still store the batch, and a retry would add to
                // its load.
                return if is_silent { Answer::Failed(error) } else { Answer::NotNow { error, retry_after: None } };
            }
        };
        let (status, retry_after) = (response.status(), retry_after(response.headers(), SystemTime::now()));
        // Always read the body, because a connection is reused only if its response was read to the end.
        let body = read_body(response).await.unwrap_or_default();
        let error = || anyhow!("it answers {status}");
        match status.as_u16() {
            200..300 => Answer::Accepted(Rejected::of(&body)),
            429 | 502..=504 => Answer::NotNow { error: error(), retry_after },
            _ => {
                self.client = None;
                Answer::Failed(error())
            }
        }
    }

    async fn request(&mut self) -> anyhow::Result<RequestBuilder> {
        let url = Url::parse(&self.url).context("otlp_endpoint")?;
        let (config, kept, target) = (Arc::clone(&self.config), self.client.clone(), url.clone());
        let read = move || anyhow::Ok((kept.map_or_else(|| client(&config, &target), Ok)?, headers(&config)?));
        let (client, headers) = tokio::task::spawn_blocking(read).await??;
        Ok(self.client.insert(client).post(url).headers(headers))
    }
}

impl Rejected {
    /// Protobuf's JSON writes a 64-bit number as a string, and accepts a number too.
    fn of(body: &[u8]) -> Rejected {
        let answer: Value = serde_json::from_slice(body).unwrap_or_default();
        let field = |name: &str| &answer["partialSuccess"][name];
        let spans = field("rejectedSpans").as_u64().or_else(|| field("rejectedSpans").as_str()?.parse().ok());
        let message = field("errorMessage").as_str().unwrap_or_default().chars().take(MAX_MESSAGE).collect();
        Rejected { spans: spans.unwrap_or(0), message }
    }
}

/// Builds the HTTP client. Blocks while it reads the certificate files.
fn client(config: &Tracing, url: &Url) -> anyhow::Result<Client> {
    // Follow no redirects, because a redirect would carry the secrets in the headers to another server.
    let mut builder = Client::builder().redirect(Policy::none()).timeout(config.options.timeout);
    if let Some((certificate, key)) = &config.options.identity {
        let unusable = || format!("cannot use the client certificate {}", certificate.display());
        let key = read_secret_bytes(key, MAX_BYTES).map_err(|error| anyhow!("{error}"))?;
        let pem = [read_file(certificate).with_context(unusable)?, key].join(&b'\n');
        builder = builder.identity(Identity::from_pem(&pem).with_context(unusable)?);
    }
    authorities(config).client(url, builder)
}

/// The headers of a request. Blocks, because the headers file is read for each request, so that a renewed token needs
/// no restart.
fn headers(config: &Tracing) -> anyhow::Result<HeaderMap> {
    let of_variable = config.options.headers.iter().map(|(name, value)| (name.clone(), value.expose().to_owned()));
    let mut pairs: Vec<(String, String)> = of_variable.collect();
    if let Some(file) = &config.headers_file {
        let text = read_secret(file).map_err(|error| anyhow!("otlp_headers_file: {error}"))?;
        pairs.extend(parse_pairs(text.expose()).with_context(|| format!("otlp_headers_file is not {PAIRS}"))?);
    }
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
        let (name, mut value) = header
            .context("otlp_headers_file or OTEL_EXPORTER_OTLP_HEADERS has a character that no header can have")?;
        value.set_sensitive(true);
        headers.try_insert(name, value)?;
    }
    headers.try_insert(CONTENT_TYPE, HeaderValue::from_static("application/json"))?;
    Ok(headers)
}

fn authorities(config: &Tracing) -> Authorities<'_> {
    Authorities { file: config.authority.as_deref(), setting: "otlp_authority_file" }
}

/// The header is a number of seconds, or a date.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    text.parse()
        .map(Duration::from_secs)
        .ok()
        .or_else(|| httpdate::parse_http_date(text).ok()?.duration_since(now).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_spans_are_a_string_or_a_number_and_any_other_answer_rejects_none() {
        for count in ["3", "\"3\""] {
            let body = format!(r#"{{"partialSuccess": {{"rejectedSpans": {count}, "errorMessage": "too old"}}}}"#);
            assert_eq!(Rejected::of(body.as_bytes()), Rejected { spans: 3, message: "too old".to_owned() });
        }
        for body in ["", "{}", "[]", r#"{"partialSuccess": {}}"#] {
            assert_eq!(Rejected::of(body.as_bytes()), Rejected::default());
        }
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let seconds = |text| {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
            retry_after(&headers, SystemTime::UNIX_EPOCH).map(|time| time.as_secs())
        };
        assert_eq!(["3", "Thu, 01 Jan 1970 00:00:07 GMT", "soon"].map(seconds), [Some(3), Some(7), None]);
    }
}
