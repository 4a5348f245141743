//! `starling cluster transfers`.

use clap::Args;
use starling_admin::transfers::TransfersReport;

use crate::args::Global;
use crate::commands::refresh::{EVERY, watch};
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling cluster transfers
  starling cluster transfers --watch       until the change or rebuild ends
  starling cluster transfers -o json | jq '.nodes[] | {node, held, copying}'";

/// Show the data that moves after a change of the ring, how fast, and what the change waits for
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct TransfersArgs {
    /// Update every second until the ring change or rebuild is over
    #[arg(long, short)]
    watch: bool,
}

pub async fn run(args: TransfersArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let look = async || AdminSession::open(global).await?.report::<TransfersReport>().await;
    if !args.watch {
        return out.print(&look().await?);
    }
    watch(EVERY, out, look, |report| report.change.is_over()).await
}
