//! The CPU time, context switches, memory and disk writes of processes, as the kernel counts them (proc(5)). The
//! measure is the same for every system.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

/// The unit of CPU time in `/proc`. It is fixed, whatever the kernel's own tick rate is.
const MICROS_PER_TICK: u64 = 10_000;
/// Processes that write less than this are idle. It leaves room for their logs.
const IDLE_BYTES: u64 = 128 << 10;
/// The longest wait for processes to become idle.
const IDLE_LIMIT: Duration = Duration::from_secs(3600);

/// What some processes have used since their start.
#[derive(Debug, Default)]
pub struct Usage {
    cpu_micros: u64,
    /// Voluntary plus involuntary context switches, by thread id.
    context_switches: BTreeMap<u32, u64>,
    /// The current resident memory.
    pub resident_bytes: u64,
}

impl Usage {
    pub fn of(pids: &[u32]) -> anyhow::Result<Usage> {
        let mut usage = Usage::default();
        for pid in pids {
            usage.add(*pid).with_context(|| format!("cannot read what process {pid} uses"))?;
        }
        Ok(usage)
    }

    /// The CPU time since `before`, including that of threads and child processes that have ended.
    pub fn cpu_micros_since(&self, before: &Usage) -> u64 {
        self.cpu_micros.saturating_sub(before.cpu_micros)
    }

    /// The context switches since `before`. Threads that have ended are not counted.
    pub fn context_switches_since(&self, before: &Usage) -> u64 {
        let earlier = |thread| before.context_switches.get(thread).copied().unwrap_or(0);
        self.context_switches.iter().map(|(thread, switches)| switches.saturating_sub(earlier(thread))).sum()
    }

    fn add(&mut self, pid: u32) -> anyhow::Result<()> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        self.cpu_micros += cpu_ticks(&stat).context("/proc/PID/stat has another format")? * MICROS_PER_TICK;
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        self.resident_bytes += field(&status, "VmRSS").unwrap_or(0) * 1024;
        for task in fs::read_dir(format!("/proc/{pid}/task"))? {
            let task = task?;
            // The thread may end at any moment.
            let Ok(status) = fs::read_to_string(task.path().join("status")) else { continue };
            let thread = field(&status, "Pid").context("/proc/PID/status has another format")?;
            self.context_switches.insert(u32::try_from(thread)?, context_switches(&status));
        }
        Ok(())
    }
}

/// The bytes that the processes have sent to the disk since their start, or have left in the page cache to be sent.
pub fn written_bytes(pids: &[u32]) -> anyhow::Result<u64> {
    let of = |pid: &u32| {
        let io =
            fs::read_to_string(format!("/proc/{pid}/io")).with_context(|| format!("cannot read /proc/{pid}/io"))?;
        field(&io, "write_bytes").context("/proc/PID/io has another format")
    };
    pids.iter().map(of).sum()
}

/// Waits until the processes have written next to nothing for the time `quiet`.
pub async fn wait_until_idle(pids: &[u32], quiet: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + IDLE_LIMIT;
    loop {
        let before = written_bytes(pids)?;
        tokio::time::sleep(quiet).await;
        if written_bytes(pids)? < before + IDLE_BYTES {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the processes {pids:?} still write after {IDLE_LIMIT:?}");
    }
}

/// The user plus system time in a `stat` line, of the process and of the children that it has waited for. Valkey, for
/// example, rewrites its log in a child. Parsing starts after the last `)`, because the program name before it may
/// contain anything.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut times = fields.split(' ').skip(11);
    (0..4).map(|_| times.next()?.parse::<u64>().ok()).sum()
}

fn context_switches(status: &str) -> u64 {
    let count = |name| field(status, name).unwrap_or(0);
    count("voluntary_ctxt_switches") + count("nonvoluntary_ctxt_switches")
}

/// The number in a line such as `VmRSS:      1024 kB`.
pub fn field(status: &str, name: &str) -> Option<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    value.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_tables_are_read() {
        let stat = "645 (a) b) S 1 645 645 0 -1 4194304 1 0 0 0 120 30 4 1 20 0 9 0 1 2 3";
        assert_eq!(cpu_ticks(stat), Some(155));
        let status =
            "Name:\tx\nPid:\t645\nVmRSS:\t    2048 kB\nvoluntary_ctxt_switches:\t7\nnonvoluntary_ctxt_switches:\t2\n";
        assert_eq!(
            (field(status, "Pid"), field(status, "VmRSS"), context_switches(status)),
            (Some(645), Some(2048), 9)
        );
    }

    #[test]
    fn this_process_uses_memory() {
        assert!(Usage::of(&[std::process::id()]).unwrap().resident_bytes > 0);
    }
}
