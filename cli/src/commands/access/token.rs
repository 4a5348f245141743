//! `starling token`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use starling_admin::access::{ChangeReport, TokensReport};
use starling_admin::units::moment;
use starling_core::access::TokenId;
use starling_core::name::UserName;
use starling_proto::access::{AccessCommand, NewToken};

use crate::args::{Global, parse_duration};
use crate::commands::access::{LIMIT, accounts, change, change_and_print};
use crate::output::{Failure, Kind, Out, json_line};
use crate::report::access::{SavedToken, missing_remark};

const EXAMPLES: &str = "\
Examples:
  starling token create alice --lifetime 30d --label laptop
  starling token create shop --lifetime 90d --file shop.token
  starling get carts bob --token-file shop.token
  starling token list
  starling token revoke 5f3c9a1e7b2d4c60

A token has the permissions of its user. It is shown once: the nodes store only its hash. Over HTTP, send it as \
`Authorization: Bearer TOKEN`.";

/// Create, list and revoke tokens, with which users log in until the token expires
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct TokenArgs {
    #[command(subcommand)]
    command: TokenCommand,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token, and show it once
    #[command(after_help = EXAMPLES)]
    Create(CreateArgs),
    /// List the tokens, without their secrets
    #[command(after_help = "Examples:\n  starling token list")]
    List,
    /// Revoke a token, also for open connections
    #[command(after_help = "Examples:\n  starling token revoke 5f3c9a1e7b2d4c60")]
    Revoke {
        /// The id from `starling token list`
        // This is a string because clap's error would print a token that is given here by mistake.
        id: String,
    },
}

#[derive(Debug, Args)]
struct CreateArgs {
    /// The name of the user
    user: UserName,
    /// How long the token is valid, such as 12h or 30d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    lifetime: Duration,
    /// A reminder of its purpose, for `token list`
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    label: String,
    /// Write the token to this new file, which only you can read, instead of showing it
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

pub async fn run(args: TokenArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        TokenCommand::List => out.print(&TokensReport::from(&accounts(global, LIMIT).await?))?,
        TokenCommand::Create(CreateArgs { user, lifetime, label, file }) => {
            let request = AccessCommand::CreateToken { user, lifetime, label };
            match file {
                Some(path) => out.print(&save(request, &path, global).await?)?,
                None => show(request, global, out).await?,
            }
        }
        TokenCommand::Revoke { id } => {
            let id: TokenId = id.parse().map_err(|_| {
                Failure::usage("the id of a token has 16 hexadecimal digits")
                    .hint("`starling token list` shows the ids")
            })?;
            change_and_print(AccessCommand::RevokeToken(id), (format!("revoked the token {id}"), None), global, out)
                .await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Standard output gets only the token, so that a script can capture it.
async fn show(request: AccessCommand, global: &Global, out: &Out) -> Result<(), Failure> {
    let reply = change(request, global).await?;
    if out.is_json() {
        return out.raw(format!("{}\n", json_line(&ChangeReport::from(reply))).as_bytes());
    }
    let NewToken { id, token, expires } = reply.token.ok_or_else(no_token)?;
    out.raw(format!("{}\n", token.expose()).as_bytes())?;
    out.warn(format!(
        "this token is not shown again: keep it in a file with mode 0600, for --token-file. It expires at {}; `starling token \
         revoke {id}` ends it earlier",
        moment(expires)
    ));
    missing_remark(&reply.missing).into_iter().for_each(|remark| out.warn(remark));
    Ok(())
}

/// Creates the file before the token, because a token that cannot be saved would be lost.
async fn save(request: AccessCommand, path: &Path, global: &Global) -> Result<SavedToken, Failure> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => Failure::usage(format!("{} exists already", path.display()))
            .hint("a token overwrites nothing: use another name, or remove the file first"),
        _ => Failure::io(format_args!("write {}", path.display()), &error),
    };
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path).map_err(failed)?;
    let saved = async {
        let reply = change(request, global).await?;
        let NewToken { id, token, expires } = reply.token.ok_or_else(no_token)?;
        let written = writeln!(file, "{}", token.expose()).and_then(|()| file.sync_all());
        written.map_err(|error| failed(error).hint(format!("the token is lost: run `starling token revoke {id}`")))?;
        Ok(SavedToken { id, expires: moment(expires), file: path.to_owned(), missing: reply.missing })
    };
    saved.await.inspect_err(|_| drop(fs::remove_file(path)))
}

fn no_token() -> Failure {
    Failure::new(Kind::Internal, "the node has answered without a token").hint("its log may say more")
}
