//! The interface of the store that is measured.

/// One client of the store, with one operation at a time.
pub trait Store: Send + 'static {
    /// The kinds by which errors are grouped and counted.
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
