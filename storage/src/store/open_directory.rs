//! Opening the RocksDB store of a data directory, and building it if it is new.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::NodeName;

use super::open::claim;
use super::{OpenError, Store, StoreLimits};
use crate::compat::StoreFormat;
use crate::directory::{DataDirectory, DirectoryError, Identity, NewStore};
use crate::engine::{Batch, Engine, EngineError};
use crate::meta;
use crate::rocks::{OpenMode, Reclaimer, RocksEngine, RocksOptions};
use crate::salvage::{begin_restored, salvage};

impl Store {
    /// Opens the store of a data directory, and creates it if it is new. Each successful call begins a new run.
    ///
    /// # Errors
    /// [`OpenError`]. Nothing has changed then, except that an interrupted first start may have been finished.
    pub fn open_directory(
        path: &Path,
        name: &NodeName,
        options: RocksOptions,
        limits: StoreLimits,
    ) -> Result<Store, OpenError> {
        Store::open_directory_through(path, name, options, RocksOptions::MIN_OPEN_FILES, limits, |engine| engine)
    }

    /// Like [`Store::open_directory`], but RocksDB keeps up to `open_files` files open, and `through` wraps the engine
    /// before the store uses it.
    ///
    /// # Errors
    /// As for [`Store::open_directory`].
    pub fn open_directory_through(
        path: &Path,
        name: &NodeName,
        options: RocksOptions,
        open_files: usize,
        limits: StoreLimits,
        through: impl FnOnce(Arc<dyn Engine>) -> Arc<dyn Engine>,
    ) -> Result<Store, OpenError> {
        let new_ids = (NodeId(rand::random()), DirectoryId(rand::random()));
        let mut directory = DataDirectory::open(path, name, new_ids, |new| build(&new, options))?;
        let engine = RocksEngine::open_with_files(&directory.store(), OpenMode::Existing, options, open_files)?;
        if let Some((node, _)) = meta::read_identity(&engine)?.filter(|(_, of)| *of == directory.identity().directory) {
            directory.set_node(node)?;
        }
        let identity = directory.identity().clone();
        let engine = Arc::new(engine);
        let (mut store, writers) = Store::open(through(engine.clone()), identity, limits, Some(directory))?;
        store._reclaimer = Reclaimer::start(engine, limits.disk_reserve).map_err(OpenError::Thread)?;
        store.with_threads(writers)
    }
}

fn build(new: &NewStore, options: RocksOptions) -> Result<(), OpenError> {
    let create = || RocksEngine::open(&new.path, OpenMode::New, options);
    let engine = match &new.salvage_from {
        None => create()?,
        Some(old) => match salvage_into(create()?, old, new.identity, options) {
            Ok(engine) => engine,
            // Start empty, because the other nodes have the data. If the WAL is damaged, the remaining records can be
            // older than tombstones that the other nodes have already deleted. Such records must not come back (R11).
            Err(error) if error.is_damage() => {
                tracing::error!(%error, "nothing can be taken over from the old store; the new one is empty");
                let failed = |source| DirectoryError::Io { path: new.path.clone(), source };
                fs::remove_dir_all(&new.path).map_err(failed)?;
                create()?
            }
            // The old store may be readable at the next start, and have the only copy of some data.
            Err(reason) => return Err(OpenError::NotTakenOver { path: old.clone(), reason }),
        },
    };
    Ok(claim(&engine, new.identity)?)
}

fn salvage_into(
    engine: RocksEngine,
    old: &Path,
    identity: &Identity,
    options: RocksOptions,
) -> Result<RocksEngine, EngineError> {
    let old = RocksEngine::open(old, OpenMode::Existing, options)?;
    let format = match meta::read_store_format(&old) {
        Err(error) if error.is_damage() => StoreFormat::newest(),
        format => format?,
    };
    let salvaged = salvage(&old, &engine)?;
    let mut batch = Batch::default();
    meta::write_identity(&mut batch, format, identity);
    engine.commit(batch)?;
    let is_restored = begin_restored(&old, &engine, identity)?;
    tracing::warn!(?salvaged, is_restored, "taken over what could be read of the old store");
    Ok(engine)
}
