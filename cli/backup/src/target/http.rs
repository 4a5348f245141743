//! Sends the requests to an object store, with time limits that suit a slow link.
//!
//! `object_store` has one timeout for a whole request, which a large file on a slow link can never meet. Here that timeout
//! (30 s, or `AWS_TIMEOUT` and the like) limits only the pauses of a download. The progress of an upload is hidden in buffers, so
//! an upload gets extra time for its size. TCP notices a dead connection much sooner.

use std::time::Duration;

use async_trait::async_trait;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{Certificate, ClientConfigKey, ClientOptions};

/// In bytes per second, for each of the uploads that share a link. A slower upload is started again.
const SLOWEST_UPLOAD: u64 = 4 << 10;

#[derive(Debug, Default)]
pub(super) struct Connector {
    /// Trusted in addition to the CAs of the system.
    pub extra_cas: Vec<Certificate>,
}

/// The read timeout of a client also runs while a request is sent, so uploads need their own client.
#[derive(Debug)]
struct Clients {
    downloads: HttpClient,
    uploads: HttpClient,
    timeout: Duration,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let keys = [ClientConfigKey::ReadTimeout, ClientConfigKey::Timeout];
        let timeout = keys.iter().find_map(|key| options.get_config_value(key)).unwrap_or_default();
        let timeout = humantime::parse_duration(&timeout).map_err(|_| object_store::Error::Generic {
            store: "Config",
            source: format!("the timeout {timeout:?} is not a duration, such as 30s").into(),
        })?;
        let options = self.extra_cas.iter().cloned().fold(options.clone(), ClientOptions::with_root_certificate);
        let options = options.with_timeout_disabled().with_read_timeout_disabled();
        let uploads = ReqwestConnector::default().connect(&options)?;
        let downloads = ReqwestConnector::default().connect(&options.with_read_timeout(timeout))?;
        Ok(HttpClient::new(Clients { downloads, uploads, timeout }))
    }
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has_session_token = request.headers().contains_key("x-amz-security-token");
        let response = self.send(request).await?;
        if !has_session_token || !response.status().is_client_error() {
            return Ok(response);
        }
        // After the message of a refusal, S3 can quote the session token. The body becomes the text of the error.
        let (head, body) = response.into_parts();
        let body = String::from_utf8_lossy(&body.bytes().await?).into_owned();
        let shortened = body.split_once("</Message>").map(|(start, _)| format!("{start}</Message></Error>"));
        Ok(HttpResponse::from_parts(head, shortened.unwrap_or(body).into()))
    }
}

impl Clients {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let bytes = request.body().content_length() as u64;
        if bytes == 0 {
            return self.downloads.execute(request).await;
        }
        let upload = async {
            let (head, body) = self.uploads.execute(request).await?.into_parts();
            Ok::<HttpResponse, HttpError>(HttpResponse::from_parts(head, body.bytes().await?.into()))
        };
        let limit = self.timeout.saturating_add(Duration::from_secs(bytes / SLOWEST_UPLOAD));
        tokio::time::timeout(limit, upload).await.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?
    }
}
