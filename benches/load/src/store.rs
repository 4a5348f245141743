//! The interface of the store that is measured.

/// One client of the store, with one operation at a time.
pub trait Store: Send + 'static {
    /// The kinds by which errors are grouped and counted.
    type ErrorKind: Ord + Clone + Send + 'static;

    fn get(&mut self, key: u64) -> impl Future<Output = Result<(), StoreError<Self::ErrorKind>>> + Send;

    /// Writes `key`. No other client writes this key, so a store can remember its version.
    fn put(&mut self, key: u64) -> impl Future<Output = Result<(), StoreError<Self::ErrorKind>>> + Send;

    /// Reads up to `length` neighbouring keys, beginning with `first`. A store without ranges reads them one by one.
    fn range(
        &mut self,
        first: u64,
        length: u64,
    ) -> impl Future<Output = Result<(), StoreError<Self::ErrorKind>>> + Send {
        async move {
            for key in first..first + length {
                self.get(key).await?;
            }
            Ok(())
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreError<K> {
    pub kind: K,
    pub message: String,
}
