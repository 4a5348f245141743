//! Signed contexts. A context says which writes its holder has seen, and the next write removes those writes. A forged
//! context could remove values that are written later, or make a node mistake its directory for an old copy (R3).
//!
//! The node that answers a client signs the context, and the node that takes a client's write checks and removes the signature.
//! Contexts that travel between nodes have no signature.
//!
//! A signed context is the byte `S`, the generation of the key (32 bits, big-endian), the first 16 bytes of an HMAC-SHA256 over the
//! bucket's type (unless it is the default), the bucket, the key and the context, and then the context.
//!
//! The context of a linked bucket begins with `L`, and has a second tag after the first. The second tag is made with a *shared
//! key*, which is derived from the context key and sent to the linked regions. A cluster checks its own contexts by the first tag,
//! so they stay valid when links change, and a holder of the shared key cannot forge that first tag.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use bytes::Bytes;
use starling_core::keyring::{Generation, Keyring, SecretKey};
use starling_core::name::ObjectKey;

use crate::cluster::Cluster;
use crate::config::TlsMode;
use crate::support::security::SecurityParts;
use crate::support::security::region_keys::RegionKeyStore;
use crate::support::security::store::SecurityStore;

/// No unsigned context begins with this byte, or with [`LINKED_MARK`].
const MARK: u8 = b'S';
const LINKED_MARK: u8 = b'L';
/// A shared key is the HMAC of this label. No input of a tag begins with this first byte, so no tag reveals a shared key.
const SHARED_KEY_LABEL: &[u8] = b"\xffstarling linked contexts";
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
    #[error(
        "the context is damaged, belongs to another key, or its signing key is retired or unknown in this region: read the key again"
    )]
    NotOfLinkedRegion,
}

/// A handle that signs and checks contexts. The default handle does neither.
#[derive(Clone, Default)]
pub struct ContextSigner(Option<Arc<Signing>>);

struct Signing {
    store: Arc<SecurityStore>,
    region_keys: Arc<RegionKeyStore>,
    cluster: Arc<Cluster>,
}

impl ContextSigner {
    /// Only a node that requires TLS signs and checks. Until TLS is required, anybody can write anyway, and the node's
    /// peers may have no keys.
    pub(super) fn new(cluster: &Arc<Cluster>, parts: Option<&SecurityParts>) -> ContextSigner {
        let parts = parts.filter(|_| cluster.config.security.mode == TlsMode::Require);
        ContextSigner(parts.map(|parts| {
            let (store, region_keys) = (Arc::clone(&parts.store), Arc::clone(&parts.region_keys));
            Arc::new(Signing { store, region_keys, cluster: Arc::clone(cluster) })
        }))
    }

    pub fn sign(&self, key: &ObjectKey, context: Bytes) -> Bytes {
        let Some(Signing { store, cluster, .. }) = self.0.as_deref() else { return context };
        let is_linked = cluster.store.ring().is_some_and(|ring| ring.mesh().buckets.include(key.bucket()));
        store.with_current(|current| {
            let keys = &current.context_keys;
            if is_linked { keys.sign_linked(key, &context) } else { keys.sign(key, &context) }
        })
    }

    /// The context of a client's write, without its signature.
    ///
    /// # Errors
    /// The signature is missing, does not match, or is by an unknown key.
    pub fn check(&self, key: &ObjectKey, context: &Bytes) -> Result<Bytes, UntrustedContext> {
        if let Some(Signing { store, region_keys, cluster }) = self.0.as_deref() {
            let (current, unsigned_for) = (store.current(), cluster.config.security.unsigned_contexts_for);
            let takes_unsigned = || {
                current.was_open && current.required_since.is_some_and(|since| store.now() < since.after(unsigned_for))
            };
            match current.context_keys.verify(key, context) {
                Err(UntrustedContext::Unsigned) if takes_unsigned() => {}
                Err(_) if context.starts_with(&[LINKED_MARK]) => {
                    let (regions, own) = (region_keys.current(), &current.state.context_keys);
                    let trusted = cluster.store.ring().map(|ring| regions.for_bucket(key.bucket(), ring.mesh(), own));
                    verify_shared(&trusted.unwrap_or_default(), key, context)?;
                }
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

/// The keys that linked regions get. They do not reveal the keys of the keyring.
pub fn shared_keys(keyring: &Keyring) -> impl Iterator<Item = (Generation, SecretKey)> {
    keyring.keys().map(|(generation, key)| (generation, shared_key(key)))
}

fn shared_key(secret: &SecretKey) -> SecretKey {
    let derived = hmac::sign(&hmac_key(secret), SHARED_KEY_LABEL);
    SecretKey(derived.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

fn hmac_key(secret: &SecretKey) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &secret.0)
}

/// Checks the second tag of a context against the shared keys of other regions.
fn verify_shared(trusted: &[&(Generation, SecretKey)], key: &ObjectKey, bytes: &[u8]) -> Result<(), UntrustedContext> {
    let Some(Signed { generation, shared_tag: Some(tag), context, .. }) = Signed::parse(bytes) else {
        return Err(UntrustedContext::NotOfLinkedRegion);
    };
    let has_signed = |secret: &SecretKey| {
        let expected = tag_of(&hmac_key(secret), key, context);
        verify_slices_are_equal(tag, &expected.as_ref()[..TAG_BYTES]).is_ok()
    };
    let is_valid = trusted.iter().any(|(known, secret)| *known == generation && has_signed(secret));
    if is_valid { Ok(()) } else { Err(UntrustedContext::NotOfLinkedRegion) }
}

struct Signed<'a> {
    generation: Generation,
    tag: &'a [u8; TAG_BYTES],
    shared_tag: Option<&'a [u8; TAG_BYTES]>,
    context: &'a [u8],
}

impl Signed<'_> {
    fn parse(bytes: &[u8]) -> Option<Signed<'_>> {
        let (mark, rest) = bytes.split_first()?;
        let (generation, rest) = rest.split_first_chunk()?;
        let (tag, rest) = rest.split_first_chunk()?;
        let (shared_tag, context) = match *mark {
            MARK => (None, rest),
            LINKED_MARK => rest.split_first_chunk::<TAG_BYTES>().map(|(tag, context)| (Some(tag), context))?,
            _ => return None,
        };
        // `check` removes one signature, so there must be no second one.
        (!matches!(context.first().copied(), Some(MARK | LINKED_MARK))).then_some(Signed {
            generation: Generation(u32::from_be_bytes(*generation)),
            tag,
            shared_tag,
            context,
        })
    }
}

/// The keys of a keyring, prepared for HMAC.
pub struct ContextKeys {
    in_use: Generation,
    keys: BTreeMap<Generation, hmac::Key>,
    /// The shared key of the generation in use.
    shared: hmac::Key,
}

impl ContextKeys {
    pub fn of(keyring: &Keyring) -> ContextKeys {
        let keys = keyring.keys().map(|(generation, key)| (generation, hmac_key(key)));
        let (in_use, secret) = keyring.in_use();
        ContextKeys { in_use, keys: keys.collect(), shared: hmac_key(&shared_key(secret)) }
    }

    fn sign(&self, key: &ObjectKey, context: &[u8]) -> Bytes {
        let tag = tag_of(&self.keys[&self.in_use], key, context);
        let mut signed = Vec::with_capacity(HEADER_BYTES + context.len());
        for part in [&[MARK], &self.in_use.0.to_be_bytes()[..], &tag.as_ref()[..TAG_BYTES], context] {
            signed.extend_from_slice(part);
        }
        signed.into()
    }

    fn sign_linked(&self, key: &ObjectKey, context: &[u8]) -> Bytes {
        let (own, shared) = (tag_of(&self.keys[&self.in_use], key, context), tag_of(&self.shared, key, context));
        let (own, shared) = (&own.as_ref()[..TAG_BYTES], &shared.as_ref()[..TAG_BYTES]);
        Bytes::from([&[LINKED_MARK][..], &self.in_use.0.to_be_bytes()[..], own, shared, context].concat())
    }

    fn verify(&self, key: &ObjectKey, bytes: &[u8]) -> Result<(), UntrustedContext> {
        let Signed { generation, tag, context, .. } = Signed::parse(bytes).ok_or(UntrustedContext::Unsigned)?;
        let expected = tag_of(self.keys.get(&generation).ok_or(UntrustedContext::UnknownKey)?, key, context);
        verify_slices_are_equal(tag, &expected.as_ref()[..TAG_BYTES]).map_err(|_| UntrustedContext::Forged)
    }
}

/// The signature covers the whole key. The context contains only the key's 64-bit hash, for which a collision is easy
/// to find.
fn tag_of(secret: &hmac::Key, key: &ObjectKey, context: &[u8]) -> hmac::Tag {
    let mut hmac = hmac::Context::with_key(secret);
    // The type cannot be mistaken for the length of a plain name, which begins with a zero byte.
    if let Some(bucket_type) = key.bucket().explicit_type() {
        hmac.update(bucket_type.as_str().as_bytes());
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
    fn the_signature_of_a_linked_bucket_is_frozen() {
        let signed = ContextKeys::of(&keyring()).sign_linked(&key("carts", "k"), CONTEXT);
        let hex: String = signed.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "4c00000001de70f2d46aecd5719f7ac478d116e8fb6c831976cf4a8cc3ebe05c686240996b02636f6e74657874");
        assert_eq!(without_signature(&signed), CONTEXT);
    }

    #[test]
    fn a_shared_key_verifies_only_linked_contexts_and_forges_nothing_in_its_own_cluster() {
        let (keys, carts) = (ContextKeys::of(&keyring()), key("carts", "k"));
        let shared = shared_keys(&keyring()).next().unwrap();
        let signed = keys.sign_linked(&carts, CONTEXT);
        assert_eq!((keys.verify(&carts, &signed), verify_shared(&[&shared], &carts, &signed)), (Ok(()), Ok(())));
        assert!(verify_shared(&[], &carts, &signed).is_err());
        assert!(verify_shared(&[&shared], &key("carts", "other"), &signed).is_err());
        assert!(verify_shared(&[&shared], &carts, &keys.sign(&carts, CONTEXT)).is_err());

        let forger = ContextKeys {
            shared: hmac_key(&shared.1),
            ..ContextKeys::of(&Keyring::new(shared.1.clone(), WallTime(1)))
        };
        for forged in [forger.sign(&carts, CONTEXT), forger.sign_linked(&carts, CONTEXT)] {
            assert_eq!(keys.verify(&carts, &forged), Err(UntrustedContext::Forged));
        }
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
