//! This node's copy of the last [cut](starling_core::cut).

use starling_core::cut::Cut;
use starling_core::fault::{self, Fault};
use tokio::sync::watch;

use super::Store;
use crate::engine::{Engine, EngineError};
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

impl Store {
    /// Does not read the disk.
    pub fn cut(&self) -> Cut {
        *self.shared.cut.borrow()
    }

    pub fn watch_cut(&self) -> watch::Receiver<Cut> {
        self.shared.cut.subscribe()
    }

    /// Takes a chosen state, unless this node knows a later one. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the state could not be made durable.
    pub fn learn_cut(&self, chosen: Cut) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        if self.cut().or_later(chosen) != self.cut() {
            self.write_meta(|batch| meta::write_cut(batch, chosen))?;
            self.shared.cut.send_replace(chosen);
        }
        Ok(())
    }
}

pub(super) fn read(engine: &dyn Engine) -> Result<watch::Sender<Cut>, EngineError> {
    let stored = meta::read_cut(engine)?;
    Ok(watch::Sender::new(if fault::is_on(Fault::ForgetCutAtRestart) { Cut::default() } else { stored }))
}
