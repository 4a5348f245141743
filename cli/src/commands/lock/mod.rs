//! `starling lock`. For `lock run`, `supervisor.rs` holds the lock, and `watchdog.rs` runs the job in a second process.

mod descendants;
mod lease_clock;
mod schedule;
mod signals;
mod supervisor;
pub mod watchdog;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use starling_admin::blob::Blob;
use starling_admin::names::Names;
use starling_client::{Error, LockGuard, Locks};
use starling_core::name::{BucketName, BucketType};
use starling_core::strict::Operation;

use self::supervisor::Job;
use crate::args::{Global, key_parser, parse_duration};
use crate::connect::session::Session;
use crate::output::{Failure, Intent, NOT_FOUND, Out};
use crate::report::strict::{LockChange, LockReport, LockState};

/// A longer `--grace` is refused.
const MAX_GRACE: Duration = Duration::from_secs(3600);

const EXAMPLES: &str = "\
Examples:
  starling lock run nightly -- ./report.sh
  starling lock show nightly
  token=$(starling lock acquire deploy --duration 10m)
  starling lock renew deploy $token
  starling lock release deploy $token

Each holder gets a higher fencing token than the one before. Exit code 6 says that the lock has another holder, and 9 that the \
lock was lost.";

const RUN_EXAMPLES: &str = "\
Examples:
  starling lock run nightly -- ./report.sh
  starling lock run deploy --wait 10m -- sh -c 'echo $STARLING_LOCK_TOKEN'

The command gets the fencing token in STARLING_LOCK_TOKEN, and can use the terminal. Its exit code is passed on. The job is the \
command with all its descendants, including daemons. Signals are forwarded to the job. When the command ends, the rest of the \
job is stopped, and then the lock is released. If processes had to be stopped, the exit code is 1 instead of 0.

If renewals fail or this process is paused, the job gets SIGTERM after 75% of the duration, and SIGKILL after 90%. The exit \
code is then 9. The job is also killed if this process is killed.";

/// Run a command under a lock, or acquire and release locks
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct LockArgs {
    #[command(subcommand)]
    command: LockCommand,
}

#[derive(Debug, Subcommand)]
enum LockCommand {
    /// Run a command while holding a lock, and stop the command if the lock is lost
    #[command(after_help = RUN_EXAMPLES)]
    Run {
        #[command(flatten)]
        acquire: AcquireArgs,
        /// How long children may clean up after the command has ended, from 0s to 1h
        #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
        grace: Duration,
        /// Exit with 0 even if processes outlive the command and have to be stopped
        #[arg(long)]
        stop_leftovers: bool,
        /// The command and its arguments
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Wait for a lock, and print its fencing token; nothing renews the lock
    #[command(after_help = "Examples:\n  token=$(starling lock acquire deploy --duration 10m)")]
    Acquire(AcquireArgs),
    /// Extend the lease of a lock by its duration, counted from now
    #[command(after_help = "Examples:\n  starling lock renew deploy $token")]
    Renew(TokenArgs),
    /// Release a lock
    #[command(after_help = "Examples:\n  starling lock release deploy $token")]
    Release(TokenArgs),
    /// Show the holder of a lock; the exit code is 3 if it has none
    #[command(
        after_help = "Examples:\n  starling lock show deploy\n  starling keys locks --type locks         list all locks"
    )]
    Show(NameArgs),
}

#[derive(Debug, Args)]
pub struct NameArgs {
    /// The name of the lock: 1 to 2048 bytes
    #[arg(value_parser = key_parser())]
    pub name: Bytes,
    /// The bucket of the lock
    #[arg(long, default_value = "locks")]
    pub bucket: BucketName,
    /// The longest time for each request, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
struct AcquireArgs {
    #[command(flatten)]
    lock: NameArgs,
    /// A label of 1 to 256 bytes for `lock show` [default: the process id and the host]
    #[arg(long, value_name = "LABEL")]
    holder: Option<String>,
    /// How long the lock lasts without a renewal, from 1s to 1h
    #[arg(long, default_value = "15s", value_parser = parse_duration)]
    duration: Duration,
    /// How long to wait for the lock; 0s tries once
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    wait: Duration,
}

#[derive(Debug, Args)]
struct TokenArgs {
    #[command(flatten)]
    lock: NameArgs,
    /// The token that `lock acquire` has printed
    #[arg(value_name = "TOKEN")]
    fencing_token: u64,
}

impl LockArgs {
    /// Whether the command installs signal handlers that stay until this process exits.
    pub fn takes_signals(&self) -> bool {
        matches!(self.command, LockCommand::Run { .. })
    }
}

pub async fn run(args: LockArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let (lock, done, token) = match args.command {
        LockCommand::Run { acquire, grace, stop_leftovers, command } => {
            if grace > MAX_GRACE {
                return Err(Failure::usage("--grace can be at most 1h"));
            }
            let guard = acquire.guard(global).await?;
            return supervisor::run(&Job { command, grace, stop_leftovers }, guard, acquire.duration, out).await;
        }
        LockCommand::Show(lock) => return show(lock, global, out).await,
        LockCommand::Acquire(acquire) => {
            let token = acquire.guard(global).await?.detach();
            (acquire.lock, "acquired", token)
        }
        LockCommand::Renew(TokenArgs { lock, fencing_token }) => {
            let (locks, names) = lock.open(global).await?;
            locks.renew(lock.name.clone(), fencing_token).await.map_err(|error| failure(error, &names))?;
            (lock, "renewed", fencing_token)
        }
        LockCommand::Release(TokenArgs { lock, fencing_token }) => {
            let (locks, names) = lock.open(global).await?;
            locks.release(lock.name.clone(), fencing_token).await.map_err(|error| failure(error, &names))?;
            (lock, "released", fencing_token)
        }
    };
    out.print(&LockChange { bucket: lock.bucket.to_string(), key: Blob(lock.name), done, token })?;
    Ok(ExitCode::SUCCESS)
}

pub async fn show(lock: NameArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let (locks, names) = lock.open(global).await?;
    let read = locks.show(lock.name.clone()).await;
    let read = read.map_err(|error| Failure::from_strict(error, Intent::Read, &names))?;
    let state = read.map(LockState::from).unwrap_or_default();
    let code = if state.holder.is_some() { ExitCode::SUCCESS } else { NOT_FOUND.into() };
    out.print(&LockReport { bucket: lock.bucket.to_string(), key: Blob(lock.name), state }).map(|()| code)
}

impl NameArgs {
    async fn open(&self, global: &Global) -> Result<(Locks, Names), Failure> {
        let session = Session::open(global, self.timeout).await?;
        let locks = session.client().with_timeout(self.timeout).locks(self.bucket.as_str());
        Ok((locks.map_err(|error| session.failure(error, Intent::Read))?, session.names))
    }
}

impl AcquireArgs {
    async fn guard(&self, global: &Global) -> Result<LockGuard, Failure> {
        let holder = self.holder.clone().unwrap_or_else(this_process);
        Operation::Acquire { holder: holder.clone(), duration: self.duration }.check(BucketType::Locks)?;
        let (locks, names) = self.lock.open(global).await?;
        let acquire = locks.lock(self.lock.name.clone()).holder(holder);
        acquire.duration(self.duration).wait(self.wait).await.map_err(|error| failure(error, &names))
    }
}

fn this_process() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").map(|host| format!(" on {}", host.trim()));
    format!("pid {}{}", std::process::id(), host.unwrap_or_default())
}

fn failure(error: Error, names: &Names) -> Failure {
    Failure::from_strict(error, Intent::Write(None), names)
}
