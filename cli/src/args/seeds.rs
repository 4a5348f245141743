//! The addresses to connect to: from --node, else STARLING_NODES, else the configuration file, else the local cluster.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::IgnoredAny;
use starling_local::{ClusterView, DEFAULT_BASE_PORT, LocalCluster};

use crate::args::config_file::{ConfigText, variable};
use crate::output::Failure;

const NODES: &str = "STARLING_NODES";

/// The nodes to contact first. The client learns the other addresses from them.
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
    /// `login.rs` reads this table.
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
            // If `cluster.toml` cannot be read, the default port is used. `starling local` reports the error.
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

#[cfg(test)]
mod tests {
    use std::fs;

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
