//! The processes of the user's command, and the lines that it prints.

use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use std::{fs, thread};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use starling_admin::units::millis;
use tokio::sync::mpsc;

use super::{Event, EventKind};
use crate::injection::InjectionLog;

/// A longer line is split.
const MAX_LINE_BYTES: u64 = 4096;
/// The command waits while this many lines have not been shown.
const WAITING_LINES: usize = 1024;
/// The command's descendants inherit this variable, even if they leave its process group. A subreaper could not tell them
/// from the nodes, which are children of this process too.
const MARK: &str = "CHAOS_COMMAND_ID";
/// A descendant can start another process just before it is killed.
const KILL_PASSES: usize = 10;

/// Dropping this kills the command and its descendants.
pub struct Process {
    child: Child,
    /// The value of [`MARK`].
    id: u64,
    pub lines: mpsc::Receiver<Event>,
}

impl Process {
    /// The command gets no input, because a background process group cannot read the terminal.
    pub fn start(mut command: Command, log: &InjectionLog) -> io::Result<Process> {
        starling_local::tie_to_this_thread(&mut command);
        let id = rand::random::<u64>();
        command.env(MARK, id.to_string());
        let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let (sender, lines) = mpsc::channel(WAITING_LINES);
        let mut process = Process { child, id, lines };
        let (stdout, stderr) = (process.child.stdout.take(), process.child.stderr.take());
        read_lines(stdout.expect("it is piped"), EventKind::Stdout, log.clone(), sender.clone())?;
        read_lines(stderr.expect("it is piped"), EventKind::Stderr, log.clone(), sender)?;
        Ok(process)
    }

    /// None while the command runs.
    pub fn exit_code(&mut self) -> Option<i32> {
        let status = self.child.try_wait().ok()??;
        status.code().or(status.signal().map(|signal| 128 + signal))
    }

    /// Test runners clean up and print their summary after this signal.
    pub fn interrupt(&self) {
        self.signal(Signal::INT);
    }

    pub fn kill(&self) {
        self.signal(Signal::KILL);
        for _ in 0..KILL_PASSES {
            let killed = self.descendants().filter(|pid| kill_process(*pid, Signal::KILL).is_ok());
            if killed.count() == 0 {
                return;
            }
        }
    }

    fn descendants(&self) -> impl Iterator<Item = Pid> {
        let mark = format!("{MARK}={}", self.id);
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(move |entry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            let environment = fs::read(entry.path().join("environ")).ok()?;
            environment.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes()).then_some(pid)
        })
    }

    fn signal(&self, signal: Signal) {
        // The group may be gone.
        let _ = kill_process_group(Pid::from_child(&self.child), signal);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The thread ends with the pipe, or at its next line after the receiver is gone.
fn read_lines(
    pipe: impl Read + Send + 'static,
    kind: EventKind,
    log: InjectionLog,
    lines: mpsc::Sender<Event>,
) -> io::Result<()> {
    let read = move || {
        let (mut pipe, mut line) = (BufReader::new(pipe), Vec::new());
        while pipe.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
            let text = String::from_utf8_lossy(&line).trim_end_matches(['\n', '\r']).to_owned();
            if lines.blocking_send(Event { ms: millis(log.elapsed()), kind, text }).is_err() {
                return;
            }
            line.clear();
        }
    };
    thread::Builder::new().spawn(read).map(drop)
}
