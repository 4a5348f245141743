//! Authenticates the user, for all connections of a command.
//!
//! The options come from flags, variables and the configuration file (`args/login.rs`). They decide how to log in
//! (`method.rs`). [`log_in`] reads the secrets, and installs the result in `starling_admin::network`. No secret is ever
//! an argument, because other users of a machine can read the arguments of a process.

mod method;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use starling_admin::network;
use starling_admin::units::{age, wall_time};
use starling_client::{ClientFiles, ClientTls, Login, LoginSource, Secret, read_secret};
use starling_local::{ClusterView, LocalCluster};
use starling_proto::names::NamedNetwork;
use starling_security::{SecurityError, forbid_core_dumps};

use self::method::{LoginMethod, Proof};
use crate::args::{Global, LoginOptions, Seeds};
use crate::output::{Failure, Kind, Out};

/// Caches the credentials. The shell and `--watch` connect many times, but a password should be typed only once, and a pipe
/// can be read only once. [`ClientTls`] reads files again for each connection.
static CURRENT: Mutex<Option<(LoginMethod, ClientTls)>> = Mutex::new(None);

/// Finds the nodes, and makes all later connections log in as the options say.
///
/// # Errors
/// [`Kind::Usage`] if the options are incomplete, or a file cannot be used.
pub fn log_in(global: &Global) -> Result<Seeds, Failure> {
    let seeds = Seeds::find(&global.nodes, global.config.as_deref())?;
    install(LoginMethod::of(options_for(&seeds, global)?)?, !global.is_unattended)?;
    Ok(seeds)
}

/// The directory of certificates that [`log_in`] uses, if any.
pub fn certs_dir(global: &Global) -> Result<Option<PathBuf>, Failure> {
    let seeds = Seeds::find(&global.nodes, global.config.as_deref())?;
    Ok(options_for(&seeds, global)?.certs_dir)
}

/// Logs in for `starling local`. In a secure cluster the user is root. Otherwise only flags count, because variables
/// and the configuration file are meant for another cluster.
pub fn log_in_locally(view: &ClusterView, global: &Global) -> Result<(), Failure> {
    let options = match view.certs_dir() {
        Some(dir) => LoginOptions { certs_dir: Some(dir), ..LoginOptions::default() },
        None => global.login.clone(),
    };
    install(LoginMethod::of(options)?, true)
}

/// None if connections are plain text.
pub fn tls() -> Option<ClientTls> {
    current().as_ref().map(|(_, tls)| tls.clone())
}

/// Warns if the user's certificate is due for renewal. Nodes warn only about their own certificates.
pub fn warn_of_expiry(out: &Out) {
    let now = wall_time();
    let expires = tls().filter(|tls| tls.is_renewal_due(now)).and_then(|tls| tls.expires());
    if let Some(left) = expires.map(|expires| now.until(expires)) {
        out.warn(format!("the certificate of this login expires in {}: `starling certs renew` renews it", age(left)));
    }
}

/// The failure for refused credentials. Clears the cached credentials, so that the next command of a shell reads or asks for the
/// secrets again.
pub fn refused(message: String) -> Failure {
    let hint = match current().take() {
        Some((method, _)) => {
            format!("the login was {method}, with the authority {}", method.authority.display())
        }
        None => "log in with --certs-dir DIR, or with --tls-authority-file and --user or --token-file: \
                 `starling whoami --help` has examples"
            .to_owned(),
    };
    Failure::new(Kind::Denied, message).hint(hint)
}

/// Reads a password from the terminal without showing it. `otherwise` says what to do without a terminal.
pub fn ask_password(prompt: &str, otherwise: &str) -> Result<Secret, Failure> {
    // Standard input may be the value of a put.
    if !io::stdin().is_terminal() && !io::stderr().is_terminal() {
        return Err(no_terminal(otherwise));
    }
    forbid_core_dumps();
    let typed = rpassword::prompt_password(format!("{prompt}: "));
    typed.map(Secret::new).map_err(|error| Failure::io("read the password", &error).hint(otherwise))
}

pub fn read_secret_file(option: &str, file: &Path) -> Result<Secret, Failure> {
    read_secret(file).map_err(|error| wrong_secret_file(option, error))
}

/// If the file cannot be read, the error names the option and not the path. The path may be the secret itself, given by
/// mistake.
pub fn wrong_secret_file(option: &str, error: SecurityError) -> Failure {
    match error {
        SecurityError::Read { source, .. } => Failure::usage(format!("cannot read the file of {option}: {source}"))
            .hint("give the path of a file that holds the secret, not the secret itself"),
        other => Failure::wrong_file(other),
    }
}

fn no_terminal(otherwise: &str) -> Failure {
    Failure::usage("there is no terminal to ask for a password").hint(otherwise)
}

fn options_for(seeds: &Seeds, global: &Global) -> Result<LoginOptions, Failure> {
    let mut options = LoginOptions::find(global)?;
    if options.certs_dir.is_none() && options.tls_authority_file.is_none() {
        options.certs_dir = local_certs_dir(seeds);
    }
    Ok(options)
}

/// The certificates of the local cluster, if it is secure and all seeds are its nodes.
fn local_certs_dir(seeds: &Seeds) -> Option<PathBuf> {
    let view = LocalCluster::default_dir().and_then(ClusterView::read).ok()?;
    let is_local = |seed: &String| {
        view.addresses().iter().any(|own| *seed == own.to_string() || *seed == format!("localhost:{}", own.port()))
    };
    view.certs_dir().filter(|_| seeds.addresses.iter().all(is_local))
}

fn install(method: Option<LoginMethod>, may_ask: bool) -> Result<(), Failure> {
    let Some(method) = method else {
        *current() = None;
        network::install(Arc::new(NamedNetwork::tcp()));
        return Ok(());
    };
    if current().as_ref().is_some_and(|(known, _)| *known == method) {
        return Ok(());
    }
    let tls = load(&method, may_ask)?;
    network::install(Arc::new(tls.clone()));
    *current() = Some((method, tls));
    Ok(())
}

fn load(LoginMethod { authority, allows_root_ca, proof }: &LoginMethod, may_ask: bool) -> Result<ClientTls, Failure> {
    forbid_core_dumps();
    let (identity, login) = match proof.clone() {
        Proof::Certificate { certificate, key } => (Some((certificate, key)), Login::Certificate.into()),
        Proof::TokenFile(file) => {
            (None, LoginSource::token_file(file).map_err(|error| wrong_secret_file("--token-file", error))?)
        }
        Proof::PasswordFile { user, file } => {
            let source = LoginSource::password_file(user, file);
            (None, source.map_err(|error| wrong_secret_file("--password-file", error))?)
        }
        Proof::TypedPassword(user) => {
            let otherwise = format!("{user} has no certificate here: use --password-file or --token-file");
            if !may_ask {
                return Err(no_terminal(&otherwise));
            }
            let password = ask_password(&format!("password of {user}"), &otherwise)?;
            (None, Login::Password { user, password }.into())
        }
    };
    let tls = ClientTls::with_source(ClientFiles { authority: authority.clone(), identity }, login);
    Ok(tls.map_err(Failure::wrong_file)?.allow_root_ca(*allows_root_ca))
}

fn current() -> MutexGuard<'static, Option<(LoginMethod, ClientTls)>> {
    CURRENT.lock().unwrap_or_else(PoisonError::into_inner)
}
