//! The data directory: its files, its owner, and the lock that keeps a second node out.
//!
//! ```text
//! DIR/STARLING   the identity of the directory; it is written last, so a directory that has it is complete
//! DIR/lock       locked while a node runs
//! DIR/db/        the store (RocksDB)
//! DIR/db.old/    the store before the last reset; it may be deleted
//! ```
//!
//! The node also keeps `security.json` and `audit.log` there, and a mount point has `lost+found`. A directory with only
//! these entries counts as empty, and a reset leaves them alone.
//!
//! # A new directory
//!
//! 1. Build the store as `db.new`.
//! 2. Write the identity as `STARLING.new`.
//! 3. Rename `db.new` to `db`.
//! 4. Rename `STARLING.new` to `STARLING`.
//!
//! Each step is synced before the next. After a crash, the next start begins again if there is no `db` yet, and
//! otherwise does step 4. A `db` without any identity is refused, because it may hold data and must not be mistaken for
//! an empty directory.
//!
//! # A reset
//!
//! A directory that must not serve any more, for example an old copy (R3), is reset: it gets a new identity and a new
//! store.
//!
//! 1. The node deletes `db.old`, writes `STARLING.new` beside `STARLING`, and stops ([`DataDirectory::request_reset`]).
//! 2. The next start builds `db.new`. If `STARLING.new` asks for it, the objects in `db` are copied.
//! 3. It renames `db` to `db.old`, `db.new` to `db`, and `STARLING.new` to `STARLING`.
//! 4. If the node had handed off all its data, the next start also deletes `db.old`.
//!
//! If a start finds both `STARLING.new` and `db.old`, then `db.new` was complete, and only steps 3 and 4 remain.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::NodeName;

mod access;
mod identity;

use self::identity::{FORMAT, IdentityFile};
pub use self::identity::{Identity, Inheritance};

const IDENTITY: &str = "STARLING";
const IDENTITY_NEW: &str = "STARLING.new";
/// An identity file that is still being written.
const IDENTITY_DRAFT: &str = "STARLING.draft";
const LOCK: &str = "lock";
const STORE: &str = "db";
const STORE_NEW: &str = "db.new";
const STORE_OLD: &str = "db.old";
/// The file system's own directory in a mount point. It belongs to root.
const LOST_AND_FOUND: &str = "lost+found";
/// Files that the node writes beside the store. Rotated copies have a suffix.
const BESIDE_STORE: [&str; 3] = ["security.json", "region-keys.json", "audit.log"];

#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error("data directory {path} is in use by another starling-node; stop that one, or choose another --data-dir")]
    InUse { path: PathBuf },
    #[error(
        "{path} holds other files and no Starling data; choose an empty or a new directory (the first such file: {file})"
    )]
    Foreign { path: PathBuf, file: String },
    #[error(
        "data directory {path} has format {found}, but this version of starling-node knows only formats up to {FORMAT}; start \
         the newer version that has used the directory"
    )]
    NewerFormat { path: PathBuf, found: u32 },
    #[error("data directory {path} belongs to node `{owner}`, not to `{asked}`; check --name and --data-dir")]
    OtherNode { path: PathBuf, owner: NodeName, asked: NodeName },
    #[error(
        "{path}, the identity of this data directory, is damaged ({reason}); restore the file, or start the node on an empty \
         data directory, and it gets its data back from the other nodes"
    )]
    BadIdentity { path: PathBuf, reason: String },
    #[error(
        "data directory {path} has lost its identity, the file {IDENTITY}; restore the file, or start the node on an empty data \
         directory, and it gets its data back from the other nodes"
    )]
    NoIdentity { path: PathBuf },
    #[error(
        "{file} belongs to {owner}, and this node, which runs as user {user}, may not use it; if {path} has this node's data, \
         give it all to that user: `sudo chown -R {user}:{group} '{path}'`; in Kubernetes, set `fsGroup` in the pod's \
         `securityContext`, with the default `fsGroupChangePolicy`"
    )]
    NotOurs { path: PathBuf, file: PathBuf, owner: String, user: u32, group: u32 },
    #[error("cannot use data directory {path}")]
    Io { path: PathBuf, source: io::Error },
}

/// A store that has to be built.
pub struct NewStore<'a> {
    pub path: PathBuf,
    pub identity: &'a Identity,
    /// The old store from which the new store takes its objects.
    pub salvage_from: Option<PathBuf>,
}

/// An open data directory. The directory stays locked until this value is dropped.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    identity: Identity,
    allows_new_name: AtomicBool,
    _lock: File,
}

impl DataDirectory {
    /// Opens the directory of the node `name`. `build` is called if a store has to be built, and `new_ids` are the ids
    /// of a new directory.
    ///
    /// # Errors
    /// [`DirectoryError`]; a refused directory is unchanged.
    pub fn open<E: From<DirectoryError>>(
        path: &Path,
        name: &NodeName,
        new_ids: (NodeId, DirectoryId),
        build: impl Fn(NewStore) -> Result<(), E>,
    ) -> Result<DataDirectory, E> {
        let failed = |source| DirectoryError::Io { path: path.to_owned(), source };
        create_durably(path).map_err(failed)?;
        check_contents(path).map_err(|refusal| access::explain(path, refusal))?;
        access::check(path)?;
        let lock = lock(path)?;
        let identity_path = path.join(IDENTITY);
        if identity_path.exists() && path.join(IDENTITY_NEW).exists() {
            check_name(path, &IdentityFile::read(&identity_path)?, name)?;
            rename_successor(path, name)?;
            reset_store(path, build)?;
        } else if !identity_path.exists() && !path.join(STORE).exists() {
            let identity = Identity { name: name.clone(), node: new_ids.0, directory: new_ids.1 };
            create_store(path, &identity, build)?;
        }
        if path.join(IDENTITY_NEW).exists() {
            rename(path, IDENTITY_NEW, IDENTITY).map_err(failed)?;
        }
        let file = IdentityFile::read(&identity_path)?;
        check_name(path, &file, name)?;
        let identity = Identity { name: name.clone(), ..file.identity.clone() };
        let is_handed_off = file.inherits == Inheritance::HandedOff;
        if is_handed_off {
            remove_store(path, STORE_OLD).map_err(failed)?;
        }
        if identity != file.identity || is_handed_off {
            write_identity(path, &identity, Inheritance::Nothing, IDENTITY).map_err(failed)?;
        }
        let old = path.join(STORE_OLD);
        if old.exists() {
            tracing::info!(path = %old.display(), "the store from before the last reset is still there; it may be deleted");
        }
        access::tighten(path);
        let allows_new_name = AtomicBool::new(file.renamed_to.is_some_and(|renamed_to| renamed_to != *name));
        Ok(DataDirectory { path: path.to_owned(), identity, allows_new_name, _lock: lock })
    }

    /// Whether the node `name` could open this directory again, with its data. Takes no lock, and changes nothing.
    ///
    /// # Errors
    /// What [`DataDirectory::open`] would refuse, and [`DirectoryError::Io`] if the identity or the store is gone.
    pub fn check(path: &Path, name: &NodeName) -> Result<(), DirectoryError> {
        check_contents(path).map_err(|refusal| access::explain(path, refusal))?;
        access::check(path)?;
        check_name(path, &IdentityFile::read(&path.join(IDENTITY))?, name)?;
        let store = path.join(STORE);
        fs::read_dir(&store).map(drop).map_err(|source| DirectoryError::Io { path: store, source })
    }

    /// Lets the next start use either `name` or the current name. After a start with the new name, only the new name is
    /// allowed. Passing the current name withdraws a name that was allowed before.
    ///
    /// # Errors
    /// [`DirectoryError::Io`].
    pub fn allow_name(&self, name: &NodeName) -> Result<(), DirectoryError> {
        let failed = |source| DirectoryError::Io { path: self.path.clone(), source };
        let renamed_to = Some(name.clone()).filter(|name| *name != self.identity.name);
        let file = IdentityFile { renamed_to, ..IdentityFile::of(&self.identity, Inheritance::Nothing) };
        write_file(&self.path, &file, IDENTITY).map_err(failed)?;
        self.allows_new_name.store(file.renamed_to.is_some(), Ordering::Relaxed);
        Ok(())
    }

    /// Whether the next start may use a different name.
    pub fn allows_new_name(&self) -> bool {
        self.allows_new_name.load(Ordering::Relaxed)
    }

    /// Requests a reset of the directory. The next start then gives the directory this identity and a new store.
    ///
    /// # Errors
    /// [`DirectoryError::Io`]; the next start may reset the directory despite the error.
    pub fn request_reset(path: &Path, identity: &Identity, inherits: Inheritance) -> Result<(), DirectoryError> {
        let failed = |source| DirectoryError::Io { path: path.to_owned(), source };
        remove_store(path, STORE_OLD).map_err(failed)?;
        write_identity(path, identity, inherits, IDENTITY_NEW).map_err(failed)
    }

    /// Updates the node id in the identity file, after the store has taken over the place of a member.
    ///
    /// # Errors
    /// [`DirectoryError::Io`].
    pub fn set_node(&mut self, node: NodeId) -> Result<(), DirectoryError> {
        if self.identity.node == node {
            return Ok(());
        }
        let failed = |source| DirectoryError::Io { path: self.path.clone(), source };
        let identity = Identity { node, ..self.identity.clone() };
        write_identity(&self.path, &identity, Inheritance::Nothing, IDENTITY).map_err(failed)?;
        self.identity = identity;
        *self.allows_new_name.get_mut() = false;
        Ok(())
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn store(&self) -> PathBuf {
        self.path.join(STORE)
    }
}

/// Whether the store from before the last reset is still there.
pub fn has_earlier_store(path: &Path) -> bool {
    path.join(STORE_OLD).exists()
}

/// Steps 1 to 3 for a new directory.
fn create_store<E: From<DirectoryError>>(
    path: &Path,
    identity: &Identity,
    build: impl Fn(NewStore) -> Result<(), E>,
) -> Result<(), E> {
    let failed = |source| DirectoryError::Io { path: path.to_owned(), source };
    remove_store(path, STORE_NEW).map_err(failed)?;
    build(NewStore { path: path.join(STORE_NEW), identity, salvage_from: None })?;
    write_identity(path, identity, Inheritance::Nothing, IDENTITY_NEW).map_err(failed)?;
    Ok(rename(path, STORE_NEW, STORE).map_err(failed)?)
}

/// Updates the name in `STARLING.new`, because the node may have been renamed since it asked for the reset.
fn rename_successor(path: &Path, name: &NodeName) -> Result<(), DirectoryError> {
    let mut file = IdentityFile::read(&path.join(IDENTITY_NEW))?;
    if file.identity.name != *name {
        file.identity.name = name.clone();
        let failed = |source| DirectoryError::Io { path: path.to_owned(), source };
        write_file(path, &file, IDENTITY_NEW).map_err(failed)?;
    }
    Ok(())
}

/// Builds the new store of a reset, and puts it in the place of the old one.
fn reset_store<E: From<DirectoryError>>(path: &Path, build: impl Fn(NewStore) -> Result<(), E>) -> Result<(), E> {
    let failed = |source| DirectoryError::Io { path: path.to_owned(), source };
    let IdentityFile { identity, inherits, .. } = IdentityFile::read(&path.join(IDENTITY_NEW))?;
    if !path.join(STORE_OLD).exists() {
        remove_store(path, STORE_NEW).map_err(failed)?;
        let salvage_from = (inherits == Inheritance::Objects).then(|| path.join(STORE));
        build(NewStore { path: path.join(STORE_NEW), identity: &identity, salvage_from })?;
        sync_directory(path).map_err(failed)?;
        rename(path, STORE, STORE_OLD).map_err(failed)?;
    }
    if path.join(STORE_NEW).exists() {
        rename(path, STORE_NEW, STORE).map_err(failed)?;
    }
    Ok(())
}

/// Creates a directory that only its owner can access, creates missing parents, and syncs each new directory entry.
fn create_durably(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|at| !at.as_os_str().is_empty() && !at.exists()).collect();
    if let (Some(parent), false) = (path.parent(), missing.is_empty()) {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    for created in missing {
        let parent = created.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        sync_directory(parent)?;
    }
    Ok(())
}

/// Refuses a directory with other data before a file is created in it.
fn check_contents(path: &Path) -> Result<(), DirectoryError> {
    let failed = |source| DirectoryError::Io { path: path.to_owned(), source };
    if path.join(IDENTITY).exists() {
        return Ok(());
    }
    let is_unfinished = path.join(IDENTITY_NEW).exists();
    if !is_unfinished && path.join(LOCK).exists() && path.join(STORE).exists() {
        return Err(DirectoryError::NoIdentity { path: path.to_owned() });
    }
    for entry in fs::read_dir(path).map_err(failed)? {
        let file = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        let is_ours = matches!(file.as_str(), LOCK | STORE_NEW | IDENTITY_NEW | IDENTITY_DRAFT)
            || (file == STORE && is_unfinished);
        if !is_ours && !is_beside_store(&file) && file != LOST_AND_FOUND {
            return Err(DirectoryError::Foreign { path: path.to_owned(), file });
        }
    }
    Ok(())
}

/// The temporary file from which a secret file is written is named `.`, 16 hexadecimal digits, and `.tmp`.
fn is_beside_store(file: &str) -> bool {
    let digits = file.strip_prefix('.').and_then(|name| name.strip_suffix(".tmp"));
    let is_draft = digits.is_some_and(|digits| digits.len() == 16 && digits.bytes().all(|c| c.is_ascii_hexdigit()));
    is_draft || BESIDE_STORE.iter().any(|name| file.starts_with(name))
}

fn check_name(path: &Path, file: &IdentityFile, asked: &NodeName) -> Result<(), DirectoryError> {
    if file.identity.name == *asked || file.renamed_to.as_ref() == Some(asked) {
        return Ok(());
    }
    let (owner, asked) = (file.identity.name.clone(), asked.clone());
    Err(DirectoryError::OtherNode { path: path.to_owned(), owner, asked })
}

fn lock(path: &Path) -> Result<File, DirectoryError> {
    let failed = |source| DirectoryError::Io { path: path.to_owned(), source };
    let file = File::options().create(true).append(true).open(path.join(LOCK)).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(DirectoryError::InUse { path: path.to_owned() }),
        Err(TryLockError::Error(source)) => Err(failed(source)),
    }
}

/// Writes an identity to the file `name` in the directory. After a crash the file is either complete or missing.
fn write_identity(path: &Path, identity: &Identity, inherits: Inheritance, name: &str) -> io::Result<()> {
    write_file(path, &IdentityFile::of(identity, inherits), name)
}

fn write_file(path: &Path, file: &IdentityFile, name: &str) -> io::Result<()> {
    file.write(&path.join(IDENTITY_DRAFT))?;
    rename(path, IDENTITY_DRAFT, name)
}

fn remove_store(path: &Path, store: &str) -> io::Result<()> {
    let store = path.join(store);
    if store.exists() {
        fs::remove_dir_all(store)?;
        sync_directory(path)?;
    }
    Ok(())
}

/// The new name is durable when this returns.
fn rename(path: &Path, from: &str, to: &str) -> io::Result<()> {
    fs::rename(path.join(from), path.join(to))?;
    sync_directory(path)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> NodeName {
        text.parse().unwrap()
    }

    fn open(path: &Path, node: &str) -> Result<DataDirectory, DirectoryError> {
        DataDirectory::open(
            path,
            &name(node),
            (NodeId(1), DirectoryId(2)),
            |NewStore { path, salvage_from, .. }| {
                let failed = |source| DirectoryError::Io { path: path.clone(), source };
                fs::create_dir(&path).map_err(failed)?;
                let salvage = |old: PathBuf| fs::copy(old.join("data"), path.join("salvaged")).map(drop);
                salvage_from.map_or(Ok(()), salvage).map_err(failed)
            },
        )
    }

    #[test]
    fn a_directory_keeps_its_identity() {
        let dir = tempfile::tempdir().unwrap();
        let first = open(dir.path(), "n1").unwrap().identity().clone();
        let again: Result<_, DirectoryError> =
            DataDirectory::open(dir.path(), &name("n1"), (NodeId(8), DirectoryId(9)), |_| panic!("built twice"));
        assert_eq!(*again.unwrap().identity(), first);
    }

    #[test]
    fn a_directory_belongs_to_its_owner_only() {
        use std::os::unix::fs::MetadataExt as _;
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("nodes/n1");
        open(&path, "n1").unwrap();
        for file in ["", IDENTITY, LOCK, STORE] {
            assert_eq!(fs::metadata(path.join(file)).unwrap().mode() & 0o077, 0, "{file}");
        }
    }

    #[test]
    fn a_directory_in_use_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let _locked = open(dir.path(), "n1").unwrap();
        assert!(matches!(open(dir.path(), "n1"), Err(DirectoryError::InUse { .. })));
    }

    #[test]
    fn directories_with_other_data_newer_formats_or_other_owners_are_refused() {
        let foreign = tempfile::tempdir().unwrap();
        fs::write(foreign.path().join("thesis.tex"), "").unwrap();
        assert!(matches!(open(foreign.path(), "n1"), Err(DirectoryError::Foreign { .. })));
        assert_eq!(fs::read_dir(foreign.path()).unwrap().count(), 1, "nothing was added");

        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), "n1").unwrap();
        assert!(matches!(open(dir.path(), "n2"), Err(DirectoryError::OtherNode { .. })));

        fs::write(dir.path().join(IDENTITY), "format = 3\nshape = \"unheard of\"\n").unwrap();
        assert!(matches!(open(dir.path(), "n1"), Err(DirectoryError::NewerFormat { found: 3, .. })));
    }

    #[test]
    fn a_fresh_mount_point_counts_as_empty() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(LOST_AND_FOUND)).unwrap();
        open(dir.path(), "n1").unwrap();
        assert!(dir.path().join(LOST_AND_FOUND).exists());
    }

    #[test]
    fn users_and_audit_logs_are_not_foreign_and_survive_a_reset() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["security.json", ".0123456789abcdef.tmp", "audit.log", "audit.log.1"];
        for file in files {
            fs::write(dir.path().join(file), file).unwrap();
        }
        let successor = Identity { directory: NEW_ID, ..open(dir.path(), "n1").unwrap().identity().clone() };
        fs::write(dir.path().join(STORE).join("data"), "").unwrap();
        DataDirectory::request_reset(dir.path(), &successor, Inheritance::Nothing).unwrap();
        assert_is_reset(dir.path());
        for file in files {
            assert_eq!(fs::read_to_string(dir.path().join(file)).unwrap(), file);
        }
    }

    #[test]
    fn a_renamed_node_opens_its_directory_under_the_new_name_and_then_no_longer_under_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), "n1").unwrap().allow_name(&name("db-1")).unwrap();
        assert_eq!(open(dir.path(), "n1").unwrap().identity().name, name("n1"), "it may wait for its restart");
        assert!(matches!(open(dir.path(), "n2"), Err(DirectoryError::OtherNode { .. })));
        assert_eq!(open(dir.path(), "db-1").unwrap().identity().name, name("db-1"));
        assert!(matches!(open(dir.path(), "n1"), Err(DirectoryError::OtherNode { .. })));
    }

    #[test]
    fn a_directory_refuses_the_name_of_a_rename_that_was_undone() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), "n1").unwrap().allow_name(&name("db-1")).unwrap();
        let directory = open(dir.path(), "n1").unwrap();
        assert!(directory.allows_new_name());
        directory.allow_name(&name("n1")).unwrap();
        assert!(!directory.allows_new_name());
        drop(directory);
        assert!(matches!(open(dir.path(), "db-1"), Err(DirectoryError::OtherNode { .. })));
    }

    #[test]
    fn a_node_can_be_renamed_and_reset_by_the_same_start() {
        let dir = tempfile::tempdir().unwrap();
        let directory = open(dir.path(), "n1").unwrap();
        directory.allow_name(&name("db-1")).unwrap();
        let successor = Identity { directory: DirectoryId(7), ..directory.identity().clone() };
        drop(directory);
        DataDirectory::request_reset(dir.path(), &successor, Inheritance::Nothing).unwrap();
        assert_eq!(*open(dir.path(), "db-1").unwrap().identity(), Identity { name: name("db-1"), ..successor });
    }

    #[test]
    fn the_identity_file_is_frozen() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), "n1").unwrap();
        let text = fs::read_to_string(dir.path().join(IDENTITY)).unwrap();
        let fields = "format = 2\nname = \"n1\"\nnode = \"0000000000000001\"\ndirectory = \"0000000000000002\"\n";
        assert_eq!(text.split_once('\n').unwrap().1, fields);
    }

    #[test]
    fn a_store_without_its_identity_is_never_taken_for_an_empty_directory() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), "n1").unwrap();
        fs::remove_file(dir.path().join(IDENTITY)).unwrap();
        assert!(matches!(open(dir.path(), "n1"), Err(DirectoryError::NoIdentity { .. })));
        fs::write(dir.path().join(IDENTITY), b"\xff\0").unwrap();
        assert!(matches!(open(dir.path(), "n1"), Err(DirectoryError::BadIdentity { .. })));
    }

    #[test]
    fn an_interrupted_first_start_is_finished_by_the_next() {
        let half_built = tempfile::tempdir().unwrap();
        fs::create_dir(half_built.path().join(STORE_NEW)).unwrap();
        assert!(open(half_built.path(), "n1").is_ok());

        let half_named = tempfile::tempdir().unwrap();
        open(half_named.path(), "n1").unwrap();
        fs::rename(half_named.path().join(IDENTITY), half_named.path().join(IDENTITY_NEW)).unwrap();
        assert!(open(half_named.path(), "n1").is_ok());
    }

    const NEW_ID: DirectoryId = DirectoryId(7);

    /// A directory with data that the next start resets.
    fn before_a_reset() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), "n1").unwrap());
        fs::write(dir.path().join(STORE).join("data"), "").unwrap();
        let identity = Identity { name: name("n1"), node: NodeId(1), directory: NEW_ID };
        DataDirectory::request_reset(dir.path(), &identity, Inheritance::Nothing).unwrap();
        dir
    }

    fn assert_is_reset(path: &Path) {
        for _ in 0..2 {
            assert_eq!(open(path, "n1").unwrap().identity().directory, NEW_ID);
            assert!(!path.join(STORE).join("data").exists() && path.join(STORE_OLD).join("data").exists());
            assert!(!path.join(STORE_NEW).exists() && !path.join(IDENTITY_NEW).exists());
        }
    }

    #[test]
    fn a_reset_keeps_the_last_earlier_store() {
        let dir = before_a_reset();
        assert_is_reset(dir.path());
        let again = Identity { name: name("n1"), node: NodeId(1), directory: DirectoryId(8) };
        DataDirectory::request_reset(dir.path(), &again, Inheritance::Nothing).unwrap();
        assert_eq!(open(dir.path(), "n1").unwrap().identity().directory, DirectoryId(8));
        assert!(!dir.path().join(STORE_OLD).join("data").exists(), "the first store is gone");
    }

    #[test]
    fn a_reset_can_salvage_the_earlier_store() {
        let dir = before_a_reset();
        let identity = Identity { name: name("n1"), node: NodeId(1), directory: NEW_ID };
        DataDirectory::request_reset(dir.path(), &identity, Inheritance::Objects).unwrap();
        let request = fs::read_to_string(dir.path().join(IDENTITY_NEW)).unwrap();
        assert!(request.ends_with("inherits = \"objects\"\n"), "a format on disk: {request}");
        assert_is_reset(dir.path());
        assert!(dir.path().join(STORE).join("salvaged").exists());
    }

    #[test]
    fn a_reset_deletes_a_store_that_was_handed_off() {
        let dir = before_a_reset();
        let identity = Identity { name: name("n1"), node: NodeId(5), directory: NEW_ID };
        DataDirectory::request_reset(dir.path(), &identity, Inheritance::HandedOff).unwrap();
        let read = |file| fs::read_to_string(dir.path().join(file)).unwrap();
        assert!(read(IDENTITY_NEW).ends_with("inherits = \"handed_off\"\n"), "a format on disk");
        assert_eq!(*open(dir.path(), "n1").unwrap().identity(), identity);
        assert!(!has_earlier_store(dir.path()) && !dir.path().join(STORE).join("data").exists());
        assert!(!read(IDENTITY).contains("inherits"), "earlier releases can read the identity");
    }

    #[test]
    fn an_interrupted_reset_is_finished_by_the_next_start() {
        let half_built = before_a_reset();
        fs::create_dir(half_built.path().join(STORE_NEW)).unwrap();
        assert_is_reset(half_built.path());

        let old_store_renamed = before_a_reset();
        fs::create_dir(old_store_renamed.path().join(STORE_NEW)).unwrap();
        fs::rename(old_store_renamed.path().join(STORE), old_store_renamed.path().join(STORE_OLD)).unwrap();
        assert_is_reset(old_store_renamed.path());

        let new_store_renamed = before_a_reset();
        fs::rename(new_store_renamed.path().join(STORE), new_store_renamed.path().join(STORE_OLD)).unwrap();
        fs::create_dir(new_store_renamed.path().join(STORE)).unwrap();
        assert_is_reset(new_store_renamed.path());
    }

    #[test]
    fn the_node_of_a_directory_can_be_corrected() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path(), "n1").unwrap().set_node(NodeId(5)).unwrap();
        let identity = open(dir.path(), "n1").unwrap().identity().clone();
        assert_eq!((identity.node, identity.directory), (NodeId(5), DirectoryId(2)));
    }
}
