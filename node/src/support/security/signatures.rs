//! Turns a request that is signed with an access key into a [`Caller`].

use starling_core::access::{AccessKeyId, TokenRecord};
use starling_dynamodb::signature::{Header, Signature};
use starling_dynamodb::{Error, ErrorKind, Result};
use starling_proto::access::LoginMethod;

use crate::support::security::Security;
use crate::support::security::access_keys::secret_of;
use crate::support::security::audit::{Outcome, Record};
use crate::support::security::authorize::{Reason, not_ready};
use crate::support::security::caller::{Caller, Credential, Identity, Origin, Principal};

/// A request that names a valid access key. Its signature is not verified yet.
pub struct SignedRequest<'a> {
    signature: Signature<'a>,
    id: AccessKeyId,
    record: TokenRecord,
    from: Origin,
}

impl Security {
    /// Checks everything that does not depend on the body. A refusal is counted and audited.
    ///
    /// # Errors
    /// The signature is malformed or out of date, the key is not valid, or this node may have missed changes of users.
    pub fn check_signed_head<'a>(&self, headers: &'a [Header<'a>], from: Origin) -> Result<SignedRequest<'a>> {
        self.find_access_key(headers, from).inspect_err(|error| self.refuse_signature(None, from, error))
    }

    /// A refusal is counted and audited.
    ///
    /// # Errors
    /// The signature does not match.
    pub fn verify_signature(&self, request: SignedRequest<'_>, body: &[u8]) -> Result<Caller> {
        let SignedRequest { signature, id, record, from } = request;
        let verified = signature.verify(&secret_of(&record.hash), body);
        verified.inspect_err(|error| self.refuse_signature(Some(record.user.as_str()), from, error))?;
        let (name, credential) = (Principal::User(record.user), Credential::Token(id.token()));
        Ok(Caller::new(Identity::User { name, credential, expires: Some(record.expires) }, from))
    }

    fn find_access_key<'a>(&self, headers: &'a [Header<'a>], from: Origin) -> Result<SignedRequest<'a>> {
        let unknown = || unrecognized("is unknown or revoked");
        let store = &self.tls_state.as_ref().ok_or_else(unknown)?.parts.store;
        let now = store.now();
        let signature = Signature::parse(headers, now)?;
        if !self.is_caught_up() {
            return Err(Error::new(ErrorKind::ServiceUnavailable, not_ready().message));
        }
        let id: AccessKeyId = signature.access_key_id().parse().map_err(|_| unknown())?;
        let record = store.with_current(|current| current.state.access.token(id.token()).cloned());
        let record = record.ok_or_else(unknown)?;
        if record.expires <= now {
            return Err(unrecognized("has expired"));
        }
        Ok(SignedRequest { signature, id, record, from })
    }

    fn refuse_signature(&self, user: Option<&str>, from: Origin, error: &Error) {
        let reason =
            if error.kind == ErrorKind::ServiceUnavailable { Reason::NotReady } else { Reason::Unauthenticated };
        let (action, outcome) = ("log in with an access key", Outcome::Refused(&error.message));
        self.refuse(reason, &Record { user, subject: None, method: LoginMethod::Token, from, action, outcome });
    }
}

fn unrecognized(reason: &str) -> Error {
    let message = format!(
        "The security token included in the request is invalid. The access key {reason}: `starling access-key create` \
         makes a new one."
    );
    Error::new(ErrorKind::UnrecognizedClient, message)
}
