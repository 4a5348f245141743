//! `starling cluster init`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use starling_admin::names::Names;
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::ring::RingSummary;
use starling_admin::survey::known_nodes;
use starling_client::ControlClient;
use starling_core::layout::{BucketRules, Layout};
use starling_core::name::{BucketName, NodeName};
use starling_core::object::SiblingMode;
use starling_core::quorum::ReplicaCount;
use starling_core::token::PartitionCount;
use starling_proto::control::{ClusterView, Init, PeerView};
use starling_proto::deadline_in;

use crate::args::{Global, parse_duration};
use crate::connect::admin::connect;
use crate::output::{Failure, Intent, Kind, Out};

/// Nodes that were just started find each other within this time.
const GOSSIP_LIMIT: Duration = Duration::from_secs(5);
const GOSSIP_POLL: Duration = Duration::from_millis(200);

const EXAMPLES: &str = "\
Examples:
  starling cluster init                    with all nodes that run
  starling cluster init --members n1,n2,n3 --weight n1=2
  starling cluster init --bucket sessions:lww --bucket cache:n=2,lww

Run it once, on any node: nodes never form a cluster by themselves. The number of partitions and replicas and the rules of \
buckets are part of the layout; the defaults for r and w, and limits, are settings. `lww` applies only to the plain \
bucket: the ordered bucket of that name refuses values until you run `starling bucket overwrite NAME --type ordered`.";

/// Create a cluster from running nodes
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct InitArgs {
    /// The members, by name, separated by commas [default: every node that the contacted node knows]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    members: Vec<NodeName>,
    /// A member's share of the data relative to the others, as n1=2; repeat it for several
    #[arg(long = "weight", value_name = "NODE=WEIGHT", value_parser = parse_weight)]
    weights: Vec<(NodeName, u32)>,
    #[command(flatten)]
    rules: Rules,
    /// The longest time for the command
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
}

/// The rules that the first layout sets for all members.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct Rules {
    /// Replicas of each object, 1 to 7
    #[arg(long, value_name = "N", default_value = "3", value_parser = parse_replicas)]
    pub replicas: ReplicaCount,
    /// The number of partitions of the ring: a power of two, which can never be changed
    #[arg(long, value_name = "Q", default_value = "256", value_parser = parse_partitions)]
    pub partitions: PartitionCount,
    /// Rules of a bucket, as NAME:n=2,lww with fewer replicas (n) or last-write-wins (lww); repeat it for several
    #[arg(long = "bucket", value_name = "NAME:RULES", value_parser = parse_bucket)]
    pub buckets: Vec<(BucketName, BucketRules)>,
}

pub async fn run(args: InitArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let deadline = deadline_in(args.timeout);
    let (control, view) = connect(global, args.timeout).await?;
    let view = wait_for_members(&control, view, &args.members, deadline.min(Instant::now() + GOSSIP_LIMIT)).await;
    check(&args, &known_nodes(&control, &view).await)?;
    let left = deadline.saturating_duration_since(Instant::now());
    let layout = init(&control, args.into_init(), left).await?;
    out.print(&RingSummary::new(&layout))?;
    out.note("\nThe cluster is ready: `starling cluster ring` draws it.");
    Ok(())
}

/// Waits until the node sees all these members or the timeout passes, and returns the node's view.
async fn wait_for_members(
    control: &ControlClient,
    mut view: ClusterView,
    members: &[NodeName],
    until: Instant,
) -> ClusterView {
    let sees = |view: &ClusterView, name: &NodeName| view.peers.iter().any(|peer| peer.name == *name && peer.alive);
    while !members.iter().all(|name| sees(&view, name)) && Instant::now() < until {
        tokio::time::sleep(GOSSIP_POLL).await;
        view = control.cluster(STATUS_LIMIT).await.unwrap_or(view);
    }
    view
}

/// Finds mistakes before the nodes are asked.
fn check(args: &InitArgs, peers: &[PeerView]) -> Result<(), Failure> {
    let is_member = |name: &NodeName| match args.members.as_slice() {
        [] => peers.iter().any(|peer| peer.name == *name),
        members => members.contains(name),
    };
    if let Some((unknown, _)) = args.weights.iter().find(|(name, _)| !is_member(name)) {
        return Err(Failure::usage(format!("--weight {unknown}=…: no member has this name")));
    }
    args.rules.check()
}

/// Creates layout version 1.
pub async fn init(control: &ControlClient, init: Init, timeout: Duration) -> Result<Layout, Failure> {
    control.init(init, timeout).await.map_err(|error| {
        Failure::from_client(error, Intent::Write(None), &Names::default())
            .hint_for(Kind::Incomplete, "when all members are up, run the same command again")
            .hint_for(Kind::Refused, "`starling cluster status` shows the nodes and their clusters")
    })
}

impl InitArgs {
    fn into_init(self) -> Init {
        Init { members: self.members, weights: self.weights.into_iter().collect(), ..self.rules.into_init() }
    }
}

impl Rules {
    /// # Errors
    /// A bucket has more replicas than the cluster.
    pub fn check(&self) -> Result<(), Failure> {
        let replicas = self.replicas;
        let excessive = self.buckets.iter().find(|(_, rules)| rules.replicas.is_some_and(|asked| asked > replicas));
        excessive.map_or(Ok(()), |(bucket, _)| {
            Err(Failure::usage(format!("bucket `{bucket}` has more replicas than the cluster, which has {replicas}")))
        })
    }

    pub fn is_default(&self) -> bool {
        let Rules { replicas, partitions, buckets } = self;
        *replicas == ReplicaCount::DEFAULT && *partitions == PartitionCount::DEFAULT && buckets.is_empty()
    }

    /// Whether a cluster has the rules that were given. A rule with its default value counts as not given.
    pub fn hold_in(&self, layout: &Layout) -> bool {
        [ReplicaCount::DEFAULT, layout.replicas()].contains(&self.replicas)
            && [PartitionCount::DEFAULT, layout.partitions()].contains(&self.partitions)
            && self.buckets.iter().all(|(bucket, rules)| layout.rules(bucket) == *rules)
    }

    /// Makes all known nodes members, with equal weights.
    pub fn into_init(self) -> Init {
        Init {
            members: Vec::new(),
            weights: BTreeMap::new(),
            partitions: self.partitions,
            replicas: self.replicas,
            buckets: self.buckets.into_iter().collect(),
        }
    }
}

pub fn parse_weight(text: &str) -> Result<(NodeName, u32), String> {
    let (name, weight) = text.split_once('=').ok_or("expected NODE=WEIGHT, such as n1=2")?;
    let name = name.parse().map_err(|error: starling_core::name::InvalidName| error.to_string())?;
    match weight.parse() {
        Ok(weight) if weight > 0 => Ok((name, weight)),
        _ => Err(format!("`{weight}` is not a weight: use a whole number from 1")),
    }
}

pub fn parse_replicas(text: &str) -> Result<ReplicaCount, String> {
    let count: u8 = text.parse().map_err(|_| "expected a number from 1 to 7".to_owned())?;
    ReplicaCount::try_from(count).map_err(|error| error.to_string())
}

fn parse_partitions(text: &str) -> Result<PartitionCount, String> {
    let count: u32 = text.parse().map_err(|_| "expected a power of two".to_owned())?;
    PartitionCount::try_from(count).map_err(|error| error.to_string())
}

/// The rules follow the last colon: the name may contain colons.
fn parse_bucket(text: &str) -> Result<(BucketName, BucketRules), String> {
    let (name, words) = text.rsplit_once(':').ok_or("expected NAME:RULES, such as cache:n=2,lww")?;
    let name = name.parse().map_err(|error: starling_core::name::InvalidName| error.to_string())?;
    let mut rules = BucketRules::default();
    for word in words.split(',').map(str::trim) {
        match (word, word.strip_prefix("n=")) {
            (_, Some(count)) => rules.replicas = Some(parse_replicas(count)?),
            ("lww", _) => rules.mode = SiblingMode::LastWriteWins,
            ("siblings", _) => rules.mode = SiblingMode::Keep,
            _ => return Err(format!("`{word}` is not a rule: use n=2, lww or siblings")),
        }
    }
    Ok((name, rules))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_of_a_bucket_follow_the_last_colon() {
        let (name, rules) = parse_bucket("a:b:n=2,lww").unwrap();
        assert_eq!(name.as_str(), "a:b");
        assert_eq!(rules.replicas.map(ReplicaCount::get), Some(2));
        assert_eq!(rules.mode, SiblingMode::LastWriteWins);
        assert!(parse_bucket("cache").is_err());
        assert_eq!(parse_bucket("cache:last").unwrap_err(), "`last` is not a rule: use n=2, lww or siblings");
        assert!(parse_bucket("cache:n=9").is_err());
    }

    #[test]
    fn weights_are_whole_and_positive() {
        assert_eq!(parse_weight("n1=2").unwrap().1, 2);
        assert!(parse_weight("n1").is_err() && parse_weight("n1=0").is_err() && parse_weight("N=1").is_err());
    }

    #[test]
    fn partitions_are_a_power_of_two() {
        assert!(parse_partitions("64").is_ok());
        assert!(parse_partitions("100").unwrap_err().contains("choose a power of two"));
    }
}
