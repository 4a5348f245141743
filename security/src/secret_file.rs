//! Files that hold secrets: only their owner may read them, unless a container platform has mounted them.

use std::fs::{File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;

use rustix::process::{Resource, Rlimit, geteuid, setrlimit};
use starling_core::secret::Secret;

use crate::SecurityError;
use crate::error::quoted;

/// Maximum size of a file with a secret, a key or certificates. The file is read into memory, so a larger file is
/// refused.
pub(crate) const MAX_FILE_BYTES: usize = 1 << 20;

/// Reads a password or a token: the one line of a file that is not blank.
///
/// # Errors
/// The file cannot be read, is open to other users, is not text, or has more than 1 MiB. It is also an error if the
/// file does not have exactly one non-blank line, or if that line ends with a space.
pub fn read_secret(path: &Path) -> Result<Secret, SecurityError> {
    let bytes = read_secret_bytes(path, MAX_FILE_BYTES)?;
    let text = decode(&bytes).ok_or_else(|| SecurityError::unusable(path, "is not text: save it as UTF-8"))?;
    let lines: Vec<&str> = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty()).collect();
    let problem = match lines[..] {
        [] => "is empty: write the secret into it",
        // On Windows, `echo secret > file` adds a trailing space. Refuse it, because it may or may not belong to the
        // secret.
        [line] if line.ends_with(char::is_whitespace) => "has a space at the end of its line: remove it",
        [line] => return Ok(Secret::new(line)),
        _ => "has several lines: keep only the one with the secret",
    };
    Err(SecurityError::unusable(path, problem))
}

/// Reads a file that other users must not be able to access. Group access is allowed if root owns the file and this
/// process does not run as root. On a read-only volume any mode is accepted.
///
/// # Errors
/// The file cannot be read, is open to other users, or has more than `limit` bytes.
pub fn read_secret_bytes(path: &Path, limit: usize) -> Result<Vec<u8>, SecurityError> {
    // The open file is checked, not the path, which may name another file a moment later.
    let file = File::open(path).map_err(unreadable(path))?;
    let metadata = file.metadata().map_err(unreadable(path))?;
    let holds_data = metadata.is_file() || metadata.file_type().is_fifo();
    if holds_data && is_loose(metadata.mode(), metadata.uid(), geteuid().as_raw()) && !is_on_read_only_volume(&file) {
        return Err(refusal_of_mode(path, &metadata));
    }
    read_at_most(file, path, limit)
}

/// Keeps the keys in this process's memory out of core dumps.
pub fn forbid_core_dumps() {
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }) {
        tracing::warn!(%error, "cannot set the size limit of core dumps to 0");
    }
    // Linux ignores that limit when it pipes dumps to a program.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable) {
        tracing::warn!(%error, "cannot turn core dumps off");
    }
}

/// Reads a file whose mode does not matter.
pub(crate) fn read_public(path: &Path) -> Result<Vec<u8>, SecurityError> {
    read_at_most(File::open(path).map_err(unreadable(path))?, path, MAX_FILE_BYTES)
}

/// The text of a file in UTF-8, or in UTF-16 as Windows PowerShell writes it, without its byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks() else { return None };
        char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok).collect()
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            String::from_utf8(rest.to_vec()).ok().filter(|text| !text.contains('\0'))
        }
    }
}

fn is_loose(mode: u32, owner: u32, reader: u32) -> bool {
    let forbidden = if owner == 0 && reader != 0 { 0o007 } else { 0o077 };
    mode & forbidden != 0
}

/// Kubernetes and Docker mount secrets read-only, with modes such as 0644 that nobody in the container can change. The
/// root mount does not count: systemd makes it read-only for one service, while other users still read its files.
#[cfg(target_os = "linux")]
fn is_on_read_only_volume(file: &File) -> bool {
    use rustix::fs::{AtFlags, StatVfsMountFlags, StatxFlags, fstatvfs, statx};

    // Before Linux 5.8 the mount id is always 0, and only the device tells two mounts apart.
    let mount_of = |path, flags| {
        statx(file, path, flags, StatxFlags::MNT_ID).map(|of| (of.stx_mnt_id, of.stx_dev_major, of.stx_dev_minor))
    };
    let mounts = (mount_of("", AtFlags::EMPTY_PATH), mount_of("/", AtFlags::empty()));
    fstatvfs(file).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
        && matches!(mounts, (Ok(own), Ok(root)) if own != root)
}

#[cfg(not(target_os = "linux"))]
fn is_on_read_only_volume(_: &File) -> bool {
    false
}

fn refusal_of_mode(path: &Path, metadata: &Metadata) -> SecurityError {
    let (mode, user) = (metadata.mode() & 0o7777, geteuid());
    if user.is_root() || metadata.uid() == user.as_raw() {
        return SecurityError::LooseMode { path: path.to_owned(), mode };
    }
    // Advise `chown` too: after `chmod 600` alone, this process could not read the file.
    let (user, file) = (user.as_raw(), quoted(path));
    let problem = format!(
        "holds a secret, but is open to other users (mode {mode:04o}): in a container, mount it read-only; elsewhere, run \
         `chown {user} {file}` and `chmod 600 {file}` as root"
    );
    SecurityError::unusable(path, problem)
}

fn read_at_most(file: File, path: &Path, limit: usize) -> Result<Vec<u8>, SecurityError> {
    let mut bytes = Vec::new();
    file.take((limit as u64).saturating_add(1)).read_to_end(&mut bytes).map_err(unreadable(path))?;
    if bytes.len() > limit {
        return Err(SecurityError::unusable(path, format!("has more than {limit} bytes: is it the right file?")));
    }
    Ok(bytes)
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> SecurityError {
    |error| {
        let source = match advice(path, error.kind()) {
            Some(advice) => io::Error::new(error.kind(), format!("{error}; {advice}")),
            None => error,
        };
        SecurityError::Read { path: path.to_owned(), source }
    }
}

/// What to do about a file that cannot be opened. The advice omits the path, because the user may have passed a secret
/// as the path by mistake.
fn advice(path: &Path, kind: io::ErrorKind) -> Option<String> {
    let is_of_certs_dir = path.file_name().is_some_and(|name| name == "nodes-authority.crt");
    match kind {
        io::ErrorKind::PermissionDenied => Some(format!(
            "give the file and its directory to user {}, who runs this process; in Kubernetes, set `fsGroup` in the pod's \
             `securityContext`",
            geteuid().as_raw()
        )),
        io::ErrorKind::NotFound if is_of_certs_dir && path.with_file_name("tls.crt").exists() => Some(
            "its directory has a tls.crt, like a Kubernetes secret: name the files that are there in \
             STARLING_TLS_AUTHORITY_FILE, STARLING_TLS_CERTIFICATE_FILE and STARLING_TLS_KEY_FILE"
                .to_owned(),
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::write_secret;

    fn read(bytes: &[u8]) -> Result<String, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        write_secret(&path, bytes).unwrap();
        read_secret(&path).map(|secret| secret.expose().to_owned()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_secret_is_the_same_whichever_editor_has_saved_it() {
        let utf16: Vec<u8> = "\u{feff}pä ss\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let saved = ["pä ss", "pä ss\n", "pä ss\r\n", "\npä ss\n \n\n", "\u{feff}pä ss\r\n"];
        for bytes in saved.map(str::as_bytes).into_iter().chain([utf16.as_slice()]) {
            assert_eq!(read(bytes).unwrap(), "pä ss");
        }
    }

    #[test]
    fn a_file_without_a_secret_is_refused_and_not_quoted() {
        assert!(read(b"\n").unwrap_err().contains("is empty"));
        assert!(read(&vec![b'x'; MAX_FILE_BYTES + 1]).unwrap_err().contains("more than 1048576 bytes"));
        assert!(read(b"hunter2 \r\n").unwrap_err().contains("a space at the end"));
        assert!(read(b"alice\nhunter2\n").unwrap_err().contains("several lines"));
        let latin1 = read(b"hunter\xe4").unwrap_err();
        assert!(latin1.contains("UTF-8") && !latin1.contains("hunter"), "{latin1}");
    }

    #[test]
    fn the_group_may_read_only_what_root_has_mounted_for_another_user() {
        assert!(!is_loose(0o600, 1000, 1000) && !is_loose(0o400, 0, 0) && !is_loose(0o440, 0, 1000));
        assert!(is_loose(0o640, 1000, 1000) && is_loose(0o640, 0, 0) && is_loose(0o640, 1001, 1000));
        assert!(is_loose(0o644, 0, 1000) && is_loose(0o602, 1000, 1000));
    }

    #[test]
    fn a_loose_file_is_refused_with_the_command_to_run_and_a_rewritten_one_is_tight() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("my secret");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let error = read_secret(&path).unwrap_err().to_string();
        let advice = format!("(mode 0644): run `chmod 600 '{}'`, or mount it read-only in a container", path.display());
        assert!(error.ends_with(&advice), "{error}");

        write_secret(&path, b"new").unwrap();
        assert_eq!(read_secret(&path).unwrap().expose(), "new");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
