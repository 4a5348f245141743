//! Which `STARLING_…` variables of the environment are meant for a node.
//!
//! The environment is shared: Kubernetes adds variables for each service, and scripts have their own. Only a variable
//! that looks like a misspelt setting is a mistake.

use crate::config::keys::KEYS;

pub(super) const PREFIX: &str = "STARLING_";

/// The `STARLING_…` variables of Starling's other binaries and scripts.
const OTHERS_VARIABLES: &[&str] = &[
    "STARLING_BIN_DIR",
    "STARLING_BUILD_CACHE",
    "STARLING_CONFIG",
    "STARLING_DEMO_PORT",
    "STARLING_LOCAL_DIR",
    "STARLING_NODES",
    "STARLING_NODE_BIN",
    "STARLING_OLDER_NODE",
    "STARLING_PASSWORD_FILE",
    "STARLING_SOAK",
    "STARLING_TOKEN_FILE",
    "STARLING_USER",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Variable {
    /// A setting of the node, perhaps misspelt.
    Setting,
    /// An unknown variable, which may belong to a script.
    Unknown,
    /// A variable that is known to be meant for another program.
    Foreign,
}

impl Variable {
    pub fn of(name: &str, value: &str) -> Variable {
        let Some(key) = name.strip_prefix(PREFIX).map(str::to_lowercase) else { return Variable::Foreign };
        let is_setting = KEYS.iter().any(|known| known.name == key);
        if !is_setting && (OTHERS_VARIABLES.contains(&name) || describes_service(name, value)) {
            Variable::Foreign
        } else if KEYS.iter().any(|known| is_nearly(known.name, &key)) {
            Variable::Setting
        } else {
            Variable::Unknown
        }
    }
}

/// Allows one typo, or two in a long name.
fn is_nearly(known: &str, key: &str) -> bool {
    let slips = if known.len() < 8 { 1 } else { 2 };
    strsim::damerau_levenshtein(known, key) <= slips
}

/// Whether Kubernetes or a Docker link describes a service with this variable. Examples for a service `starling` or
/// `starling-db` are `STARLING_SERVICE_HOST`, `STARLING_SERVICE_PORT_CLIENTS`, `STARLING_DB_PORT=tcp://10.0.0.1:7401`
/// and `STARLING_PORT_7401_TCP_ADDR`.
pub(super) fn describes_service(name: &str, value: &str) -> bool {
    let is_service = name.ends_with("_SERVICE_HOST") || name.ends_with("_SERVICE_PORT");
    let is_url = name.ends_with("_PORT") && value.contains("://");
    is_service || is_url || name.contains("_SERVICE_PORT_") || describes_port(name)
}

/// Whether the name ends like `_PORT_7401_TCP` or `_PORT_7401_TCP_ADDR`.
fn describes_port(name: &str) -> bool {
    let name = ["_PROTO", "_PORT", "_ADDR"].iter().find_map(|detail| name.strip_suffix(detail)).unwrap_or(name);
    let port = ["_TCP", "_UDP", "_SCTP"].iter().find_map(|protocol| name.strip_suffix(protocol));
    port.and_then(|port| port.rsplit_once("_PORT_")).is_some_and(|(_, port)| port.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_a_service_named_like_starling_are_passed_over() {
        let described = [
            ("STARLING_SERVICE_HOST", "10.96.0.7"),
            ("STARLING_SERVICE_PORT", "7401"),
            ("STARLING_SERVICE_PORT_CLIENTS", "7401"),
            ("STARLING_PORT", "tcp://10.96.0.7:7401"),
            ("STARLING_PORT_7401_TCP", "tcp://10.96.0.7:7401"),
            ("STARLING_PORT_7401_TCP_PROTO", "tcp"),
            ("STARLING_PORT_7401_TCP_PORT", "7401"),
            ("STARLING_PORT_7401_TCP_ADDR", "10.96.0.7"),
            ("STARLING_PORT_7401_UDP_ADDR", "10.96.0.7"),
            ("STARLING_LOG_SERVICE_HOST", "10.96.0.8"),
            ("STARLING_LOG_PORT_80_TCP", "tcp://10.96.0.8:80"),
        ];
        for (name, value) in described {
            assert_eq!(Variable::of(name, value), Variable::Foreign, "{name}");
        }
    }

    #[test]
    fn no_setting_looks_like_the_variable_of_a_service() {
        for key in KEYS {
            assert!(!describes_service(&key.env(), "tcp://10.96.0.7:7401"), "{}", key.name);
        }
    }

    #[test]
    fn only_what_is_nearly_a_setting_is_taken_for_one() {
        for name in ["STARLING_ZONE", "STARLING_ZONNE", "STARLING_SEED", "STARLING_DATADRI"] {
            assert_eq!(Variable::of(name, ""), Variable::Setting, "{name}");
        }
        for name in ["STARLING_HOME", "STARLING_NODE", "STARLING_BACKUP_BUCKET", "STARLING_PORT", "STARLING_"] {
            assert_eq!(Variable::of(name, "7401"), Variable::Unknown, "{name}");
        }
    }
}
