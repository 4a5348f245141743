//! The CLI's side of `starling lock run`: reports renewals and signals to the watchdog, and releases the lock after the job.

use std::ffi::OsString;
use std::io::{self, BufRead as _, BufReader};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::pin::pin;
use std::process::{Child, Command, ExitCode, ExitStatus};
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, kill_process};
use starling_client::LockGuard;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::descendants::Descendants;
use super::lease_clock::lease_end;
use super::schedule::Schedule;
use super::signals::{self, FORWARDED};
use super::watchdog::{self, Cause, Outcome, Update};
use crate::output::{FAILED, Failure, Kind, Out};

/// The watchdog is told the end of the lease this many times per lease duration.
const REPORTS_PER_LEASE: u32 = 50;
/// SIGTERM is forwarded after this time, so that the watchdog can notice whether the sender signals every process.
const TERM_DELAY: Duration = Duration::from_millis(50);
/// How often the job is checked for paused processes.
const PAUSE_INTERVAL: Duration = Duration::from_secs(2);
/// An error names at most this many processes.
const NAMED_SURVIVORS: usize = 10;
const LOST: &str = "the lock was released, taken over, or not renewed in time";

pub struct Job {
    pub command: Vec<OsString>,
    /// How long other processes of the job may outlive the command.
    pub grace: Duration,
    /// The user expects that processes outlive the command, and are stopped.
    pub stop_leftovers: bool,
}

pub async fn run(job: &Job, guard: LockGuard, duration: Duration, out: &Out) -> Result<ExitCode, Failure> {
    let Outcome { cause, stopped } = supervise(job, &guard, duration, out)
        .await
        .unwrap_or_else(|error| Outcome { cause: Cause::Failed(error.to_string()), stopped: Ok(()) });
    if let Err(survivors) = stopped {
        guard.detach();
        return Err(not_stopped(&cause, &survivors));
    }
    let released = guard.release().await;
    let status = match cause {
        Cause::Exited { status, leftovers } => {
            let status = ExitStatus::from_raw(status);
            if leftovers > 0 && !job.stop_leftovers {
                let message = format!("{leftovers} of the job's processes outlived the command, and had to be stopped");
                if status.success() {
                    return Err(Failure::failed(message).hint(
                        "end the script with `wait` to let them finish; if they are meant to be stopped, pass --stop-leftovers",
                    ));
                }
                out.warn(message);
            }
            status
        }
        Cause::LostBeforeStart => return Err(lost("not started")),
        Cause::Lost => return Err(lost("stopped")),
        Cause::Failed(error) => {
            return Err(Failure::failed(format!("cannot run {}: {error}", job.command[0].display())).hint(
                "the command runs without a shell: a script needs a `#!` line, and a pipeline needs `sh -c '…'`",
            ));
        }
    };
    if let Err(error) = released {
        out.warn(format!("the command has ended, but the release of the lock has failed: {error}"));
    }
    // A POSIX shell reports a signal in the same way.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILED).into())
}

/// An error means that no process was started.
async fn supervise(job: &Job, guard: &LockGuard, duration: Duration, out: &Out) -> io::Result<Outcome> {
    let (mut signals, mut exits) = (signals::catch(&FORWARDED)?, signal(SignalKind::child())?);
    let descendants = Descendants::follow()?;
    let schedule = Schedule::new(duration, job.grace, lease_end(guard));
    let (mut watchdog, socket) = start_watchdog(job, guard.token(), &schedule)?;
    let (mut loss, mut reports) = (pin!(guard.lost().fuse()), interval(duration / REPORTS_PER_LEASE));
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut pauses = pin!(warn_of_pauses(&descendants, out));
    while let Ok(None) = watchdog.try_wait() {
        // A SIGSTOP for the job's process group stops the watchdog too.
        let _ = kill_process(Pid::from_child(&watchdog), Signal::CONT);
        let update = tokio::select! {
            Some(caught) = signals.next() => Update::Signal { number: caught.as_raw(), is_from_terminal: signals::is_from_terminal(caught) },
            () = &mut loss => Update::LeaseEnds(Duration::ZERO),
            _ = reports.tick() => Update::LeaseEnds(lease_end(guard)),
            _ = exits.recv() => continue,
            never = &mut pauses => match never {},
        };
        if matches!(update, Update::Signal { number, .. } if number == Signal::TERM.as_raw()) {
            sleep(TERM_DELAY).await;
        }
        // The watchdog may have just ended.
        drop(watchdog::send(&socket, &update));
    }
    let outcome = BufReader::new(socket).lines().next().and_then(|line| serde_json::from_str(&line.ok()?).ok());
    Ok(outcome.unwrap_or_else(|| {
        let stopped = descendants.kill();
        out.warn(format!("the process {} has died, so the job got SIGKILL", watchdog::NAME));
        Outcome { cause: Cause::Exited { status: Signal::KILL.as_raw(), leftovers: 0 }, stopped }
    }))
}

/// Warns once about each pause that lasts for two consecutive checks. If the job is paused and the CLI is not, the
/// shell reports nothing, and the CLI renews the lock indefinitely.
async fn warn_of_pauses(job: &Descendants, out: &Out) -> ! {
    let mut seen = [None; 3];
    loop {
        sleep(PAUSE_INTERVAL).await;
        seen = [seen[1], seen[2], job.paused()];
        if let [None, Some(_), Some(pid)] = seen {
            out.warn(format!(
                "pid {pid} of the job is paused, and the lock is still held: `kill -CONT {pid}` continues it. If it needs \
                 the terminal under `timeout`, use `timeout --foreground`"
            ));
        }
    }
}

fn start_watchdog(job: &Job, token: u64, schedule: &Schedule) -> io::Result<(Child, UnixStream)> {
    let (socket, inherited) = UnixStream::pair()?;
    fcntl_setfd(&inherited, FdFlags::empty())?;
    let watchdog = Command::new("/proc/self/exe")
        .arg0(watchdog::NAME)
        .args([inherited.as_raw_fd().to_string(), serde_json::to_string(schedule)?])
        .args(&job.command)
        .env("STARLING_LOCK_TOKEN", token.to_string())
        .spawn()?;
    Ok((watchdog, socket))
}

fn lost(effect: &str) -> Failure {
    Failure::new(Kind::LockLost, format!("the command was {effect}, because {LOST}"))
        .hint("`starling lock show` names the present holder; a longer --duration outlasts longer outages")
}

fn not_stopped(cause: &Cause, survivors: &[i32]) -> Failure {
    let pids: Vec<String> = survivors.iter().take(NAMED_SURVIVORS).map(|pid| format!("pid {pid}")).collect();
    let pids = if pids.is_empty() { "a process that /proc hides".to_owned() } else { pids.join(", ") };
    let message = format!("the job is still running, because SIGKILL did not end {pids}");
    let failure = match cause {
        Cause::Lost | Cause::LostBeforeStart => Failure::new(Kind::LockLost, format!("{LOST}; {message}")),
        Cause::Exited { .. } | Cause::Failed(_) => Failure::failed(message),
    };
    failure.hint("stop the job yourself, because the lock is no longer renewed; for a job that needs sudo, put sudo before `starling`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_with_survivors_is_reported_as_running_and_never_as_a_success() {
        for (cause, code) in [(Cause::Lost, 9), (Cause::Exited { status: 0, leftovers: 0 }, 1)] {
            let failure = not_stopped(&cause, &[7, 8]);
            assert_eq!(failure.kind.code(), code);
            assert!(failure.message.ends_with("still running, because SIGKILL did not end pid 7, pid 8"));
        }
    }
}
