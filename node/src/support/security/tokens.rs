//! Starling's own tokens: `stl_`, an id of 16 hex digits, `_`, and 256 random bits in Base64.
//!
//! The nodes keep only the SHA-256 of a token. A slow hash would add nothing, because nobody can guess 256 bits.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use starling_core::access::{Access, AccessKeyId, TokenId, TokenRecord};
use starling_core::secret::Secret;

use crate::support::security::store::sha256;

/// Lets scanners for leaked secrets recognise a token.
const PREFIX: &str = "stl_";

pub fn generate() -> (TokenId, Secret) {
    let mut id = TokenId(rand::random());
    while AccessKeyId::of_token(id).is_some() {
        id = TokenId(rand::random());
    }
    (id, Secret::new(format!("{PREFIX}{id}_{}", URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()))))
}

pub fn hash_of(token: &Secret) -> [u8; 32] {
    sha256(token.expose().as_bytes())
}

pub fn is_ours(token: &Secret) -> bool {
    token.expose().starts_with(PREFIX)
}

/// The record of a token that was issued and not revoked. It may have expired.
pub fn find<'a>(token: &Secret, access: &'a Access) -> Option<(TokenId, &'a TokenRecord)> {
    let id = token.expose().strip_prefix(PREFIX)?.split_once('_')?.0.parse().ok()?;
    let record = access.token(id)?;
    verify_slices_are_equal(&record.hash, &hash_of(token)).ok().map(|()| (id, record))
}
