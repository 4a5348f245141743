//! Simulated processes. Each has its own tokio runtime, whose clock stands still while the process does not run.

use std::cell::RefCell;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

use super::time::{self, SimTime};

/// How long an idle process may be skipped. Its timers then fire late, as on a busy machine.
const MAX_SKIP: Duration = Duration::from_millis(10);

thread_local! {
    static CURRENT: RefCell<String> = const { RefCell::new(String::new()) };
}

/// The name of the process that is running, or that ran last.
pub fn current_process() -> String {
    CURRENT.with_borrow(Clone::clone)
}

/// Dropping a process kills it. Detach it from the network first, so that its destructors cannot send anything.
pub struct Process {
    name: String,
    runtime: Option<Runtime>,
    paused: bool,
    ran_until: SimTime,
}

impl Process {
    pub fn start(name: impl Into<String>) -> Process {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without I/O needs no resources of the system");
        Process { name: name.into(), runtime: Some(runtime), paused: false, ran_until: time::now() }
    }

    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.runtime().spawn(task)
    }

    /// Like SIGSTOP: no task runs and no timer fires, while simulated time goes on.
    pub fn pause(&mut self) {
        self.paused = true;
    }

    /// Like SIGCONT: the process sees its clock jump forward.
    pub fn resume(&mut self) {
        self.paused = false;
    }

    /// Runs all tasks and timers that are due before `end`. A process that `is_idle` is skipped for up to [`MAX_SKIP`],
    /// because most of the simulator's time would otherwise go into processes with nothing to do.
    pub fn run_until(&mut self, begin: SimTime, end: SimTime, is_idle: bool) {
        let missed = Duration::from_nanos(begin.0.saturating_sub(self.ran_until.0));
        if self.paused || (is_idle && missed < MAX_SKIP) {
            return;
        }
        self.ran_until = end;
        CURRENT.with_borrow_mut(|current| current.clone_from(&self.name));
        time::with_runtime_clock(|| {
            self.runtime().block_on(async {
                if !missed.is_zero() {
                    tokio::time::advance(missed).await;
                }
                tokio::time::sleep_until(time::tokio_instant(end)).await;
            });
        });
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("only drop takes the runtime")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        time::with_runtime_clock(|| drop(self.runtime.take()));
    }
}
