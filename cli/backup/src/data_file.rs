//! A data file: contents that are compressed with zstd, and then encrypted if the backup has recipients.
//!
//! The contents are a list of one bucket's [`Record`]s in the encoding of [`starling_core::codec`], or the JSON of the
//! [`Definitions`](crate::Definitions).

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_client::Metadata;
use starling_client::proto::data::SiblingView;
use starling_client::scan::Entry;
use starling_core::codec;
use starling_core::wall::WallTime;
use xxhash_rust::xxh3::xxh3_128;

use crate::{BackupError, Identities, Recipients, Target, compute};

/// A file has a few MiB and at most one further object, so no manifest names a larger file.
const MAX_FILE_BYTES: u64 = 1 << 30;
/// The fastest level that still does entropy coding.
const ZSTD_LEVEL: i32 = 1;

/// How a manifest names a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DataFile {
    pub name: String,
    /// The size and the XXH3-128 of the file as it is stored.
    pub bytes: u64,
    pub checksum: String,
    /// The size of the contents.
    pub plain_bytes: u64,
    pub records: u64,
    /// The partitions of all its records lie in this range.
    pub partitions: (u16, u16),
}

/// The state of a key. A key without siblings is deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub key: Bytes,
    pub siblings: Vec<Sibling>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sibling {
    pub value: Bytes,
    pub expires: Option<WallTime>,
    pub metadata: Metadata,
}

/// Reads the data files of a generation.
#[derive(Clone)]
pub(crate) struct FileReader {
    pub target: Target,
    /// None if the generation is not encrypted.
    pub identities: Option<Identities>,
}

impl DataFile {
    /// Writes a new file into the directory of a generation.
    pub async fn write(
        target: &Target,
        generation: &str,
        recipients: Recipients,
        contents: Vec<u8>,
    ) -> Result<DataFile, BackupError> {
        let (name, plain_bytes) = (format!("{generation}/data/{:032x}", rand::random::<u128>()), contents.len() as u64);
        let (stored, checksum) = compute(move || {
            let compressed = zstd::bulk::compress(&contents, ZSTD_LEVEL).expect("compressing in memory does not fail");
            let stored = recipients.encrypt(compressed);
            let checksum = checksum(&stored);
            (stored, checksum)
        })
        .await;
        let file = DataFile { name, bytes: stored.len() as u64, checksum, plain_bytes, records: 0, partitions: (0, 0) };
        target.put(&file.name, stored.into()).await.map(|()| file)
    }

    fn check(&self, stored: &[u8]) -> Result<(), BackupError> {
        if checksum(stored) == self.checksum && self.plain_bytes <= MAX_FILE_BYTES {
            return Ok(());
        }
        Err(BackupError::damaged(&self.name, "its checksum does not match"))
    }
}

impl FileReader {
    /// Reads a file, and compares its checksum. That needs no private key.
    pub async fn check(&self, file: DataFile) -> Result<(), BackupError> {
        let stored = self.target.get(&file.name, MAX_FILE_BYTES).await?;
        compute(move || file.check(&stored)).await
    }

    pub async fn contents(&self, file: DataFile) -> Result<Vec<u8>, BackupError> {
        let (stored, identities) = (self.target.get(&file.name, MAX_FILE_BYTES).await?, self.identities.clone());
        compute(move || {
            file.check(&stored)?;
            let decrypted = identities.map(|identities| identities.decrypt(&file.name, &stored)).transpose()?;
            let compressed = decrypted.map_or(Cow::Borrowed(&stored[..]), Cow::Owned);
            let contents = zstd::bulk::decompress(&compressed, file.plain_bytes as usize);
            contents.map_err(|_| BackupError::damaged(&file.name, "it cannot be decompressed"))
        })
        .await
    }

    pub async fn records(&self, file: DataFile) -> Result<Vec<Record>, BackupError> {
        let (name, contents) = (file.name.clone(), self.contents(file).await?);
        let decoded = compute(move || codec::decode(&contents, contents.len(), "records")).await;
        decoded.map_err(|_| BackupError::damaged(&name, "its records cannot be decoded"))
    }
}

impl Record {
    pub fn new(key: Bytes, siblings: &[SiblingView]) -> Record {
        let saved = |sibling: &SiblingView| Sibling {
            value: sibling.value.clone(),
            expires: sibling.expires,
            metadata: sibling.metadata.clone(),
        };
        Record { key, siblings: siblings.iter().map(saved).collect() }
    }

    pub fn of(entry: Entry) -> Record {
        Record::new(entry.key().clone(), entry.siblings())
    }

    /// About the size of the record in a file.
    pub fn bytes(&self) -> usize {
        let of_sibling = |sibling: &Sibling| 4 + sibling.value.len() + sibling.metadata.as_bytes().len();
        2 + self.key.len() + self.siblings.iter().map(of_sibling).sum::<usize>()
    }
}

pub(crate) fn checksum(bytes: &[u8]) -> String {
    format!("{:032x}", xxh3_128(bytes))
}
