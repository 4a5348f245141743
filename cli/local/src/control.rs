//! Stops, kills, pauses and resumes node processes, and reports how they ended.

use std::fmt;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use starling_core::name::NodeName;

use crate::cluster::LocalCluster;
use crate::error::{LocalError, failed};
use crate::node_ref::NodeRef;
use crate::process::{Process, deadline_after};
use crate::view::{NodeState, open_process};

/// How long to wait for SIGKILL, SIGSTOP or SIGCONT to take effect. A process cannot ignore these signals, but a thread
/// that writes to a slow disk delays them.
pub(crate) const SIGNAL_LIMIT: Duration = Duration::from_secs(10);

/// How a node's process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Status(ExitStatus),
    /// The node was never started, or was started by another process. Only the parent of a process learns its exit
    /// status.
    Unknown,
}

impl fmt::Display for Exit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exit::Status(status) => status.fmt(f),
            Exit::Unknown => f.write_str("exit status not known: another command started it"),
        }
    }
}

impl LocalCluster {
    /// Sends SIGTERM and waits up to `limit` for the process to end. Resumes a paused node, so that it receives the signal.
    ///
    /// # Errors
    /// [`LocalError::NotRunning`]; [`LocalError::StillRunning`] after the limit: the caller may stop it again or kill it.
    pub fn stop(&mut self, which: impl Into<NodeRef>, limit: Duration) -> Result<Exit, LocalError> {
        let (name, process) = self.require_alive(which)?;
        self.note_stop_requested([&name]);
        terminate(&name, &process)?;
        self.finish(&name, &process, limit)
    }

    /// Stops all running and paused nodes in parallel, within one `limit`.
    ///
    /// # Errors
    /// [`LocalError::StillRunning`] lists the nodes that still run after the limit; the others have stopped.
    pub fn stop_all(&mut self, limit: Duration) -> Result<(), LocalError> {
        self.end_all(limit, terminate)
    }

    /// Sends SIGKILL and waits for the process to end, which frees its port.
    ///
    /// # Errors
    /// [`LocalError::NotRunning`]; [`LocalError::StillRunning`] if the kernel has not ended it within 10 s.
    pub fn kill(&mut self, which: impl Into<NodeRef>) -> Result<Exit, LocalError> {
        let (name, process) = self.require_alive(which)?;
        self.note_stop_requested([&name]);
        send(&name, &process, Signal::KILL)?;
        self.finish(&name, &process, SIGNAL_LIMIT)
    }

    /// Kills all running and paused nodes in parallel.
    ///
    /// # Errors
    /// [`LocalError::StillRunning`] lists the nodes that the kernel has not ended within 10 s.
    pub fn kill_all(&mut self) -> Result<(), LocalError> {
        self.end_all(SIGNAL_LIMIT, |name, process| send(name, process, Signal::KILL))
    }

    /// Sends SIGSTOP and waits until every thread has stopped.
    ///
    /// # Errors
    /// [`LocalError::NotRunning`], [`LocalError::AlreadyPaused`]; [`LocalError::Unsettled`] if a thread still runs
    /// after 10 s.
    pub fn pause(&mut self, which: impl Into<NodeRef>) -> Result<(), LocalError> {
        let (name, process) = self.require_alive(which)?;
        if let NodeState::Paused { pid } = self.view.state(&name)? {
            return Err(LocalError::AlreadyPaused { name, pid });
        }
        send(&name, &process, Signal::STOP)?;
        settle(name, &process, true)
    }

    /// Sends SIGCONT and waits until the process runs again.
    ///
    /// # Errors
    /// [`LocalError::NotRunning`], [`LocalError::NotPaused`]; [`LocalError::Unsettled`] if it is still paused after
    /// 10 s.
    pub fn resume(&mut self, which: impl Into<NodeRef>) -> Result<(), LocalError> {
        let (name, process) = self.require_alive(which)?;
        if let NodeState::Running { pid } = self.view.state(&name)? {
            return Err(LocalError::NotPaused { name, pid });
        }
        send(&name, &process, Signal::CONT)?;
        settle(name, &process, false)
    }

    /// The exit of the node's process; `None` while it runs or is paused.
    ///
    /// # Errors
    /// [`LocalError::UnknownNode`], or the state of the process cannot be read.
    pub fn exited(&mut self, which: impl Into<NodeRef>) -> Result<Option<Exit>, LocalError> {
        let name = self.view.resolve(which)?;
        match open_process(self.view.node(&name))? {
            Some(_) => Ok(None),
            None => self.reap(&name).map(Some),
        }
    }

    /// Reaps a child that has ended and drops its exit status, before a new start.
    pub(crate) fn forget_exit(&mut self, name: &NodeName) -> Result<(), LocalError> {
        self.reap(name)?;
        self.exits.remove(name);
        Ok(())
    }

    fn require_alive(&self, which: impl Into<NodeRef>) -> Result<(NodeName, Process), LocalError> {
        let name = self.view.resolve(which)?;
        let node = self.view.node(&name);
        match open_process(node)? {
            Some(process) => Ok((name, process)),
            None => {
                let died =
                    node.process.as_ref().filter(|started| !started.stop_requested).map(|started| started.id.pid);
                Err(LocalError::NotRunning { name, died })
            }
        }
    }

    fn end_all(
        &mut self,
        limit: Duration,
        end: impl Fn(&NodeName, &Process) -> Result<(), LocalError>,
    ) -> Result<(), LocalError> {
        let mut ending = Vec::new();
        for name in self.view.names() {
            if let Some(process) = open_process(self.view.node(&name))? {
                ending.push((name, process));
            }
        }
        self.note_stop_requested(ending.iter().map(|(name, _)| name));
        for (name, process) in &ending {
            end(name, process)?;
        }
        let deadline = deadline_after(limit);
        let mut left = Vec::new();
        for (name, process) in ending {
            match self.finish(&name, &process, deadline.saturating_duration_since(Instant::now())) {
                Err(LocalError::StillRunning { .. }) => left.push(name),
                finished => drop(finished?),
            }
        }
        if left.is_empty() { Ok(()) } else { Err(LocalError::StillRunning { running: left, waited: limit }) }
    }

    /// Records that the nodes are being stopped on purpose. Call this before the signal: if this process dies in
    /// between, the next command still reports a stopped node and not a crash. An error in writing `cluster.toml` is
    /// ignored here, so that nodes can be stopped on a full disk; `finish` reports the error.
    fn note_stop_requested<'a>(&mut self, names: impl IntoIterator<Item = &'a NodeName>) {
        for name in names {
            if let Some(started) = &mut self.view.node_mut(name).process {
                started.stop_requested = true;
            }
        }
        let _ = self.save();
    }

    /// Waits for a process that was signalled to end.
    fn finish(&mut self, name: &NodeName, process: &Process, limit: Duration) -> Result<Exit, LocalError> {
        wait_end(name, process, limit)?;
        let exit = self.reap(name)?;
        self.view.node_mut(name).process = None;
        self.save()?;
        Ok(exit)
    }

    /// The exit of a process that has ended. Reaps it if it is our child.
    fn reap(&mut self, name: &NodeName) -> Result<Exit, LocalError> {
        if let Some(mut child) = self.children.remove(name) {
            let status = child.wait().map_err(failed(format_args!("wait for {name} (pid {})", child.id())))?;
            self.exits.insert(name.clone(), status);
        }
        Ok(self.exits.get(name).map_or(Exit::Unknown, |status| Exit::Status(*status)))
    }
}

/// A paused process receives SIGTERM only after SIGCONT.
fn terminate(name: &NodeName, process: &Process) -> Result<(), LocalError> {
    send(name, process, Signal::TERM)?;
    send(name, process, Signal::CONT)
}

fn send(name: &NodeName, process: &Process, signal: Signal) -> Result<(), LocalError> {
    process.signal(signal).map_err(failed(format_args!("signal {name} (pid {})", process.pid)))
}

fn wait_end(name: &NodeName, process: &Process, limit: Duration) -> Result<(), LocalError> {
    let pid = process.pid;
    let ended = process.wait_end(limit).map_err(failed(format_args!("wait for {name} (pid {pid})")))?;
    if ended { Ok(()) } else { Err(LocalError::StillRunning { running: vec![name.clone()], waited: limit }) }
}

fn settle(name: NodeName, process: &Process, paused: bool) -> Result<(), LocalError> {
    let pid = process.pid;
    let settled = process.wait_paused(paused, SIGNAL_LIMIT);
    let settled = settled.map_err(failed(format_args!("look at {name} (pid {pid})")))?;
    if settled {
        return Ok(());
    }
    // Another program may have killed the process meanwhile.
    wait_end(&name, process, Duration::ZERO).map_err(|_| LocalError::Unsettled {
        name: name.clone(),
        pid,
        paused,
        waited: SIGNAL_LIMIT,
    })?;
    Err(LocalError::NotRunning { name, died: Some(pid) })
}
