//! Signed contexts. A context says which writes its holder has seen, and the next write removes those writes. A forged
//! context could remove values that are written later, or make a node mistake its directory for an old copy (R3).
//!
//! The node that answers a client signs the context, and the node that takes a client's write checks and removes the signature.
//! Contexts that travel between nodes have no signature.
//!
//! A signed context is the byte `S`, the generation of the key (32 bits, big-endian), the first 16 bytes of an HMAC-SHA256 over the
//! bucket's type (unless it is the default), the bucket, the key and the context, and then the context.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use bytes::Bytes;
use starling_core::keyring::{Generation, Keyring};
use starling_core::name::ObjectKey;

use crate::config::{SecurityConfig, TlsMode};
use crate::support::security::store::SecurityStore;

/// No unsigned context begins with this byte.
const MARK: u8 = b'S';
const TAG_BYTES: usize = 16;
const HEADER_BYTES: usize = 1 + size_of::<u32>() + TAG_BYTES;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UntrustedContext {
    #[error("the context has no signature, and this cluster requires one: read the key again")]
    Unsigned,
    #[error("the context is signed with a key that was retired, or by another cluster: read the key again")]
    UnknownKey,
    #[error("the signature of the context does not match: it is damaged, or belongs to another key or cluster")]
    Forged,
}

/// A handle that signs and checks contexts. The default handle does neither.
#[derive(Clone, Default)]
pub struct ContextSigner(Option<Arc<Signing>>);

struct Signing {
    store: Arc<SecurityStore>,
    unsigned_for: Duration,
}

impl ContextSigner {
    /// Only a node that requires TLS signs and checks. Until TLS is required, anybody can write anyway, and the node's
    /// peers may have no keys.
    pub(super) fn new(store: Option<Arc<SecurityStore>>, config: &SecurityConfig) -> ContextSigner {
        let store = store.filter(|_| config.mode == TlsMode::Require);
        ContextSigner(store.map(|store| Arc::new(Signing { store, unsigned_for: config.unsigned_contexts_for })))
    }

    pub fn sign(&self, key: &ObjectKey, context: Bytes) -> Bytes {
        match &self.0 {
            Some(signing) => signing.store.current().context_keys.sign(key, &context),
            None => context,
        }
    }

    /// The context of a client's write, without its signature.
    ///
    /// # Errors
    /// The signature is missing, does not match, or is by an unknown key.
    pub fn check(&self, key: &ObjectKey, context: &Bytes) -> Result<Bytes, UntrustedContext> {
        if let Some(Signing { store, unsigned_for }) = self.0.as_deref() {
            let current = store.current();
            let takes_unsigned = || {
                current.was_open && current.required_since.is_some_and(|since| store.now() < since.after(*unsigned_for))
            };
            match current.context_keys.verify(key, context) {
                Err(UntrustedContext::Unsigned) if takes_unsigned() => {}
                verified => verified?,
            }
        }
        Ok(context.slice_ref(without_signature(context)))
    }
}

/// Does not check the signature.
pub fn without_signature(context: &[u8]) -> &[u8] {
    Signed::parse(context).map_or(context, |signed| signed.context)
}

struct Signed<'a> {
    generation: Generation,
    tag: &'a [u8; TAG_BYTES],
    context: &'a [u8],
}

impl Signed<'_> {
    fn parse(bytes: &[u8]) -> Option<Signed<'_>> {
        let (generation, rest) = bytes.strip_prefix(&[MARK])?.split_first_chunk()?;
        let (tag, context) = rest.split_first_chunk()?;
        // `check` removes one signature, so there must be no second one.
        (context.first() != Some(&MARK)).then_some(Signed {
            generation: Generation(u32::from_be_bytes(*generation)),
            tag,
            context,
        })
    }
}

/// The keys of a keyring, prepared for HMAC.
pub struct ContextKeys {
    in_use: Generation,
    keys: BTreeMap<Generation, hmac::Key>,
}

impl ContextKeys {
    pub fn of(keyring: &Keyring) -> ContextKeys {
        let keys = keyring.keys().map(|(generation, key)| (generation, hmac::Key::new(hmac::HMAC_SHA256, &key.0)));
        ContextKeys { in_use: keyring.in_use().0, keys: keys.collect() }
    }

    fn sign(&self, key: &ObjectKey, context: &[u8]) -> Bytes {
        let tag = tag_of(&self.keys[&self.in_use], key, context);
        let mut signed = Vec::with_capacity(HEADER_BYTES + context.len());
        for part in [&[MARK], &self.in_use.0.to_be_bytes()[..], &tag.as_ref()[..TAG_BYTES], context] {
            signed.extend_from_slice(part);
        }
        signed.into()
    }

    fn verify(&self, key: &ObjectKey, bytes: &[u8]) -> Result<(), UntrustedContext> {
        let Signed { generation, tag, context } = Signed::parse(bytes).ok_or(UntrustedContext::Unsigned)?;
        let expected = tag_of(self.keys.get(&generation).ok_or(UntrustedContext::UnknownKey)?, key, context);
        verify_slices_are_equal(tag, &expected.as_ref()[..TAG_BYTES]).map_err(|_| UntrustedContext::Forged)
    }
}

/// The signature covers the whole key. The context contains only the key's 64-bit hash, for which a collision is easy
/// to find.
fn tag_of(secret: &hmac::Key, key: &ObjectKey, context: &[u8]) -> hmac::Tag {
    let mut hmac = hmac::Context::with_key(secret);
    // The type cannot be mistaken for the length of a plain name, which begins with a zero byte.
    if key.bucket().is_typed() {
        hmac.update(key.bucket().bucket_type().as_str().as_bytes());
    }
    for name in [key.bucket().as_str().as_bytes(), &key.key()[..]] {
        hmac.update(&(name.len() as u64).to_be_bytes());
        hmac.update(name);
    }
    hmac.update(context);
    hmac.sign()
}

#[cfg(test)]
mod tests {
    use starling_core::keyring::SecretKey;
    use starling_core::name::BucketType;
    use starling_core::wall::WallTime;

    use super::*;

    const CONTEXT: &[u8] = b"\x02context";

    fn keyring() -> Keyring {
        Keyring::new(SecretKey([7; 32]), WallTime(1))
    }

    fn key(bucket: &str, key: &'static str) -> ObjectKey {
        ObjectKey::new(bucket.parse().unwrap(), Bytes::from(key)).unwrap()
    }

    /// Clients keep contexts across upgrades.
    #[test]
    fn the_signature_is_frozen() {
        let signed = ContextKeys::of(&keyring()).sign(&key("carts", "k"), CONTEXT);
        let hex: String = signed.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "5300000001de70f2d46aecd5719f7ac478d116e8fb02636f6e74657874");
        assert_eq!((without_signature(&signed), without_signature(CONTEXT)), (CONTEXT, CONTEXT));
    }

    #[test]
    fn a_signature_holds_only_for_its_key_and_with_no_bit_flipped() {
        let keys = ContextKeys::of(&keyring());
        let signed = keys.sign(&key("carts", "k"), CONTEXT);
        assert_eq!(keys.verify(&key("carts", "k"), &signed), Ok(()));
        assert_eq!(keys.verify(&key("cart", "sk"), &signed), Err(UntrustedContext::Forged));
        let maps = key("carts", "k").bucket().clone().with_type(BucketType::Maps);
        let typed = ObjectKey::new(maps, Bytes::from("k")).unwrap();
        assert_eq!(keys.verify(&typed, &signed), Err(UntrustedContext::Forged));
        for bit in 0..signed.len() * 8 {
            let mut altered = signed.to_vec();
            altered[bit / 8] ^= 1 << (bit % 8);
            assert!(keys.verify(&key("carts", "k"), &altered).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_signature_outlives_a_rotation_until_its_key_is_retired() {
        let (mut keyring, key) = (keyring(), key("carts", "k"));
        let signed = ContextKeys::of(&keyring).sign(&key, CONTEXT);
        let next = keyring.add(SecretKey([8; 32]), WallTime(2));
        keyring.switch_to(next).unwrap();
        assert_eq!(ContextKeys::of(&keyring).verify(&key, &signed), Ok(()));
        keyring.retire_older();
        assert_eq!(ContextKeys::of(&keyring).verify(&key, &signed), Err(UntrustedContext::UnknownKey));
    }
}
