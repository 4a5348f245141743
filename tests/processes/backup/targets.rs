//! Which names are directories, and what else a directory may hold.

use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::Path;

use starling_tests::blocking;

use super::{Target, counts, run, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_entries_beside_the_generations_are_ignored() {
    let (_cluster, starling, _) = single_node().await;
    let target = Target::new(&starling, "disk");
    let disk = Path::new(&target.path);
    fs::create_dir(disk).unwrap();
    fs::DirBuilder::new().mode(0o000).create(disk.join("lost+found")).unwrap();
    // Not even root can walk through these entries.
    symlink(disk, disk.join("loop")).unwrap();
    fs::write(disk.join("line\nbreak"), "").unwrap();

    run(&starling, "put carts alice apples");
    target.create(&[]);
    assert_eq!(target.generations(0, "list", &[]).len(), 1);
    assert_eq!(target.generations(0, "verify", &[]).len(), 1);
    assert!(target.generations(0, "prune", &["--keep", "14d"]).is_empty());
    assert_eq!(counts(&target.restore(&[])), "1 unchanged");
    fs::remove_dir(disk.join("lost+found")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_address_does_not_become_a_directory() {
    let (_cluster, starling, _) = single_node().await;
    let directory = tempfile::tempdir().unwrap();
    let exit_code = |command: &str, target: &str| {
        let mut command = starling.command(&["backup", command, target]);
        blocking(|| command.current_dir(&directory).output().unwrap()).status.code()
    };
    run(&starling, "put carts alice apples");
    for name in ["s3:backups", "s3//backups/shop", "s3/backups", "me@nas:backups"] {
        assert_eq!([exit_code("create", name), exit_code("list", name)], [Some(2); 2], "{name}");
    }
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    fs::create_dir_all(directory.path().join("s3/backups")).unwrap();
    assert_eq!(exit_code("create", "s3/backups"), Some(0));

    // A backup in such a directory stays readable, but a scheduled job with the mistake has to fail.
    assert_eq!(exit_code("create", "./s3:backups"), Some(0));
    assert_eq!([exit_code("verify", "s3:backups"), exit_code("create", "s3:backups")], [Some(0), Some(2)]);
}
