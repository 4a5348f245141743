//! A backup claims only what it holds, and a restore picks the right points.

mod clocks;
mod clusters;
mod partial;
mod rollback;
mod upkeep;

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use starling_admin::units::parse_moment;
use starling_tests::{Process, eventually, list, text};

use super::fast_clock::command_ahead;
use super::{Target, path_in};

/// A running `backup create`, usually with `--follow`.
struct Follower {
    _process: Process,
    printed: String,
}

impl Follower {
    fn start(target: &Target<'_>, flags: &[&str]) -> Follower {
        Follower::start_ahead(target, Duration::ZERO, flags)
    }

    fn start_ahead(target: &Target<'_>, ahead: Duration, flags: &[&str]) -> Follower {
        Follower::spawn(target, ahead, &[&["--follow", "--interval", "50ms"], flags].concat())
    }

    fn spawn(target: &Target<'_>, ahead: Duration, flags: &[&str]) -> Follower {
        let printed = path_in(target.starling, "points");
        let flags = [&["-o", "json"], flags].concat();
        let mut command = command_ahead(target.starling, ahead, &target.backup_args("create", &flags));
        Follower { _process: Process(command.stdout(File::create(&printed).unwrap()).spawn().unwrap()), printed }
    }

    /// Returns the points so far.
    async fn wait_until(&self, what: &str, holds: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        eventually(what, || async {
            let printed = fs::read_to_string(&self.printed).unwrap();
            let points: Vec<Value> = printed.lines().map_while(|line| serde_json::from_str(line).ok()).collect();
            if holds(&points) { Ok(points) } else { Err(format!("{:?}", points.last())) }
        })
        .await
    }
}

/// The last point of a `backup create` with this exit code.
fn last_point(target: &Target<'_>, code: i32, flags: &[&str]) -> Value {
    let done = target.starling.run(&target.backup_args("create", &[flags, &["-o", "json"]].concat()));
    assert_eq!(done.code, Some(code), "{}{}", done.text(), done.stderr);
    serde_json::from_str(done.text().lines().last().unwrap()).unwrap()
}

fn behind(point: &Value) -> Vec<&str> {
    list(&point["behind"]).iter().map(|behind| text(&behind["bucket"])).collect()
}

fn closed(point: &Value) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(parse_moment(text(&point["closed"])).unwrap().0)
}

fn manifests(target: &Target<'_>) -> Vec<PathBuf> {
    target.files().into_iter().filter(|file| file.extension().is_some_and(|end| end == "json")).collect()
}
