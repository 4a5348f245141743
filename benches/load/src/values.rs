//! Values for writes.

use bytes::Bytes;

/// The size of the random buffer from which values are cut. It is large enough that few values overlap, so a store
/// finds little to compress.
const POOL_BYTES: usize = 4 << 20;

/// Makes random values of one size. They are parts of one buffer, because generating random bytes would cost the
/// clients more than the rest of a request, and clients often share their machine with the store.
#[derive(Clone)]
pub struct Values {
    pool: Bytes,
    size: usize,
}

impl Values {
    pub fn new(size: usize) -> Values {
        let mut pool = vec![0; POOL_BYTES + size];
        rand::fill(pool.as_mut_slice());
        Values { pool: pool.into(), size }
    }

    pub fn random(&self) -> Bytes {
        let start = rand::random_range(0..=POOL_BYTES);
        self.pool.slice(start..start + self.size)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn values_differ_and_have_the_right_size() {
        for size in [0, 1, 100] {
            let values = Values::new(size);
            assert!((0..1_000).all(|_| values.random().len() == size));
        }
        let values = Values::new(100);
        let distinct: HashSet<Bytes> = (0..100).map(|_| values.random()).collect();
        assert!(distinct.len() > 50, "{} of 100", distinct.len());
    }
}
