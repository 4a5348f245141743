//! `starling lock run` supervises all processes of a job, and lets the job use the terminal.

use std::fs;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Pid, Signal, ioctl_tiocsctty, kill_process, setsid, test_kill_process};
use starling_tests::{Process, eventually};

use crate::command_line::run_in_terminal;
use crate::typed_commands::Cli;

/// Notes each signal in a file. After SIGTERM, its cleanup lasts until the file `finish` exists. It ends with its directory.
const WORKER: &str = "\
trap 'echo INT >>signals' INT
trap 'echo USR1 >>signals' USR1
trap 'echo TERM >>signals; until [ -e finish ] || [ ! -e worker ]; do sleep 0.05; done; echo done >cleanup; exit' TERM
echo $$ >pid
while [ -e worker ]; do sleep 0.05; done";

#[tokio::test(flavor = "multi_thread")]
async fn orphans_in_other_sessions_end_if_the_cli_or_the_watchdog_is_killed() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    for victim in ["cli", "watchdog"] {
        let script = "echo $PPID >parent; (setsid sh worker &); sleep 300";
        let holder = Process(lock_run(&cli, &format!("{victim} --duration 1h"), script).spawn().unwrap());
        let (worker, watchdog) = (take_pid(&cli, "pid").await, take_pid(&cli, "parent").await);
        kill_process(if victim == "cli" { Pid::from_child(&holder.0) } else { watchdog }, Signal::KILL).unwrap();
        until("the worker ends", || test_kill_process(worker).err()).await;
        assert_eq!(exit_code(holder).await, (victim == "watchdog").then_some(137));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sigterm_for_every_process_is_not_forwarded_once_more() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let holder = Process(lock_run(&cli, "job --duration 1h", "echo $PPID >parent; exec sh worker").spawn().unwrap());
    let (worker, watchdog) = (take_pid(&cli, "pid").await, take_pid(&cli, "parent").await);
    // The worker is left out, so any SIGTERM that it notes is a forwarded one. The CLI forwards signals in their order.
    for (process, signal) in [
        (watchdog, Signal::TERM),
        (Pid::from_child(&holder.0), Signal::TERM),
        (Pid::from_child(&holder.0), Signal::USR1),
    ] {
        kill_process(process, signal).unwrap();
    }
    read_until(&cli, "signals", "USR1\n").await;
    kill_process(Pid::from_child(&holder.0), Signal::USR1).unwrap();
    assert_eq!(read_until(&cli, "signals", "USR1\nUSR1\n").await, "USR1\nUSR1\n");
    kill_process(worker, Signal::KILL).unwrap();
    assert_eq!(exit_code(holder).await, Some(137));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_under_timeout_has_ended_when_the_loss_of_the_lock_is_reported() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let holder = Process(lock_run(&cli, "job --duration 30s", "timeout 300 sh worker").spawn().unwrap());
    let worker = take_pid(&cli, "pid").await;
    cli.json(0, &format!("lock release job {}", cli.json(0, "lock show job")["token"]));
    assert_eq!(exit_code(holder).await, Some(9));
    assert!(test_kill_process(worker).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn children_clean_up_under_the_lock_after_their_script_has_ended() {
    for (script, signal, code) in [
        ("sh worker; true", Some(Signal::TERM), 143),
        ("setsid sh worker; true", Some(Signal::TERM), 143),
        ("setsid sh worker & until [ -e pid ]; do sleep 0.05; done", None, 1),
    ] {
        let (_cluster, cli) = Cli::with_nodes(1).await;
        let holder = Process(lock_run(&cli, "job --duration 1h --grace 1h", script).spawn().unwrap());
        if let Some(signal) = signal {
            take_pid(&cli, "pid").await;
            kill_process(Pid::from_child(&holder.0), signal).unwrap();
        }
        assert_eq!(read_until(&cli, "signals", "\n").await, "TERM\n");
        cli.refuses(6, "lock acquire job --wait 0s", "lock_held");
        fs::write(cli.0.home().join("finish"), "").unwrap();
        assert_eq!(exit_code(holder).await, Some(code));
        assert!(cli.0.home().join("cleanup").exists());
        cli.json(3, "lock show job");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_reads_from_the_terminal_and_gets_each_interrupt_once() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let script = "read first; read second </dev/tty; echo $first $second >answers; exec sh worker";
    let mut command = lock_run(&cli, "job --duration 1h", script);
    // SAFETY: the closure only makes system calls.
    unsafe { command.pre_exec(take_terminal) };
    let (mut keyboard, _screen, holder) = run_in_terminal(command);
    let (pid, _holder) = (Pid::from_child(&holder), Process(holder));
    keyboard.write_all(b"yes\rplease\r").unwrap();
    assert_eq!(read_until(&cli, "answers", "\n").await, "yes please\n");
    take_pid(&cli, "pid").await;

    // The pause keeps a forwarded copy of the signal from merging with the original.
    kill_process(pid, Signal::STOP).unwrap();
    keyboard.write_all(b"\x03").unwrap();
    read_until(&cli, "signals", "INT\n").await;
    kill_process(pid, Signal::CONT).unwrap();
    kill_process(pid, Signal::USR1).unwrap();
    assert_eq!(read_until(&cli, "signals", "USR1\n").await, "INT\nUSR1\n");
    kill_process(pid, Signal::INT).unwrap();
    assert_eq!(read_until(&cli, "signals", "INT\n").await, "INT\nUSR1\nINT\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_that_ignores_an_interrupt_or_a_hangup_gets_sigterm() {
    let interrupt = async |signal: Signal| {
        let (_cluster, cli) = Cli::with_nodes(1).await;
        fs::write(cli.0.home().join("finish"), "").unwrap();
        let mut command = lock_run(&cli, "job --duration 1h", "(trap '' HUP INT; exec sh worker) & wait");
        // SAFETY: the closure only makes system calls.
        unsafe { command.pre_exec(take_terminal) };
        let (_keyboard, _screen, holder) = run_in_terminal(command);
        let holder = Process(holder);
        take_pid(&cli, "pid").await;
        kill_process(Pid::from_child(&holder.0), signal).unwrap();
        assert_eq!(exit_code(holder).await, Some(128 + signal.as_raw()));
        assert!(cli.0.home().join("cleanup").exists());
    };
    tokio::join!(interrupt(Signal::INT), interrupt(Signal::HUP));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_that_has_to_be_stopped_fails_the_run_unless_that_is_meant() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let run = |flag, script| cli.0.run(&["lock", "run", "job", flag, "--", "sh", "-c", script]);
    for (flag, script, code) in
        [("--grace=1h", "sleep 300 &", 1), ("--grace=0s", "sleep 300 &", 1), ("--grace=1h", "sleep 300 & exit 42", 42)]
    {
        let ran = run(flag, script);
        assert_eq!(ran.code, Some(code), "{flag} {script}");
        assert!(ran.stderr.contains("1 of the job's processes outlived the command"), "{}", ran.stderr);
        cli.json(3, "lock show job");
    }
    assert_eq!(run("--grace=0s", "true & wait").code, Some(0));
    assert_eq!(run("--stop-leftovers", "sleep 300 &").code, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_job_is_reported_and_keeps_its_lock() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let mut command = lock_run(&cli, "job --duration 1h", "echo $$ >pid; kill -STOP $$");
    let holder = Process(command.stderr(fs::File::create(cli.0.home().join("notes")).unwrap()).spawn().unwrap());
    let job = take_pid(&cli, "pid").await;
    let note = read_until(&cli, "notes", "\n").await;
    assert!(note.contains(&format!("pid {} of the job is paused", job.as_raw_pid())), "{note}");
    cli.refuses(6, "lock acquire job --wait 0s", "lock_held");
    kill_process(job, Signal::CONT).unwrap();
    assert_eq!(exit_code(holder).await, Some(0));
}

/// Makes stdin the controlling terminal. Also resets SIGINT and SIGHUP, which a test run in the background may ignore.
fn take_terminal() -> std::io::Result<()> {
    unsafe extern "C" {
        fn signal(number: std::ffi::c_int, handler: usize) -> usize;
    }
    setsid()?;
    // SAFETY: the handler 0 is `SIG_DFL`, and stdin is open.
    unsafe {
        signal(Signal::INT.as_raw(), 0);
        signal(Signal::HUP.as_raw(), 0);
        Ok(ioctl_tiocsctty(std::os::fd::BorrowedFd::borrow_raw(0))?)
    }
}

fn lock_run(cli: &Cli, args: &str, script: &str) -> Command {
    fs::write(cli.0.home().join("worker"), WORKER).unwrap();
    let mut command = cli.0.command(&["lock", "run"]);
    command.args(args.split(' ')).args(["--", "sh", "-c", script]).current_dir(cli.0.home());
    command
}

async fn take_pid(cli: &Cli, file: &str) -> Pid {
    let pid = read_until(cli, file, "\n").await.trim().parse().unwrap();
    fs::remove_file(cli.0.home().join(file)).unwrap();
    Pid::from_raw(pid).unwrap()
}

async fn read_until(cli: &Cli, file: &str, end: &str) -> String {
    let read = || fs::read_to_string(cli.0.home().join(file)).ok().filter(|text| text.ends_with(end));
    until(&format!("`{file}` ends with {end:?}"), read).await
}

async fn exit_code(mut holder: Process) -> Option<i32> {
    until("the CLI exits", || holder.0.try_wait().unwrap()).await.code()
}

async fn until<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    eventually(what, || std::future::ready(check().ok_or_else(String::new))).await
}
