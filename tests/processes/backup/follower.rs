//! Runs `backup create`, and reads the points that it prints.

use std::fs::{self, File};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use starling_tests::{Process, blocking, eventually};

use super::fast_clock::command_ahead;
use super::{Target, path_in};

/// A running `backup create`, usually with `--follow`.
pub(super) struct Follower {
    process: Process,
    printed: String,
}

impl Follower {
    pub fn start(target: &Target<'_>, flags: &[&str]) -> Follower {
        Follower::start_ahead(target, Duration::ZERO, flags)
    }

    pub fn start_ahead(target: &Target<'_>, ahead: Duration, flags: &[&str]) -> Follower {
        Follower::spawn(target, ahead, &[&["--follow", "--interval", "50ms"], flags].concat())
    }

    pub fn spawn(target: &Target<'_>, ahead: Duration, flags: &[&str]) -> Follower {
        let printed = path_in(target.starling, "points");
        let flags = [&["-o", "json"], flags].concat();
        let mut command = command_ahead(target.starling, ahead, &target.backup_args("create", &flags));
        Follower { process: Process(command.stdout(File::create(&printed).unwrap()).spawn().unwrap()), printed }
    }

    pub fn send(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).unwrap();
    }

    /// The command limits its own time after a signal.
    pub fn exit_code(&mut self) -> Option<i32> {
        blocking(|| self.process.0.wait().unwrap().code())
    }

    /// Returns the points so far.
    pub async fn wait_until(&self, what: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        eventually(what, || async {
            let printed = fs::read_to_string(&self.printed).unwrap();
            let points: Vec<Value> = printed.lines().map_while(|line| serde_json::from_str(line).ok()).collect();
            if holds(&points) { Ok(points) } else { Err(format!("{:?}", points.last())) }
        })
        .await
    }
}

/// The last point of a `backup create` with this exit code.
pub(super) fn last_point(target: &Target<'_>, code: i32, flags: &[&str]) -> Value {
    let done = target.starling.run(&target.backup_args("create", &[flags, &["-o", "json"]].concat()));
    assert_eq!(done.code, Some(code), "{}{}", done.text(), done.stderr);
    serde_json::from_str(done.text().lines().last().unwrap()).unwrap()
}
