//! Simulated time, in nanoseconds since the start of the simulation.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use starling_core::wall::WallTime;

/// `CLOCK_MONOTONIC` at the start. It is above zero, like on a machine that has been up for a while.
pub const MONOTONIC_AT_START: Duration = Duration::from_secs(1_000_000);
/// `CLOCK_REALTIME` at the start: 2026-01-01.
pub const REALTIME_AT_START: Duration = Duration::from_secs(1_767_225_600);
/// All processes run once in each tick.
pub const TICK: Duration = Duration::from_millis(1);

static IS_SIMULATED: AtomicBool = AtomicBool::new(false);
/// The end of the last tick.
static TICK_END: AtomicU64 = AtomicU64::new(0);
static ORIGIN: OnceLock<Instant> = OnceLock::new();

thread_local! {
    /// Set while a process runs. The time then comes from the process's runtime, and may be ahead of the last tick.
    static USE_RUNTIME_CLOCK: Cell<bool> = const { Cell::new(false) };
    static IS_READING_CLOCK: Cell<bool> = const { Cell::new(false) };
}

/// A point in simulated time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct SimTime(pub u64);

impl SimTime {
    pub const fn from_start(elapsed: Duration) -> SimTime {
        SimTime(elapsed.as_nanos() as u64)
    }

    pub fn since_start(self) -> Duration {
        Duration::from_nanos(self.0)
    }

    /// What an accurate wall clock shows at this time.
    pub fn wall(self) -> WallTime {
        WallTime(0).after(REALTIME_AT_START + self.since_start())
    }
}

impl std::ops::Add<Duration> for SimTime {
    type Output = SimTime;

    fn add(self, later: Duration) -> SimTime {
        SimTime(self.0 + later.as_nanos() as u64)
    }
}

impl std::fmt::Display for SimTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.3}", self.since_start().as_secs_f64())
    }
}

/// From now on, this operating system process sees simulated time only. This cannot be undone.
pub fn start_simulation() {
    IS_SIMULATED.store(true, Ordering::SeqCst);
    ORIGIN.get_or_init(Instant::now);
}

pub(super) fn is_simulated() -> bool {
    IS_SIMULATED.load(Ordering::SeqCst)
}

pub fn now() -> SimTime {
    // Guard against recursion: a tokio runtime reads the system clock while it is created or dropped, which calls this
    // function again.
    if !USE_RUNTIME_CLOCK.get() || IS_READING_CLOCK.replace(true) {
        return SimTime(TICK_END.load(Ordering::SeqCst));
    }
    let now = tokio::time::Instant::now().into_std();
    IS_READING_CLOCK.set(false);
    let origin = ORIGIN.get().expect("processes run after the start");
    SimTime(now.saturating_duration_since(*origin).as_nanos() as u64)
}

/// What an accurate wall clock shows now.
pub fn wall() -> WallTime {
    now().wall()
}

/// Ends a tick.
pub fn advance_to(now: SimTime) {
    TICK_END.store(now.0, Ordering::SeqCst);
}

pub(super) fn tokio_instant(at: SimTime) -> tokio::time::Instant {
    let origin = ORIGIN.get().expect("processes run after the start");
    (*origin + Duration::from_nanos(at.0)).into()
}

/// During `run`, [`now`] returns the time of the tokio runtime that `run` enters.
pub(super) fn with_runtime_clock<T>(run: impl FnOnce() -> T) -> T {
    USE_RUNTIME_CLOCK.set(true);
    let result = run();
    USE_RUNTIME_CLOCK.set(false);
    result
}
