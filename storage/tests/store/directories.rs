//! Stores in data directories are created once, never mixed up, and never replaced by an empty store.

use std::fs;
use std::path::Path;

use starling_core::name::NodeName;
use starling_storage::{DirectoryError, Health, OpenError, Store, StoreLimits};
use tempfile::TempDir;

use crate::support::machine::SMALL;

fn open(path: &Path) -> Result<Store, OpenError> {
    open_as("n1", path)
}

fn open_as(name: &str, path: &Path) -> Result<Store, OpenError> {
    let name: NodeName = name.parse().unwrap();
    Store::open_directory(path, &name, SMALL, StoreLimits::default())
}

/// A directory that a node has used.
fn used() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).unwrap().close();
    dir
}

#[test]
fn a_directory_is_created_once_and_keeps_its_identity() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("not/there/yet");
    let first = open(&path).unwrap();
    let (identity, run) = (first.identity().clone(), first.run());
    assert_eq!(run.counter, 1);
    drop(first);
    let second = open(&path).unwrap();
    assert_eq!(*second.identity(), identity);
    assert_eq!((second.run().directory, second.run().counter), (run.directory, 2));
    assert!(second.free_bytes().is_some());
}

#[test]
fn new_directories_have_different_identities() {
    let (one, other) = (used(), used());
    let (one, other) = (open(one.path()).unwrap(), open(other.path()).unwrap());
    assert_ne!(one.identity().node, other.identity().node);
    assert_ne!(one.identity().directory, other.identity().directory);
}

#[test]
fn a_directory_is_locked_until_its_store_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    for counter in 1..=5 {
        let store = open(dir.path()).unwrap();
        assert_eq!(store.run().counter, counter);
        assert!(matches!(open(dir.path()), Err(OpenError::Directory(DirectoryError::InUse { .. }))));
    }
}

#[test]
fn a_directory_of_another_node_is_refused() {
    let dir = used();
    assert!(matches!(open_as("n2", dir.path()), Err(OpenError::Directory(DirectoryError::OtherNode { .. }))));
    assert_eq!(open(dir.path()).unwrap().run().counter, 2);
}

/// Peers could not distinguish the empty store from the lost store, because both have the same directory id (R3).
#[test]
fn a_lost_store_is_never_replaced_by_an_empty_one() {
    let dir = used();
    fs::remove_dir_all(dir.path().join("db")).unwrap();
    for _ in 0..2 {
        assert!(matches!(open(dir.path()), Err(OpenError::Engine(_) | OpenError::Lost(_))));
    }
}

#[test]
fn a_store_from_another_directory_is_refused() {
    let (one, other) = (used(), used());
    fs::remove_dir_all(one.path().join("db")).unwrap();
    fs::rename(other.path().join("db"), one.path().join("db")).unwrap();
    assert!(matches!(open(one.path()), Err(OpenError::MixedUp { .. })));
}

#[test]
fn a_first_start_can_be_interrupted_at_any_step() {
    let parts = |dir: &TempDir| dir.path().join("db").exists() && dir.path().join("STARLING").exists();
    // Interrupted before the store was complete.
    let half_built = tempfile::tempdir().unwrap();
    fs::create_dir(half_built.path().join("db.new")).unwrap();
    fs::write(half_built.path().join("db.new/000001.log"), "a beginning").unwrap();
    // Interrupted before the first rename.
    let built = used();
    fs::rename(built.path().join("db"), built.path().join("db.new")).unwrap();
    fs::rename(built.path().join("STARLING"), built.path().join("STARLING.new")).unwrap();
    // Interrupted before the second rename.
    let half_named = used();
    fs::rename(half_named.path().join("STARLING"), half_named.path().join("STARLING.new")).unwrap();
    for dir in [half_built, built, half_named] {
        let store = open(dir.path()).unwrap();
        assert_eq!(*store.health().borrow(), Health::Serving);
        assert!(parts(&dir) && !dir.path().join("db.new").exists());
    }
}

#[test]
fn a_retired_directory_stays_retired() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).unwrap().retire("an old copy");
    let store = open(dir.path()).unwrap();
    assert_eq!(*store.health().borrow(), Health::Retired { reason: "an old copy".to_owned() });
}

#[test]
fn a_store_with_a_missing_file_is_refused_with_advice() {
    let is_missing = |of: fn(&str) -> bool| {
        let dir = used();
        // This start moves the data from the WAL to an SST file.
        drop(open(dir.path()).unwrap());
        let files = fs::read_dir(dir.path().join("db")).unwrap().map(|entry| entry.unwrap());
        files
            .filter(|file| of(file.file_name().to_str().unwrap()))
            .for_each(|file| fs::remove_file(file.path()).unwrap());
        open(dir.path()).err().unwrap().to_string()
    };
    let files: [fn(&str) -> bool; 3] =
        [|file| file == "CURRENT", |file| file.starts_with("MANIFEST"), |file| file.ends_with(".sst")];
    for refused in files.map(is_missing) {
        assert!(refused.contains("start the node on an empty data directory"), "{refused}");
    }
}

#[test]
fn a_store_without_its_log_is_refused_with_advice() {
    let dir = used();
    let logs = fs::read_dir(dir.path().join("db")).unwrap().map(|entry| entry.unwrap().path());
    for log in logs.filter(|file| file.extension().is_some_and(|extension| extension == "log")) {
        fs::remove_file(log).unwrap();
    }
    let refused = open(dir.path()).err().unwrap().to_string();
    assert!(refused.contains("its log is missing") && refused.contains("counts as lost"), "{refused}");
}
