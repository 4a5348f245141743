//! Child processes that never outlive this process.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

const START_LIMIT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(5);

/// A process that is killed when the value is dropped.
pub struct Process {
    program: String,
    child: Child,
}

impl Process {
    /// Starts a process, and shows only its errors. Call this on the main thread: the kernel kills the process when the thread
    /// that started it ends, so nothing is left behind even if this process is killed.
    pub fn start(command: &mut Command) -> anyhow::Result<Process> {
        Process::spawn(command, Stdio::null())
    }

    /// Runs a process to its end. Fails unless the process succeeds within `limit`.
    pub async fn run(command: &mut Command, output: Stdio, limit: Duration) -> anyhow::Result<()> {
        let (mut process, deadline) = (Process::spawn(command, output)?, Instant::now() + limit);
        loop {
            if let Some(status) = process.child.try_wait()? {
                ensure!(status.success(), "{} has failed ({status})", process.program);
                return Ok(());
            }
            ensure!(Instant::now() < deadline, "{} has not ended within {limit:?}", process.program);
            tokio::time::sleep(POLL).await;
        }
    }

    fn spawn(command: &mut Command, output: Stdio) -> anyhow::Result<Process> {
        let program = command.get_program().to_string_lossy().into_owned();
        let end_with_parent = || set_parent_process_death_signal(Some(Signal::KILL)).map_err(io::Error::from);
        // SAFETY: between fork and exec only async-signal-safe calls are allowed; this is one system call.
        unsafe { command.pre_exec(end_with_parent) };
        // Use a separate process group, so that ctrl-C does not reach the child and make it print an error.
        let child = command.process_group(0).stdin(Stdio::null()).stdout(output).spawn();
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

pub fn send_signal(pid: u32, signal: Signal) -> anyhow::Result<()> {
    Ok(kill_process(Pid::from_raw(pid.try_into()?).context("a process has no id")?, signal)?)
}

/// The first line that a program prints for `--version`. None if the program cannot be started.
pub fn version_line(program: &Path) -> Option<String> {
    let output = Command::new(program).arg("--version").output().ok()?;
    String::from_utf8_lossy(&output.stdout).lines().next().map(str::to_owned)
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

    #[tokio::test]
    async fn a_run_fails_with_its_process() {
        let run = async |program| Process::run(&mut Command::new(program), Stdio::null(), START_LIMIT).await;
        run("true").await.unwrap();
        assert_eq!(run("false").await.unwrap_err().to_string(), "false has failed (exit status: 1)");
    }

    #[test]
    fn free_addresses_differ() {
        let addresses = free_addresses(3).unwrap();
        assert!(addresses[0] != addresses[1] && addresses[1] != addresses[2] && addresses[0] != addresses[2]);
    }
}
