//! Each fault of a backup's files gets its own message, before anything is restored. The tests damage copies of the fixture.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use starling_core::object::SiblingMode;
use starling_tests::{Starling, text};
use xxhash_rust::xxh3::xxh3_128;

use super::golden::copy_fixture;
use super::{Target, mode_of, single_node};

/// Damages a backup with three points. Returns a part of the message, and how many points stay intact.
type Fault = fn(&Target<'_>) -> (String, u64);

const FAULTS: [Fault; 6] = [
    flip_a_byte_of_the_base,
    flip_a_byte_of_a_manifest,
    shorten_a_file,
    lose_a_manifest,
    lose_a_file,
    use_a_newer_format,
];

#[test]
fn verify_names_the_fault_and_counts_the_points_that_are_left() {
    let starling = Starling::without_cluster();
    for (number, fault) in FAULTS.into_iter().enumerate() {
        let target = plain_copy(&starling, number);
        let (message, points) = fault(&target);
        let generations = target.generations(1, "verify", &[]);
        assert!(text(&generations[0]["problem"]).contains(&message), "{message}: {generations:?}");
        assert_eq!(generations[0]["points"], points, "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_the_fault_and_changes_nothing() {
    let (cluster, starling, client) = single_node().await;
    for (number, fault) in FAULTS.into_iter().enumerate() {
        let target = plain_copy(&starling, number);
        let (message, _) = fault(&target);
        for refusal in [target.refusal(&[]), target.refusal(&["--replace"])] {
            assert!(refusal.contains(&message), "{message}: {refusal}");
        }
    }
    assert!(client.buckets().await.unwrap().is_empty());
    assert_eq!(mode_of(&cluster, "sessions").await, SiblingMode::Keep);
}

fn plain_copy(starling: &Starling, number: usize) -> Target<'_> {
    Target { starling, path: copy_fixture(starling, &format!("copy-{number}")) + "/plain" }
}

/// A restore writes the keys of this file last.
fn flip_a_byte_of_the_base(target: &Target<'_>) -> (String, u64) {
    let file = data_file(target, 0, "sessions", "scan");
    flip_a_byte(&file);
    (format!("{} of the backup is damaged, because its checksum does not match", name_of(&file)), 0)
}

fn flip_a_byte_of_a_manifest(target: &Target<'_>) -> (String, u64) {
    let file = manifest(target, 1);
    flip_a_byte(&file);
    (format!("{} of the backup is damaged, because its checksum does not match", name_of(&file)), 1)
}

fn shorten_a_file(target: &Target<'_>) -> (String, u64) {
    let file = data_file(target, 2, "carts", "changes");
    fs::write(&file, b"cut").unwrap();
    (format!("{} of the backup is damaged, because it has 3 bytes instead of", name_of(&file)), 2)
}

fn lose_a_manifest(target: &Target<'_>) -> (String, u64) {
    let file = manifest(target, 1);
    fs::remove_file(&file).unwrap();
    (format!("{} of the backup is missing", name_of(&file)), 1)
}

fn lose_a_file(target: &Target<'_>) -> (String, u64) {
    let file = data_file(target, 1, "carts", "changes");
    fs::remove_file(&file).unwrap();
    (format!("{} of the backup is missing", name_of(&file)), 1)
}

fn use_a_newer_format(target: &Target<'_>) -> (String, u64) {
    let (file, newer) = (manifest(target, 2), br#"{"format":3}"#);
    let (sequence_and_time, _checksum) = name_of(&file).rsplit_once('-').unwrap();
    fs::write(file.with_file_name(format!("{sequence_and_time}-{:032x}.json", xxh3_128(newer))), newer).unwrap();
    fs::remove_file(&file).unwrap();
    ("has backup format 3, and this build reads up to format 2".to_owned(), 2)
}

fn manifest(target: &Target<'_>, point: usize) -> PathBuf {
    target.files().into_iter().filter(|file| file.extension().is_some()).nth(point).unwrap()
}

/// The first file of the `scan` or the `changes` of a bucket.
fn data_file(target: &Target<'_>, point: usize, bucket: &str, part: &str) -> PathBuf {
    let fields: Value = serde_json::from_slice(&fs::read(manifest(target, point)).unwrap()).unwrap();
    Path::new(&target.path).join(text(&fields["buckets"][bucket][part][0]["name"]))
}

fn flip_a_byte(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

fn name_of(file: &Path) -> &str {
    file.file_name().unwrap().to_str().unwrap()
}
