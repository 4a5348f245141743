//! Runs the CLI on a fast clock. The CLI crashes with libfaketime, so the tests preload their own library.

use std::process::Command;
use std::time::Duration;

use starling_tests::{Starling, blocking};

const LIBRARY: &str = "
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += AHEAD;
    return result;
}
";

/// Like [`Starling::command`], on a machine whose clock is this far ahead.
pub fn command_ahead(starling: &Starling, ahead: Duration, args: &[&str]) -> Command {
    let (mut command, seconds) = (starling.command(args), ahead.as_secs());
    if seconds == 0 {
        return command;
    }
    let library = starling.home().join(format!("clock-{seconds}.so"));
    if !library.exists() {
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", &format!("-DAHEAD={seconds}"), &starling.file("clock.c", LIBRARY), "-o"]);
        assert!(blocking(|| compiler.arg(&library).status().unwrap()).success());
    }
    command.env("LD_PRELOAD", library);
    command
}
