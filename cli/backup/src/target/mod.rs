//! Where backups are kept: a directory, or an object store.

mod address;
mod archive;
mod directory;
mod failure;
mod federation;
mod http;
mod remote;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};

use self::address::{Address, Service};
pub(crate) use self::archive::ArchiveProbe;
pub(crate) use self::failure::explain;
use self::failure::{Cause, failure, read_failure};
use crate::{BackupError, compute};

type Store = Arc<dyn ObjectStore>;

/// A handle; clones share their connections.
#[derive(Clone)]
pub struct Target(Arc<Shared>);

struct Shared {
    name: String,
    address: Address,
    store: Store,
    /// Takes the uploads, once the store has refused a checksum.
    without_checksums: OnceLock<Store>,
    /// Whether any request has succeeded.
    has_worked: AtomicBool,
}

impl Target {
    /// Opens a directory, `s3://BUCKET/PATH`, `gs://BUCKET/PATH` or `az://CONTAINER/PATH`. Credentials and endpoints come from the
    /// environment, or from the role of the machine.
    ///
    /// # Errors
    /// The directory does not exist, or the address or the variables of the object store are invalid.
    pub fn open(name: &str) -> Result<Target, BackupError> {
        let address = Address::parse(name)?;
        let store = match &address {
            Address::Directory(path) if !path.is_dir() => {
                address::refuse_mistyped(name)?;
                return Err(BackupError::NoBackup { target: name.to_owned() });
            }
            Address::Directory(path) => directory::open(path),
            Address::Remote(remote) => remote::open(remote),
        };
        Ok(Target(Arc::new(Shared {
            name: name.to_owned(),
            address,
            store: store.map_err(|error| failure(name, error))?,
            without_checksums: OnceLock::new(),
            has_worked: AtomicBool::new(false),
        })))
    }

    /// Like [`Target::open`], but makes a missing directory, which only its owner can read.
    ///
    /// # Errors
    /// As for [`Target::open`], or the name looks like a mistyped address, or the directory cannot be made.
    pub fn create(name: &str) -> Result<Target, BackupError> {
        if let Address::Directory(path) = Address::parse(name)? {
            address::refuse_mistyped(name)?;
            if path.is_file() {
                return Err(BackupError::Invalid(format!(
                    "{name} is a file: a target is a directory, or a path in an object store"
                )));
            }
            directory::make(&path).map_err(|error| failure(name, error))?;
        }
        Target::open(name)
    }

    /// In a directory, makes the directory of a generation. Its files are then private, whatever the umask is.
    pub(crate) fn prepare(&self, generation: &str) -> Result<(), BackupError> {
        let Address::Directory(path) = &self.0.address else { return Ok(()) };
        directory::make(&path.join(generation)).map_err(|error| self.failure(error))
    }

    /// The files of all generations. Whatever else the target holds is ignored, even if it is unreadable.
    pub(crate) async fn list(&self) -> Result<Vec<ObjectMeta>, BackupError> {
        self.with_retries(|| self.list_once()).await.map_err(|error| self.failure(error))
    }

    /// The whole file, unless it is longer than `limit`.
    pub(crate) async fn get(&self, file: &str, limit: u64) -> Result<Bytes, BackupError> {
        let download = || async move {
            let found = self.0.store.get(&Path::from(file)).await?;
            if found.meta.size > limit { Ok(None) } else { found.bytes().await.map(Some) }
        };
        let bytes = self.with_retries(download).await.map_err(|error| read_failure(&self.0.name, file, error))?;
        bytes.ok_or_else(|| BackupError::damaged(file, "it is too long"))
    }

    pub(crate) async fn exists(&self, file: &str) -> Result<bool, BackupError> {
        Ok(self.head(file).await?.is_some())
    }

    /// Whether a delete may only hide a file, because the store has given a version to this file. GCS always does that.
    pub(crate) async fn has_version(&self, file: &str) -> Result<bool, BackupError> {
        Ok(self.head(file).await?.and_then(|found| found.version).is_some_and(|version| version != "null"))
    }

    /// Names are unique, so no conditional put is needed. Some stores that speak S3 have none.
    pub(crate) async fn put(&self, file: &str, bytes: Bytes) -> Result<(), BackupError> {
        let path = Path::from(file);
        self.with_retries(|| self.put_once(&path, bytes.clone())).await.map_err(|error| self.failure(error))
    }

    /// A file that is gone already counts as deleted.
    pub(crate) async fn delete(&self, files: Vec<String>) -> Result<(), BackupError> {
        let paths: Vec<Path> = files.into_iter().map(Path::from).collect();
        self.with_retries(|| self.delete_once(paths.clone())).await.map_err(|error| self.failure(error))
    }

    /// In a directory, removes what is left of a deleted generation. Listings hide the half-written files of a killed backup.
    pub(crate) fn remove_leftovers(&self, generation: &str) -> Result<(), BackupError> {
        let Address::Directory(path) = &self.0.address else { return Ok(()) };
        directory::remove(&path.join(generation)).map_err(|error| self.failure(error))
    }

    /// Waits out an outage of the store. The retries within `object_store` end after a few seconds. Raising their number
    /// would delay the error for a wrong endpoint, and resend an expired signature.
    async fn with_retries<T, F>(&self, request: impl Fn() -> F) -> object_store::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let mut first_failure = None;
        loop {
            let error = match request().await {
                Ok(answer) => {
                    self.0.has_worked.store(true, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) => error,
            };
            let outage = first_failure.get_or_insert_with(Instant::now).elapsed();
            let pause = Cause::of(&error).pause(outage, self.0.has_worked.load(Ordering::Relaxed)).ok_or(error)?;
            tokio::time::sleep(pause).await;
        }
    }

    async fn list_once(&self) -> object_store::Result<Vec<ObjectMeta>> {
        let names: Vec<String> = match self.0.address.clone() {
            Address::Directory(path) => compute(move || directory::names(&path)).await?,
            Address::Remote(_) => match self.list_below(None).await {
                // One foreign name, such as `logs//today`, fails the listing. Listing each generation takes more requests.
                Err(object_store::Error::InvalidPath { .. }) => {
                    let top = self.0.store.list_with_delimiter(None).await?;
                    top.common_prefixes.into_iter().map(String::from).collect()
                }
                listed => return listed,
            },
        };
        let mut files = Vec::new();
        for name in names {
            if is_generation(&name) {
                files.extend(self.list_below(Some(&Path::from(name))).await?);
            }
        }
        Ok(files)
    }

    async fn list_below(&self, prefix: Option<&Path>) -> object_store::Result<Vec<ObjectMeta>> {
        fn is_in_generation(file: &ObjectMeta) -> future::Ready<bool> {
            future::ready(file.location.as_ref().split_once('/').is_some_and(|(name, _)| is_generation(name)))
        }
        self.0.store.list(prefix).try_filter(is_in_generation).try_collect().await
    }

    async fn head(&self, file: &str) -> Result<Option<ObjectMeta>, BackupError> {
        let path = Path::from(file);
        match self.with_retries(|| self.0.store.head(&path)).await {
            Ok(found) => Ok(Some(found)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.failure(error)),
        }
    }

    /// A bucket with Object Lock demands a checksum, but some stores that speak S3 refuse one.
    async fn put_once(&self, path: &Path, bytes: Bytes) -> object_store::Result<()> {
        if let Some(store) = self.0.without_checksums.get() {
            return store.put(path, bytes.into()).await.map(drop);
        }
        let Err(error) = self.0.store.put(path, bytes.clone().into()).await else { return Ok(()) };
        match &self.0.address {
            Address::Remote(remote) if remote.service == Service::S3 && Cause::of(&error) == Cause::BadRequest => {
                let store = remote::open_s3(remote, None)?;
                store.put(path, bytes.into()).await?;
                self.0.without_checksums.get_or_init(|| store);
                Ok(())
            }
            Address::Remote(_) | Address::Directory(_) => Err(error),
        }
    }

    async fn delete_once(&self, paths: Vec<Path>) -> object_store::Result<()> {
        let mut deleted = self.0.store.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn failure(&self, error: object_store::Error) -> BackupError {
        failure(&self.0.name, error)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.name)
    }
}

/// Whether a directory has a name like `20261226T090000Z-1a2b3c4d`.
fn is_generation(name: &str) -> bool {
    let fits = |(letter, form): (u8, u8)| if form == b'0' { letter.is_ascii_hexdigit() } else { letter == form };
    const FORM: &str = "00000000T000000Z-00000000";
    name.len() == FORM.len() && name.bytes().zip(FORM.bytes()).all(fits)
}
