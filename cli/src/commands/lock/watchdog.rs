//! Kills the command of `starling lock run` in time, even if the CLI is killed or paused.
//!
//! The watchdog is this binary under another name. It leads the process group of the command, and reads deadlines from a pipe.
//! It kills the whole group when the pipe closes, or when the last deadline passes. A deadline is a time of the monotonic
//! clock, so a delay in the pipe cannot extend it.

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpid, kill_process_group};
use rustix::time::{ClockId, clock_gettime};
use tokio::signal::unix::{SignalKind, signal};

/// The first argument of the watchdog's process.
pub const NAME: &str = "lock-watchdog";
/// The signals that the CLI forwards to the group.
pub const FORWARDED: [Signal; 6] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];

/// A process group with a watchdog. Dropping this kills the group.
pub struct ProcessGroup {
    watchdog: Child,
    deadline: Option<Instant>,
}

impl ProcessGroup {
    /// Returns once the watchdog survives the signals that its group gets.
    pub fn new() -> io::Result<ProcessGroup> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut group = ProcessGroup { watchdog: command.spawn()?, deadline: None };
        group.watchdog.stdout.as_mut().expect("the output is piped").read_exact(&mut [0])?;
        Ok(group)
    }

    pub fn id(&self) -> i32 {
        Pid::from_child(&self.watchdog).as_raw_nonzero().get()
    }

    /// Replaces the deadline.
    pub fn kill_at(&mut self, deadline: Instant) -> io::Result<()> {
        if self.deadline.replace(deadline) == Some(deadline) {
            return Ok(());
        }
        // The clock is read first, so a pause in between can only make the deadline earlier.
        let nanos = (monotonic_time() + deadline.saturating_duration_since(Instant::now())).as_nanos() as u64;
        self.watchdog.stdin.as_mut().expect("the input is piped").write_all(&nanos.to_le_bytes())
    }

    pub fn is_overdue(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Also wakes suspended processes, so that they can handle the signal.
    pub fn signal(&self, signal: Signal) {
        for signal in [signal, Signal::CONT] {
            // The group may have ended. No other group can get its id before the watchdog is reaped.
            let _ = kill_process_group(Pid::from_child(&self.watchdog), signal);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        drop(self.watchdog.wait());
    }
}

/// The `main` of the watchdog. An error kills the group too.
pub fn main() -> ExitCode {
    drop(wait_for_deadline());
    let _ = kill_process_group(getpid(), Signal::KILL);
    ExitCode::FAILURE
}

fn wait_for_deadline() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _context = runtime.enter();
    for survived in FORWARDED.into_iter().chain([Signal::TSTP, Signal::TTIN, Signal::TTOU]) {
        // The handler stays installed.
        drop(signal(SignalKind::from_raw(survived.as_raw()))?);
    }
    let (send, deadlines) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        let mut nanos = [0; 8];
        while io::stdin().read_exact(&mut nanos).is_ok() && send.send(u64::from_le_bytes(nanos)).is_ok() {}
    })?;
    writeln!(io::stdout())?;
    let mut deadline = deadlines.recv().ok();
    while let Some(nanos) = deadline {
        deadline = deadlines.recv_timeout(Duration::from_nanos(nanos).saturating_sub(monotonic_time())).ok();
    }
    Ok(())
}

fn monotonic_time() -> Duration {
    let time = clock_gettime(ClockId::Monotonic);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}
