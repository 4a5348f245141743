//! Links regions on this machine through relays, and waits for the links. Experiments, `starling local` and the
//! benchmark share these functions. All connections are plain TCP.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use starling_client::{ClientError, ControlClient, Error};
use starling_core::access::BucketPattern;
use starling_core::name::RegionName;
use starling_core::region::{LinkOptions, LinkRequest, Patterns};
use starling_local::Relay;
use starling_proto::control::call;
use starling_proto::deadline_in;
use starling_proto::region::LinkStatus;
use starling_recorder::retry_until;

use crate::ChaosError;
use crate::healing::HEALING_LIMIT;
use crate::plan::RegionNumber;
use crate::test_cluster::REQUEST_TIMEOUT;

/// A node counts its backlog for each question, so it is not asked more often than this.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A full mesh of regions, with a relay for each direction of each link.
pub struct Wan {
    /// The addresses of each region's nodes.
    regions: Vec<Vec<String>>,
    relays: Vec<([RegionNumber; 2], Relay)>,
}

impl Wan {
    /// Links all buckets of the clusters with these nodes. Returns when the links are drained.
    ///
    /// # Errors
    /// A relay does not start, a region refuses a link, or a link does not work.
    pub async fn link(regions: Vec<Vec<String>>, round_trip: Duration) -> Result<Wan, ChaosError> {
        let mut relays = Vec::new();
        for (from, callers) in RegionNumber::all().zip(&regions) {
            for (to, nodes) in RegionNumber::all().zip(&regions).filter(|(to, _)| *to != from) {
                let relay = Relay::start(0, nodes.clone(), round_trip).await?;
                let name = to.to_string().parse().expect("a letter and digits are a name");
                link(callers, name, relay.address(), HEALING_LIMIT).await?;
                relays.push(([from, to], relay));
            }
        }
        let wan = Wan { regions, relays };
        wan.wait_until_drained(HEALING_LIMIT).await?;
        Ok(wan)
    }

    /// Cuts or restores all links of a region.
    pub fn set_cut(&self, region: RegionNumber, is_cut: bool) {
        self.relays.iter().filter(|(ends, _)| ends.contains(&region)).for_each(|(_, relay)| relay.set_cut(is_cut));
    }

    /// The TCP payload of all links so far.
    pub fn bytes(&self) -> u64 {
        self.relays.iter().map(|(_, relay)| relay.bytes()).sum()
    }

    /// Waits until no node has anything left to ship, confirm or compare.
    ///
    /// # Errors
    /// [`ChaosError::TimedOut`].
    pub async fn wait_until_drained(&self, limit: Duration) -> Result<(), ChaosError> {
        wait(&self.regions.concat(), self.regions.len().saturating_sub(1), limit, why_not_drained).await
    }

    /// The links of those nodes of a region that answer.
    pub(crate) async fn statuses(&self, region: RegionNumber) -> Vec<LinkStatus> {
        let asked = self.regions[region.0 - 1].iter().map(|node| links_of(node));
        futures::future::join_all(asked).await.into_iter().flat_map(Result::unwrap_or_default).collect()
    }
}

/// Lets the region of `nodes` link all plain buckets, whatever their settings, to the region behind `relay`.
///
/// # Errors
/// One of the regions does not answer, or the link is refused.
pub async fn link(nodes: &[String], name: RegionName, relay: SocketAddr, limit: Duration) -> Result<(), ClientError> {
    let address = relay.to_string();
    // The process of the relay may still be starting.
    retry_until(deadline_in(limit), || ControlClient::connect(&address)).await?;
    let request =
        LinkRequest { name, addresses: vec![address], buckets: Patterns([BucketPattern::ALL].into()), rate: None };
    let (control, _) = ControlClient::connect_any(nodes.iter().cloned(), limit).await?;
    control.try_ask(call::link_region(request, LinkOptions::ALL_GAPS), limit).await.map_err(Error::into_details)
}

/// Waits until each node has this many links that work, and serves all linked buckets.
///
/// # Errors
/// [`ChaosError::TimedOut`].
pub async fn wait_until_connected(nodes: &[String], links: usize, limit: Duration) -> Result<(), ChaosError> {
    wait(nodes, links, limit, why_not_connected).await
}

type Obstacle = fn(&LinkStatus) -> Option<String>;

async fn wait(nodes: &[String], links: usize, limit: Duration, obstacle: Obstacle) -> Result<(), ChaosError> {
    let deadline = deadline_in(limit);
    while let Some(reason) = first_obstacle(nodes, links, obstacle).await {
        if Instant::now() >= deadline {
            return Err(ChaosError::TimedOut(format!("the links had caught up ({reason})")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn first_obstacle(nodes: &[String], expected: usize, obstacle: Obstacle) -> Option<String> {
    for node in nodes {
        let reason = match links_of(node).await {
            Ok(links) if links.len() < expected => Some(format!("{} of {expected} links", links.len())),
            Ok(links) => links.iter().find_map(obstacle),
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = reason {
            return Some(format!("{node}: {reason}"));
        }
    }
    None
}

async fn links_of(node: &str) -> Result<Vec<LinkStatus>, ClientError> {
    let control = ControlClient::connect(node).await?;
    Ok(control.ask(call::regions(), REQUEST_TIMEOUT).await.map_err(Error::into_details)?.links)
}

fn why_not_connected(status: &LinkStatus) -> Option<String> {
    match &status.problem {
        Some(problem) => Some(problem.clone()),
        None if status.round_trip.is_none() => Some(format!("{} has not answered yet", status.name)),
        None if !status.link.filling.is_empty() => Some(format!("{} is still filling buckets", status.name)),
        None => None,
    }
}

fn why_not_drained(status: &LinkStatus) -> Option<String> {
    let (keys, partitions) = (status.unshipped + status.unconfirmed + status.set_aside, status.uncompared);
    let backlog = || format!("{keys} changes and {partitions} partitions are left for {}", status.name);
    why_not_connected(status).or_else(|| (keys > 0 || partitions > 0).then(backlog))
}
