//! Sends requests to nodes.
//!
//! A request for a key goes to the primaries of the key, the nearest one first, and then to its fallbacks. Other
//! requests go to any member. `send.rs` makes one attempt. `health.rs` remembers which nodes are distant, slow or have
//! failed, and `recovery.rs` finds out when a node is back. `retry.rs` decides when another node is tried and when the
//! request fails. Requests that are safe to repeat also go to a second node if the first one is late (`hedge.rs`).
//! `refresh.rs` keeps the map of the cluster up to date, and `bulk/` sends many requests in one call. While the members
//! cannot be reached, requests go to the seeds (`seeds.rs`). `cut_off.rs` leads requests away from a zone that is cut off.
//!
//! Rare steps are boxed, because the future of each request is as large as its largest step.

pub(crate) mod bulk;
mod cut_off;
mod distance;
mod health;
mod hedge;
mod race;
mod recovery;
mod refresh;
mod seeds;
mod send;
mod waiting;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use starling_core::ids::ClusterId;
use starling_core::layout::Layout;
use starling_core::name::ObjectKey;
use starling_core::options::NoOptions;
use starling_proto::data::RequestError;
use starling_proto::hello::{HelloError, HelloRefused};
use starling_proto::lead_timer::LeadTimer;
use starling_proto::network::Network;
use starling_proto::trace::Trace;
use starling_proto::{CallContext, MAX_TIMEOUT, RpcError, call_within, deadline_in};

use crate::attempt::AttemptError;
use crate::cluster_map::ClusterMap;
use crate::connection::{Connection, ConnectionPool, lock};
use crate::denial::{NoAnswer, has_login_ended};
use crate::error::{ClientError, Error, invalid};
use crate::first_answer::first_answer;
use crate::retry::{Access, Retry, RetryBudget, Step};
use crate::router::health::Nodes;
pub(crate) use crate::router::hedge::Hedging;
use crate::router::hedge::{Ended, Plan};

/// The nodes that can serve a request.
pub(crate) enum Target {
    /// Any node, preferably the nearest replica of this key.
    Key(ObjectKey),
    /// Any node, in the order of the ring. All conditional writes and updates of a key then meet at one node.
    FirstPrimary(ObjectKey),
    /// Like [`Target::Key`], for a write that any primary coordinates itself, without a read.
    Coordinator(ObjectKey),
    AnyNode,
    /// Only this node: the name of a member, or an address.
    Node(String),
}

/// What all attempts of a request have in common.
pub(crate) struct RequestContext {
    pub target: Target,
    pub access: Access,
    pub began: Instant,
    pub deadline: Instant,
    /// How long the first attempt waits for an answer before another node is tried.
    pub patience: Duration,
    /// The node holds its answer back while other regions lack the write. Each call then ends with its attempt, so that the
    /// node reports the missing regions before it counts as silent.
    pub waits_for_regions: bool,
    pub hedging: Hedging,
    /// All nodes log the request under this id.
    pub trace: Trace,
}

impl RequestContext {
    /// The context of a call that begins now, in an attempt that waits until this time.
    fn call(&self, until: Instant) -> CallContext {
        let deadline = if self.waits_for_regions { until } else { self.deadline };
        self.trace.call_within(deadline.saturating_duration_since(Instant::now()))
    }
}

/// How an attempt relates to the other attempts of its request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptKind {
    /// No earlier attempt can have been carried out.
    First,
    /// Another attempt may have been carried out, or may still be under way.
    Retry,
    /// Another attempt of this movable write has succeeded, and needs a receipt (R38).
    ReceiptOnly,
}

pub(crate) struct Reply<T> {
    pub answer: T,
    /// The address of the node that answered.
    pub via: String,
    /// Earlier attempts that may have been carried out too.
    pub uncertain: u32,
}

pub(crate) struct Router {
    seeds: Vec<String>,
    map: ArcSwap<ClusterMap>,
    /// False while `map` is that of another region. Requests then go to the seeds, because any node serves any key.
    has_own_map: AtomicBool,
    pool: ConnectionPool,
    nodes: Mutex<Nodes>,
    lead_timer: LeadTimer,
    budget: Mutex<RetryBudget>,
    /// When a node was last asked for a newer layout.
    layout_checked: Mutex<Instant>,
    /// When the addresses of the nodes were last looked up because one did not answer.
    addresses_checked: Mutex<Option<Instant>>,
    /// When the map was last refreshed because a node reported a replica that is not in the layout.
    refreshed_for_new_replica: tokio::sync::Mutex<Option<Instant>>,
    /// When a node last refused to show this user its view of the cluster.
    view_denied: Mutex<Option<Instant>>,
}

impl Router {
    /// Gets the layout from the first seed that has one.
    pub async fn connect(
        network: Arc<dyn Network>,
        mut seeds: Vec<String>,
        timeout: Duration,
    ) -> Result<Router, ClientError> {
        let (pool, deadline) = (ConnectionPool::new(network), deadline_in(timeout));
        let ask = |seed: String| async {
            match pool.get(&seed, None).await {
                Ok(_) => fetch_layout(&pool, seed.clone(), None, timeout).await.map(move |layout| (layout, seed)),
                // The only seed may be a load balancer, whose next connection leads to another node.
                Err(error @ HelloError::NotWelcome(HelloRefused::Stopping)) if seeds.len() == 1 => {
                    Err(NoAnswer::NotYet(error.to_string()))
                }
                Err(error) => Err(NoAnswer::of_dial(&error, &seed)),
            }
        };
        let (layout, answered) = first_answer(seeds.clone(), deadline, ask).await?;
        // Move the seed that answered to the front: a request has no time to wait for the silent seeds again.
        seeds.sort_by_key(|seed| *seed != answered);
        Ok(Router::new(pool, seeds, layout))
    }

    /// A router for a region that has not answered yet. `stand_in` is the layout of a linked region, which has the same partitions.
    pub fn unconnected(network: Arc<dyn Network>, seeds: Vec<String>, stand_in: Arc<Layout>) -> Router {
        let router = Router::new(ConnectionPool::new(network), seeds, Arc::unwrap_or_clone(stand_in));
        Router { has_own_map: AtomicBool::new(false), ..router }
    }

    fn new(pool: ConnectionPool, seeds: Vec<String>, layout: Layout) -> Router {
        Router {
            seeds,
            map: ArcSwap::from_pointee(ClusterMap::new(layout)),
            has_own_map: AtomicBool::new(true),
            pool,
            nodes: Mutex::default(),
            lead_timer: LeadTimer::default(),
            budget: Mutex::new(RetryBudget::new()),
            layout_checked: Mutex::new(Instant::now()),
            addresses_checked: Mutex::default(),
            refreshed_for_new_replica: tokio::sync::Mutex::default(),
            view_denied: Mutex::default(),
        }
    }

    pub fn network(&self) -> &dyn Network {
        self.pool.network()
    }

    pub fn layout(&self) -> Arc<Layout> {
        Arc::clone(self.map.load().layout())
    }

    fn has_own_map(&self) -> bool {
        self.has_own_map.load(Ordering::Acquire)
    }

    /// The cluster to which a dialled node has to belong, if it is known.
    fn cluster(&self) -> Option<ClusterId> {
        self.has_own_map().then(|| self.layout().cluster())
    }

    /// The address of a member given by name. An address is returned as it is.
    pub fn address_of(&self, node: &str) -> Result<String, ClientError> {
        if node.contains(':') {
            return Ok(node.to_owned());
        }
        if !self.has_own_map() {
            return Err(invalid(format!(
                "the members of the first region are not known yet: give the address of `{node}`"
            )));
        }
        let map = self.map.load();
        let layout = map.layout();
        let member = layout.member_named(&node.parse().map_err(invalid)?);
        let names = || layout.members().iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
        member
            .map(|member| map.address(member))
            .ok_or_else(|| ClientError::Invalid(format!("no member is named `{node}`; the members are {}", names())))
    }

    /// Sends a request to one node after another until one answers.
    pub async fn call<T, F>(
        self: &Arc<Self>,
        request: &RequestContext,
        call: impl Fn(Connection, CallContext) -> F,
    ) -> Result<Reply<T>, Error>
    where
        F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
    {
        self.call_with_kind(request, |node, context, _kind| call(node, context)).await
    }

    /// Like [`Router::call`]. `call` also gets the kind of the attempt.
    pub async fn call_with_kind<T, F>(
        self: &Arc<Self>,
        request: &RequestContext,
        call: impl Fn(Connection, CallContext, AttemptKind) -> F,
    ) -> Result<Reply<T>, Error>
    where
        F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
    {
        // Only the first message of a strict request is marked as its first attempt. All other copies are retries.
        let (is_strict, has_sent) = (request.hedging.is_strict(), &AtomicBool::new(false));
        let call = &|node, context, kind| {
            let is_copy = is_strict && has_sent.swap(true, Ordering::Relaxed);
            call(node, context, if is_copy { AttemptKind::Retry } else { kind })
        };
        lock(&self.budget).deposit();
        let mut retry = Retry::new(request.access, request.deadline, request.patience);
        let mut candidates = self.candidates(&request.target);
        if let Hedging::Movable { .. } = request.hedging {
            lock(&self.nodes).move_silent_last(&mut candidates, request.access, Instant::now());
        }
        retry.begin_round(candidates);
        // A strict request gets one retry after an unanswered attempt, outside the retry budget.
        let (mut free_retry, mut may_hedge) = (RetryBudget::ONE_RETRY, true);
        loop {
            let (now, jitter) = (Instant::now(), rand::random_range(0.5..1.5));
            let step = match is_strict && retry.uncertain() > 0 && free_retry.has_retry() {
                true => retry.next(now, jitter, &mut free_retry),
                false => retry.next(now, jitter, &mut lock(&self.budget)),
            };
            let (address, live_since, until) = match step {
                Step::Try { address, live_since, until } => (address, live_since, until),
                Step::Pause { until, refresh } => {
                    self.pause(request, until, refresh).await;
                    retry.begin_round(self.candidates(&request.target));
                    continue;
                }
                Step::GiveUp(error) => return Err(error),
            };
            let is_first = retry.uncertain() == 0 && !(is_strict && has_sent.load(Ordering::Relaxed));
            let kind = if is_first { AttemptKind::First } else { AttemptKind::Retry };
            let plan = Plan { address, until, kind, live_since };
            let attempt = &|plan: Plan| {
                // A first attempt that still dials must not arrive as the first copy after its hedge.
                has_sent.fetch_or(plan.kind != AttemptKind::First, Ordering::Relaxed);
                self.carry_out(request, plan, call)
            };
            let Ended { address, result } = match request.hedging {
                Hedging::Movable { bytes } if is_first => {
                    self.attempt_or_move(request, bytes, plan, &mut retry, attempt).await
                }
                Hedging::Never | Hedging::Movable { .. } => attempt(plan).await,
                Hedging::Strict { .. } | Hedging::Waiting { .. } => {
                    self.attempt_or_hedge(request, plan, &mut may_hedge, &mut retry, attempt).await
                }
            };
            match result {
                Ok(answer) => {
                    self.avoid_cut_off_nodes(&retry, &address);
                    return Ok(Reply { answer, via: address, uncertain: retry.uncertain() });
                }
                Err(error) => {
                    // Any node can coordinate a read, and a dial of a frozen node could use up the remaining time.
                    if request.access == Access::Read && matches!(error, AttemptError::Unknown(_)) {
                        let is_avoided = |other: &str| lock(&self.nodes).avoids(other, now);
                        retry.try_first(|other| self.pool.established(other).is_some() && !is_avoided(other));
                    }
                    self.note_failure(&mut retry, &request.target, address, error);
                }
            }
        }
    }

    async fn carry_out<T, F>(
        self: &Arc<Self>,
        request: &RequestContext,
        Plan { address, until, kind, live_since }: Plan,
        call: &impl Fn(Connection, CallContext, AttemptKind) -> F,
    ) -> Ended<T>
    where
        F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
    {
        let call = &|node, context| call(node, context, kind);
        let result = if let Hedging::Waiting { .. } = request.hedging {
            let attempt = Box::pin(self.attempt(request, &address, live_since, request.deadline, call));
            Box::pin(self.fail_on_silence(&address, until.saturating_duration_since(Instant::now()), attempt)).await
        } else {
            self.attempt(request, &address, live_since, until, call).await
        };
        Ended { address, result }
    }

    async fn pause(&self, request: &RequestContext, until: Instant, refresh: bool) {
        if refresh {
            Box::pin(self.refresh_map(request.deadline)).await;
        }
        tokio::time::sleep_until(until.into()).await;
    }

    /// The nodes for a round, the best one first.
    fn candidates(self: &Arc<Self>, target: &Target) -> Vec<String> {
        let addresses = self.ranked(target);
        self.probe_in_background(&addresses);
        addresses
    }

    pub fn ranked(&self, target: &Target) -> Vec<String> {
        let mut addresses = match target {
            // The name was valid when the request began. A newer layout may not contain the member any more.
            Target::Node(node) => return self.address_of(node).into_iter().collect(),
            _ if !self.has_own_map() => self.seeds.clone(),
            Target::Key(key) => self.nearest_first(key),
            Target::FirstPrimary(key) => self.map.load().preferred(key),
            Target::Coordinator(key) => self.coordinators_of(key),
            Target::AnyNode => {
                let mut all = self.map.load().addresses();
                let start = rand::random_range(0..all.len().max(1));
                all.rotate_left(start);
                lock(&self.nodes).move_distant_last(&mut all, Instant::now());
                all
            }
        };
        let (nodes, now) = (lock(&self.nodes), Instant::now());
        addresses.sort_by_key(|address| nodes.avoids(address, now));
        let first_avoided = addresses.partition_point(|address| !nodes.avoids(address, now));
        drop(nodes);
        if first_avoided < addresses.len() {
            addresses.splice(first_avoided..first_avoided, self.fallback_seeds());
        }
        addresses
    }

    /// The preference list of the key, with its primaries by distance.
    fn nearest_first(&self, key: &ObjectKey) -> Vec<String> {
        let map = self.map.load();
        let mut addresses = map.preferred(key);
        let primaries = map.layout().replicas_of(key.bucket()).get().min(addresses.len());
        lock(&self.nodes).move_distant_last(&mut addresses[..primaries], Instant::now());
        addresses
    }

    /// Like [`Router::nearest_first`], but a slow first primary changes places with the second.
    fn coordinators_of(&self, key: &ObjectKey) -> Vec<String> {
        let mut addresses = self.nearest_first(key);
        let has_second = self.map.load().layout().replicas_of(key.bucket()).get() > 1;
        if has_second && lock(&self.nodes).passes_over(&addresses[0], Instant::now()) {
            addresses.swap(0, 1);
        }
        addresses
    }

    fn node_failed(&self, address: &str, error: AttemptError) -> AttemptError {
        lock(&self.nodes).failed(address, Instant::now());
        error
    }

    fn note_refusal(&self, address: &str, avoid_for: Option<Duration>) {
        match avoid_for {
            Some(time) => self.avoid(address, time),
            None => lock(&self.nodes).answered(address),
        }
    }

    pub fn avoid(&self, address: &str, time: Duration) {
        lock(&self.nodes).refused(address, Instant::now() + time);
    }
}

/// The patience for a node that is worth waiting for. It leaves half of the time for another node.
pub(crate) fn long_patience(patience: Duration, timeout: Duration) -> Duration {
    patience.max(timeout.min(MAX_TIMEOUT) / 2)
}

/// Any user may ask for the layout. The answer omits the rules of buckets for which the user has no permission.
async fn fetch_layout(
    pool: &ConnectionPool,
    address: String,
    cluster: Option<ClusterId>,
    timeout: Duration,
) -> Result<Layout, NoAnswer> {
    let connection = pool.get(&address, cluster).await.map_err(|error| NoAnswer::of_dial(&error, &address))?;
    let answer = connection.layout(call_within(timeout), NoOptions {}).await;
    if answer.as_ref().is_err_and(has_login_ended) {
        pool.remove(&address, &connection);
    }
    let answer = answer.map_err(|error| NoAnswer::of_call(&error))?;
    answer.map(|reply| reply.body).map_err(|error| NoAnswer::Failed(error.to_string()))
}
