//! Sends a request to another region if the preferred region is lost.
//!
//! Each region has its own [`Router`], and gets half of a request's remaining time for the usual retries. The last region gets
//! the rest. A region in which no node serves is *lost*: requests try it last, until it answers a read in the background.
//!
//! Only gets, ranges, queries, puts, deletes and updates come here. Everything else uses the router of the first region.
//! A request to any later region is marked, so that the node refuses it if its bucket is not linked.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::access::BucketPattern;
use starling_core::name::{BucketName, ObjectKey};
use starling_proto::data::GetRequest;
use starling_proto::deadline_in;
use starling_proto::network::Network;
use starling_proto::region::{BUCKET_FILLING, BUCKET_NOT_LINKED};

use crate::bucket::Bucket;
use crate::client::Client;
use crate::connection::{Connection, lock};
use crate::error::{ClientError, Error, ErrorKind};
use crate::retry::Access;
use crate::router::{Router, Target};

/// While there are requests, a lost region is probed this often.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The key that a probe reads. It need not exist.
const PROBE_KEY: &str = "starling-probe";

pub(crate) struct Failover {
    buckets: Vec<BucketPattern>,
    /// In the order of preference. There is at least one.
    regions: Vec<Arc<Region>>,
}

/// How a client reaches one region.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub network: Arc<dyn Network>,
    pub seeds: Vec<String>,
}

struct Region {
    router: Arc<Router>,
    lost: Mutex<Option<Lost>>,
}

struct Lost {
    next_probe: Instant,
    /// The bucket whose request has failed. Probes read this bucket, because a region may refuse it during a fill
    /// while other buckets work.
    bucket: Option<BucketName>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Read,
    Write,
    /// A write that would count twice if two regions applied it (R20).
    Increment,
}

/// What an error says about its region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Health {
    /// The caller gets the error. That includes overload, which must not spread to other regions.
    Serving,
    /// This request goes to the next region. Requests with other keys or quorums may still succeed here.
    MissedQuorum,
    Lost,
}

impl Failover {
    /// Connects to the first region that answers. The other regions are dialled when a request needs them.
    pub async fn connect(
        endpoints: Vec<Endpoint>,
        buckets: Vec<BucketPattern>,
        timeout: Duration,
    ) -> Result<Failover, ClientError> {
        let (deadline, mut tried) = (deadline_in(timeout), Vec::new());
        for (index, Endpoint { network, seeds }) in endpoints.clone().into_iter().enumerate() {
            match Router::connect(network, seeds, time_share(deadline, index + 1 == endpoints.len())).await {
                Ok(router) => return Ok(Failover { buckets, regions: regions_of(endpoints, index, router) }),
                Err(ClientError::Unavailable { tried: more }) => tried.extend(more),
                Err(denied) => return Err(denied),
            }
        }
        Err(ClientError::Unavailable { tried })
    }

    pub fn first_router(&self) -> Arc<Router> {
        Arc::clone(&self.regions[0].router)
    }

    /// The regions for a request, the best one first.
    fn candidates(&self, bucket: &Bucket) -> Vec<Arc<Region>> {
        let (lost, mut regions): (Vec<_>, Vec<_>) =
            self.regions.iter().cloned().partition(|region| lock(&region.lost).is_some());
        for region in lost {
            region.probe_in_background(bucket);
            regions.push(region);
        }
        regions
    }
}

impl Bucket {
    pub(crate) fn fails_over(&self) -> bool {
        let Some(failover) = &self.client.failover else { return false };
        self.name.properties().is_linked && failover.buckets.iter().any(|pattern| pattern.matches(&self.name))
    }

    /// Calls `send` with a client and a time limit: once, or for one region after another if this bucket fails over.
    pub(crate) async fn read_with_failover<T, F>(
        &self,
        timeout: Duration,
        send: impl Fn(Client, Duration) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        if !self.fails_over() {
            return send(self.client.clone(), timeout).await;
        }
        let in_region = move |bucket: Bucket, timeout, _is_retry| send(bucket.client, timeout);
        Ok(self.clone().fail_over(RequestKind::Read, timeout, in_region).await?.0)
    }

    /// Calls `send` with this bucket in one region after another, with the time limit for that region, and with whether an
    /// earlier region may have applied the write. Also returns the number of such regions.
    pub(crate) async fn fail_over<T, F>(
        self,
        kind: RequestKind,
        timeout: Duration,
        send: impl Fn(Bucket, Duration, bool) -> F,
    ) -> Result<(T, u32), Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut regions = self.client.failover.as_ref().expect("the bucket fails over").candidates(&self);
        let (deadline, mut uncertain) = (deadline_in(timeout), Vec::<Error>::new());
        loop {
            let region = regions.remove(0);
            let share = time_share(deadline, regions.is_empty());
            // A silent node must leave time for another node of its region. Increments and writes that wait for other
            // regions raise this patience to half of the share.
            let patience = self.client.patience.min(share / 3);
            let router = Arc::clone(&region.router);
            let is_failover = !Arc::ptr_eq(&router, &self.client.router);
            let client = Client { router, failover: None, is_failover, patience, ..self.client.clone() };
            let answer = send(Bucket { client, ..self.clone() }, share, !uncertain.is_empty());
            let error = match answer.await {
                Ok(answer) => {
                    *lock(&region.lost) = None;
                    return Ok((answer, uncertain.len() as u32));
                }
                Err(error) => error,
            };
            if Health::of(&error) == Health::Lost {
                lock(&region.lost).get_or_insert_with(Lost::now).bucket = Some(self.name.clone());
            }
            let may_be_applied = kind.may_be_applied(&error);
            if kind.must_stay(&error) || regions.is_empty() || Instant::now() >= deadline {
                // A refusal in this region does not mean that an earlier region has written nothing.
                return Err(if may_be_applied { error } else { uncertain.pop().unwrap_or(error) });
            }
            uncertain.extend(may_be_applied.then_some(error));
        }
    }
}

impl RequestKind {
    fn may_be_applied(self, error: &Error) -> bool {
        self != RequestKind::Read && (error.may_have_written() || error.kind() == ErrorKind::DeadlinePassed)
    }

    /// Whether this error forbids sending the request to another region.
    fn must_stay(self, error: &Error) -> bool {
        Health::of(error) == Health::Serving || (self == RequestKind::Increment && self.may_be_applied(error))
    }
}

impl Region {
    /// Probes with a read, because nodes that cannot serve data may still send their layout.
    fn probe_in_background(self: &Arc<Self>, bucket: &Bucket) {
        let Some(name) = self.take_due_probe(&bucket.name) else { return };
        let key = ObjectKey::new(name, PROBE_KEY).expect("the key of a probe is valid");
        let request = bucket.client.request(Target::AnyNode, Access::Read, PROBE_TIMEOUT);
        let call = move |node: Connection, context| {
            let get = GetRequest::new(key.clone());
            async move { node.get(context, get).await }
        };
        let region = Arc::clone(self);
        tokio::spawn(async move {
            let error = region.router.call(&request, call).await.err();
            if error.is_none_or(|error| Health::of(&error) == Health::Serving) {
                *lock(&region.lost) = None;
            }
        });
    }

    /// The bucket to read, if a probe is due.
    fn take_due_probe(&self, requested: &BucketName) -> Option<BucketName> {
        let (mut state, now) = (lock(&self.lost), Instant::now());
        let lost = state.as_mut().filter(|lost| lost.next_probe <= now)?;
        lost.next_probe = now + PROBE_INTERVAL;
        Some(lost.bucket.as_ref().unwrap_or(requested).clone())
    }
}

impl Lost {
    fn now() -> Lost {
        Lost { next_probe: Instant::now() + PROBE_INTERVAL, bucket: None }
    }
}

impl Health {
    fn of(error: &Error) -> Health {
        if error.code() == Some(BUCKET_FILLING) {
            return Health::Lost;
        }
        if error.code() == Some(BUCKET_NOT_LINKED) {
            return Health::MissedQuorum;
        }
        if let Some(health) = error.health {
            return health;
        }
        match error.details() {
            ClientError::Unavailable { .. }
            | ClientError::RetriesSpent { .. }
            | ClientError::DeadlinePassed { .. }
            | ClientError::OutcomeUnknown { .. } => Health::Lost,
            ClientError::ReadQuorumNotMet { .. }
            | ClientError::WriteQuorumNotMet { .. }
            | ClientError::Incomplete(_) => Health::MissedQuorum,
            ClientError::Invalid(_)
            | ClientError::ConditionNotMet(_)
            | ClientError::Overloaded { .. }
            | ClientError::Internal { .. } => Health::Serving,
        }
    }
}

/// `connected` is the router of the endpoint at the index `answered`. The endpoints before that index have not answered.
fn regions_of(endpoints: Vec<Endpoint>, answered: usize, connected: Router) -> Vec<Arc<Region>> {
    let connected = Arc::new(connected);
    let regions = endpoints.into_iter().enumerate().map(|(index, Endpoint { network, seeds })| {
        let router = match index == answered {
            true => Arc::clone(&connected),
            false => Arc::new(Router::unconnected(network, seeds, connected.layout())),
        };
        Arc::new(Region { router, lost: Mutex::new((index < answered).then(Lost::now)) })
    });
    regions.collect()
}

fn time_share(deadline: Instant, is_last: bool) -> Duration {
    let left = deadline.saturating_duration_since(Instant::now());
    if is_last { left } else { left / 2 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_increment_that_may_have_counted_stays_in_a_lost_region() {
        let kinds = [RequestKind::Read, RequestKind::Write, RequestKind::Increment];
        let stay = |error: Error| kinds.map(|kind| kind.must_stay(&error));
        assert_eq!(stay(ClientError::DeadlinePassed { tried: Vec::new() }.into()), [false, false, true]);
        assert_eq!(stay(ClientError::Unavailable { tried: Vec::new() }.into()), [false; 3]);
    }
}
