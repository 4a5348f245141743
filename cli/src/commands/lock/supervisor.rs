//! Runs the command of `starling lock run`: forwards signals to it, and stops it before the lease ends.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use futures::{Stream, StreamExt as _, stream};
use rustix::process::Signal;
use starling_client::LockGuard;
use tokio::signal::unix::{SignalKind, signal};

use super::watchdog::{FORWARDED, ProcessGroup};
use crate::output::{FAILED, Failure, Kind, Out};

/// The command gets SIGTERM when this part of the lease is left, and SIGKILL when the next part is left.
const TERM_MARGIN: f64 = 0.25;
const KILL_MARGIN: f64 = 0.1;
/// How often the lease is checked within its duration.
const CHECKS: u32 = 50;

pub async fn run(command: &[OsString], guard: LockGuard, duration: Duration, out: &Out) -> Result<ExitCode, Failure> {
    let ended = supervise(command, &guard, duration).await;
    let released = guard.release().await;
    let Some(status) = ended.map_err(|error| Failure::io(format_args!("run {}", command[0].display()), &error))? else {
        return Err(Failure::new(
            Kind::LockLost,
            "the command was stopped, because the lock was released, taken over, or not renewed in time",
        )
        .hint("`starling lock show` names the present holder; a longer --duration outlasts longer outages"));
    };
    if let Err(error) = released {
        out.warn(format!("the command has ended, but the release of the lock has failed: {error}"));
    }
    // A POSIX shell reports a signal in the same way.
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILED).into())
}

/// Returns `None` if the command was stopped because of the lease. Each return drops the group, which kills its processes.
async fn supervise(command: &[OsString], guard: &LockGuard, duration: Duration) -> io::Result<Option<ExitStatus>> {
    let left = || guard.valid_until().saturating_duration_since(Instant::now());
    let (term_margin, kill_margin) = (duration.mul_f64(TERM_MARGIN), duration.mul_f64(KILL_MARGIN));
    let (mut signals, mut exits) = (signals_to_forward()?, signal(SignalKind::child())?);
    let mut group = ProcessGroup::new()?;
    group.kill_at(guard.valid_until() - kill_margin)?;
    if left() <= term_margin {
        return Ok(None);
    }
    let mut child = Command::new(&command[0])
        .args(&command[1..])
        .env("STARLING_LOCK_TOKEN", guard.token().to_string())
        // A read from the terminal would suspend the command, while this process kept the lock.
        .stdin(if io::stdin().is_terminal() { Stdio::null() } else { Stdio::inherit() })
        .process_group(group.id())
        .spawn()?;
    let mut is_stopping = false;
    loop {
        if let Some(status) = child.try_wait()? {
            let is_killed = group.is_overdue() && status.signal() == Some(Signal::KILL.as_raw());
            return Ok((!is_stopping && !is_killed).then_some(status));
        }
        if group.is_overdue() || left().is_zero() {
            return Ok(None);
        }
        if !is_stopping && left() <= term_margin {
            is_stopping = true;
            group.signal(Signal::TERM);
        }
        if !is_stopping {
            group.kill_at(guard.valid_until() - kill_margin)?;
        }
        tokio::select! {
            Some(signal) = signals.next() => group.signal(signal),
            _ = exits.recv() => {}
            () = guard.lost() => {}
            () = tokio::time::sleep(duration / CHECKS) => {}
        }
    }
}

/// Leaves out the signals that this process ignores, as under `nohup`. The command then ignores them too.
fn signals_to_forward() -> io::Result<impl Stream<Item = Signal> + Unpin> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let ignored = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    let mut all = stream::SelectAll::new();
    for kind in FORWARDED.into_iter().filter(|kind| ignored.unwrap_or(0) & (1 << (kind.as_raw() - 1)) == 0) {
        let mut received = signal(SignalKind::from_raw(kind.as_raw()))?;
        all.push(stream::poll_fn(move |cx| received.poll_recv(cx)).map(move |()| kind));
    }
    Ok(all)
}
