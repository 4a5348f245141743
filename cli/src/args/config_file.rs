//! The configuration file of the CLI, and environment variables.

use std::path::{Path, PathBuf};
use std::{env, fs};

use serde::de::DeserializeOwned;

use crate::output::Failure;

const CONFIG: &str = "STARLING_CONFIG";

pub struct ConfigText {
    pub path: PathBuf,
    /// Where the path comes from, for error messages, if that is not obvious.
    origin: String,
    pub text: String,
}

impl ConfigText {
    /// None if no file is named, and the default one does not exist.
    pub fn read(
        config: Option<&Path>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<ConfigText>, Failure> {
        let named = config.map(Path::to_owned).or_else(|| variable(CONFIG).map(PathBuf::from));
        let default = || {
            let home = || variable("HOME").map(|home| PathBuf::from(home).join(".config"));
            let folder = variable("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute()).or_else(home);
            folder.map(|folder| folder.join("starling/config.toml"))
        };
        let must_exist = named.is_some();
        let origin = if config.is_none() && must_exist { format!(", named by {CONFIG}") } else { String::new() };
        let Some(path) = named.or_else(default) else { return Ok(None) };
        match fs::read_to_string(&path) {
            // In a container, HOME may be a directory that this user cannot enter.
            Err(_) if !must_exist && !path.exists() => Ok(None),
            Err(error) => Err(Failure::usage(format!("cannot read {}: {error}", path.display()))),
            Ok(text) => Ok(Some(ConfigText { path, origin, text })),
        }
    }

    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        let ConfigText { path, origin, text } = self;
        toml::from_str(text).map_err(|error| {
            // The full text of the error quotes the line, which may hold a password by mistake. So the quoted line is
            // left out.
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.map(|before| format!(", line {}", before.matches('\n').count() + 1)).unwrap_or_default();
            Failure::usage(format!("{}{origin}{line}: {}", path.display(), error.message())).hint(
                "the file of this program has nodes = [\"host:port\", …] and a table [login]; the settings of a node are for \
                 `starling-node`: use --config to name another file",
            )
        })
    }
}

/// An empty variable counts as not set.
pub fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// A base directory of the XDG specification, such as `XDG_CACHE_HOME`, or its default below the home directory.
pub fn xdg_dir(name: &str, below_home: &str) -> Option<PathBuf> {
    let absolute = |name: &str| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    absolute(name).or_else(|| absolute("HOME").map(|home| home.join(below_home)))
}
