//! A single thread that forks nodes and probes ports, for two reasons.
//!
//! Between fork and exec, a child holds copies of all open descriptors. If another thread probed a port at that moment, its
//! socket would stay bound in the child, and the node that needs the port could not bind it.
//!
//! The kernel sends the parent-death signal when the *thread* that forked the child ends (prctl(2), PR_SET_PDEATHSIG).
//! A blocking thread of an async runtime may end long before the process.

use std::sync::LazyLock;
use std::sync::mpsc::{self, Sender};
use std::thread;

type Job = Box<dyn FnOnce() + Send>;

/// The channel is unbounded, but each caller waits for its answer, so it holds at most one job per thread.
static FORKER: LazyLock<Sender<Job>> = LazyLock::new(|| {
    let (jobs, queue) = mpsc::channel::<Job>();
    let run_jobs = move || queue.iter().for_each(|job| job());
    thread::Builder::new()
        .name("forker".to_owned())
        .spawn(run_jobs)
        .expect("a process that starts nodes has a thread left");
    jobs
});

/// Runs `work` on the forker thread and waits for the result. Jobs must be short and must not panic.
pub(crate) fn on_forker<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let (reply, answer) = mpsc::sync_channel(1);
    let job = move || reply.send(work()).expect("the caller waits for the answer");
    FORKER.send(Box::new(job)).expect("the forker lives as long as the process");
    answer.recv().expect("jobs of the forker do not panic")
}
