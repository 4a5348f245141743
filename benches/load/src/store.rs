//! What is measured.

/// One client of the store, with one operation at a time.
pub trait Store: Send + 'static {
    /// What errors are counted by.
    type ErrorKind: Ord + Clone + Send + 'static;

    fn get(&mut self, key: u64) -> impl Future<Output = Result<(), StoreError<Self::ErrorKind>>> + Send;

    /// Writes `key`. No other client writes this key, so a store can remember its version.
    fn put(&mut self, key: u64) -> impl Future<Output = Result<(), StoreError<Self::ErrorKind>>> + Send;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreError<K> {
    pub kind: K,
    pub message: String,
}
