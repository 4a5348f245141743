//! The guard of a lock, and `starling lock`.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use starling_client::ErrorKind;
use starling_tests::{Cluster, PATIENT_NODES, Process, blocking, eventually};

use crate::typed_commands::Cli;

/// A `lock run` of the lock `job`. Its command exits with 42 at SIGTERM, and has a child that ignores SIGTERM.
struct Holder {
    cli: Process,
    token: u64,
    grandchild: u64,
}

impl Holder {
    fn start(cli: &Cli, duration: &str) -> Holder {
        let script = "trap '' TERM; sleep 300 & trap 'exit 42' TERM; echo $STARLING_LOCK_TOKEN $!; wait";
        let mut command = cli.0.command(&["lock", "run", "job", "--duration", duration, "--grace", "1s"]);
        command.args(["--", "sh", "-c", script]);
        let mut cli = Process(command.stdout(Stdio::piped()).spawn().unwrap());
        let line = blocking(|| BufReader::new(cli.0.stdout.take().unwrap()).lines().next().unwrap().unwrap());
        let (token, grandchild) = line.split_once(' ').unwrap();
        Holder { cli, token: token.parse().unwrap(), grandchild: grandchild.parse().unwrap() }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.cli.0), signal).unwrap();
    }

    fn is_working(&self) -> bool {
        std::fs::read_to_string(format!("/proc/{}/stat", self.grandchild)).is_ok_and(|stat| !stat.contains(") Z "))
    }

    async fn exit_code(mut self) -> Option<i32> {
        eventually("the group ends", || async { (!self.is_working()).then_some(()).ok_or_else(String::new) }).await;
        blocking(|| self.cli.0.wait().unwrap().code())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_token_of_the_holder_renews_and_releases_a_lock() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    cli.json(3, "lock show job");
    let token: u64 = cli.text(0, "lock acquire job --holder alice --duration 1h").trim().parse().unwrap();
    cli.refuses(6, "lock acquire job --wait 300ms", "lock_held");
    cli.refuses(9, &format!("lock release job {}", token - 1), "lock_lost");
    cli.json(0, &format!("lock renew job {token}"));
    cli.json(1, "delete-all locks --type locks -y");
    let shown = cli.json(0, "lock show job");
    assert!(shown["holder"] == "alice" && shown["token"] == token && shown["renewals"] == 1, "{shown}");
    for _ in 0..2 {
        cli.json(0, &format!("lock release job {token}"));
    }
    cli.refuses(9, &format!("lock renew job {token}"), "lock_lost");
    assert_eq!(cli.json(0, "delete-all locks --type locks -y")["deleted"], 1);
    cli.refuses(2, "lock acquire job --duration 2h", "from 1 s to 3600 s");
    cli.refuses(2, "lock acquire job --holder=", "1 to 256 bytes");
    assert_eq!(cli.text(2, "lock run job --grace 2h -- echo ran"), "");
    assert_eq!(cli.text(2, "lock run job --duration 10ms -- echo ran"), "");
    assert!(cli.json(0, "lock acquire job")["token"].as_u64().unwrap() > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_run_passes_on_signals_and_the_exit_code_and_releases_the_lock() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    let holder = Holder::start(&cli, "1h");
    assert_eq!(cli.json(0, "lock show job")["token"], holder.token);
    assert_eq!(cli.text(6, "lock run job --wait 0s -- echo twice"), "");
    holder.signal(Signal::TERM);
    assert_eq!(holder.exit_code().await, Some(42));
    assert_eq!(cli.0.run(&["lock", "run", "job", "--", "sh", "-c", "kill -9 $$"]).code, Some(137));
    cli.text(1, "lock run job -- ./no-such-command");
    cli.json(3, "lock show job");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_of_a_killed_or_paused_holder_ends_before_a_rival_gets_the_lock() {
    let (_cluster, cli) = Cli::with_nodes(1).await;
    for (signal, code) in [(Signal::KILL, None), (Signal::STOP, Some(9))] {
        let holder = Holder::start(&cli, "4s");
        assert!(holder.is_working());
        holder.signal(signal);
        let token = cli.text(0, "lock run job -- printenv STARLING_LOCK_TOKEN");
        assert!(!holder.is_working() && token.trim().parse::<u64>().unwrap() > holder.token);
        holder.signal(Signal::CONT);
        assert_eq!(holder.exit_code().await, code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_lock_is_taken_over_although_its_proposer_has_no_copy() {
    let (mut cluster, cli) = Cli::with_nodes(3).await;
    cluster.set_flags(&[&PATIENT_NODES[..], &["--disk-reserve", "1000TiB"]].concat());
    cluster.stop(1);
    cluster.restart(1).await;
    // Each node is the proposer of some of these locks.
    let locks = || (0..12).map(|number| format!("job-{number}"));
    let acquire = |name: String, flags| cli.json(0, &format!("lock acquire {name} {flags}"))["token"].as_u64().unwrap();
    let abandoned: Vec<u64> = locks().map(|name| acquire(name, "--duration 1s")).collect();
    for (name, token) in locks().zip(abandoned) {
        assert!(acquire(name, "--wait 60s") > token);
    }
    assert!(cluster.status(1).await.unwrap().counters["strict_rounds"] > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_outlasts_the_duration_and_is_stopped_when_renewals_fail() {
    let (mut cluster, cli) = Cli::with_nodes(1).await;
    let holder = Holder::start(&cli, "6s");
    cli.refuses(6, "lock acquire job --wait 8s", "lock_held");
    assert!(holder.is_working());
    cluster.pause(1);
    assert_eq!(holder.exit_code().await, Some(9));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_is_named_to_rivals_releases_its_lock_when_dropped_and_reports_a_loss() {
    let mut cluster = Cluster::start(1).await;
    let locks = cluster.patient_client().await.locks("locks").unwrap();
    let lock = |seconds| locks.lock("job").duration(Duration::from_secs(seconds));
    let first = lock(3600).holder("alice").await.unwrap();
    let held = r#"the lock is held: "job" in the bucket "locks""#;
    let error = lock(3).wait(Duration::ZERO).await.unwrap_err();
    assert_eq!((error.kind(), error.to_string()), (ErrorKind::LockHeld, format!(r#"{held} has the holder "alice""#)));
    assert_eq!(
        locks.try_acquire("job", "bob", Duration::from_secs(3)).await.unwrap_err().to_string(),
        error.to_string()
    );
    drop(first);
    let refused = lock(3).await.unwrap();
    locks.release("job", refused.token()).await.unwrap();
    refused.lost().await;
    let cut_off = lock(3).await.unwrap();
    assert_eq!(refused.release().await.unwrap_err().kind(), ErrorKind::LockLost);
    cluster.kill(1);
    let killed = Instant::now();
    cut_off.lost().await;
    assert!(cut_off.valid_until() <= Instant::now().min(killed + Duration::from_secs(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_shown_until_it_is_released_and_deleted() {
    let (cluster, cli) = Cli::with_nodes(1).await;
    let (locks, hour) = (cluster.patient_client().await.locks("b").unwrap(), Duration::from_secs(3600));
    assert_eq!(locks.show("job").await.unwrap(), None);
    let token = locks.try_acquire("job", "alice", hour).await.unwrap();
    locks.renew("job", token).await.unwrap();
    let held = locks.show("job").await.unwrap().unwrap();
    assert_eq!((held.holder.as_deref(), held.token, held.duration, held.renewals), (Some("alice"), token, hour, 1));
    assert_eq!(cli.json(0, "get b job --type locks"), cli.json(0, "locks show job --bucket b"));
    cli.refuses(6, "delete b job --type locks", "`starling lock release`");

    locks.release("job", token).await.unwrap();
    assert_eq!(locks.show("job").await.unwrap().unwrap().holder, None);
    assert_eq!(cli.json(3, "get b job --type locks")["token"], token);
    cli.json(0, "delete b job --type locks");
    assert_eq!(locks.show("job").await.unwrap(), None);
}
