//! `starling repair`: replicas compare their data now, instead of one partition after another in the background.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use futures::future::join_all;
use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, is_denial};
use starling_client::{ClientError, ControlClient};
use starling_core::name::{BucketName, BucketType};
use starling_core::token::Partition;
use starling_proto::control::{RepairProgress, RepairScope};
use starling_proto::deadline_in;

use crate::args::{Global, parse_duration, type_parser};
use crate::connect::admin::AdminSession;
use crate::output::{FAILED, Failure, Kind, Out};
use crate::report::repair::RepairReport;

const EXAMPLES: &str = "\
Examples:
  starling repair                          everything, in the background
  starling repair carts --wait             one bucket, until it is done
  starling repair --partition 17 --wait

Replicas compare their data in the background all the time. This command makes them do it at once. Each comparison covers one \
partition on two nodes; differences are merged on both.";

const POLL: Duration = Duration::from_millis(200);

/// Compare all replicas now, and repair the differences
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RepairArgs {
    /// Only this bucket
    bucket: Option<BucketName>,
    /// Only the bucket of this type; with `default`, the repair covers all types
    #[arg(long = "type", value_name = "TYPE", default_value_t, value_parser = type_parser(), requires = "bucket")]
    bucket_type: BucketType,
    /// Only this partition of the ring: `locate` shows the partition of a key
    #[arg(long, value_name = "P")]
    partition: Option<u16>,
    /// Wait until the repair is done
    #[arg(long)]
    wait: bool,
    /// The longest time for --wait
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
}

/// A repair that runs on one node, with the number that this node gave it.
struct Running {
    control: ControlClient,
    number: u64,
}

pub async fn run(args: RepairArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let deadline = deadline_in(args.timeout);
    let session = AdminSession::open(global).await?;
    let partitions = session.layout()?.partitions().get();
    if let Some(partition) = args.partition.filter(|partition| u32::from(*partition) >= partitions) {
        let last = partitions - 1;
        return Err(Failure::usage(format!("there is no partition {partition}: they are numbered from 0 to {last}")));
    }
    let bucket = args.bucket.map(|bucket| bucket.with_type(args.bucket_type));
    let scope = RepairScope { bucket, partition: args.partition.map(Partition) };
    let begin = async |address: &str| begin(address, scope.clone()).await;
    let (repairs, silent) = session.ask_each(session.members()?, begin).await;
    if let ([], Some(first)) = (repairs.as_slice(), silent.first()) {
        if let Some(refusing) = silent.iter().find(|node| is_denial(&node.reason)) {
            return Err(Failure::denied(&refusing.reason));
        }
        let message = format!("no member could start a repair; {}: {}", first.node, first.reason);
        return Err(Failure::new(Kind::Unreachable, message).hint("`starling cluster status` shows which nodes are up"));
    }
    let spinner = out.spinner();
    let report = loop {
        let report = RepairReport::new(progress(&repairs).await, silent.clone(), &session.names());
        if !args.wait || report.over {
            break report;
        }
        spinner.set_message(report.progress());
        spinner.tick();
        if Instant::now() >= deadline {
            spinner.finish_and_clear();
            let message = format!("the repair is not done yet: {}", report.progress());
            return Err(Failure::new(Kind::Incomplete, message).hint("it continues in the background"));
        }
        tokio::time::sleep(POLL).await;
    };
    spinner.finish_and_clear();
    out.print(&report)?;
    Ok(if args.wait && !report.complete { FAILED.into() } else { ExitCode::SUCCESS })
}

async fn begin(address: &str, scope: RepairScope) -> Result<Running, String> {
    let begun = async {
        let control = network::connect(address).await?;
        let number = control.repair(scope, STATUS_LIMIT).await?;
        Ok(Running { control, number })
    };
    begun.await.map_err(|error: ClientError| error.to_string())
}

async fn progress(repairs: &[(String, Running)]) -> Vec<(String, Result<RepairProgress, String>)> {
    let ask = async |(node, Running { control, number }): &(String, Running)| {
        let answer = match control.repair_progress(*number, STATUS_LIMIT).await {
            Ok(Some(progress)) => Ok(progress),
            Ok(None) => Err("it was restarted meanwhile, or has begun many repairs since".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        (node.clone(), answer)
    };
    join_all(repairs.iter().map(ask)).await
}
