//! The beginning of a connection: TLS or plain text, as the setting `tls` allows.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use starling_proto::network::BoxedStream;
use starling_security::{Certified, NodeTls, Port, SecurityError, sniff};
use tokio::time::{Instant, timeout_at};

use crate::config::TlsMode;
use crate::runtime::connection_limit::ConnectionLimit;

/// A connection is closed if its handshake has not finished this long after the accept.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of concurrent TLS handshakes. Further handshakes wait.
const MAX_HANDSHAKES: usize = 256;
/// A handshake that has run this long can be evicted by a waiting handshake, so stalled handshakes cannot lock clients
/// out.
const HANDSHAKE_PATIENCE: Duration = Duration::from_secs(2);

pub struct Transport {
    tls: Option<Arc<NodeTls>>,
    mode: TlsMode,
    handshakes: Arc<ConnectionLimit>,
}

/// The other side of a connection.
#[derive(Debug)]
pub struct Peer {
    pub from: Option<SocketAddr>,
    pub channel: Channel,
}

#[derive(Debug)]
pub enum Channel {
    Plain,
    /// A TLS connection, with the client's verified certificate if it presented one.
    Tls(Option<Certified>),
}

/// Why a connection is not served.
pub enum Unopened {
    /// The client has sent nothing, or has disconnected.
    Gone,
    /// The client speaks plain text, and the node requires TLS.
    PlainText(BoxedStream),
    Handshake(String),
}

impl Transport {
    pub fn new(tls: Option<Arc<NodeTls>>, mode: TlsMode) -> Transport {
        Transport { tls, mode, handshakes: ConnectionLimit::new(MAX_HANDSHAKES, HANDSHAKE_PATIENCE) }
    }

    pub fn mode(&self) -> TlsMode {
        self.mode
    }

    /// Whether a client that offers both versions of HTTP gets HTTP/2.
    pub fn prefers_http2(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !tls.prefers_http1())
    }

    pub fn prefer_http1(&self) {
        self.tls.iter().for_each(|tls| tls.prefer_http1());
    }

    /// Returns the stream that carries HTTP. With `tls = "off"`, nothing is read from the stream.
    pub async fn open(&self, stream: BoxedStream) -> Result<(BoxedStream, Channel), Unopened> {
        if self.mode == TlsMode::Off {
            return Ok((stream, Channel::Plain));
        }
        let deadline = Instant::now() + HANDSHAKE_TIMEOUT;
        let Ok(Ok((stream, is_tls))) = timeout_at(deadline, sniff(stream)).await else { return Err(Unopened::Gone) };
        match &self.tls {
            Some(tls) if is_tls => {
                // Boxed, so that a connection that has sent nothing costs little memory.
                let done = timeout_at(deadline, Box::pin(self.handshake(tls, stream))).await;
                done.unwrap_or_else(|_elapsed| Err(too_slow()))
            }
            _ if self.mode == TlsMode::Prefer => Ok((stream, Channel::Plain)),
            _ => Err(Unopened::PlainText(stream)),
        }
    }

    async fn handshake(&self, tls: &NodeTls, stream: BoxedStream) -> Result<(BoxedStream, Channel), Unopened> {
        let turn = self.handshakes.acquire_in_turn().await;
        let accepted = turn.evicted.run_until_cancelled(tls.accept(stream, Port::Http)).await.ok_or_else(too_slow)?;
        let (stream, handshake) = accepted.map_err(|error| match error {
            SecurityError::Broken(_) => Unopened::Gone,
            refusal => Unopened::Handshake(refusal.to_string()),
        })?;
        Ok((stream, Channel::Tls(handshake.certified)))
    }
}

impl Channel {
    pub fn is_tls(&self) -> bool {
        matches!(self, Channel::Tls(_))
    }
}

fn too_slow() -> Unopened {
    Unopened::Handshake("the TLS handshake took too long".to_owned())
}
