//! The options for authentication: from flags, else from variables, else from the table `[login]` of the configuration
//! file.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Deserialize;
use starling_core::name::UserName;

use crate::args::Global;
use crate::args::config_file::{ConfigText, variable};
use crate::output::Failure;

const USER: &str = "STARLING_USER";
const ALLOW_ROOT_CA: &str = "STARLING_TLS_ALLOW_ROOT_CA";
pub const HEADING: &str = "Logging in";

#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LoginOptions {
    /// The directory of the certificates [default: ./certs for `starling certs`; for other commands, the directory of a
    /// secure local cluster]
    #[arg(long, global = true, value_name = "DIR", help_heading = HEADING)]
    pub certs_dir: Option<PathBuf>,
    /// The user, who logs in with a certificate from --certs-dir, or else with a password [default: root]
    #[arg(id = "login", long = "user", global = true, value_name = "NAME", help_heading = HEADING)]
    pub user: Option<UserName>,
    /// Read the password of --user from this file, instead of asking for it
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub password_file: Option<PathBuf>,
    /// Log in with a token of `starling token create`, or of OpenID Connect
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub token_file: Option<PathBuf>,
    /// The CA that has signed the certificates of the nodes
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub tls_authority_file: Option<PathBuf>,
    /// Log in with this certificate
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub tls_certificate_file: Option<PathBuf>,
    /// The private key of --tls-certificate-file
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub tls_key_file: Option<PathBuf>,
    /// Accept a root CA above the CA of the nodes; any server under that root can then pose as a node
    #[arg(long, global = true, help_heading = HEADING)]
    #[serde(default)]
    pub tls_allow_root_ca: bool,
}

impl LoginOptions {
    /// # Errors
    /// A usage error if a variable or the configuration file is invalid.
    pub fn find(global: &Global) -> Result<LoginOptions, Failure> {
        LoginOptions::find_from(global.login.clone(), global.config.as_deref(), variable)
    }

    fn find_from(
        flags: LoginOptions,
        config: Option<&Path>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<LoginOptions, Failure> {
        let in_file = read_login(config, &variable)?.map(|(path, login)| login.beside(&path));
        Ok(flags.or(LoginOptions::of_environment(variable)?.or(in_file.unwrap_or_default())))
    }

    fn of_environment(variable: impl Fn(&str) -> Option<String>) -> Result<LoginOptions, Failure> {
        let path = |name: &str| variable(name).map(PathBuf::from);
        let user = variable(USER).map(|name| name.parse::<UserName>()).transpose();
        // `starling-node` reads the same variable.
        let tls_allow_root_ca = match variable(ALLOW_ROOT_CA).as_deref() {
            Some("on") => true,
            Some("off") | None => false,
            Some(_) => return Err(Failure::usage(format!("{ALLOW_ROOT_CA} has to be `on` or `off`"))),
        };
        Ok(LoginOptions {
            certs_dir: path("STARLING_CERTS_DIR"),
            user: user.map_err(|error| Failure::usage(format!("{USER}: {error}")))?,
            password_file: path("STARLING_PASSWORD_FILE"),
            token_file: path("STARLING_TOKEN_FILE"),
            tls_authority_file: path("STARLING_TLS_AUTHORITY_FILE"),
            tls_certificate_file: path("STARLING_TLS_CERTIFICATE_FILE"),
            tls_key_file: path("STARLING_TLS_KEY_FILE"),
            tls_allow_root_ca,
        })
    }

    /// Resolves relative paths against the directory of the configuration file.
    fn beside(self, config: &Path) -> LoginOptions {
        let beside = |path: Option<PathBuf>| Some(config.parent()?.join(path?));
        LoginOptions {
            certs_dir: beside(self.certs_dir),
            user: self.user,
            password_file: beside(self.password_file),
            token_file: beside(self.token_file),
            tls_authority_file: beside(self.tls_authority_file),
            tls_certificate_file: beside(self.tls_certificate_file),
            tls_key_file: beside(self.tls_key_file),
            tls_allow_root_ca: self.tls_allow_root_ca,
        }
    }

    /// Fills the gaps from a source of lower precedence. The credentials of `lower` are ignored if `self` names other
    /// credentials or another user: `--user alice` must never log in with somebody else's configured token.
    pub fn or(self, lower: LoginOptions) -> LoginOptions {
        // A certificate directory has its own CA.
        let lower_authority = lower.tls_authority_file.clone().filter(|_| self.certs_dir.is_none());
        let tls_authority_file = self.tls_authority_file.clone().or(lower_authority);
        let certs_dir = self.certs_dir.clone().or(lower.certs_dir.clone());
        let tls_allow_root_ca = self.tls_allow_root_ca || lower.tls_allow_root_ca;
        let is_other_user = self.user.is_some() && lower.user.is_some() && self.user != lower.user;
        let identity = if self.names_its_user() {
            self
        } else if self.password_file.is_some() {
            LoginOptions { user: self.user.or(lower.user), ..self }
        } else if self.user.is_some() {
            LoginOptions { password_file: lower.password_file.filter(|_| !is_other_user), ..self }
        } else {
            lower
        };
        LoginOptions { certs_dir, tls_authority_file, tls_allow_root_ca, ..identity }
    }

    /// A token and a certificate need no --user.
    fn names_its_user(&self) -> bool {
        self.token_file.is_some() || self.tls_certificate_file.is_some() || self.tls_key_file.is_some()
    }
}

/// Reads the table `[login]` of the configuration file, and returns it with the file's path.
///
/// The rest of the file is checked only when the node addresses come from it. The reason is that `starling-node` also
/// reads `STARLING_CONFIG`, and a command with --node has to work even when that variable names a node's file.
fn read_login(
    config: Option<&Path>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<(PathBuf, LoginOptions)>, Failure> {
    #[derive(Deserialize)]
    struct OnlyLogin {
        #[serde(default)]
        login: LoginOptions,
    }
    let text = match ConfigText::read(config, variable) {
        // An unreadable file is ignored here: it may belong to a node, or under `sudo` to another user.
        Err(_) if config.is_none() => None,
        read => read?,
    };
    let Some(text) = text.filter(|file| file.text.contains("login")) else { return Ok(None) };
    if text.parse::<toml::Table>()?.get("login").is_some_and(|login| !login.is_table()) {
        // This check comes first, because serde's error would quote the value.
        return Err(Failure::usage(format!("{}: `login` has to be a table, [login]", text.path.display())));
    }
    let OnlyLogin { login } = text.parse()?;
    Ok(Some((text.path, login)))
}

#[cfg(test)]
pub mod tests {
    use std::fs;

    use super::*;

    /// From `name=value`, separated by spaces.
    pub fn options(text: &str) -> LoginOptions {
        let lines = text.split_whitespace().map(|pair| format!("{}'\n", pair.replacen('=', "='", 1)));
        toml::from_str(&lines.collect::<String>()).unwrap()
    }

    #[test]
    fn flags_come_before_the_environment_and_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("config.toml");
        fs::write(&config, "[login]\ncerts_dir = 'certs'\nuser = 'carol'").unwrap();
        let find = |flags: &str, user: Option<&str>| {
            let variable = |name: &str| user.filter(|_| name == USER).map(str::to_owned);
            LoginOptions::find_from(options(flags), Some(&config), variable)
        };
        let of = |user: &str| LoginOptions { certs_dir: Some(dir.path().join("certs")), ..options(user) };
        assert_eq!(find("user=alice", Some("bob")), Ok(of("user=alice")));
        assert_eq!(find("", Some("bob")), Ok(of("user=bob")));
        assert_eq!(find("", None), Ok(of("user=carol")));
        assert!(find("", Some("a b")).unwrap_err().message.starts_with("STARLING_USER: "));
    }

    #[test]
    fn credentials_of_different_users_are_never_mixed() {
        for (higher, lower, expected) in [
            ("user=alice", "token_file=t certs_dir=c", "user=alice certs_dir=c"),
            ("user=alice", "tls_certificate_file=c tls_key_file=k", "user=alice"),
            ("user=alice", "user=bob password_file=p", "user=alice"),
            ("user=alice", "user=alice password_file=p", "user=alice password_file=p"),
            ("user=alice", "password_file=p", "user=alice password_file=p"),
            ("password_file=p", "user=bob password_file=q", "user=bob password_file=p"),
            ("token_file=t", "user=bob password_file=q tls_authority_file=a", "token_file=t tls_authority_file=a"),
            ("certs_dir=c", "tls_authority_file=a user=bob", "certs_dir=c user=bob"),
        ] {
            assert_eq!(options(higher).or(options(lower)), options(expected), "{higher} over {lower}");
        }
    }

    #[test]
    fn a_file_without_a_login_is_ignored_even_if_it_is_a_nodes_or_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("node.toml");
        let find = || {
            LoginOptions::find_from(options(""), None, |name| {
                (name == "STARLING_CONFIG").then(|| config.display().to_string())
            })
        };
        assert_eq!(find(), Ok(options("")));
        assert!(LoginOptions::find_from(options(""), Some(&config), |_| None).is_err(), "--config has to exist");
        fs::write(&config, "name = 'login-1'\ncerts_dir = 'certs'").unwrap();
        assert_eq!(find(), Ok(options("")));
    }

    #[test]
    fn the_error_for_a_password_in_the_configuration_file_does_not_repeat_it() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("config.toml");
        fs::write(&config, "[login]\npassword = 'hunter2'").unwrap();
        let message = LoginOptions::find_from(options(""), Some(&config), |_| None).unwrap_err().message;
        assert!(message.contains("line 2: unknown field `password`") && !message.contains("hunter2"), "{message}");
        fs::write(&config, "login = 'alice:hunter2'").unwrap();
        let message = LoginOptions::find_from(options(""), Some(&config), |_| None).unwrap_err().message;
        assert!(message.contains("has to be a table") && !message.contains("hunter2"), "{message}");
    }
}
