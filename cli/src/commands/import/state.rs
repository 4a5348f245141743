//! The checkpoint file of an import, from which the same command can resume.
//!
//! There is a small TOML file for each cluster, bucket and input. It is in `$XDG_CACHE_HOME/starling/import`, else
//! below `~/.cache`, else beside the input. If that directory cannot be written, as in a container with a read-only
//! root, the file goes into a private directory in `$TMPDIR` or `/dev/shm`.
//!
//! The file has the fingerprint of the input and the options. With another input or other options, the number of
//! finished records means nothing, so the import is refused. The file also has all failures so far, so that the last
//! run can report them. It is removed when the import is complete.

use std::env;
use std::fs::{self, DirBuilder, File, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use serde::{Deserialize, Serialize};
use starling_import::Fingerprint;
use xxhash_rust::xxh3::Xxh3;

use crate::args::xdg_dir;
use crate::commands::import::checkpoint::Checkpoint;
use crate::output::Failure;
use crate::report::import::RecordFailure;

/// The only format that this program reads and writes.
const FORMAT: u32 = 4;

/// Record numbers refer to the same records only if these options are the same.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    pub cluster: String,
    pub bucket: String,
    pub format: String,
    pub key: String,
    pub replace: bool,
    /// The options that say how to read the file, as on a command line.
    pub reading: String,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    format: u32,
    /// All records up to this one are finished, or in `failures`.
    done: u64,
    /// The input changed during the import, so `done` means nothing.
    #[serde(default)]
    outdated: bool,
    input: Fingerprint,
    options: Options,
    /// This list is bounded, because an import ends after `MOST_FAILED` failures.
    failures: Vec<RecordFailure>,
}

/// Every format has this field.
#[derive(Deserialize)]
struct AnyFormat {
    format: u32,
}

pub struct StateFile {
    path: PathBuf,
    input: Fingerprint,
    options: Options,
    /// The kernel releases the lock when the process ends.
    _lock: File,
}

impl StateFile {
    /// # Errors
    /// The input or the options differ from those in the file, or another import still runs.
    pub fn open(input: Fingerprint, options: Options, restart: bool) -> Result<(StateFile, Checkpoint), Failure> {
        let cache = xdg_dir("XDG_CACHE_HOME", ".cache").map(|cache| cache.join("starling/import"));
        let usual = cache.clone().unwrap_or_else(|| input.path.with_file_name("."));
        let substitute = || [env::temp_dir(), "/dev/shm".into()].iter().find_map(|shared| private_dir_in(shared));
        let folder = if is_writable(&usual) { cache } else { substitute().or(cache) };
        StateFile::open_in(folder, input, options, restart)
    }

    fn open_in(
        cache: Option<PathBuf>,
        input: Fingerprint,
        options: Options,
        restart: bool,
    ) -> Result<(StateFile, Checkpoint), Failure> {
        let path = path_for(cache, &input.path, &options);
        let lock = take_lock(&lock_for(&path))?;
        let checkpoint = if restart { Checkpoint::default() } else { load(&path, &input, &options)? };
        Ok((StateFile { path, input, options, _lock: lock }, checkpoint))
    }

    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Replaces the file atomically: after a crash it has the old or the new state.
    pub fn save(&self, checkpoint: &Checkpoint, outdated: bool) -> Result<(), Failure> {
        let saved = Saved {
            format: FORMAT,
            done: checkpoint.done,
            outdated,
            input: self.input.clone(),
            options: self.options.clone(),
            // Failures after `done` are not saved, because the next run reads those records again.
            failures: checkpoint.failures.range(..=checkpoint.done).map(|(_, failure)| failure.clone()).collect(),
        };
        let text = toml::to_string(&saved).expect("strings, numbers and tables can be written as TOML");
        starling_security::replace_file(&self.path, text.as_bytes())
            .map_err(|error| Failure::io(format_args!("write {}", self.path.display()), &error))
    }

    /// The lock file is removed last, while the lock is held, so that no other import starts in between.
    pub fn remove(&self) -> Result<(), Failure> {
        for path in [&self.path, &lock_for(&self.path)] {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(Failure::io(format_args!("remove {}", path.display()), &error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn is_writable(folder: &Path) -> bool {
    fs::create_dir_all(folder).is_ok() && rustix::fs::access(folder, Access::WRITE_OK).is_ok()
}

/// Creates this user's private directory in a shared directory. None if another user has taken its name.
fn private_dir_in(shared: &Path) -> Option<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let folder = shared.join(format!("starling-import-{user}"));
    DirBuilder::new().recursive(true).mode(0o700).create(&folder).ok()?;
    let found = fs::symlink_metadata(&folder).ok()?;
    (found.is_dir() && found.uid() == user && found.mode() & 0o077 == 0 && is_writable(&folder)).then_some(folder)
}

fn path_for(cache: Option<PathBuf>, input: &Path, options: &Options) -> PathBuf {
    let mut hash = Xxh3::new();
    for part in [options.cluster.as_bytes(), options.bucket.as_bytes(), input.as_os_str().as_encoded_bytes()] {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    let name = format!("{:032x}.toml", hash.digest128());
    match cache {
        Some(folder) => folder.join(name),
        None => input.with_file_name(format!(".starling-import-{name}")),
    }
}

fn lock_for(path: &Path) -> PathBuf {
    path.with_extension("lock")
}

fn take_lock(path: &Path) -> Result<File, Failure> {
    let failed = |error: io::Error| {
        Failure::io(format_args!("write {}", path.display()), &error)
            .hint("set XDG_CACHE_HOME to a writable directory for the checkpoint")
    };
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(failed)?;
    }
    loop {
        let file = File::options().create(true).append(true).open(path).map_err(failed)?;
        match file.try_lock() {
            // The import that had the lock has removed the file, so this lock protects nothing.
            Ok(()) if !is_at(&file, path).map_err(failed)? => {}
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => {
                return Err(Failure::failed("another command is importing this file into this bucket")
                    .hint("wait until it ends"));
            }
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
    }
}

/// Whether the path still refers to this file.
fn is_at(file: &File, path: &Path) -> io::Result<bool> {
    let same = |found: Metadata, held: Metadata| (found.dev(), found.ino()) == (held.dev(), held.ino());
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => Ok(same(found?, file.metadata()?)),
    }
}

fn load(path: &Path, input: &Fingerprint, options: &Options) -> Result<Checkpoint, Failure> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Checkpoint::default()),
        read => read.map_err(|error| Failure::io(format_args!("read {}", path.display()), &error))?,
    };
    let restart = "use --restart to start again";
    let malformed = |_| Failure::failed(format!("{} is damaged", path.display())).hint(restart);
    let AnyFormat { format } = toml::from_str(&text).map_err(malformed)?;
    if format != FORMAT {
        return Err(
            Failure::failed(format!("{} was written by another version of starling", path.display())).hint(restart)
        );
    }
    let saved: Saved = toml::from_str(&text).map_err(malformed)?;
    let progress = format!("an earlier import reached record {}", saved.done);
    if saved.outdated {
        return Err(Failure::failed(format!("{} was changed during an earlier import", input.path.display()))
            .hint("use --restart to import it from the start"));
    }
    if !saved.input.has_content_of(input) {
        let hint = "restore the same file, or use --restart to import the changed one from the start";
        let hint = match options.format.as_str() {
            "export" => hint.to_owned(),
            _ => format!("{hint}, with --replace if changed records are to overwrite those that are stored already"),
        };
        return Err(Failure::failed(format!("{} has changed since {progress}", input.path.display())).hint(hint));
    }
    if saved.options != *options {
        let Options { format, key, replace, reading, .. } = saved.options;
        let replace = if replace { " --replace" } else { "" };
        return Err(Failure::failed(format!("{progress}, with --format {format} --key {key}{replace}{reading}"))
            .hint("use the same options to continue, or --restart to start again"));
    }
    Ok(Checkpoint::new(saved.done, saved.failures))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use starling_admin::blob::Blob;
    use starling_import::{ImportFile, ReadOptions};

    use super::*;
    use crate::commands::import::checkpoint::tests::failure;

    fn options() -> Options {
        let text = str::to_owned;
        Options {
            cluster: text("c"),
            bucket: text("b"),
            format: text("jsonl"),
            key: text("id"),
            replace: false,
            reading: text(""),
        }
    }

    struct Fixture {
        dir: tempfile::TempDir,
        input: PathBuf,
    }

    impl Fixture {
        fn new() -> Fixture {
            let dir = tempfile::tempdir().unwrap();
            let input = dir.path().join("records.jsonl");
            fs::write(&input, "{}\n").unwrap();
            Fixture { dir, input }
        }

        fn open(&self, options: Options, restart: bool) -> Result<(StateFile, Checkpoint), Failure> {
            let input = ImportFile::open(&self.input, ReadOptions::default())?.fingerprint().clone();
            StateFile::open_in(Some(self.dir.path().join("cache")), input, options, restart)
        }

        /// A run that was interrupted with this checkpoint.
        fn leave(&self, checkpoint: &Checkpoint) -> PathBuf {
            let (state, _) = self.open(options(), false).unwrap();
            state.save(checkpoint, false).unwrap();
            state.path.clone()
        }
    }

    #[test]
    fn the_next_run_continues_with_the_failures_of_the_last() {
        let fixture = Fixture::new();
        let mut checkpoint = Checkpoint::default();
        let named = RecordFailure { key: Some(Blob(vec![b'\n', 0xff].into())), ..failure(2, true) };
        for (number, failure) in [(1, None), (2, Some(named.clone())), (3, None), (5, Some(failure(5, true)))] {
            checkpoint.finish(number, failure);
        }
        fixture.leave(&checkpoint);
        let (state, found) = fixture.open(options(), false).unwrap();
        assert_eq!(found, Checkpoint::new(3, [named]), "record 5 follows a gap, so it is read again");
        state.remove().unwrap();
        drop(state);
        assert_eq!(fixture.open(options(), false).unwrap().1, Checkpoint::default());
    }

    #[test]
    fn a_changed_file_or_other_options_need_a_restart() {
        let fixture = Fixture::new();
        fixture.leave(&Checkpoint::new(1, []));
        let other = Options { key: "name".to_owned(), ..options() };
        let refused = fixture.open(other, false).err().unwrap();
        assert_eq!(refused.message, "an earlier import reached record 1, with --format jsonl --key id");
        fs::write(&fixture.input, "{}\n{}\n").unwrap();
        let refused = fixture.open(options(), false).err().unwrap();
        assert!(
            refused.message.ends_with("has changed since an earlier import reached record 1"),
            "{}",
            refused.message
        );
        assert_eq!(fixture.open(options(), true).unwrap().1, Checkpoint::default());
    }

    #[test]
    fn a_file_that_was_corrected_in_its_middle_needs_a_restart() {
        let fixture = Fixture::new();
        let records = |name: &str| {
            let others = "{\"id\":1}\n".repeat(1 << 18);
            format!("{others}{{\"id\":2,\"name\":\"{name}\"}}\n{others}")
        };
        fs::write(&fixture.input, records("Smiht")).unwrap();
        // For example, a finished import with a record that was too large.
        fixture.leave(&Checkpoint::new(3, [failure(3, true)]));
        fs::write(&fixture.input, records("Smith")).unwrap();
        let refused = fixture.open(options(), false).err().unwrap();
        assert!(refused.message.contains("has changed since an earlier import"), "{}", refused.message);
    }

    #[test]
    fn a_restored_file_is_continued_unless_it_changed_during_the_import() {
        let fixture = Fixture::new();
        fixture.leave(&Checkpoint::new(1, []));
        File::options().write(true).open(&fixture.input).unwrap().set_modified(UNIX_EPOCH).unwrap();
        let (state, checkpoint) = fixture.open(options(), false).unwrap();
        assert_eq!(checkpoint, Checkpoint::new(1, []));
        state.save(&checkpoint, true).unwrap();
        drop(state);
        let refused = fixture.open(options(), false).err().unwrap();
        assert!(refused.message.ends_with("was changed during an earlier import"), "{}", refused.message);
        assert_eq!(fixture.open(options(), true).unwrap().1, Checkpoint::default());
    }

    #[test]
    fn a_file_is_imported_by_one_command_at_a_time() {
        let fixture = Fixture::new();
        let first = fixture.open(options(), false).unwrap();
        assert!(fixture.open(options(), false).err().unwrap().message.contains("another command is importing"));
        drop(first);
        assert!(fixture.open(options(), false).is_ok());
    }

    #[test]
    fn a_complete_import_removes_its_files_and_its_lock() {
        let fixture = Fixture::new();
        let path = fixture.leave(&Checkpoint::new(1, []));
        let (state, _) = fixture.open(options(), false).unwrap();
        let late = File::open(lock_for(&path)).unwrap();
        state.remove().unwrap();
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 0);
        drop(state);
        late.try_lock().unwrap();
        assert!(!is_at(&late, &lock_for(&path)).unwrap());
        let _next = fixture.open(options(), false).unwrap();
        assert!(!is_at(&late, &lock_for(&path)).unwrap(), "it is another file now");
    }

    #[test]
    fn a_directory_for_checkpoints_that_others_can_change_is_not_used() {
        use std::os::unix::fs::PermissionsExt as _;
        let shared = tempfile::tempdir().unwrap();
        let folder = private_dir_in(shared.path()).unwrap();
        assert_eq!(private_dir_in(shared.path()).as_ref(), Some(&folder));
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o777)).unwrap();
        assert_eq!(private_dir_in(shared.path()), None);
    }

    #[test]
    fn a_state_of_another_format_is_refused() {
        let fixture = Fixture::new();
        let path = fixture.leave(&Checkpoint::default());
        for other in ["format = 3\n", "format = 5\n"] {
            fs::write(&path, other).unwrap();
            let refused = fixture.open(options(), false).err().unwrap();
            assert!(refused.message.ends_with("was written by another version of starling"), "{}", refused.message);
        }
    }
}
