//! The ids of access keys, with which AWS SDKs sign their requests.
//!
//! An access key is stored as a token whose id begins with a marker. So every release replicates, expires and revokes
//! access keys, even a release that cannot verify signatures.

use std::fmt;
use std::str::FromStr;

use crate::ids::TokenId;

/// The first 32 bits of the token id.
const MARKER: u64 = 0xacce_55c1;
const PREFIX: &str = "STAR";

/// `STAR` and the 16 hexadecimal digits of the token id: 20 capitals and digits, as at AWS. The id is not secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessKeyId(TokenId);

/// The message leaves out the text, which could be a misplaced secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this is not the id of an access key: `starling access-key list` shows the ids")]
pub struct InvalidAccessKeyId;

impl AccessKeyId {
    pub fn new(random: u32) -> AccessKeyId {
        AccessKeyId(TokenId((MARKER << 32) | u64::from(random)))
    }

    /// None for the id of a bearer token.
    pub fn of_token(id: TokenId) -> Option<AccessKeyId> {
        (id.0 >> 32 == MARKER).then_some(AccessKeyId(id))
    }

    pub fn token(self) -> TokenId {
        self.0
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:016X}", self.token().0)
    }
}

impl FromStr for AccessKeyId {
    type Err = InvalidAccessKeyId;

    fn from_str(text: &str) -> Result<AccessKeyId, InvalidAccessKeyId> {
        let digits = text.strip_prefix(PREFIX).filter(|digits| digits.len() == 16);
        digits.and_then(|digits| AccessKeyId::of_token(digits.parse().ok()?)).ok_or(InvalidAccessKeyId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_of_an_id_is_frozen_and_excludes_bearer_tokens() {
        let id = AccessKeyId::new(10);
        assert_eq!(id.token(), TokenId(0xacce_55c1_0000_000a));
        assert_eq!(id.to_string(), "STARACCE55C10000000A");
        assert_eq!("STARACCE55C10000000A".parse(), Ok(id));
        assert_eq!("STAR5F3C9A1E7B2D4C60".parse::<AccessKeyId>(), Err(InvalidAccessKeyId));
    }
}
