//! Derives the keys of sessions, and encrypts and decrypts with them.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use starling_core::keyring::{Generation, Keyring};

use super::format::{HEADER_BYTES, Header, SessionId};
use super::rejection::Rejection;

/// Maximum number of cached keys. At the limit the cache is cleared, and keys are derived again.
const MAX_CACHED_KEYS: usize = 1024;
const PURPOSE: &[u8] = b"starling gossip 1 ";

pub(super) struct Cipher {
    cluster_name: String,
    keys: Keyring,
    derived: BTreeMap<(Generation, SessionId), LessSafeKey>,
}

impl Cipher {
    pub fn new(cluster_name: &str, keys: Keyring) -> Cipher {
        Cipher { cluster_name: cluster_name.to_owned(), keys, derived: BTreeMap::new() }
    }

    pub fn set_keys(&mut self, keys: Keyring) {
        self.keys = keys;
        self.derived.clear();
    }

    /// Returns the whole datagram. The caller never repeats a `counter` in a `session`.
    pub fn encrypt(&mut self, session: SessionId, counter: u64, mut body: Vec<u8>) -> Vec<u8> {
        let header = Header { generation: self.keys.in_use().0, session, counter };
        let mut datagram = header.encode();
        let sealed = self.with_key(&header, |key| {
            key.seal_in_place_append_tag(nonce(counter), Aad::from(&datagram), &mut body).ok()
        });
        sealed.expect("the keyring has the key in use, and a datagram is far below the cipher's limit");
        datagram.append(&mut body);
        datagram
    }

    /// Returns the header and the body of an authentic datagram.
    pub fn decrypt(&mut self, datagram: &[u8]) -> Result<(Header, Vec<u8>), Rejection> {
        let header = Header::decode(datagram).ok_or(Rejection::Malformed)?;
        let (authenticated, encrypted) = datagram.split_at(HEADER_BYTES);
        let body = self.with_key(&header, |key| {
            let mut body = encrypted.to_vec();
            let length = key.open_in_place(nonce(header.counter), Aad::from(authenticated), &mut body).ok()?.len();
            body.truncate(length);
            Some(body)
        })?;
        Ok((header, body))
    }

    /// Runs `work` with the session's key. The key is cached only if `work` succeeds, so forged datagrams cannot fill
    /// the cache.
    fn with_key<T>(&mut self, header: &Header, work: impl FnOnce(&LessSafeKey) -> Option<T>) -> Result<T, Rejection> {
        let id = (header.generation, header.session);
        if let Some(key) = self.derived.get(&id) {
            return work(key).ok_or(Rejection::Forged);
        }
        let key = self.derive(header).ok_or(Rejection::UnknownKey)?;
        let result = work(&key).ok_or(Rejection::Forged)?;
        if self.derived.len() >= MAX_CACHED_KEYS {
            self.derived.clear();
        }
        self.derived.insert(id, key);
        Ok(result)
    }

    fn derive(&self, header: &Header) -> Option<LessSafeKey> {
        let secret = Salt::new(HKDF_SHA256, &header.session.0).extract(&self.keys.key(header.generation)?.0);
        let info = [PURPOSE, self.cluster_name.as_bytes()];
        let material = secret.expand(&info, &CHACHA20_POLY1305).expect("one key is below the limit of HKDF");
        Some(LessSafeKey::new(UnboundKey::from(material)))
    }
}

fn nonce(counter: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}
