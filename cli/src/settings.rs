//! The addresses to connect to: from --node, else STARLING_NODES, else the configuration file, else the local cluster.

use std::path::{Path, PathBuf};
use std::{env, fmt, fs};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use starling_local::{ClusterView, DEFAULT_BASE_PORT, LocalCluster};

use crate::failure::Failure;
use crate::login::LoginOptions;

const NODES: &str = "STARLING_NODES";
const CONFIG: &str = "STARLING_CONFIG";

/// The first addresses. The client learns the others from these nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seeds {
    pub addresses: Vec<String>,
    pub source: Source,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Flags,
    Environment,
    File(PathBuf),
    LocalCluster(PathBuf),
    /// Nothing is configured, and there is no local cluster.
    Nowhere,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Flags => f.write_str("--node"),
            Source::Environment => f.write_str(NODES),
            Source::File(path) => write!(f, "{}", path.display()),
            Source::LocalCluster(dir) => write!(f, "the local cluster in {}", dir.display()),
            Source::Nowhere => f.write_str("the default address"),
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    nodes: Option<Vec<String>>,
    /// See [`read_login`].
    #[serde(rename = "login")]
    _login: Option<IgnoredAny>,
}

impl Seeds {
    /// # Errors
    /// A usage error if an address or the configuration file is invalid.
    pub fn find(flags: &[String], config: Option<&Path>) -> Result<Seeds, Failure> {
        Seeds::find_from(flags, config, variable)
    }

    fn find_from(
        flags: &[String],
        config: Option<&Path>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Seeds, Failure> {
        if !flags.is_empty() {
            return Ok(Seeds { addresses: flags.to_vec(), source: Source::Flags });
        }
        if let Some(list) = variable(NODES) {
            let parts = list.split(',').map(str::trim).filter(|part| !part.is_empty());
            return Seeds::checked(parts.map(str::to_owned), Source::Environment);
        }
        let Some(file) = ConfigText::read(config, variable)? else { return Ok(Seeds::on_this_machine()) };
        match file.parse::<File>()?.nodes {
            Some(nodes) => Seeds::checked(nodes.into_iter(), Source::File(file.path)),
            None => Ok(Seeds::on_this_machine()),
        }
    }

    fn checked(addresses: impl Iterator<Item = String>, source: Source) -> Result<Seeds, Failure> {
        let parsed: Result<Vec<String>, String> = addresses.map(|address| parse_address(&address)).collect();
        let addresses = parsed.map_err(|reason| Failure::usage(format!("{source}: {reason}")))?;
        if addresses.is_empty() {
            return Err(Failure::usage(format!("{source} names no address")).hint("give at least one host:port"));
        }
        Ok(Seeds { addresses, source })
    }

    fn on_this_machine() -> Seeds {
        let local = LocalCluster::default_dir().and_then(ClusterView::read);
        match local {
            Ok(view) => Seeds {
                addresses: view.addresses().iter().map(ToString::to_string).collect(),
                source: Source::LocalCluster(view.dir().to_owned()),
            },
            // `starling local` reports a file that cannot be read.
            Err(_) => Seeds { addresses: vec![format!("127.0.0.1:{DEFAULT_BASE_PORT}")], source: Source::Nowhere },
        }
    }
}

/// # Errors
/// The text is not of the form host:port.
pub fn parse_address(text: &str) -> Result<String, String> {
    if text.contains("://") {
        return Err(format!("`{text}` is a URL: give the host:port of the node's `listen`, not of its HTTP port"));
    }
    if text.contains(',') {
        return Err(format!("`{text}` has several addresses: repeat --node for each"));
    }
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let usable = !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0);
    if usable { Ok(text.to_owned()) } else { Err(format!("`{text}` is not an address of the form host:port")) }
}

/// An empty variable counts as not set.
pub fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// The table `[login]` of the configuration file, and the file's path.
///
/// The rest of the file is checked only when the addresses come from it. `starling-node` reads the same variable, and a command
/// with --node has to work where that names a node's file.
pub fn read_login(
    config: Option<&Path>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<(PathBuf, LoginOptions)>, Failure> {
    #[derive(Deserialize)]
    struct OnlyLogin {
        #[serde(default)]
        login: LoginOptions,
    }
    let text = match ConfigText::read(config, variable) {
        // It may be a node's file, or under `sudo` in the home of another user.
        Err(_) if config.is_none() => None,
        read => read?,
    };
    let Some(text) = text.filter(|file| file.text.contains("login")) else { return Ok(None) };
    if text.parse::<toml::Table>()?.get("login").is_some_and(|login| !login.is_table()) {
        // serde's error would quote the value.
        return Err(Failure::usage(format!("{}: `login` has to be a table, [login]", text.path.display())));
    }
    let OnlyLogin { login } = text.parse()?;
    Ok(Some((text.path, login)))
}

struct ConfigText {
    path: PathBuf,
    /// For errors: says where the path comes from, if that is not obvious.
    origin: String,
    text: String,
}

impl ConfigText {
    /// None if no file is named, and the default one does not exist.
    fn read(config: Option<&Path>, variable: impl Fn(&str) -> Option<String>) -> Result<Option<ConfigText>, Failure> {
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

    fn parse<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        let ConfigText { path, origin, text } = self;
        toml::from_str(text).map_err(|error| {
            // The text of the error quotes the line, which may hold a password by mistake.
            let before = error.span().and_then(|span| text.get(..span.start));
            let line = before.map(|before| format!(", line {}", before.matches('\n').count() + 1)).unwrap_or_default();
            Failure::usage(format!("{}{origin}{line}: {}", path.display(), error.message())).hint(
                "the file of this program has nodes = [\"host:port\", …] and a table [login]; the settings of a node are for \
                 `starling-node`: use --config to name another file",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(flags: &[&str], config: Option<&Path>, set: &[(&str, &str)]) -> Result<Seeds, Failure> {
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let variable = |name: &str| set.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned());
        Seeds::find_from(&flags, config, variable)
    }

    #[test]
    fn flags_come_before_the_environment_and_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("starling/config.toml");
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, "nodes = ['c:3']").unwrap();
        let home = dir.path().to_str().unwrap();
        let set = [("STARLING_NODES", "b:2, b:3,"), ("XDG_CONFIG_HOME", home)];
        assert_eq!(find(&["a:1"], None, &set).unwrap().addresses, ["a:1"]);
        assert_eq!(find(&[], None, &set).unwrap().addresses, ["b:2", "b:3"]);
        let from_file = find(&[], None, &set[1..]).unwrap();
        assert_eq!((from_file.addresses, from_file.source), (vec!["c:3".to_owned()], Source::File(path.clone())));
        assert_eq!(find(&[], Some(&path), &[]).unwrap().addresses, ["c:3"]);
        assert_eq!(find(&[], None, &[("STARLING_CONFIG", path.to_str().unwrap())]).unwrap().addresses, ["c:3"]);
    }

    #[test]
    fn an_error_names_its_source() {
        let refused = find(&[], None, &[("STARLING_NODES", "b")]).unwrap_err();
        assert_eq!(find(&[], None, &[("STARLING_NODES", ",")]).unwrap_err().message, "STARLING_NODES names no address");
        assert_eq!(refused.message, "STARLING_NODES: `b` is not an address of the form host:port");
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.toml");
        assert!(find(&[], Some(&path), &[]).unwrap_err().message.starts_with("cannot read "));
        fs::write(&path, "node = 'c:3'").unwrap();
        assert!(find(&[], Some(&path), &[]).unwrap_err().message.contains("unknown field `node`"));
    }
}
