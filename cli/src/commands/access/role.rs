//! `starling role`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use starling_admin::access::{RolesReport, UsersReport};
use starling_core::access::Permission;
use starling_core::name::RoleName;
use starling_proto::access::AccessCommand;

use crate::args::Global;
use crate::commands::access::{LIMIT, accounts, change_and_print, listed};
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling role set cart-reader read:carts list:carts
  starling role set shop 'read:shop-*' 'write:shop-*'
  starling role list
  starling role remove shop

read, write, list and settings are granted for a bucket (read:carts), for all buckets with a prefix (read:shop-*), or for all \
(read). metrics shows the state of the nodes. operate includes it, and changes the ring, drains and repairs. admin includes \
everything, and manages users. replicate (replicate:carts*) is for the user of a linked region, and allows nothing else. \
The roles reader, writer, operator and admin are built in.";

/// Create, list and remove roles: named sets of permissions
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RoleArgs {
    #[command(subcommand)]
    command: RoleCommand,
}

#[derive(Debug, Subcommand)]
enum RoleCommand {
    /// Create a role, or replace all its grants
    #[command(after_help = EXAMPLES)]
    Set {
        /// The name of the role
        role: RoleName,
        /// Permissions such as read:carts or metrics; `starling role --help` lists them
        #[arg(required = true, value_name = "GRANT", value_delimiter = ',')]
        grants: Vec<Permission>,
    },
    /// List the roles with their grants
    #[command(after_help = "Examples:\n  starling role list")]
    List,
    /// Remove a role: its users lose its permissions
    #[command(after_help = "Examples:\n  starling role remove shop")]
    Remove {
        /// The name of the role
        role: RoleName,
    },
}

pub async fn run(args: RoleArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        RoleCommand::List => out.print(&RolesReport::from(&accounts(global, LIMIT).await?))?,
        RoleCommand::Set { role, grants } => {
            let done = format!("the role {role} grants {}", listed(&grants));
            let next = format!("`starling user add NAME --role {role}` or `starling user grant NAME {role}` uses it");
            let request = AccessCommand::SetRole { role, grants: grants.into_iter().collect() };
            change_and_print(request, (done, Some(next)), global, out).await?;
        }
        RoleCommand::Remove { role } => {
            let users = UsersReport::from(&accounts(global, LIMIT).await?).users;
            let holders = users.iter().filter(|user| user.roles.iter().any(|held| held == role.as_str()));
            let done = match listed(holders.map(|user| &user.name)).as_str() {
                "" => format!("removed the role {role}, which no user had"),
                holders => format!("removed the role {role}, and took it from {holders}"),
            };
            change_and_print(AccessCommand::RemoveRole(role), (done, None), global, out).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
