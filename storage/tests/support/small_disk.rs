//! A small private file system that a test can really fill.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The file system exists until this value is dropped.
pub struct SmallDisk {
    /// A process that keeps the file system's mount namespace alive, and ends with the test.
    holder: Child,
    path: PathBuf,
}

impl SmallDisk {
    /// Prints a message and returns `None` if mounts are not permitted. The test is then skipped.
    pub fn mount(bytes: u64) -> Option<SmallDisk> {
        SmallDisk::mount_with(&format!("size={bytes}"))
    }

    /// Like [`SmallDisk::mount`], with room for so few files that a test can use them up.
    pub fn mount_for_files(bytes: u64, files: u32) -> Option<SmallDisk> {
        SmallDisk::mount_with(&format!("size={bytes},nr_inodes={files}"))
    }

    fn mount_with(options: &str) -> Option<SmallDisk> {
        let script = format!("mount -t tmpfs -o {options} none /tmp && echo mounted && exec cat");
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-c", &script]);
        let holder = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let disk = holder.ok().and_then(|mut holder| {
            let mut said = String::new();
            BufReader::new(holder.stdout.take()?).read_line(&mut said).ok()?;
            let path = PathBuf::from(format!("/proc/{}/root/tmp", holder.id()));
            let disk = SmallDisk { holder, path };
            (said == "mounted\n").then_some(disk)
        });
        if disk.is_none() {
            eprintln!("skipped: this machine does not allow mounts in a user namespace");
        }
        disk
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Takes all space that is left.
    pub fn fill(&self) {
        let mut filler = File::options().create(true).append(true).open(self.filler()).unwrap();
        for size in [1 << 20, 4096, 1] {
            let piece = vec![0xa5; size];
            let error = std::iter::from_fn(|| Some(filler.write_all(&piece))).find_map(Result::err).unwrap();
            assert_eq!(error.kind(), ErrorKind::StorageFull);
        }
    }

    /// Frees the space that [`SmallDisk::fill`] took.
    pub fn free(&self) {
        fs::remove_file(self.filler()).unwrap();
    }

    /// Uses up all remaining inodes, and hardly any space. Returns the files that hold the inodes.
    pub fn take_inodes(&self) -> Vec<PathBuf> {
        let mut taken = Vec::new();
        loop {
            let file = self.path.join(format!("empty{}", taken.len()));
            match File::create(&file) {
                Ok(_) => taken.push(file),
                Err(error) => {
                    assert_eq!(error.kind(), ErrorKind::StorageFull);
                    return taken;
                }
            }
        }
    }

    fn filler(&self) -> PathBuf {
        self.path.join("filler")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(self.holder.kill().and_then(|()| self.holder.wait()));
    }
}
