//! `starling node top`.

use std::time::Duration;

use clap::Args;
use starling_admin::top::TopReport;

use crate::args::{Global, parse_duration};
use crate::commands::refresh::watch;
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Kind, Out};

const EXAMPLES: &str = "\
Examples:
  starling node top                        every second, until ctrl-C
  starling node top n2 --every 10s
  starling node top --looks 1 -o json | jq '.nodes[].reads.a_second'";

/// A shorter interval would mostly measure the requests of this command.
const SHORTEST: Duration = Duration::from_millis(100);

/// Show the rates and latencies of nodes as they change
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct TopArgs {
    /// A name, or host:port [default: every node of the cluster]
    node: Option<String>,
    /// The time between two reports, at least 100ms; each report covers the time since the previous one
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    every: Duration,
    /// End after this many reports
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    looks: Option<u64>,
}

pub async fn run(args: TopArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = AdminSession::open(global).await?;
    let nodes = session.select(args.node.as_deref())?;
    let (mut before, mut looks) = (session.sample(&nodes).await, 0);
    let look = async || {
        tokio::time::sleep(args.every.max(SHORTEST)).await;
        let now = session.sample(&nodes).await;
        if now.iter().all(|sample| sample.answer.is_err()) {
            return Err(Failure::new(Kind::Unreachable, "no node answers any more"));
        }
        let report = TopReport::new(&before, &now);
        before = now;
        Ok(report)
    };
    watch(Duration::ZERO, out, look, |_| {
        looks += 1;
        Some(looks) == args.looks
    })
    .await
}
