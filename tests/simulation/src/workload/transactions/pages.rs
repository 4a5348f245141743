//! Ranges, scans and queries over the keys of transactions. A page is not a snapshot, so it counts as a separate read of
//! each key that it covers.

use starling_checker::Session;
use starling_client::{Bucket, Client};
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_recorder::TransactionRecorder;

use super::TRANSACTION_TIMEOUT;
use crate::kernel::rng::SimRng;
use crate::workload::range::RangeReader;
use crate::workload::{Levels, ScanOrder, partition_of, query_all};

pub struct PageReader<'a> {
    pub client: &'a Client,
    pub recorder: &'a TransactionRecorder,
    pub session: Session,
    /// All keys of the bucket.
    pub keys: &'a [ObjectKey],
}

impl PageReader<'_> {
    pub async fn range_from(&self, key: &ObjectKey) -> Result<(), String> {
        self.read_page(&mut RangeReader::first_from(self.client, key, key, self.keys)).await
    }

    pub async fn random_range(&self, rng: &mut SimRng) -> Result<(), String> {
        let mut range = RangeReader::draw(self.client, self.keys, rng);
        while !range.has_ended() {
            self.read_page(&mut range).await?;
        }
        Ok(())
    }

    /// Scans the partition of a key.
    pub async fn scan_around(&self, key: &ObjectKey) -> Result<(), String> {
        let (partition, invoked) = (partition_of(key), self.recorder.now());
        let scan = self.bucket().scan().partitions(partition.0..=partition.0).values().clocks();
        let (shown, end) = ScanOrder::Storage.read(key.bucket(), scan.timeout(TRANSACTION_TIMEOUT)).await;
        end.map_err(|error| error.to_string())?;
        for key in self.keys.iter().filter(|key| partition_of(key) == partition) {
            self.recorder.observe(
                self.session,
                invoked,
                key,
                shown.get(key).into_iter().flat_map(|entry| entry.values()),
            );
        }
        Ok(())
    }

    /// The witness checks the page. The query may fail, because the index exists only some of the time.
    pub async fn query(&self) {
        drop(query_all(&self.bucket()).timeout(TRANSACTION_TIMEOUT).await);
    }

    async fn read_page(&self, range: &mut RangeReader) -> Result<(), String> {
        range.timeout = TRANSACTION_TIMEOUT;
        let invoked = self.recorder.now();
        for (key, shown) in range.next_page(Levels { replicas: Level::Default, primaries: Level::Default }).await {
            self.recorder.observe(self.session, invoked, &key, shown?.iter().flat_map(|entry| entry.values()));
        }
        Ok(())
    }

    fn bucket(&self) -> Bucket {
        self.client.bucket_named(self.keys[0].bucket().clone())
    }
}
