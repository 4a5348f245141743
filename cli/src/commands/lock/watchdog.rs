//! Runs the job of `starling lock run`, and ends it in time even if the CLI is killed or paused.
//!
//! The watchdog is this binary under another name. It is the parent of the command, and adopts the command's orphans.
//! Its arguments are the file descriptor of a socket to the CLI, a [`Schedule`], and the command. It reads [`Update`]s
//! from the socket as lines of JSON, and answers with one [`Outcome`]. It kills the job when the socket closes.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::{FromRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::process::{Command, ExitCode};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;
use std::{env, thread};

use rustix::io::{FdFlags, fcntl_setfd, retry_on_intr};
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process_group, setpgid, setsid, wait};
use serde::{Deserialize, Serialize};

use super::descendants::{Descendants, Process};
use super::lease_clock::boot_time;
use super::schedule::{Schedule, Step};
use super::signals::{self, FORWARDED};

/// The `argv[0]` of the watchdog process.
pub const NAME: &str = "lock-watchdog";
/// Timers do not advance during a system suspend, so the watchdog reads the clock at least this often.
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub enum Update {
    /// An absolute time on `CLOCK_BOOTTIME`, so a delay in the socket cannot extend the lease.
    LeaseEnds(Duration),
    Signal {
        number: i32,
        is_from_terminal: bool,
    },
}

#[derive(Serialize, Deserialize)]
pub struct Outcome {
    pub cause: Cause,
    /// The result of [`Descendants::kill`].
    pub stopped: Result<(), Vec<i32>>,
}

#[derive(Serialize, Deserialize)]
pub enum Cause {
    /// The command ended with this wait status. `leftovers` counts the processes that were stopped for outliving it.
    Exited {
        status: i32,
        leftovers: usize,
    },
    LostBeforeStart,
    Lost,
    Failed(String),
}

enum Event {
    Update(Update),
    CliEnded,
    CommandExited(i32),
    JobEnded,
}

/// The `main` of the watchdog. If the watchdog ends without an outcome, the CLI kills the job.
pub fn main() -> ExitCode {
    serve(&env::args_os().collect::<Vec<_>>()).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

pub fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    socket.write_all((serde_json::to_string(message)? + "\n").as_bytes())
}

fn serve(args: &[OsString]) -> io::Result<()> {
    let [_, socket, schedule, program, args @ ..] = args else { return Err(io::ErrorKind::InvalidInput.into()) };
    let socket: RawFd = socket.to_string_lossy().parse().map_err(io::Error::other)?;
    // SAFETY: the CLI has left this descriptor open for the watchdog, and nothing else in this process owns it.
    let socket = unsafe { UnixStream::from_raw_fd(socket) };
    fcntl_setfd(&socket, FdFlags::CLOEXEC)?;
    let schedule = serde_json::from_slice(schedule.as_encoded_bytes())?;
    let job = Descendants::follow()?;
    let cause = run(Command::new(program).args(args), &job, schedule, &socket);
    let cause = cause.unwrap_or_else(|error| Cause::Failed(error.to_string()));
    send(&socket, &Outcome { cause, stopped: job.kill() })
}

fn run(command: &mut Command, job: &Descendants, mut schedule: Schedule, socket: &UnixStream) -> io::Result<Cause> {
    let cli_group = Process::read("self").map(|this| this.group);
    survive_signals()?;
    let Step::WaitUntil(_) = schedule.step(boot_time()) else { return Ok(Cause::LostBeforeStart) };
    let events = listen(start(command)?, socket.try_clone()?)?;
    let (mut status, mut has_ended, mut leftovers) = (None, false, 0);
    loop {
        let now = boot_time();
        let timeout = match schedule.step(now) {
            _ if has_ended => break,
            Step::Kill => {
                leftovers = leftovers.max(job.list().len());
                break;
            }
            Step::Terminate => {
                leftovers = job.list().len();
                signal(job, Signal::TERM, None);
                continue;
            }
            Step::WaitUntil(time) => time.saturating_sub(now).min(CLOCK_INTERVAL),
        };
        let Ok(event) = events.recv_timeout(timeout) else { continue };
        match event {
            Event::Update(Update::LeaseEnds(end)) => schedule.lease_ends(end),
            Event::Update(Update::Signal { number, is_from_terminal }) => {
                let forwarded = Signal::from_named_raw(number).ok_or(io::ErrorKind::InvalidData)?;
                // systemd signals every process of a unit, and many programs abandon their cleanup at a second SIGTERM.
                if forwarded != Signal::TERM || !signals::take_foreign_term() {
                    signal(job, forwarded, cli_group.filter(|_| is_from_terminal));
                }
                if forwarded == Signal::TERM {
                    schedule.terminated();
                } else if ![Signal::USR1, Signal::USR2].contains(&forwarded) {
                    schedule.interrupted(boot_time());
                }
            }
            Event::CliEnded => return Ok(Cause::Lost),
            Event::CommandExited(exited) => {
                status = Some(exited);
                schedule.command_exited(boot_time());
            }
            Event::JobEnded => has_ended = true,
        }
    }
    Ok(status.filter(|_| !schedule.is_lost()).map_or(Cause::Lost, |status| Cause::Exited { status, leftovers }))
}

/// Catches the signals instead of ignoring them, because the command would inherit `SIG_IGN`.
fn survive_signals() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _context = runtime.enter();
    signals::catch(&[&FORWARDED[..], &[Signal::TSTP, Signal::TTIN, Signal::TTOU]].concat()).map(drop)
}

/// The watchdog leaves the CLI's process group, to survive a SIGKILL for that group. With a terminal, the command stays
/// in the CLI's group, so that prompts and job control work. Without a terminal, the command joins the watchdog's
/// group, so that a `kill 0` in the job does not reach the CLI or its caller.
fn start(command: &mut Command) -> io::Result<Pid> {
    if File::open("/dev/tty").is_err() {
        setpgid(None, None)?;
        return Ok(Pid::from_child(&command.spawn()?));
    }
    let pid = Pid::from_child(&command.spawn()?);
    // Leave the session too. Otherwise the kernel would treat the watchdog as a shell with job control.
    setsid()?;
    Ok(pid)
}

/// The threads end with the process.
fn listen(command: Pid, socket: UnixStream) -> io::Result<Receiver<Event>> {
    let (updates, events) = mpsc::sync_channel(1);
    let exits = updates.clone();
    thread::Builder::new().spawn(move || read_updates(socket, &updates))?;
    thread::Builder::new().spawn(move || reap(command, &exits))?;
    Ok(events)
}

fn read_updates(socket: UnixStream, events: &SyncSender<Event>) {
    for update in BufReader::new(socket).lines().map_while(|line| serde_json::from_str(&line.ok()?).ok()) {
        let _ = events.send(Event::Update(update));
    }
    let _ = events.send(Event::CliEnded);
}

fn reap(command: Pid, events: &SyncSender<Event>) {
    while let Ok(Some((pid, status))) = retry_on_intr(|| wait(WaitOptions::empty())) {
        if pid == command {
            let _ = events.send(Event::CommandExited(status.as_raw()));
        }
    }
    let _ = events.send(Event::JobEnded);
}

/// Also wakes stopped processes, so that they can handle the signal.
fn signal(job: &Descendants, signal: Signal, skipped_group: Option<i32>) {
    let mut others = job.list();
    others.retain(|process| process.group != getpid().as_raw_pid() && Some(process.group) != skipped_group);
    for signal in [signal, Signal::CONT] {
        // A signal for a group also reaches the children that were forked after the listing.
        let _ = kill_process_group(getpid(), signal);
        others.iter().for_each(|process| process.signal(signal));
    }
}
