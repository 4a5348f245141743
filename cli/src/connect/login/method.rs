//! Chooses the method of authentication from the options. No secret is read yet.

use std::fmt;
use std::path::PathBuf;

use starling_core::name::UserName;
use starling_security::Folder;

use crate::args::LoginOptions;
use crate::output::Failure;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginMethod {
    /// The CA that has signed the certificates of the nodes.
    pub authority: PathBuf,
    pub allows_root_ca: bool,
    pub proof: Proof,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    Certificate { certificate: PathBuf, key: PathBuf },
    TokenFile(PathBuf),
    PasswordFile { user: UserName, file: PathBuf },
    TypedPassword(UserName),
}

impl LoginMethod {
    /// None for plain text, which is used only if no option names a file or a user.
    ///
    /// # Errors
    /// A usage error if options are missing, or contradict each other.
    pub fn of(options: LoginOptions) -> Result<Option<LoginMethod>, Failure> {
        let allows_root_ca = options.tls_allow_root_ca;
        if options == (LoginOptions { tls_allow_root_ca: allows_root_ca, ..LoginOptions::default() }) {
            return Ok(None);
        }
        if let Some(missing) = options.certs_dir.as_ref().filter(|dir| !dir.is_dir()) {
            return Err(Failure::usage(format!("there is no directory {}", missing.display()))
                .hint("check --certs-dir, STARLING_CERTS_DIR and the configuration file"));
        }
        let folder = options.certs_dir.as_ref().map(Folder::new);
        let in_folder = || Some(folder.as_ref()?.client_files(None).authority);
        let authority = options.tls_authority_file.clone().or_else(in_folder).ok_or_else(|| {
            Failure::usage("a login needs TLS, but the certificate of the nodes' authority is not set")
                .hint("use --certs-dir DIR or --tls-authority-file FILE; an open cluster needs no login")
        })?;
        Ok(Some(LoginMethod { authority, allows_root_ca, proof: Proof::of(options, folder.as_ref())? }))
    }
}

impl Proof {
    fn of(options: LoginOptions, folder: Option<&Folder>) -> Result<Proof, Failure> {
        let identity = match (options.tls_certificate_file, options.tls_key_file) {
            (Some(certificate), Some(key)) => Some(Proof::Certificate { certificate, key }),
            (None, None) => None,
            _ => return Err(Failure::usage("--tls-certificate-file and --tls-key-file work only together")),
        };
        match (identity, options.token_file, options.user, options.password_file) {
            (Some(certificate), None, None, None) => Ok(certificate),
            (None, Some(file), None, None) => Ok(Proof::TokenFile(file)),
            (None, None, Some(user), Some(file)) => Ok(Proof::PasswordFile { user, file }),
            (None, None, None, Some(_)) => Err(Failure::usage("--password-file needs --user")),
            (None, None, user, None) => Proof::of_user(user.unwrap_or_else(UserName::root), folder),
            _ => Err(Failure::usage("the options name more than one way to log in")
                .hint("use one of --user, --token-file and --tls-certificate-file: each says who logs in")),
        }
    }

    fn of_user(user: UserName, folder: Option<&Folder>) -> Result<Proof, Failure> {
        match folder.and_then(|folder| folder.client_files(Some(&user)).identity) {
            Some((certificate, key)) if certificate.exists() => Ok(Proof::Certificate { certificate, key }),
            _ if !user.is_root() => Ok(Proof::TypedPassword(user)),
            Some((certificate, _)) => Err(Failure::usage(format!(
                "root logs in by certificate, and there is no {}",
                certificate.display()
            ))
            .hint("name your own user with --user, or use --token-file; `starling certs client root` makes root's certificate")),
            None => Err(Failure::usage("root logs in by certificate, and none is named")
                .hint("use --certs-dir or --tls-certificate-file; or log in with --user or --token-file")),
        }
    }
}

/// Completes "the login was …".
impl fmt::Display for LoginMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.proof {
            Proof::Certificate { certificate, .. } => write!(f, "by the certificate {}", certificate.display()),
            Proof::TokenFile(file) => write!(f, "by the token in {}", file.display()),
            Proof::PasswordFile { user, file } => write!(f, "as {user}, by the password in {}", file.display()),
            Proof::TypedPassword(user) => write!(f, "as {user}, by password"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::args::login::tests::options;

    #[test]
    fn a_certificate_in_the_folder_comes_before_a_typed_password() {
        let dir = tempfile::tempdir().unwrap();
        let method =
            |more: &str| LoginMethod::of(LoginOptions { certs_dir: Some(dir.path().to_owned()), ..options(more) });
        let text = |more: &str| method(more).unwrap().unwrap().to_string();
        assert_eq!(text("user=alice"), "as alice, by password");
        assert!(method("").unwrap_err().hint.unwrap().starts_with("name your own user with --user"));
        for user in ["alice", "root"] {
            fs::write(dir.path().join(format!("client-{user}.crt")), "").unwrap();
        }
        assert!(text("user=alice").ends_with("/client-alice.crt") && text("").ends_with("/client-root.crt"));
        assert_eq!(text("user=alice password_file=p"), "as alice, by the password in p");
        assert_eq!(text("token_file=t"), "by the token in t");
    }

    #[test]
    fn credentials_are_never_sent_as_plain_text() {
        assert_eq!(LoginMethod::of(options("")), Ok(None));
        for given in ["user=alice", "token_file=t", "user=alice password_file=p"] {
            assert!(LoginMethod::of(options(given)).unwrap_err().message.starts_with("a login needs TLS"), "{given}");
        }
    }

    #[test]
    fn incomplete_and_contradictory_options_are_refused() {
        let refused =
            |given: &str| LoginMethod::of(options(&format!("tls_authority_file=a {given}"))).unwrap_err().message;
        assert_eq!(refused("password_file=p"), "--password-file needs --user");
        assert!(refused("tls_key_file=k").ends_with("work only together"));
        assert!(refused("user=alice token_file=t").contains("more than one way"));
        assert_eq!(refused("certs_dir=misspelt"), "there is no directory misspelt");
        assert!(refused("").starts_with("root logs in by certificate"));
    }
}
