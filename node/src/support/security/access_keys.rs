//! The secrets of access keys.
//!
//! A node needs the secret itself to verify a signature. So in place of a hash, the token record of an access key holds
//! a random seed, from which the secret is derived. Nobody knows a text with this hash, so no release accepts an access
//! key as a bearer token.

use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use starling_core::secret::Secret;

/// 40 characters of Base64, as at AWS.
pub fn secret_of(seed: &[u8; 32]) -> Secret {
    let derived = sign(&Key::new(HMAC_SHA256, seed), b"starling access key 1");
    Secret::new(STANDARD.encode(&derived.as_ref()[..30]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_derivation_of_secrets_is_frozen() {
        assert_eq!(secret_of(&[7; 32]).expose(), "sRYzN2tuZDzZ70u0N5OqV0CUbulCGu7gdrDVNqYf");
    }
}
