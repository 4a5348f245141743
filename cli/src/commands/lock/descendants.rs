//! Finds, signals and kills the descendants of this process, whatever their process group or session.

use std::collections::HashMap;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, wait};

/// A process that still exists this long after SIGKILL is reported as a survivor.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
const KILL_INTERVAL: Duration = Duration::from_millis(10);

pub struct Descendants {
    /// Children that existed before the job, such as the sidecar in `sidecar & exec starling`.
    inherited: Vec<i32>,
}

pub struct Process {
    pid: i32,
    parent: i32,
    pub group: i32,
    is_paused: bool,
}

impl Descendants {
    /// Makes this process a subreaper, so that orphans remain its descendants. Children that exist already are left out.
    pub fn follow() -> io::Result<Descendants> {
        if Process::read("self").is_none_or(|this| this.pid != getpid().as_raw_pid()) {
            return Err(io::Error::other("/proc is not mounted for this PID namespace"));
        }
        set_child_subreaper(Some(getpid()))?;
        Ok(Descendants { inherited: Descendants { inherited: Vec::new() }.pids() })
    }

    /// Lists parents before their children, so that a script gets a signal before it can start its next step.
    pub fn list(&self) -> Vec<Process> {
        let names =
            fs::read_dir("/proc").into_iter().flatten().flatten().flat_map(|entry| entry.file_name().into_string());
        let all = names.filter(|name| name.parse::<i32>().is_ok()).filter_map(|name| Process::read(&name));
        let mut children: HashMap<i32, Vec<Process>> = HashMap::new();
        for process in all.filter(|process| !self.inherited.contains(&process.pid)) {
            children.entry(process.parent).or_default().push(process);
        }
        let (mut found, mut parents) = (Vec::new(), vec![getpid().as_raw_pid()]);
        while let Some(parent) = parents.pop() {
            for child in children.remove(&parent).unwrap_or_default() {
                parents.push(child.pid);
                found.push(child);
            }
        }
        found
    }

    /// The id of a process that a signal such as SIGSTOP or SIGTTIN has stopped.
    pub fn paused(&self) -> Option<i32> {
        self.list().iter().find(|process| process.is_paused).map(|process| process.pid)
    }

    /// Sends SIGKILL until no descendant is left. The error has the ids of the survivors that `/proc` shows.
    pub fn kill(&self) -> Result<(), Vec<i32>> {
        let deadline = Instant::now() + KILL_TIMEOUT;
        while !self.reap() {
            if Instant::now() >= deadline {
                return Err(self.pids());
            }
            self.list().iter().for_each(|process| process.signal(Signal::KILL));
            thread::sleep(KILL_INTERVAL);
        }
        Ok(())
    }

    /// Reaps exited children, and returns whether all descendants have ended. Relies on `wait` where possible, because
    /// `/proc` can hide the processes of other users.
    fn reap(&self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some(_)) => {}
                Err(Errno::CHILD) => return true,
                Ok(None) | Err(_) => return !self.inherited.is_empty() && self.list().is_empty(),
            }
        }
    }

    fn pids(&self) -> Vec<i32> {
        self.list().iter().map(|process| process.pid).collect()
    }
}

impl Process {
    /// Reads the entry of `/proc` with this name. Returns `None` if the process is gone.
    pub fn read(name: &str) -> Option<Process> {
        Process::parse(&fs::read(format!("/proc/{name}/stat")).ok()?)
    }

    /// Ignores failures: the process may have ended, and [`Descendants::kill`] reports survivors.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = Pid::from_raw(self.pid) {
            let _ = kill_process(pid, signal);
        }
    }

    fn parse(stat: &[u8]) -> Option<Process> {
        let stat = String::from_utf8_lossy(stat);
        let (state, rest) = stat.rsplit_once(") ")?.1.split_once(' ')?;
        let mut numbers = rest.split(' ').map_while(|field| field.parse().ok());
        Some(Process {
            pid: stat.split_once(' ')?.0.parse().ok()?,
            parent: numbers.next()?,
            group: numbers.next()?,
            is_paused: state == "T",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_process_can_have_any_bytes() {
        let process = Process::parse(b"30 (a) S 1 1 \xc3) S 20 10 5 0 -1").unwrap();
        assert_eq!((process.pid, process.parent, process.group), (30, 20, 10));
    }
}
