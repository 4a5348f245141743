use std::env;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::error::LocalError;

const PROGRAM: &str = "starling-node";
const VARIABLE: &str = "STARLING_NODE_BIN";

/// The `starling-node` to run: `explicit`, else `$STARLING_NODE_BIN`, else the one in this binary's directory or its
/// parent, else the first in `$PATH`. A test that cargo built finds the binary of the same build.
///
/// If `explicit` or the variable names a file that cannot run, the search fails and tries no other place. Tests use the
/// binary of the last build, so build `starling-node` before you run them.
///
/// # Errors
/// [`LocalError::NoBinary`] lists the places that were searched.
pub fn find_binary(explicit: Option<&Path>) -> Result<PathBuf, LocalError> {
    SearchPlaces::from_environment(explicit).find()
}

struct SearchPlaces {
    explicit: Option<PathBuf>,
    variable: Option<OsString>,
    this_program: Option<PathBuf>,
    path: Option<OsString>,
}

impl SearchPlaces {
    fn from_environment(explicit: Option<&Path>) -> SearchPlaces {
        SearchPlaces {
            explicit: explicit.map(Path::to_owned),
            variable: env::var_os(VARIABLE),
            this_program: env::current_exe().ok(),
            path: env::var_os("PATH"),
        }
    }

    fn find(&self) -> Result<PathBuf, LocalError> {
        let candidates = match (&self.explicit, &self.variable) {
            (Some(explicit), _) => vec![explicit.clone()],
            (None, Some(variable)) => vec![PathBuf::from(variable)],
            (None, None) => self.default_places(),
        };
        let found = candidates.iter().find(|candidate| is_executable(candidate));
        found.map(|found| absolute(found)).ok_or_else(|| self.not_found(&candidates))
    }

    fn default_places(&self) -> Vec<PathBuf> {
        let beside = self.this_program.iter().flat_map(|program| program.ancestors().skip(1).take(2));
        let built = self.this_program.as_deref().and_then(cargo_binaries);
        let path = self.path.iter().flat_map(|path| env::split_paths(path));
        beside.chain(built).map(Path::to_owned).chain(path).map(|folder| folder.join(PROGRAM)).collect()
    }

    fn not_found(&self, candidates: &[PathBuf]) -> LocalError {
        let looked_at = match (&self.explicit, &self.variable) {
            (None, None) => "this program's folder, the one above it, and $PATH".to_owned(),
            (None, Some(_)) => format!("${VARIABLE} = {}, which is no executable file", candidates[0].display()),
            (Some(_), _) => format!("{}, which is no executable file", candidates[0].display()),
        };
        LocalError::NoBinary { looked_at }
    }
}

/// `target/debug` for a test in `target/debug/build/PACKAGE/HASH/out`.
fn cargo_binaries(test: &Path) -> Option<&Path> {
    let build = test.ancestors().nth(4)?;
    build.parent().filter(|_| build.ends_with("build") && test.parent().is_some_and(|folder| folder.ends_with("out")))
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

/// Makes a path absolute, because a relative path would be resolved in the node's working directory.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program_in(folder: &Path) -> PathBuf {
        let path = folder.join(PROGRAM);
        fs::create_dir_all(folder).unwrap();
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    #[test]
    fn the_nearest_binary_is_chosen_unless_one_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let in_path = program_in(&dir.path().join("bin"));
        let mut places = SearchPlaces {
            explicit: None,
            variable: None,
            this_program: Some(dir.path().join("target/debug/build/package/hash/out/some_test")),
            path: Some(dir.path().join("bin").into()),
        };
        assert_eq!(places.find().unwrap(), in_path);
        let built = program_in(&dir.path().join("target/debug"));
        assert_eq!(places.find().unwrap(), built);
        let above = program_in(&dir.path().join("target/debug/build/package/hash"));
        assert_eq!(places.find().unwrap(), above);
        places.variable = Some("/nowhere".into());
        assert!(places.find().unwrap_err().to_string().contains("STARLING_NODE_BIN = /nowhere"));
        places.explicit = Some(in_path.clone());
        assert_eq!(places.find().unwrap(), in_path);
    }
}
