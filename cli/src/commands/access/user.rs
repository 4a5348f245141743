//! `starling user`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use starling_admin::access::UsersReport;
use starling_admin::blob::Blob;
use starling_client::Secret;
use starling_core::name::{RoleName, UserName};
use starling_proto::access::AccessCommand;
use starling_security::forbid_core_dumps;

use crate::args::Global;
use crate::commands::access::{LIMIT, accounts, change_and_print, listed};
use crate::connect::login::{ask_password, certs_dir, read_secret_file};
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling user add alice --role reader --password
  starling user list
  starling user grant alice operator
  starling user revoke alice reader
  starling user password alice
  starling user remove alice

A user logs in with a password, a token (`starling token create`) or a certificate (`starling certs client`), and has the permissions \
of all its roles. All nodes apply a change within seconds, also on open connections. These commands need the permission `admin`.";

const ADD: &str = "\
Examples:
  starling user add alice --role reader --password
  starling user add shop --role writer     for a token or a certificate
  starling user add bob --role reader --new-password-file bob.password";

const PASSWORD: &str = "\
Examples:
  starling user password alice             asks for the new one
  starling user password alice --new-password-file alice.password
  starling user password alice --remove";

/// Add, list and remove users, and change their roles and passwords
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct UserArgs {
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Add a user
    #[command(after_help = ADD)]
    Add(AddArgs),
    /// List the users with their roles
    #[command(after_help = "Examples:\n  starling user list\n  starling user list -o json | jq -r '.users[].name'")]
    List,
    /// Remove a user: its password, tokens and certificates stop working
    #[command(after_help = "Examples:\n  starling user remove alice")]
    Remove {
        /// The name of the user
        user: UserName,
    },
    /// Set or remove the password of a user
    #[command(after_help = PASSWORD)]
    Password(PasswordArgs),
    /// Give roles to a user
    #[command(after_help = "Examples:\n  starling user grant alice writer operator")]
    Grant(RolesArgs),
    /// Take roles from a user
    #[command(after_help = "Examples:\n  starling user revoke alice operator")]
    Revoke(RolesArgs),
}

#[derive(Debug, Args)]
struct AddArgs {
    /// The name of the user: letters, digits and . _ - @ + |
    name: UserName,
    /// A role from `starling role list`; repeat it for several
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<RoleName>,
    /// Ask for a password
    #[arg(long, conflicts_with = "new_password_file")]
    password: bool,
    /// Read the password from this file
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Accept the name of a removed user, whose unexpired certificates and JWTs then work again
    #[arg(long)]
    reuse_name: bool,
}

#[derive(Debug, Args)]
struct PasswordArgs {
    /// The name of the user
    user: UserName,
    /// Read the password from this file, instead of asking for it
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Remove the password; tokens and certificates keep working
    #[arg(long, conflicts_with = "new_password_file")]
    remove: bool,
}

#[derive(Debug, Args)]
struct RolesArgs {
    /// The name of the user
    user: UserName,
    /// Roles from `starling role list`
    #[arg(required = true, value_name = "ROLE")]
    roles: Vec<RoleName>,
}

pub async fn run(args: UserArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let (text, request) = match args.command {
        UserCommand::List => {
            out.print(&UsersReport::from(&accounts(global, LIMIT).await?))?;
            return Ok(ExitCode::SUCCESS);
        }
        UserCommand::Add(AddArgs { name: user, roles, password, new_password_file: file, reuse_name }) => {
            let password = (password || file.is_some()).then(|| new_password(&user, file)).transpose()?;
            let next = after_adding(&user, &roles, password.is_some(), certs_dir(global)?.as_deref());
            let text = (format!("added the user {user}"), Some(next));
            (text, AccessCommand::add_user(user, roles.into_iter().collect(), password, reuse_name))
        }
        UserCommand::Remove { user } => ((format!("removed the user {user}"), None), AccessCommand::RemoveUser(user)),
        UserCommand::Password(PasswordArgs { user, new_password_file, remove }) => {
            let password = (!remove).then(|| new_password(&user, new_password_file)).transpose()?;
            let done = format!("{} the password of {user}", if remove { "removed" } else { "set" });
            ((done, None), AccessCommand::SetPassword { user, password })
        }
        UserCommand::Grant(RolesArgs { user, roles }) => {
            let done = format!("granted {} to {user}", listed(&roles));
            ((done, None), AccessCommand::GrantRoles { user, roles: roles.into_iter().collect() })
        }
        UserCommand::Revoke(RolesArgs { user, roles }) => {
            let done = format!("revoked {} from {user}", listed(&roles));
            ((done, None), AccessCommand::RevokeRoles { user, roles: roles.into_iter().collect() })
        }
    };
    change_and_print(request, text, global, out).await?;
    Ok(ExitCode::SUCCESS)
}

fn new_password(user: &UserName, file: Option<PathBuf>) -> Result<Secret, Failure> {
    const OTHERWISE: &str = "use --new-password-file";
    forbid_core_dumps();
    if let Some(file) = file {
        return read_secret_file("--new-password-file", &file);
    }
    let password = ask_password(&format!("new password of {user}"), OTHERWISE)?;
    if password != ask_password("the same again", OTHERWISE)? {
        return Err(Failure::usage("the two passwords differ").hint("nothing was changed: run the command again"));
    }
    Ok(password)
}

fn after_adding(user: &UserName, roles: &[RoleName], has_password: bool, certs_dir: Option<&Path>) -> String {
    // Unlike other commands, `starling certs` does not default to the directory of a local cluster.
    let flag = |dir: &Path| format!(" --certs-dir {}", Blob(dir.display().to_string().into()).shell_word());
    let certs_dir = certs_dir.map(flag).unwrap_or_default();
    match (roles, has_password) {
        ([], _) => format!("`starling user grant {user} ROLE` gives permissions; `starling role list` shows the roles"),
        (_, true) => format!("`starling whoami --user {user}` tries the password"),
        (_, false) => format!(
            "for a login, use `starling certs client {user}{certs_dir}`, `starling token create {user} --lifetime 30d` or \
             `starling user password {user}`"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_command_names_the_directory_of_the_login() {
        let hint = |dir| after_adding(&"alice".parse().unwrap(), &["reader".parse().unwrap()], false, dir);
        assert!(hint(Some(Path::new("/my certs"))).contains("`starling certs client alice --certs-dir '/my certs'`"));
        assert!(hint(None).contains("`starling certs client alice`"));
    }
}
