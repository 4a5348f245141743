//! Where backups are kept: a directory, or an object store.

use std::error::Error;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;
use std::{fmt, fs, io, iter};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};

use crate::BackupError;

/// A handle; clones share their connections.
#[derive(Clone)]
pub struct Target {
    store: Arc<dyn ObjectStore>,
    name: String,
}

impl Target {
    /// Opens a directory, `s3://BUCKET/PATH`, `gs://BUCKET/PATH` or `az://CONTAINER/PATH`. Credentials and endpoints come from the
    /// environment, or from the role of the machine.
    ///
    /// # Errors
    /// The directory does not exist, or the address or the variables of the object store are invalid.
    pub fn open(name: &str) -> Result<Target, BackupError> {
        let store = match directory_of(name) {
            Some(directory) if !std::path::Path::new(directory).is_dir() => {
                return Err(BackupError::NoBackup { target: name.to_owned() });
            }
            Some(directory) => LocalFileSystem::new_with_prefix(directory)
                .map(|store| Arc::new(store.with_fsync(true).with_automatic_cleanup(true)) as Arc<dyn ObjectStore>),
            None => open_remote(name)?,
        };
        Ok(Target { store: store.map_err(|error| failure(name, error))?, name: name.to_owned() })
    }

    /// Like [`Target::open`], but makes a missing directory, which only its owner can read.
    ///
    /// # Errors
    /// As for [`Target::open`], or the directory cannot be made.
    pub fn create(name: &str) -> Result<Target, BackupError> {
        make_directory(name, "").and_then(|()| Target::open(name))
    }

    /// In a directory, makes the directory of a generation. Its files are then private, whatever the umask is.
    pub(crate) fn prepare(&self, generation: &str) -> Result<(), BackupError> {
        make_directory(&self.name, generation)
    }

    pub(crate) async fn list(&self) -> Result<Vec<ObjectMeta>, BackupError> {
        self.store.list(None).try_collect().await.map_err(|error| failure(&self.name, error))
    }

    /// The whole file, unless it is longer than `limit`.
    pub(crate) async fn get(&self, file: &str, limit: u64) -> Result<Bytes, BackupError> {
        let failed = |error| match error {
            object_store::Error::NotFound { .. } => BackupError::Missing { file: file.to_owned() },
            error => failure(&self.name, error),
        };
        let found = self.store.get(&Path::from(file)).await.map_err(failed)?;
        if found.meta.size > limit {
            return Err(BackupError::damaged(file, "it is too long"));
        }
        found.bytes().await.map_err(failed)
    }

    pub(crate) async fn exists(&self, file: &str) -> Result<bool, BackupError> {
        match self.store.head(&Path::from(file)).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(failure(&self.name, error)),
        }
    }

    /// Names are unique, so no conditional put is needed. Some stores that speak S3 have none.
    pub(crate) async fn put(&self, file: &str, bytes: Bytes) -> Result<(), BackupError> {
        self.store.put(&Path::from(file), bytes.into()).await.map(drop).map_err(|error| failure(&self.name, error))
    }

    /// A file that is gone already counts as deleted.
    pub(crate) async fn delete(&self, files: Vec<String>) -> Result<(), BackupError> {
        let mut deleted = self.store.delete_stream(stream::iter(files).map(|file| Ok(Path::from(file))).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(failure(&self.name, error)),
            }
        }
        Ok(())
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

fn directory_of(name: &str) -> Option<&str> {
    name.strip_prefix("file://").or((!name.contains(":/")).then_some(name))
}

fn make_directory(target: &str, below: &str) -> Result<(), BackupError> {
    let Some(directory) = directory_of(target).map(std::path::Path::new) else { return Ok(()) };
    if directory.is_file() {
        return Err(BackupError::Invalid(format!(
            "{target} is a file: a target is a directory, or a path in an object store"
        )));
    }
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory.join(below));
    made.map_err(|error| failure(target, object_store::Error::Generic { store: "directory", source: error.into() }))
}

fn open_remote(name: &str) -> Result<object_store::Result<Arc<dyn ObjectStore>>, BackupError> {
    fn below(store: impl ObjectStore, prefix: &str) -> Arc<dyn ObjectStore> {
        Arc::new(PrefixStore::new(store, prefix))
    }
    let (scheme, rest) = name.split_once("://").unwrap_or_default();
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    // An address with credentials is refused without being repeated, because errors and reports show the address.
    let is_plain = !bucket.is_empty() && !rest.contains(['@', '?']);
    Ok(match scheme {
        "s3" if is_plain => {
            AmazonS3Builder::from_env().with_bucket_name(bucket).build().map(|store| below(store, prefix))
        }
        "gs" if is_plain => {
            GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket).build().map(|store| below(store, prefix))
        }
        "az" if is_plain => {
            MicrosoftAzureBuilder::from_env().with_container_name(bucket).build().map(|store| below(store, prefix))
        }
        _ => {
            let forms = "a directory, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH";
            return Err(BackupError::Invalid(format!(
                "a target is {forms}; credentials and endpoints go into the environment"
            )));
        }
    })
}

/// `object_store` has no kind for a full store, or for a refused listing. Only its text has the status of the answer.
fn failure(target: &str, error: object_store::Error) -> BackupError {
    let causes = iter::successors(Some(&error as &(dyn Error + 'static)), |error| (*error).source());
    let is_full = |kind| matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let is_disk_full = causes.filter_map(|cause| cause.downcast_ref::<io::Error>()).any(|cause| is_full(cause.kind()));
    let is_denied =
        matches!(error, object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. });
    let (text, target, source) = (error.to_string(), target.to_owned(), Box::new(error));
    if is_disk_full || ["507 Insufficient Storage", "QuotaExceeded"].iter().any(|sign| text.contains(sign)) {
        BackupError::Full { target, source }
    } else if is_denied || ["401 Unauthorized", "403 Forbidden"].iter().any(|sign| text.contains(sign)) {
        BackupError::Denied { target, source }
    } else {
        BackupError::Target { target, source }
    }
}
