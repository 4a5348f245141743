//! Machines: disks on which an engine can be opened repeatedly. They let one test suite run on both engines.

use std::sync::Arc;

use starling_storage::{Engine, MemoryDisk, MemoryEngine};

pub trait Machine {
    /// Opens the engine; the first call creates the store. Only one engine of a machine can be open at a time.
    fn engine(&self) -> Arc<dyn Engine>;
}

#[derive(Default)]
pub struct MemoryMachine {
    pub disk: MemoryDisk,
}

impl Machine for MemoryMachine {
    fn engine(&self) -> Arc<dyn Engine> {
        Arc::new(MemoryEngine::open(self.disk.clone()))
    }
}

#[cfg(feature = "rocksdb")]
pub use rocks::{RocksMachine, SMALL};

#[cfg(feature = "rocksdb")]
mod rocks {
    use std::path::PathBuf;

    use starling_storage::{OpenMode, RocksEngine, RocksOptions};
    use tempfile::TempDir;

    use super::*;

    /// Small buffers, which are fast to allocate.
    pub const SMALL: RocksOptions =
        RocksOptions { block_cache: 1 << 20, write_buffer: 1 << 20, min_free: 0, saves_memory: false };

    pub struct RocksMachine {
        directory: TempDir,
    }

    impl Default for RocksMachine {
        fn default() -> Self {
            RocksMachine { directory: tempfile::tempdir().unwrap() }
        }
    }

    impl RocksMachine {
        pub fn path(&self) -> PathBuf {
            self.directory.path().join("db")
        }
    }

    impl Machine for RocksMachine {
        fn engine(&self) -> Arc<dyn Engine> {
            let expect = if self.path().exists() { OpenMode::Existing } else { OpenMode::New };
            Arc::new(RocksEngine::open(&self.path(), expect, SMALL).unwrap())
        }
    }
}

/// Makes each function, which takes a `&dyn Machine`, a test on every kind of machine.
macro_rules! on_every_machine {
    ($($(#[$attribute:meta])* $name:ident),* $(,)?) => {
        mod memory {
            $(#[test] $(#[$attribute])* fn $name() { super::$name(&crate::support::machine::MemoryMachine::default()); })*
        }
        #[cfg(feature = "rocksdb")]
        mod rocks {
            $(#[test] $(#[$attribute])* fn $name() { super::$name(&crate::support::machine::RocksMachine::default()); })*
        }
    };
}
pub(crate) use on_every_machine;
