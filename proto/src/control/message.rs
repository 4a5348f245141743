//! The request and the response that carry every control call.

use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use starling_core::codec::{self, DecodeError};
use tarpc::RequestName;

use crate::control::call::NAMES;

/// A control call with its arguments. `R` is the type of its reply. The functions of [`call`](super::call) make one.
#[derive(Debug)]
#[must_use = "a call does nothing until it is sent"]
pub struct Call<R> {
    request: ControlRequest,
    decode_reply: fn(&[u8]) -> Result<R, DecodeError>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct ControlRequest {
    pub(crate) number: u32,
    /// The encoded arguments, followed by the options.
    pub(crate) body: Bytes,
}

/// The encoded reply, followed by the options.
#[derive(Serialize, Deserialize)]
pub struct ControlResponse(pub(crate) Bytes);

impl<R> Call<R> {
    /// `Tail` follows the reply on the wire, and is dropped.
    pub(super) fn new<Tail: DeserializeOwned>(request: ControlRequest) -> Call<R>
    where
        R: DeserializeOwned,
    {
        let decode_reply = |bytes: &[u8]| codec::decode::<(R, Tail)>(bytes, bytes.len(), "a reply").map(|all| all.0);
        Call { request, decode_reply }
    }

    pub fn request(&self) -> &ControlRequest {
        &self.request
    }

    /// Decodes the response to this call.
    pub fn reply(&self, response: &ControlResponse) -> Result<R, DecodeError> {
        (self.decode_reply)(&response.0)
    }
}

impl<R> Clone for Call<R> {
    fn clone(&self) -> Call<R> {
        Call { request: self.request.clone(), decode_reply: self.decode_reply }
    }
}

impl ControlRequest {
    /// `body` is the arguments, followed by the options.
    pub fn new(number: u32, body: &impl Serialize) -> ControlRequest {
        ControlRequest { number, body: codec::encode(body).into() }
    }

    /// The bytes of the encoded arguments.
    pub fn size(&self) -> usize {
        self.body.len()
    }

    /// Decodes the arguments and the options.
    pub fn body<T: DeserializeOwned>(&self) -> Result<T, DecodeError> {
        codec::decode(&self.body, self.body.len(), "a call")
    }

    /// The error of a build that lacks this call.
    pub(crate) fn unknown(&self) -> DecodeError {
        DecodeError::invalid("a call", format_args!("it has no control call with the number {}", self.number))
    }
}

impl RequestName for ControlRequest {
    fn name(&self) -> &str {
        NAMES.iter().find(|(number, _)| *number == self.number).map_or("ControlService.unknown", |(_, name)| name)
    }
}

/// Leaves out the arguments, which may hold a password.
impl fmt::Debug for ControlRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ControlResponse {
    /// `body` is the reply, followed by the options.
    pub fn new(body: &impl Serialize) -> ControlResponse {
        ControlResponse(codec::encode(body).into())
    }
}
