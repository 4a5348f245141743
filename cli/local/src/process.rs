//! Identifies a process safely although the kernel reuses pids.
//!
//! A process is identified by its pid, its start time (proc_pid_stat(5), field 22, in ticks since the boot) and the
//! boot id. To signal it:
//!
//! 1. open a pidfd for the pid; it refers to the process that has the pid now, and never to a later one;
//! 2. read the start time for the pid: if it matches, the pidfd refers to the process that we started;
//! 3. signal through the pidfd.
//!
//! A pidfd becomes readable when its process ends, even if the process is not our child. So waiting needs no polling.

use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};

/// How often to check whether a process has paused. Polling is needed, because the kernel notifies only the parent.
const SETTLE_POLL: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessId {
    pub pid: u32,
    /// The start time, in ticks since boot.
    pub start_ticks: u64,
    /// The kernel's boot id: after a reboot, another process may have the same pid and start ticks.
    pub boot: String,
}

impl ProcessId {
    /// The identity of a child that was not yet waited for, so its pid cannot have been reused.
    pub fn of(pid: u32) -> io::Result<ProcessId> {
        let stat = Stat::read(&format!("/proc/{pid}/stat"))?.ok_or(io::ErrorKind::NotFound)?;
        Ok(ProcessId { pid, start_ticks: stat.start_ticks, boot: this_boot()? })
    }

    /// Opens the process, or returns `None` if it has ended. A zombie counts as ended.
    pub fn open(&self) -> io::Result<Option<Process>> {
        if self.boot != this_boot()? {
            return Ok(None);
        }
        let Some(pidfd) = open_pidfd(self.pid)? else { return Ok(None) };
        let stat = Stat::read(&format!("/proc/{}/stat", self.pid))?;
        if stat.is_none_or(|stat| stat.start_ticks != self.start_ticks) {
            return Ok(None);
        }
        let process = Process { pid: self.pid, pidfd };
        Ok(if process.wait_end(Duration::ZERO)? { None } else { Some(process) })
    }
}

/// A process that had not ended when it was opened.
#[derive(Debug)]
pub(crate) struct Process {
    pub pid: u32,
    pidfd: OwnedFd,
}

impl Process {
    /// Does nothing if the process has ended.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        match pidfd_send_signal(&self.pidfd, signal) {
            Ok(()) | Err(Errno::SRCH) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Waits up to `limit`. Returns whether the process has ended.
    pub fn wait_end(&self, limit: Duration) -> io::Result<bool> {
        let deadline = deadline_after(limit);
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let timeout = Timespec::try_from(left).map_err(|_| io::ErrorKind::InvalidInput)?;
            match poll(&mut [PollFd::new(&self.pidfd, PollFlags::IN)], Some(&timeout)) {
                Ok(ready) => return Ok(ready > 0),
                Err(Errno::INTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }

    /// Whether SIGSTOP has stopped every thread. A thread in an uninterruptible wait stops after that wait.
    pub fn is_paused(&self) -> io::Result<bool> {
        let tasks = match fs::read_dir(format!("/proc/{}/task", self.pid)) {
            Err(error) if is_gone(&error) => return Ok(false),
            tasks => tasks?,
        };
        let mut has_threads = false;
        for task in tasks {
            let path = task?.path().join("stat");
            match Stat::read(&path.to_string_lossy())? {
                Some(stat) if stat.state != 'T' => return Ok(false),
                Some(_) => has_threads = true,
                None => {}
            }
        }
        Ok(has_threads)
    }

    /// Waits until the process is paused or, if `paused` is false, until it runs. Returns false if the process ends or
    /// `limit` passes first.
    pub fn wait_paused(&self, paused: bool, limit: Duration) -> io::Result<bool> {
        let deadline = deadline_after(limit);
        while self.is_paused()? != paused {
            if Instant::now() >= deadline || self.wait_end(SETTLE_POLL)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Caps `limit` at a year, because a huge limit would overflow `Instant`.
pub(crate) fn deadline_after(limit: Duration) -> Instant {
    const FAR: Duration = Duration::from_secs(365 * 24 * 3600);
    Instant::now() + limit.min(FAR)
}

/// `None` if no process has the pid, or if it is now the id of a thread.
fn open_pidfd(pid: u32) -> io::Result<Option<OwnedFd>> {
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return Ok(None) };
    match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(pidfd) => Ok(Some(pidfd)),
        Err(Errno::SRCH | Errno::INVAL | Errno::NOENT) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

fn this_boot() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// Two fields of proc_pid_stat(5).
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: char,
    start_ticks: u64,
}

impl Stat {
    /// `None` if the process or thread is gone.
    fn read(path: &str) -> io::Result<Option<Stat>> {
        match fs::read(path) {
            Ok(line) => Stat::parse(&String::from_utf8_lossy(&line)).map(Some).ok_or_else(|| unreadable(path)),
            Err(error) if is_gone(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn parse(line: &str) -> Option<Stat> {
        // The second field is the program's name in parentheses, and may contain spaces and parentheses.
        let (_, after_name) = line.rsplit_once(')')?;
        let mut fields = after_name.split_whitespace();
        let state = fields.next()?.chars().next()?;
        // Field 3 has been read. Skip 18 fields to reach field 22.
        let start_ticks = fields.nth(18)?.parse().ok()?;
        Some(Stat { state, start_ticks })
    }
}

/// If the process ends after its file was opened, reading fails with ESRCH.
fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(Errno::SRCH.raw_os_error())
}

fn unreadable(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{path} is not in the form of proc_pid_stat(5)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_programs_name_may_hold_spaces_and_parentheses() {
        let line = "7 (a) T (b c) S 1 7 7 0 -1 4194560 10 0 0 0 0 0 0 0 20 0 1 0 4711 8000 100 18446744073709551615";
        assert_eq!(Stat::parse(line), Some(Stat { state: 'S', start_ticks: 4711 }));
        assert_eq!(Stat::parse("7 (cut short) S 1 7"), None);
    }

    #[test]
    fn a_process_with_another_start_time_or_boot_id_is_not_opened() {
        let this = ProcessId::of(std::process::id()).unwrap();
        assert!(this.open().unwrap().is_some());
        let earlier = ProcessId { start_ticks: this.start_ticks - 1, ..this.clone() };
        assert!(earlier.open().unwrap().is_none());
        let other_boot = ProcessId { boot: "another".to_owned(), ..this };
        assert!(other_boot.open().unwrap().is_none());
    }
}
