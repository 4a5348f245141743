//! The links to other regions, and what this region has not shipped over them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Serialize;
use starling_client::{ControlClient, Error, ErrorKind};
use starling_core::name::{BucketName, RegionName};
use starling_core::region::LinkGaps;
use starling_proto::control::call;
use starling_proto::region::{GAPS_TIMEOUT, LinkStatus, RegionsStatus};

use crate::SilentNode;
use crate::bucket_names::NamedBucket;
use crate::declaration::{Declaration, Declared, NoCluster, Surveyed, Viewer};
use crate::probe::{STATUS_LIMIT, reason};
use crate::survey::{NodeAddress, Replies, Survey};
use crate::units::{count, millis, plural};

pub const NODE_TOO_OLD: &str = "this region needs an upgrade to report its tables and settings";
/// For how long repeated requests reuse the gaps, which cost a listing of the buckets in each region.
const GAPS_MAX_AGE: Duration = Duration::from_secs(10);
const UNKNOWN_LINK: &str = "the node does not know the link: the link has just changed, or the node needs an upgrade";

#[derive(Clone)]
pub struct RegionAnswers {
    pub replies: Replies<RegionsStatus>,
    gaps: LinkGaps,
    gaps_asked: Instant,
}

/// The counts are sums over the members that answered. They cover only what this region sends.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Regions")]
pub struct RegionsReport {
    /// The patterns of the linked buckets.
    pub buckets: Vec<String>,
    /// The links, by name.
    pub links: Vec<LinkSummary>,
    /// All links are drained, and `left_out`, `different_settings` and `unchecked` are empty. False if there is no link.
    /// Over HTTP, these three lists can be 10 s old.
    pub complete: bool,
    /// Up to 50 tables, strict buckets and locks in any linked region, for people. The patterns match them, but links do
    /// not copy them.
    pub left_out: Vec<String>,
    /// Up to 50 TTLs and indexes of linked buckets that differ between this region and another, for people.
    pub different_settings: Vec<String>,
    /// Why these two lists may be incomplete, for people.
    pub unchecked: Vec<String>,
    /// The members that did not answer. They may hold further unshipped writes.
    pub silent: Vec<SilentNode>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct LinkSummary {
    /// This region's name for the other region.
    pub region: String,
    /// The id of the other region's cluster.
    pub cluster: String,
    /// The addresses of the other region.
    pub addresses: Vec<String>,
    /// Whether this region can ship.
    pub state: LinkState,
    /// All members have answered, and no member has a problem or anything left to ship, confirm, compare or fill.
    pub drained: bool,
    /// The bandwidth limit of all nodes together, or `null`.
    pub max_bytes_a_second: Option<u64>,
    /// The writes that the other region has not acknowledged.
    pub unshipped: u64,
    /// The copies of writes for which a replica has not checked yet that the write has arrived.
    pub unconfirmed: u64,
    /// How long the oldest change has waited for the link.
    pub lag_ms: u64,
    /// The keys that could not be delivered. A key counts once for each node that has tried.
    pub set_aside: u64,
    /// The bucket of one of these keys and the reason, for people.
    pub set_aside_because: Option<String>,
    /// The comparisons of partitions that are due after a start, a new link or a gap in a change log. Until they are
    /// done, the other region may lack more than `unshipped`.
    pub uncompared: u64,
    /// The nodes that have left, and may still hold writes. The link drains only after their handoff.
    pub handing_off: Vec<String>,
    /// `null` unless the other region is filling buckets of this region.
    pub filling: Option<RegionFill>,
    /// The longest round trip from any node.
    pub round_trip_ms: Option<u64>,
    /// How far the other region's clock is at least ahead, as the median of the nodes. It is negative if that clock is behind.
    pub clock_offset_ms: Option<i64>,
    /// The compressed bytes that the nodes have sent since their starts.
    pub sent_bytes: u64,
    /// The objects that the nodes have sent since their starts.
    pub sent_objects: u64,
    /// Why nodes cannot ship.
    pub problems: Vec<LinkProblem>,
    /// How the two regions differ and what to do, for people.
    pub mismatches: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LinkState {
    /// All members that answered can ship.
    Up,
    /// Only some of them can ship.
    Degraded,
    /// None of them can ship.
    Down,
    /// The link is paused in this region.
    Paused,
    /// The link is paused only in the other region.
    PausedRemotely,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RegionFill {
    /// The buckets that this region refuses until they are filled, for people.
    pub buckets: Vec<String>,
    /// `buckets`, with each name and type in separate fields.
    pub bucket_refs: Vec<NamedBucket>,
    /// The partitions that have arrived, or `null` if that is not known.
    pub filled: Option<u32>,
    /// The number of all partitions.
    pub partitions: u32,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct LinkProblem {
    /// The nodes that have this problem.
    pub nodes: Vec<String>,
    /// The problem, for people.
    pub reason: String,
}

/// A sentence about [`RegionsReport::left_out`]. None if nothing is left out.
pub fn describe_left_out(left_out: &[String]) -> Option<String> {
    (!left_out.is_empty()).then(|| format!("the links do not copy {}", left_out.join(", ")))
}

impl Declared for RegionsReport {
    const DECLARATION: Declaration =
        Declaration::of_cluster("regions", "Show the links to other regions").command("region status");
}

impl Surveyed for RegionsReport {
    type Answers = RegionAnswers;

    async fn ask(survey: &Survey, _: Vec<NodeAddress>) -> Result<RegionAnswers, NoCluster> {
        let gaps_asked = Instant::now();
        let (replies, gaps) = tokio::join!(ask_members(survey), ask_gaps(&survey.control));
        Ok(RegionAnswers { replies: replies?, gaps, gaps_asked })
    }

    async fn ask_again(
        survey: &Survey,
        nodes: Vec<NodeAddress>,
        previous: RegionAnswers,
    ) -> Result<RegionAnswers, NoCluster> {
        if previous.gaps_asked.elapsed() > GAPS_MAX_AGE {
            return Self::ask(survey, nodes).await;
        }
        Ok(RegionAnswers { replies: ask_members(survey).await?, ..previous })
    }

    fn combine(RegionAnswers { replies, gaps, .. }: RegionAnswers, _: Viewer<'_>) -> RegionsReport {
        RegionsReport::new(&replies.answers, replies.silent, gaps)
    }
}

impl RegionsReport {
    /// Takes each answer with the name of its node.
    pub fn new(answers: &[(String, RegionsStatus)], silent: Vec<SilentNode>, gaps: LinkGaps) -> RegionsReport {
        let statuses = || answers.iter().map(|(_, status)| status);
        let names: BTreeSet<&RegionName> = statuses().flat_map(|status| &status.links).map(|link| &link.name).collect();
        let links: Vec<_> = names.into_iter().filter_map(|name| LinkSummary::new(name, answers, &silent)).collect();
        let buckets = distinct(statuses().flat_map(|status| &status.buckets.0).map(ToString::to_string));
        let LinkGaps { left_out, different_settings, unchecked } = gaps;
        let of_older_nodes = statuses().flat_map(|status| &status.links).flat_map(|it| it.options.left_out.clone());
        let left_out = distinct(of_older_nodes.chain(left_out));
        let has_gaps = !(left_out.is_empty() && different_settings.is_empty() && unchecked.is_empty());
        let complete = !has_gaps && !links.is_empty() && links.iter().all(|link| link.drained);
        RegionsReport { buckets, links, complete, left_out, different_settings, unchecked, silent }
    }

    pub fn gaps(&self) -> LinkGaps {
        LinkGaps {
            left_out: self.left_out.clone(),
            different_settings: self.different_settings.clone(),
            unchecked: self.unchecked.clone(),
        }
    }

    /// None if all links are drained and no bucket is being filled.
    pub fn left_to_do(&self) -> Option<String> {
        let silent = self.silent.iter().map(|silent| format!("{} does not answer", silent.node));
        let left: Vec<String> = self.links.iter().filter_map(LinkSummary::left_to_do).chain(silent).collect();
        (!left.is_empty()).then(|| left.join("; "))
    }
}

impl LinkSummary {
    /// None if no node knows the link.
    fn new(name: &RegionName, answers: &[(String, RegionsStatus)], silent: &[SilentNode]) -> Option<LinkSummary> {
        let parts: Vec<&LinkStatus> = answers.iter().filter_map(|(_, status)| part_of(status, name)).collect();
        let link = &parts.iter().max_by_key(|part| part.link.revision)?.link;
        let sum = |of: fn(&LinkStatus) -> u64| parts.iter().copied().map(of).sum::<u64>();
        let partitions = answers.iter().map(|(_, status)| status.partitions).max()?;
        let set_aside = parts.iter().find_map(|part| part.set_aside_because.as_ref());
        let problems = problems_of(name, answers);
        let summary = LinkSummary {
            region: name.to_string(),
            cluster: link.id.cluster.to_string(),
            addresses: link.addresses.clone(),
            state: LinkState::of(&parts, !problems.is_empty()),
            drained: false,
            max_bytes_a_second: link.rate,
            unshipped: sum(|part| part.unshipped),
            unconfirmed: sum(|part| part.unconfirmed),
            lag_ms: millis(parts.iter().map(|part| part.lag).max()?),
            set_aside: sum(|part| part.set_aside),
            set_aside_because: set_aside.map(|(bucket, reason)| format!("in the bucket {}, {reason}", bucket.label())),
            uncompared: sum(|part| u64::from(part.uncompared)),
            handing_off: distinct(parts.iter().flat_map(|part| &part.options.handing_off).map(ToString::to_string)),
            filling: RegionFill::of(&parts, partitions),
            round_trip_ms: parts.iter().filter_map(|part| part.round_trip).max().map(millis),
            clock_offset_ms: median(parts.iter().filter_map(|part| part.clock_offset_millis).collect()),
            sent_bytes: sum(|part| part.sent_bytes),
            sent_objects: sum(|part| part.sent_objects),
            problems,
            mismatches: distinct(parts.iter().flat_map(|part| &part.mismatches).cloned()),
        };
        Some(LinkSummary { drained: summary.left_to_do().is_none() && silent.is_empty(), ..summary })
    }

    fn left_to_do(&self) -> Option<String> {
        let counts = [
            (self.unshipped, "unshipped"),
            (self.unconfirmed, "unconfirmed"),
            (self.set_aside, "set aside"),
            (self.uncompared, "uncompared"),
        ];
        let counts = counts.into_iter().filter(|(number, _)| *number > 0);
        let mut left: Vec<String> = counts.map(|(number, what)| format!("{} {what}", count(number))).collect();
        left.extend(self.handing_off.iter().map(|name| format!("{name} has left and may still hold writes")));
        left.extend(self.filling.as_ref().map(RegionFill::describe));
        left.extend(self.problems.first().map(|problem| problem.reason.clone()));
        (!left.is_empty()).then(|| format!("{} ({}): {}", self.region, self.state.word(), left.join(", ")))
    }
}

impl LinkState {
    pub fn word(self) -> &'static str {
        match self {
            LinkState::Up => "up",
            LinkState::Degraded => "degraded",
            LinkState::Down => "down",
            LinkState::Paused => "paused",
            LinkState::PausedRemotely => "paused by the other region",
        }
    }

    pub(crate) fn of(parts: &[&LinkStatus], has_problems: bool) -> LinkState {
        if parts.iter().any(|part| part.link.is_paused) {
            LinkState::Paused
        } else if parts.iter().any(|part| part.is_paused_remotely) {
            LinkState::PausedRemotely
        } else if !has_problems {
            LinkState::Up
        } else if parts.iter().any(|part| part.problem.is_none()) {
            LinkState::Degraded
        } else {
            LinkState::Down
        }
    }
}

impl RegionFill {
    /// `filling carts, orders (3 of 64 partitions)`.
    pub fn describe(&self) -> String {
        const MAX_NAMED: usize = 5;
        let RegionFill { buckets, filled, partitions, .. } = self;
        let buckets = if buckets.len() > MAX_NAMED { plural(buckets.len(), "bucket") } else { buckets.join(", ") };
        let progress = filled.map(|filled| format!(" ({filled} of {partitions} partitions)"));
        format!("filling {buckets}{}", progress.unwrap_or_default())
    }

    fn of(parts: &[&LinkStatus], partitions: u32) -> Option<RegionFill> {
        let filling = parts.iter().flat_map(|part| &part.link.filling);
        let by_label: BTreeSet<(String, &BucketName)> = filling.map(|bucket| (bucket.label(), bucket)).collect();
        let (buckets, bucket_refs): (Vec<_>, _) =
            by_label.into_iter().map(|(label, bucket)| (label, NamedBucket::of(bucket))).unzip();
        let filled = parts.iter().filter_map(|part| part.filled).max();
        (!buckets.is_empty()).then_some(RegionFill { buckets, bucket_refs, filled, partitions })
    }
}

/// A node that is too old for the call has no links.
pub(crate) async fn ask_regions(control: &ControlClient) -> Result<RegionsStatus, Error> {
    match control.ask(call::regions(), STATUS_LIMIT).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => Ok(RegionsStatus::default()),
        answer => answer,
    }
}

/// Each member's part of the links.
///
/// # Errors
/// There is no cluster yet.
pub async fn ask_members(survey: &Survey) -> Result<Replies<RegionsStatus>, NoCluster> {
    survey.view.layout.as_ref().ok_or(NoCluster)?;
    Ok(survey.call_each(survey.members(), |node| async move { ask_regions(&node).await }).await)
}

pub(crate) async fn ask_gaps(control: &ControlClient) -> LinkGaps {
    match control.try_ask(call::link_gaps(), GAPS_TIMEOUT).await {
        Ok(gaps) => gaps,
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            LinkGaps { unchecked: vec![NODE_TOO_OLD.to_owned()], ..LinkGaps::default() }
        }
        Err(error) => {
            let why = format!("this region has not reported its tables and settings: {}", reason(error.into_details()));
            LinkGaps { unchecked: vec![why], ..LinkGaps::default() }
        }
    }
}

fn part_of<'a>(status: &'a RegionsStatus, name: &RegionName) -> Option<&'a LinkStatus> {
    status.links.iter().find(|link| link.name == *name)
}

fn problems_of(name: &RegionName, answers: &[(String, RegionsStatus)]) -> Vec<LinkProblem> {
    let mut problems: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let newest = answers.iter().filter_map(|(_, status)| Some(part_of(status, name)?.link.revision)).max();
    for (node, status) in answers {
        // A node with an earlier revision does not count the writes to the buckets that were added since.
        let part = part_of(status, name).filter(|part| Some(part.link.revision) == newest);
        if let Some(reason) = part.map_or(Some(UNKNOWN_LINK), |part| part.problem.as_deref()) {
            problems.entry(reason).or_default().push(node.clone());
        }
    }
    problems.into_iter().map(|(reason, nodes)| LinkProblem { nodes, reason: reason.to_owned() }).collect()
}

fn distinct(texts: impl Iterator<Item = String>) -> Vec<String> {
    Vec::from_iter(texts.collect::<BTreeSet<String>>())
}

fn median(mut values: Vec<i64>) -> Option<i64> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::examples::regions;

    fn report<const N: usize>(statuses: [RegionsStatus; N], silent: Vec<SilentNode>) -> RegionsReport {
        let answers: Vec<_> = (1..).map(|number| format!("n{number}")).zip(statuses).collect();
        RegionsReport::new(&answers, silent, LinkGaps::default())
    }

    #[test]
    fn unshipped_writes_are_added_and_the_oldest_gives_the_lag() {
        let behind = |by: u64| regions(|link| (link.unshipped, link.lag) = (by, Duration::from_secs(by)));
        let report = report([behind(3), behind(4)], Vec::new());
        assert_eq!((report.links[0].unshipped, report.links[0].lag_ms), (7, 4000));
        assert_eq!(report.left_to_do().unwrap(), "us (up): 7 unshipped");
    }

    #[test]
    fn a_link_is_drained_only_if_every_member_says_so() {
        let drained = report([regions(|_| ())], Vec::new());
        assert!(drained.links[0].drained && drained.left_to_do().is_none());
        let others = [
            regions(|link| link.unconfirmed = 1),
            regions(|link| link.set_aside = 1),
            regions(|link| link.uncompared = 1),
            regions(|link| link.options.handing_off.push("n4".parse().unwrap())),
            regions(|link| link.problem = Some("timed out".to_owned())),
            regions(|part| part.link.revision.0 += 1),
            RegionsStatus::default(),
        ];
        let silent = report([regions(|_| ())], vec![SilentNode { node: "n2".to_owned(), reason: String::new() }]);
        for report in others.into_iter().map(|other| report([regions(|_| ()), other], Vec::new())).chain([silent]) {
            assert!(!report.links[0].drained && report.left_to_do().is_some(), "{report:?}");
        }
    }

    #[test]
    fn a_fill_lasts_until_every_member_serves_the_bucket() {
        let filling = regions(|part| (part.link.filling, part.filled) = (["carts".parse().unwrap()].into(), Some(3)));
        let left = report([filling, regions(|_| ())], Vec::new()).left_to_do();
        assert_eq!(left.unwrap(), "us (up): filling carts (3 of 8 partitions)");
    }
}
