//! Child processes that never outlive this process.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use rustix::process::{Signal, set_parent_process_death_signal};

const START_LIMIT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

/// A process that is killed when the value is dropped.
pub struct Process {
    program: String,
    child: Child,
}

impl Process {
    /// Starts a process, and shows only its errors. Call this on the main thread: the kernel kills the process when the thread
    /// that started it ends, so nothing is left behind even if this process is killed.
    pub fn start(command: &mut Command) -> anyhow::Result<Process> {
        let program = command.get_program().to_string_lossy().into_owned();
        let end_with_parent = || set_parent_process_death_signal(Some(Signal::KILL)).map_err(io::Error::from);
        // SAFETY: between fork and exec only async-signal-safe calls are allowed; this is one system call.
        unsafe { command.pre_exec(end_with_parent) };
        // Use a separate process group, so that ctrl-C does not reach the child and make it print an error.
        let child = command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        let child = child.with_context(|| format!("cannot start {program}"))?;
        Ok(Process { program, child })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Repeats `connect` until it succeeds, the process has ended, or the startup timeout has passed.
    pub async fn connect<T, F>(&mut self, connect: impl Fn() -> F) -> anyhow::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let connected = connect().await;
            if let Some(status) = self.child.try_wait()? {
                bail!("{} has ended ({status})", self.program);
            }
            match connected {
                Ok(connection) => return Ok(connection),
                Err(error) if Instant::now() >= deadline => bail!("{} does not answer: {error}", self.program),
                Err(_) => tokio::time::sleep(POLL).await,
            }
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both calls fail only if the process has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Distinct loopback addresses that are free now. If another program takes one first, the process that needs it exits.
pub fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    let bind = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let listeners: Vec<TcpListener> = (0..count).map(bind).collect::<io::Result<_>>()?;
    listeners.iter().map(TcpListener::local_addr).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_that_has_ended_is_reported_at_once() {
        let mut process = Process::start(&mut Command::new("false")).unwrap();
        let refuse = || async { Err::<(), _>(io::Error::other("refused")) };
        let error = process.connect(refuse).await.unwrap_err();
        assert_eq!(error.to_string(), "false has ended (exit status: 1)");
    }

    #[test]
    fn free_addresses_differ() {
        let addresses = free_addresses(3).unwrap();
        assert!(addresses[0] != addresses[1] && addresses[1] != addresses[2] && addresses[0] != addresses[2]);
    }
}
