//! `starling access-key`.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use starling_admin::access::{AccessKeysReport, CreatedAccessKey};
use starling_core::access::AccessKeyId;
use starling_core::name::UserName;
use starling_proto::access::AccessCommand;
use starling_proto::control::call;

use crate::args::{Global, parse_duration};
use crate::commands::access::{LIMIT, accounts, change_and_print, send_change};
use crate::output::{Failure, Kind, Out, json_line};
use crate::report::access::missing_remark;

const EXAMPLES: &str = "\
Examples:
  starling access-key create shop --lifetime 365d --label checkout
  starling access-key list
  starling access-key revoke STARACCE55C17B2D4C60

An access key has the permissions of its user, and works only for the DynamoDB API. Its secret is shown once.";

/// Create, list and revoke access keys, with which AWS SDKs sign requests
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct AccessKeyArgs {
    #[command(subcommand)]
    command: AccessKeyCommand,
}

#[derive(Debug, Subcommand)]
enum AccessKeyCommand {
    /// Create an access key, and show it once as two environment variables
    #[command(after_help = EXAMPLES)]
    Create {
        /// The name of the user
        user: UserName,
        /// How long the access key is valid, such as 12h or 365d
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        lifetime: Duration,
        /// A reminder of its purpose, for `access-key list`
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        label: String,
    },
    /// List the access keys, without their secrets
    #[command(after_help = "Examples:\n  starling access-key list")]
    List,
    /// Revoke an access key, also for open connections
    #[command(after_help = "Examples:\n  starling access-key revoke STARACCE55C17B2D4C60")]
    Revoke {
        /// The id from `starling access-key list`
        // This is a string because clap's error would print a secret that is given here by mistake.
        id: String,
    },
}

pub async fn run(args: AccessKeyArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        AccessKeyCommand::List => out.print(&AccessKeysReport::from(&accounts(global, LIMIT).await?))?,
        AccessKeyCommand::Create { user, lifetime, label } => {
            let reply = send_change(call::create_access_key(user, lifetime, label), global).await?;
            let no_key = || Failure::new(Kind::Internal, "the node has answered without an access key");
            show(&CreatedAccessKey::of(reply).ok_or_else(no_key)?, out)?;
        }
        AccessKeyCommand::Revoke { id } => {
            let id: AccessKeyId = id.parse().map_err(|_| {
                Failure::usage("this is not the id of an access key").hint("`starling access-key list` shows the ids")
            })?;
            let done = (format!("revoked the access key {id}"), None);
            change_and_print(AccessCommand::RevokeToken(id.token()), done, global, out).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Standard output gets only the variables, so that it can serve as an environment file.
fn show(key: &CreatedAccessKey, out: &Out) -> Result<(), Failure> {
    if out.is_json() {
        return out.raw(format!("{}\n", json_line(key)).as_bytes());
    }
    let CreatedAccessKey { id, secret, expires, missing } = key;
    out.raw(format!("AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}\n").as_bytes())?;
    out.warn(format!(
        "this secret is not shown again. The key expires at {expires}; `starling access-key revoke {id}` ends it earlier"
    ));
    missing_remark(missing).into_iter().for_each(|remark| out.warn(remark));
    Ok(())
}
