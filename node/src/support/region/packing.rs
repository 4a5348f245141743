//! Compresses the lists that cross a link. Large lists take milliseconds, so the work runs on a blocking thread.

use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_core::codec;
use starling_proto::bulk::MAX_BULK_KEYS;
use starling_proto::region::{MAX_PACKED_BYTES, Packed, RegionError};
use starling_storage::StoreError;

use crate::local_store::LocalStore;

/// The fastest regular level. Requests compete for the same CPUs.
const LEVEL: i32 = 1;

pub async fn pack<T: Serialize + Send + 'static>(store: &LocalStore, whole: T) -> Result<Packed, StoreError> {
    store.read(move |_| Ok(compress(&codec::encode(&whole)))).await
}

/// Packs the first items: at least one, and about as many as fit into `limit` compressed bytes. Returns their number too.
pub async fn pack_first<T: Serialize + Send + 'static>(
    store: &LocalStore,
    items: Vec<T>,
    limit: usize,
) -> Result<(usize, Packed), StoreError> {
    store.read(move |_| Ok(compress_first(&items, limit))).await
}

pub async fn unpack<T: DeserializeOwned + Send + 'static>(
    store: &LocalStore,
    packed: Packed,
) -> Result<Vec<T>, RegionError> {
    let items = store.read(move |_| Ok(decode(&packed))).await.ok().flatten();
    items.ok_or_else(|| RegionError::Invalid("a message is damaged, too large, or from a newer release".to_owned()))
}

fn compress_first<T: Serialize>(mut items: &[T], limit: usize) -> (usize, Packed) {
    loop {
        let packed = compress(&codec::encode(&items));
        if packed.compressed.len() <= limit || items.len() <= 1 {
            return (items.len(), packed);
        }
        // Aim a little lower, because fewer items compress less well.
        items = &items[..(items.len() * (limit - limit / 8) / packed.compressed.len()).max(1)];
    }
}

fn compress(encoded: &[u8]) -> Packed {
    let compressed = zstd::bulk::Compressor::new(LEVEL).and_then(|mut zstd| {
        // Without TLS, only the weak checksum of TCP would protect the values.
        zstd.include_checksum(true)?;
        zstd.compress(encoded)
    });
    Packed {
        bytes: encoded.len(),
        compressed: compressed.expect("zstd takes any input, and sizes its own output").into(),
    }
}

fn decode<T: DeserializeOwned>(packed: &Packed) -> Option<Vec<T>> {
    let encoded = zstd::bulk::decompress(&packed.compressed, packed.bytes.min(MAX_PACKED_BYTES)).ok()?;
    // Small items need far more memory than their encoding, so the count is checked first.
    let count = (1..=3).find_map(|bytes| codec::decode::<usize>(encoded.get(..bytes)?, bytes, "a count").ok())?;
    (count <= MAX_BULK_KEYS).then(|| codec::decode(&encoded, MAX_PACKED_BYTES, "a list").ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_cut_to_its_compressed_size_but_keeps_one_item() {
        let items: Vec<u64> = (0..1000_u64).map(|number| xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes())).collect();
        let (count, packed) = compress_first(&items, 1000);
        assert!((500..=1000).contains(&packed.compressed.len()));
        assert_eq!(decode::<u64>(&packed).unwrap(), items[..count]);
        assert_eq!((compress_first(&items, 1).0, compress_first(&[u64::MAX; 1000], 1000).0), (1, 1000));
    }

    #[test]
    fn a_list_that_is_damaged_or_larger_than_declared_is_rejected() {
        let items = vec![7_u64, 1 << 40];
        let packed = compress(&codec::encode(&items));
        assert_eq!(decode(&packed), Some(items));
        assert_eq!(decode::<u64>(&Packed { bytes: packed.bytes - 1, ..packed.clone() }), None);
        let mut flipped = packed.compressed.to_vec();
        flipped[packed.compressed.len() - 5] ^= 1;
        assert_eq!(decode::<u64>(&Packed { compressed: flipped.into(), ..packed }), None);
        assert_eq!(decode::<u8>(&compress(&codec::encode(&vec![0_u8; MAX_BULK_KEYS + 1]))), None);
    }
}
