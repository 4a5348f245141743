//! The background work of [`Health`]: it polls the disk, inspects the process, and logs problems.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::replica::DiskRoom;
use starling_proto::problems::Impact;
use tokio::time::{sleep, timeout};

use crate::runtime::lock;
use crate::runtime::log_throttle::LogThrottle;
use crate::services::health::Health;
use crate::services::health::kinds::{Area, Declaration, Kind, Problem};

const INTERVAL: Duration = Duration::from_secs(1);
const INSPECTION_INTERVAL: Duration = Duration::from_secs(15);
/// `starling doctor` gets the findings of the previous inspection if a new one takes longer.
const INSPECTION_PATIENCE: Duration = Duration::from_secs(5);
/// How often a persistent problem is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Finds the problems that can only be seen by reading files. It may block.
pub type Inspection = Box<dyn Fn() -> Vec<Problem> + Send + Sync>;

/// The result of the last poll of the disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct DiskState {
    /// When the current poll began, if the disk has not answered it yet.
    pub asked: Option<Instant>,
    pub free: Option<u64>,
    /// The reserve in effect, which can exceed the setting.
    pub reserve: u64,
    pub is_low: bool,
    /// How much room the disk has left. `None` before the first poll.
    pub room: Option<DiskRoom>,
}

impl Health {
    /// Runs the background checks. Never returns.
    pub async fn watch(self: Arc<Self>, inspection: Inspection) {
        self.inspection.get_or_init(|| inspection);
        let inspect_regularly = async {
            loop {
                self.inspect().await;
                sleep(INSPECTION_INTERVAL).await;
            }
        };
        tokio::join!(inspect_regularly, self.ask_disk_regularly(), self.log_problems());
    }

    /// Like [`Health::problems`], but inspects the files again first, so that an operator who has just edited a file
    /// sees the effect.
    pub async fn problems_after_inspection(self: &Arc<Self>) -> Vec<Problem> {
        let _elapsed = timeout(INSPECTION_PATIENCE, self.inspect()).await;
        self.problems()
    }

    async fn inspect(self: &Arc<Self>) {
        // The blocking thread holds the lock until it finishes. So a hung file ties up only one thread, however many
        // callers give up.
        let (turn, health) = (Arc::clone(&self.inspecting).lock_owned().await, Arc::clone(self));
        let inspect = move || {
            let found = health.inspection.get().map(|inspection| inspection());
            *lock(&health.inspected) = found.unwrap_or_default();
            drop(turn);
        };
        if let Err(error) = self.environment.block(inspect).await {
            tracing::error!(%error, "the inspection of this node has failed");
        }
    }

    async fn ask_disk_regularly(&self) {
        loop {
            lock(&self.disk).asked = Some(Instant::now());
            let cluster = Arc::clone(&self.cluster);
            let ask = move || {
                let (store, space) = (&cluster.store, cluster.store.disk_space());
                let (free, reserve) = (store.free_bytes(), space.reserve());
                DiskState { asked: None, free, reserve, is_low: space.is_low(), room: Some(store.disk_room()) }
            };
            let answer = self.environment.block(ask).await;
            *lock(&self.disk) = answer.unwrap_or_default();
            sleep(INTERVAL).await;
        }
    }

    /// Logs the start and the end of each fault. A node's exclusion from the cluster is logged elsewhere.
    async fn log_problems(&self) {
        let mut lasting: BTreeMap<Kind, LogThrottle> = BTreeMap::new();
        loop {
            let problems = self.problems();
            for (kind, _) in lasting.extract_if(.., |kind, _| problems.iter().all(|problem| problem.kind != *kind)) {
                tracing::info!(problem = kind.declaration().name, "a problem has ended");
            }
            for Problem { kind, cause } in problems {
                let Declaration { name, area, impact, advice } = kind.declaration();
                if impact == Impact::Paused || area == Area::Member {
                    continue;
                }
                let throttle = lasting.entry(kind).or_insert_with(|| LogThrottle::new(LOG_INTERVAL));
                if throttle.admit(Instant::now()).is_some() {
                    tracing::warn!(problem = name, "{cause}: {advice}");
                }
            }
            sleep(INTERVAL).await;
        }
    }
}
