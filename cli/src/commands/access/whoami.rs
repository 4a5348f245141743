//! `starling whoami`.

use std::process::ExitCode;

use clap::Args;
use starling_admin::access::WhoamiReport;
use starling_admin::names::Names;
use starling_proto::control::call;

use crate::args::Global;
use crate::commands::access::LIMIT;
use crate::connect::admin::connect_to_seed;
use crate::connect::login::warn_of_expiry;
use crate::output::{Failure, Intent, Out};

const EXAMPLES: &str = "\
Examples:
  starling whoami --certs-dir certs                root, by its certificate
  starling whoami --certs-dir certs --user alice   her certificate, or password
  starling whoami --tls-authority-file nodes-authority.crt --token-file token
  STARLING_CERTS_DIR=certs starling whoami

Every command takes these options. They also come from variables, such as STARLING_USER for --user, and from the table [login] \
of the configuration file, such as user = \"alice\". A file with a secret must not be readable by other users.";

/// Show who is logged in, and with which permissions
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct WhoamiArgs {}

/// Also works with nodes that belong to no cluster yet.
pub async fn run(WhoamiArgs {}: WhoamiArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let control = connect_to_seed(global).await?;
    let failure = |error| Failure::from_client(error, Intent::Read, &Names::default());
    let whoami = control.ask(call::whoami(), LIMIT).await.map_err(|error| failure(error.into_details()))?;
    out.print(&WhoamiReport::new(whoami, control.oidc_login(LIMIT).await.map_err(failure)?))?;
    warn_of_expiry(out);
    Ok(ExitCode::SUCCESS)
}
