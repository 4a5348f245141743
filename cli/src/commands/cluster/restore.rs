//! `starling cluster restore-copies`.

use clap::Args;
use starling_admin::probe::STATUS_LIMIT;
use starling_client::ring_change::COMMIT_TIMEOUT;
use starling_core::ids::ClusterId;
use starling_core::name::NodeName;
use starling_proto::control::RestoreCopies;

use crate::args::Global;
use crate::commands::cluster::force::confirm;
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::restore::RestoreReport;
use crate::report::strict::HOW_TO_REOPEN;

const EXAMPLES: &str = "\
Examples:
  starling cluster restore-copies             after a question
  starling cluster restore-copies --cluster 3f0c5a1b2e4d6f78
  starling cluster restore-copies --without n5

First stop the original nodes for good, and start every node on the copy of its directory. Most copies refuse to serve, because \
the original nodes may still run. This command lets them continue as a new cluster, with all data that any of them has.

Strict keys and locks stay closed until `reopen-strict`.";

/// Form a new cluster from nodes that were all started on copies of their data directories
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// A member whose directory was not copied; repeat the option for several
    #[arg(long, value_name = "NODE")]
    without: Vec<NodeName>,
    /// The id of the copied cluster, as `status` shows it; skips the confirmation
    #[arg(long, value_name = "CLUSTER")]
    cluster: Option<ClusterId>,
}

pub async fn run(args: RestoreArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = AdminSession::open(global).await?;
    let failure = |error| session.failure(error, Intent::Write(None));
    let RestoreArgs { without, cluster } = args;
    let before = match cluster {
        Some(cluster) => cluster,
        None => {
            let status = session.control.status(STATUS_LIMIT).await.map_err(failure)?;
            let cluster = status.cluster.ok_or_else(|| Failure::no_cluster(&status.name))?;
            out.note(format!(
                "all members of cluster {cluster} will continue as a new cluster, with the data of their copies"
            ));
            let flags: String = without.iter().map(|name| format!(" --without {name}")).collect();
            confirm(cluster, &format!("starling cluster restore-copies{flags}"), out)?;
            cluster
        }
    };
    let request = RestoreCopies { cluster: before, without: without.iter().cloned().collect() };
    let restored = session.control.restore_copies(request, COMMIT_TIMEOUT).await.map_err(|error| {
        failure(error).hint_for(Kind::Refused, "nothing was done; `starling doctor` shows the state of each member")
    })?;
    out.print(&RestoreReport {
        cluster: restored.cluster.to_string(),
        cluster_before: before.to_string(),
        members: restored.members.iter().map(ToString::to_string).collect(),
        without: without.iter().map(ToString::to_string).collect(),
    })?;
    out.note(HOW_TO_REOPEN);
    Ok(())
}
