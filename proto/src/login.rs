//! The login at the start of a TLS connection, before the [hello](crate::hello). It is never sent in plain text.
//!
//! The dialer sends a [`Login`], and the acceptor answers with `Result<(), Denied>`. The frames are those of the hello,
//! but start with the 8 bytes `STLLOGIN`.

use std::io;

use serde::{Deserialize, Serialize};
use starling_core::codec;
use starling_core::name::UserName;
use starling_core::secret::Secret;
use tarpc::ServerError;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::hello::{Format, HelloError};

/// Longest body of a login. An acceptor reads no more than this before it knows the dialer. A longer login is refused.
pub const MAX_LOGIN_BYTES: usize = 16 << 10;

const LOGIN: Format = Format { magic: b"STLLOGIN", max_bytes: MAX_LOGIN_BYTES, what: "a login" };

/// How the dialer proves who it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Login {
    /// With the certificate that the dialer has presented in the TLS handshake.
    Certificate,
    Password {
        user: UserName,
        password: Secret,
    },
    /// A token of the cluster (`stl_…`), or a JWT of OpenID Connect.
    Token(Secret),
}

/// Why a login or a call was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Denied {
    pub kind: DeniedKind,
    /// A whole sentence, such as "permission denied: alice may not write `carts`".
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeniedKind {
    /// The credentials are missing, wrong, or no longer valid.
    Unauthenticated,
    /// The user lacks the permission.
    Forbidden,
    /// There were too many attempts to log in.
    Throttled,
    /// The node cannot check the credentials yet.
    NotReady,
}

impl DeniedKind {
    pub const ALL: [DeniedKind; 4] =
        [DeniedKind::Unauthenticated, DeniedKind::Forbidden, DeniedKind::Throttled, DeniedKind::NotReady];

    /// Whether a retry with the same credentials may succeed.
    pub fn is_temporary(self) -> bool {
        match self {
            DeniedKind::Unauthenticated | DeniedKind::Forbidden => false,
            DeniedKind::Throttled | DeniedKind::NotReady => true,
        }
    }

    /// The prefix of the detail of a [`ServerError`]. The error's own kind does not survive the wire, because tarpc
    /// writes it as a signed number and reads it as an unsigned one.
    fn tag(self) -> &'static str {
        match self {
            DeniedKind::Unauthenticated => "[unauthenticated] ",
            DeniedKind::Forbidden => "[forbidden] ",
            DeniedKind::Throttled => "[throttled] ",
            DeniedKind::NotReady => "[not ready] ",
        }
    }
}

impl Denied {
    pub fn new(kind: DeniedKind, message: impl Into<String>) -> Denied {
        Denied { kind, message: message.into() }
    }

    /// The refusal that the answer to a call carries; none if the call has failed for another reason.
    pub fn of(error: &ServerError) -> Option<Denied> {
        DeniedKind::ALL.into_iter().find_map(|kind| Some(Denied::new(kind, error.detail.strip_prefix(kind.tag())?)))
    }
}

/// The answer to a refused call. [`Denied::of`] is the inverse.
impl From<Denied> for ServerError {
    fn from(Denied { kind, message }: Denied) -> ServerError {
        let io_kind = if kind.is_temporary() { io::ErrorKind::WouldBlock } else { io::ErrorKind::PermissionDenied };
        ServerError::new(io_kind, format!("{}{message}", kind.tag()))
    }
}

/// Performs the dialer's side of the login.
///
/// # Errors
/// [`HelloError`]. The stream cannot be used afterwards.
pub async fn dial<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S, login: &Login) -> Result<(), HelloError> {
    if codec::encode(login).len() > MAX_LOGIN_BYTES {
        let message = format!("the password or token exceeds {MAX_LOGIN_BYTES} bytes: is this the right file?");
        return Err(HelloError::Denied(Denied::new(DeniedKind::Unauthenticated, message)));
    }
    LOGIN.send(stream, login).await?;
    LOGIN.receive::<Result<(), Denied>, S>(stream).await?.map_err(HelloError::Denied)
}

/// Reads the dialer's login. The acceptor replies with [`answer`].
///
/// # Errors
/// [`HelloError`]. The stream cannot be used afterwards.
pub async fn accept<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Login, HelloError> {
    LOGIN.receive(stream).await
}

/// Sends the acceptor's reply.
///
/// # Errors
/// [`HelloError`]. The stream cannot be used afterwards.
pub async fn answer<S: AsyncWrite + Unpin>(stream: &mut S, reply: &Result<(), Denied>) -> Result<(), HelloError> {
    LOGIN.send(stream, reply).await
}
