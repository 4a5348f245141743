//! Real processes that are killed at any moment: every acknowledged write is there afterwards.
//!
//! A test starts this program again as a second process in some role. The roles are the ignored tests below. They do
//! nothing unless another test has started them.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]
#![cfg(feature = "rocksdb")]

mod support;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::thread;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use starling_core::coordinate::Mutation;
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, RequestId};
use starling_core::kind::ValueKind;
use starling_core::object::{CausalContext, Value};
use starling_storage::{
    Batch, DirectoryError, Engine, EngineError, OpenError, OpenMode, RocksEngine, Space, Store, StoreLimits,
};
use support::machine::SMALL;
use support::{EPOCH, adopt_alone, block_on, key, stored};

/// The environment variable with the directory of a role.
const DIRECTORY: &str = "STARLING_CRASH_TEST_DIRECTORY";
const ROUNDS: usize = 6;
const WRITERS: u64 = 4;

fn open(path: &Path) -> Result<Store, OpenError> {
    Store::open_directory(path, &"n1".parse().unwrap(), SMALL, StoreLimits::default())
}

/// A store that is the only member of its cluster.
fn open_as_a_member(path: &Path) -> Store {
    let store = open(path).unwrap();
    adopt_alone(&store);
    store
}

/// A second process of this program, in one of the roles.
struct Process {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(role: &str, directory: &Path) -> Process {
        // With SIGXFSZ ignored, a write beyond the file size limit returns an error.
        let script = "trap '' XFSZ; exec \"$@\"";
        let mut child = Command::new("sh")
            .args(["-c", script, "sh"])
            .arg(std::env::current_exe().unwrap())
            .args(["--exact", role, "--ignored", "--nocapture"])
            .env(DIRECTORY, directory)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Process { child, lines }
    }

    /// The next line from the role; none once the process has ended.
    fn next_said(&mut self) -> Option<String> {
        let said = |line: std::io::Result<String>| line.unwrap().strip_prefix("role: ").map(str::to_owned);
        self.lines.by_ref().find_map(said)
    }

    /// Sends SIGKILL and returns the remaining lines.
    fn kill(mut self) -> Vec<String> {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        std::iter::from_fn(|| self.next_said()).collect()
    }
}

impl Drop for Process {
    /// A test that fails leaves no process behind.
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Writes the line at once, so that a kill cannot cut it in two.
fn say(what: &str) {
    std::io::stdout().lock().write_all(format!("role: {what}\n").as_bytes()).unwrap();
}

/// The directory of this role. None if the role was not started by another test, but by a run of all ignored tests.
fn role_directory() -> Option<PathBuf> {
    std::env::var_os(DIRECTORY).map(PathBuf::from)
}

/// The highest number acknowledged for each key.
#[derive(Default)]
struct Acknowledged(BTreeMap<String, u64>);

impl Acknowledged {
    fn note(&mut self, line: &str) {
        let (key, number) = line.split_once(' ').unwrap();
        let number: u64 = number.parse().unwrap();
        let highest = self.0.entry(key.to_owned()).or_default();
        *highest = number.max(*highest);
    }
}

#[test]
fn killing_the_process_loses_no_acknowledged_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut acknowledged = Acknowledged::default();
    for round in 1..=ROUNDS {
        let mut process = Process::start("role_that_writes_until_it_is_killed", dir.path());
        let wanted = rand::random_range(1..150);
        for _ in 0..wanted {
            acknowledged.note(&process.next_said().expect("the writer lives"));
        }
        process.kill().iter().for_each(|line| acknowledged.note(line));

        let store = open_as_a_member(dir.path());
        assert_eq!(store.run().counter, 2 * round as u64, "killed processes have runs too");
        for (name, number) in &acknowledged.0 {
            let found = stored(&store, &key("b", name)).unwrap_or_default();
            let numbers: Vec<u64> = found.iter().map(|value| value.parse().unwrap()).collect();
            // A higher number was written but not acknowledged, and may have survived.
            assert!(matches!(numbers[..], [found] if found >= *number), "{name}: {numbers:?}, acknowledged {number}");
        }
        store.close();
    }
    assert!(acknowledged.0.len() > ROUNDS);
}

/// Each thread creates new keys, and writes an increasing number to one additional key.
#[test]
#[ignore = "a role for another test"]
fn role_that_writes_until_it_is_killed() {
    let Some(directory) = role_directory() else { return };
    let store = Arc::new(open_as_a_member(&directory));
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let store = Arc::clone(&store);
            thread::spawn(move || write_until_killed(&store, writer))
        })
        .collect();
    writers.into_iter().for_each(|writer| writer.join().unwrap());
}

fn write_until_killed(store: &Store, writer: u64) {
    let counted = format!("count{writer}");
    let before = store.get(&key("b", &counted)).unwrap();
    let highest = before.iter().flat_map(support::values).map(|value| value.parse::<u64>().unwrap()).max();
    let mut seen = before.map(|object| object.seen()).unwrap_or_default();
    for number in highest.unwrap_or(0) + 1..u64::MAX {
        seen = write(store, &counted, number, &seen);
        let run = store.run().counter;
        write(store, &format!("own{writer}-{run}-{number}"), number, &CausalContext::default());
    }
}

fn write(store: &Store, name: &str, number: u64, seen: &CausalContext) -> CausalContext {
    let write = Mutation {
        value: Value::live(number.to_string().into()),
        seen: seen.clone(),
        request: RequestId(rand::random()),
        condition: None,
        kind: ValueKind::Siblings,
        wall: Hlc::from_millis(number),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(rand::random()),
    };
    let minted = block_on(store.coordinate(EPOCH, key("b", name), write, None)).unwrap();
    say(&format!("{name} {number}"));
    minted.object.seen()
}

#[test]
fn a_directory_that_another_process_has_open_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::start("role_that_writes_until_it_is_killed", dir.path());
    process.next_said().expect("the writer lives");
    assert!(matches!(open(dir.path()), Err(OpenError::Directory(DirectoryError::InUse { .. }))));
    let below = RocksEngine::open(&dir.path().join("db"), OpenMode::Existing, SMALL);
    assert!(matches!(below, Err(EngineError::Open { .. })), "RocksDB has a lock of its own");
    process.next_said().expect("the refused attempts have not disturbed the writer");
    process.kill();
    assert!(open(dir.path()).is_ok(), "no lock outlives its process");
}

#[test]
fn after_a_failed_commit_the_engine_refuses_others_even_if_the_disk_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::start("role_whose_files_reach_a_size_limit", dir.path());
    assert_eq!(process.next_said().as_deref(), Some("done"));
    assert!(process.child.wait().unwrap().success());

    let engine = RocksEngine::open(&dir.path().join("db"), OpenMode::Existing, SMALL).unwrap();
    let found = engine.get_many(Space::Objects, &[b"before", b"behind"]).unwrap();
    assert!(found[0].is_some() && found[1].is_none(), "after the failed commit none was accepted");
    let mut batch = Batch::default();
    batch.put(Space::Objects, b"after", b"v".as_slice());
    engine.commit(batch).unwrap();
}

#[test]
#[ignore = "a role for another test"]
fn role_whose_files_reach_a_size_limit() {
    let Some(directory) = role_directory() else { return };
    let engine = RocksEngine::open(&directory.join("db"), OpenMode::New, SMALL).unwrap();
    let commit = |key: &str, length: usize| {
        let mut batch = Batch::default();
        batch.put(Space::Objects, key, vec![7; length]);
        engine.commit(batch)
    };
    commit("before", 100).unwrap();
    let unlimited = getrlimit(Resource::Fsize);
    setrlimit(Resource::Fsize, Rlimit { current: Some(2_000), ..unlimited }).unwrap();
    assert!(matches!(commit("across", 5_000), Err(EngineError::NotDurable(_))));
    assert_eq!(engine.get(Space::Objects, b"across").unwrap(), None, "the failed batch is invisible");
    setrlimit(Resource::Fsize, unlimited).unwrap();
    for _ in 0..3 {
        assert!(matches!(commit("behind", 10), Err(EngineError::NotDurable(_))));
    }
    assert!(engine.get(Space::Objects, b"before").unwrap().is_some(), "reads still work");
    say("done");
}
