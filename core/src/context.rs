//! The causal context that a client carries from a read to its next write of the same key (Dynamo, section 4.4).
//!
//! It is opaque to clients. On the wire it is a version byte, the encoded body, and the low 32 bits of XXH3-64 over
//! both, little-endian. The body names the cluster and the key, so a context that is used for another key is rejected
//! and removes no siblings there (R5). It contains the clock that was read, and the most recent requests that this
//! clock covers (R7). Version 3 is for keys with counters: their totals follow the body (R22).

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::clock::Clock;
use crate::codec;
use crate::datatype::SeenTotal;
use crate::fault::{self, Fault};
use crate::ids::ClusterId;
use crate::name::ObjectKey;
use crate::object::CausalContext;
use crate::region::Mesh;
use crate::request::RequestRing;
use crate::token::Token;

/// The maximum size of a context that is decoded. It has room for more than 10,000 histories, and keys have far fewer.
pub const MAX_CONTEXT_BYTES: usize = 256 * 1024;

/// Version 1 contained no requests. With such a context, the retry of a superseded write could bring that write back.
const VERSION: u8 = 2;
const WITH_TOTALS: u8 = 3;
const CHECKSUM_BYTES: usize = 4;

/// Why a context was rejected.
#[derive(Debug, thiserror::Error)]
pub enum InvalidContext {
    #[error("the context has {0} bytes, over the limit of {MAX_CONTEXT_BYTES}")]
    TooLong(usize),
    #[error("the context is damaged: its checksum does not match")]
    Damaged,
    #[error("the context has version {0}, which this build does not know")]
    UnknownVersion(u8),
    #[error("the context is malformed")]
    Malformed(#[from] codec::DecodeError),
    #[error("the context comes from another cluster")]
    OtherCluster,
    #[error("the context belongs to another key")]
    OtherKey,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    cluster: ClusterId,
    key: Token,
    clock: Clock,
    requests: RequestRing,
    #[serde(skip)]
    totals: Vec<SeenTotal>,
}

impl Context {
    pub fn new(cluster: ClusterId, key: Token, seen: CausalContext) -> Context {
        Context { cluster, key, clock: seen.clock, requests: seen.requests, totals: seen.totals }
    }

    pub fn encode(&self) -> Bytes {
        let mut bytes = match &self.totals[..] {
            [] => codec::encode(&(VERSION, self, [0_u8; CHECKSUM_BYTES])),
            totals => codec::encode(&(WITH_TOTALS, self, totals, [0_u8; CHECKSUM_BYTES])),
        };
        let (versioned, sum) = bytes.split_last_chunk_mut().expect("it ends with room for the checksum");
        *sum = checksum(versioned);
        bytes.into()
    }

    /// # Errors
    /// [`InvalidContext`] if the bytes are damaged, or of another version.
    pub fn decode(bytes: &[u8]) -> Result<Context, InvalidContext> {
        if bytes.len() > MAX_CONTEXT_BYTES {
            return Err(InvalidContext::TooLong(bytes.len()));
        }
        let split = bytes.len().checked_sub(CHECKSUM_BYTES).ok_or(InvalidContext::Damaged)?;
        let (versioned, sum) = bytes.split_at(split);
        if sum != checksum(versioned) {
            return Err(InvalidContext::Damaged);
        }
        match versioned.split_first() {
            Some((&VERSION, body)) => Ok(codec::decode(body, MAX_CONTEXT_BYTES, "a context")?),
            Some((&WITH_TOTALS, body)) => {
                let (context, totals) = codec::decode(body, MAX_CONTEXT_BYTES, "a context")?;
                Ok(Context { totals, ..context })
            }
            Some((&other, _)) => Err(InvalidContext::UnknownVersion(other)),
            None => Err(InvalidContext::Damaged),
        }
    }

    /// Like [`Context::seen_of`], but also accepts the context of a region that shares or shared the key's bucket.
    ///
    /// # Errors
    /// [`InvalidContext::OtherCluster`] or [`InvalidContext::OtherKey`].
    pub fn seen_in_mesh(self, own: ClusterId, mesh: &Mesh, key: &ObjectKey) -> Result<CausalContext, InvalidContext> {
        let is_shared =
            self.cluster != own && mesh.shared_with(self.cluster).is_some_and(|shared| shared.include(key.bucket()));
        let cluster = if is_shared { self.cluster } else { own };
        self.seen_of(cluster, Token::of(key))
    }

    /// Returns what the writer has seen. The context must have been read from this cluster and this key.
    ///
    /// # Errors
    /// [`InvalidContext::OtherCluster`] or [`InvalidContext::OtherKey`].
    pub fn seen_of(self, cluster: ClusterId, key: Token) -> Result<CausalContext, InvalidContext> {
        if self.cluster != cluster {
            return Err(InvalidContext::OtherCluster);
        }
        if self.key != key && !fault::is_on(Fault::AcceptForeignContext) {
            return Err(InvalidContext::OtherKey);
        }
        Ok(CausalContext { clock: self.clock, requests: self.requests, totals: self.totals })
    }
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let [a, b, c, d, ..] = xxh3_64(bytes).to_le_bytes();
    [a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::History;
    use crate::hlc::Hlc;
    use crate::ids::{Birth, DirectoryId, RequestId};
    use crate::region::Patterns;
    use crate::request::{RequestTrace, ValueHash};

    fn clock() -> Clock {
        let history = History { directory: DirectoryId(1), birth: Birth(2) };
        [(history, 5)].into_iter().collect()
    }

    fn context() -> Context {
        let mut requests = RequestRing::default();
        requests.add(RequestTrace { stamp: Hlc(6), request: RequestId(7), value_hash: ValueHash::of_live(b"v") });
        Context::new(ClusterId(3), Token(4), CausalContext { requests, ..clock().into() })
    }

    /// Clients keep contexts across upgrades. If this fails, raise the version and keep decoding the old one.
    #[test]
    fn version_2_is_frozen() {
        assert_eq!(hex(&context().encode()), "02030401010205010607fde5f7d6c674fd8c3cedd91860");
    }

    #[test]
    fn a_context_is_valid_only_for_its_key_and_cluster() {
        let decoded = Context::decode(&context().encode()).unwrap();
        assert_eq!(decoded, context());
        assert!(decoded.clone().seen_of(ClusterId(3), Token(4)).is_ok());
        assert!(matches!(decoded.clone().seen_of(ClusterId(3), Token(5)), Err(InvalidContext::OtherKey)));
        assert!(matches!(decoded.seen_of(ClusterId(9), Token(4)), Err(InvalidContext::OtherCluster)));
    }

    #[test]
    fn a_context_of_another_region_is_valid_only_in_the_shared_buckets() {
        let shared = Patterns(["carts*".parse().unwrap()].into());
        let mesh = Mesh { former: [(ClusterId(2), shared)].into(), ..Mesh::default() };
        for (origin, bucket, is_valid) in
            [(1, "stock", true), (2, "carts", true), (2, "stock", false), (3, "carts", false)]
        {
            let key = ObjectKey::new(bucket.parse().unwrap(), Bytes::from("k")).unwrap();
            let context = Context::new(ClusterId(origin), Token::of(&key), clock().into());
            assert_eq!(context.seen_in_mesh(ClusterId(1), &mesh, &key).is_ok(), is_valid, "{bucket} of {origin}");
        }
    }

    #[test]
    fn a_context_with_any_bit_flipped_is_rejected() {
        let good = context().encode();
        for bit in 0..good.len() * 8 {
            let mut bad = good.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(Context::decode(&bad).is_err(), "bit {bit}");
        }
        assert!(Context::decode(&[]).is_err());
        assert!(matches!(Context::decode(&vec![0; MAX_CONTEXT_BYTES + 1]), Err(InvalidContext::TooLong(_))));
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
