//! A bulk write: validates and routes each key, and makes the first attempts of all keys with the same coordinator
//! together. Strict writes, writes that read first, and attempts after the first, continue as single writes.

use std::collections::{BTreeMap, HashSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::{join, join_all};
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::ids::NodeId;
use starling_core::report::Failure;
use starling_core::write_routing::Coordinator as Target;
use starling_proto::bulk::{MAX_BULK_BYTES, Results};
use starling_proto::data::{PutReply, PutRequest, RequestError};
use starling_proto::peer::PeerClient;

use super::{KEY_OVERHEAD, SINGLES_AT_ONCE, check_count, extra_time_for};
use crate::services::coordinator::put::needs_read;
use crate::services::coordinator::regions::RegionWait;
use crate::services::coordinator::route::{Attempt, Forwarded, Origin, Route, attempt_of, attempt_of_primary};
use crate::services::coordinator::typed::typed_write;
use crate::services::coordinator::{Coordinator, Request, invalid};
use crate::support::admission::AdmittedBulk;

/// Decoded sets and maps can take a hundred times the bytes of their request. So a bulk is written in rounds, which each
/// take at most this much memory besides the bytes of their puts.
const MAX_ROUND_OVERHEAD: usize = 4 << 20;

/// The position of a key in its request, and the key's result.
type Written = (usize, Result<PutReply, RequestError>);

/// The keys of a request, by how they continue.
#[derive(Default)]
struct Sorted {
    refused: Vec<Written>,
    /// The keys whose first attempt goes to each coordinator, with their positions.
    groups: BTreeMap<NodeId, (Vec<usize>, Vec<Route>)>,
    singles: Vec<(usize, Single)>,
}

/// A key that continues as a single write.
#[allow(clippy::large_enum_variant, reason = "all variants are rare")]
enum Single {
    Validated(PutRequest),
    Forwarded(PutRequest),
    Attempted(Route, Attempt),
}

impl Coordinator {
    /// Carries out the puts and deletes of a client, and returns the result of each.
    ///
    /// # Errors
    /// The request exceeds a limit or names a key twice, or the node is overloaded. Nothing was done then.
    pub async fn put_many(
        self: Arc<Self>,
        request: Request,
        puts: Vec<PutRequest>,
    ) -> Result<Results<PutReply>, RequestError> {
        check_puts(&puts)?;
        let now = Instant::now();
        puts.iter().for_each(|put| self.telemetry.keys.note(&put.key, true, now));
        // Only a lone value may be so large that admission control cannot count it both in a bulk and as a single write.
        match <[PutRequest; 1]>::try_from(puts) {
            Ok([only]) => Ok(vec![self.put(request, only, None).boxed().await]),
            Err(puts) => self.write_many(Origin::Client, request, puts).await,
        }
    }

    /// [`Coordinator::put_many`], after [`Coordinator::separate_id`] for each put.
    pub(crate) async fn put_many_of(
        self: Arc<Self>,
        request: Request,
        user: Option<&str>,
        puts: Vec<PutRequest>,
    ) -> Result<Results<PutReply>, RequestError> {
        if user.is_none() || !puts.iter().any(PutRequest::has_own_id) {
            return self.put_many(request, puts).await;
        }
        check_puts(&puts)?;
        let separated = self.separate_ids(&request, user, puts).boxed().await;
        let ready: Vec<PutRequest> = separated.iter().flatten().cloned().collect();
        let written = if ready.is_empty() { Vec::new() } else { self.put_many(request, ready).boxed().await? };
        let mut written = written.into_iter();
        let result = |put: Result<PutRequest, _>| put.and_then(|_| written.next().expect("each put has a result"));
        Ok(separated.into_iter().map(result).collect())
    }

    /// [`Coordinator::put_forwarded`] for many puts.
    ///
    /// # Errors
    /// As for [`Coordinator::put_many`].
    pub async fn put_many_forwarded(
        self: Arc<Self>,
        request: Request,
        puts: Vec<PutRequest>,
    ) -> Result<Results<PutReply>, RequestError> {
        check_puts(&puts)?;
        self.write_many(Origin::Peer, request, puts).await
    }

    async fn separate_ids(
        self: &Arc<Self>,
        request: &Request,
        user: Option<&str>,
        puts: Vec<PutRequest>,
    ) -> Results<PutRequest> {
        let separate =
            |mut put: PutRequest| async move { self.separate_id(request, user, &mut put).await.map(|()| put) }.boxed();
        stream::iter(puts).map(separate).buffered(SINGLES_AT_ONCE).collect().await
    }

    async fn write_many(
        self: &Arc<Self>,
        origin: Origin,
        mut request: Request,
        puts: Vec<PutRequest>,
    ) -> Result<Results<PutReply>, RequestError> {
        self.learn_settings(&mut request, || puts.iter().map(|put| put.value.size()).sum()).await;
        let request = &request;
        let waits: Vec<_> = puts.iter().filter(|_| origin == Origin::Client).map(RegionWait::of).collect();
        let mut results = Vec::with_capacity(puts.len());
        for (puts, memory) in self.split_into_rounds(request, puts).await? {
            // An earlier round holds its memory until its last replica has answered.
            let admitted = if results.is_empty() {
                Ok(self.admission.admit_bulk(memory)?)
            } else {
                self.admission.admit_bulk_with_deadline(request.deadline, memory).await
            };
            match admitted {
                Ok(admitted) => results.extend(self.write_round(origin, request, &Arc::new(admitted), puts).await),
                Err(overloaded) => results.extend(vec![Err(overloaded); puts.len()]),
            }
        }
        self.await_regions_of_many(waits, &mut results, request.deadline).boxed().await;
        Ok(results)
    }

    /// Divides the puts into rounds, and returns each round with its memory. Plain puts are always one round.
    async fn split_into_rounds(
        &self,
        request: &Request,
        puts: Vec<PutRequest>,
    ) -> Result<Vec<(Vec<PutRequest>, usize)>, RequestError> {
        let (mut rounds, mut round, mut bytes, mut overhead) = (Vec::new(), Vec::with_capacity(puts.len()), 0, 0);
        for put in puts {
            let further =
                if put.key.bucket().properties().has_entries() { self.overhead_of(request, &put).await? } else { 0 };
            if overhead + further > MAX_ROUND_OVERHEAD && !round.is_empty() {
                rounds.push((take(&mut round), take(&mut bytes) + take(&mut overhead)));
            }
            bytes += KEY_OVERHEAD + put.key.key().len() + put.value.size() + put.context.as_ref().map_or(0, Bytes::len);
            overhead += further;
            round.push(put);
        }
        rounds.push((round, bytes + overhead));
        Ok(rounds)
    }

    /// A typed put is decoded, and is merged with all that its key holds.
    async fn overhead_of(&self, request: &Request, put: &PutRequest) -> Result<usize, RequestError> {
        let decoded = typed_write(put, self.cluster.expiry_time()).ok().flatten().map_or(0, |it| it.decoded_overhead());
        Ok(decoded + Box::pin(self.own_copy(request, &put.key)).await?.weight())
    }

    async fn write_round(
        self: &Arc<Self>,
        origin: Origin,
        request: &Request,
        admitted: &Arc<AdmittedBulk>,
        puts: Vec<PutRequest>,
    ) -> Results<PutReply> {
        let count = puts.len();
        let Sorted { refused, groups, singles } = self.sort_puts(origin, request, puts);
        let write = |(to, (positions, routes))| self.write_group(request, admitted, to, positions, routes);
        let groups = join_all(groups.into_iter().map(write));
        let (groups, singles) = join(groups, self.write_singles(request, singles)).await;
        let mut results = vec![None; count];
        for (position, written) in groups.into_iter().flatten().chain(singles).chain(refused) {
            results[position] = Some(written);
        }
        results.into_iter().map(|written| written.expect("each key has taken one path")).collect()
    }

    fn sort_puts(&self, origin: Origin, request: &Request, puts: Vec<PutRequest>) -> Sorted {
        let mut sorted = Sorted::default();
        let stall_ended = self.cluster.end_of_recent_stall();
        for (position, put) in puts.into_iter().enumerate() {
            let accepted = match origin {
                Origin::Client => self.validate(put),
                Origin::Peer => self.check_forwarded(request, &put).map(|()| put),
            };
            let routed = match accepted.map(|put| self.mark_if_delayed(request, put, stall_ended)) {
                Ok(put) if origin == Origin::Client && self.needs_single_write(&put) => {
                    sorted.singles.push((position, Single::Validated(put)));
                    continue;
                }
                Ok(put) if origin == Origin::Peer && self.must_look_for_attempts(&put) => {
                    sorted.singles.push((position, Single::Forwarded(put)));
                    continue;
                }
                accepted => accepted.and_then(|put| self.begin_route(origin, request.clone(), put)),
            };
            match routed {
                Ok(route) => {
                    let (positions, routes) = sorted.groups.entry(self.node_of(route.target)).or_default();
                    positions.push(position);
                    routes.push(route);
                }
                Err(error) => sorted.refused.push((position, Err(error))),
            }
        }
        sorted
    }

    fn needs_single_write(&self, put: &PutRequest) -> bool {
        needs_read(put) || put.key.bucket().properties().uses_paxos() || self.must_look_for_attempts(put)
    }

    fn node_of(&self, target: Target) -> NodeId {
        match target {
            Target::ThisNode => self.cluster.id(),
            Target::Primary { node, .. } => node,
        }
    }

    /// Writes the keys whose first coordinator is `to`.
    async fn write_group(
        self: &Arc<Self>,
        request: &Request,
        admitted: &Arc<AdmittedBulk>,
        to: NodeId,
        positions: Vec<usize>,
        routes: Vec<Route>,
    ) -> Vec<Written> {
        let puts = routes.iter().map(|route| route.put.clone()).collect();
        let attempts = if to == self.cluster.id() {
            self.coordinate_many(request, Arc::clone(admitted), puts).await.into_iter().map(attempt_of).collect()
        } else {
            self.forward_many(to, request, puts).await
        };
        let (mut written, mut singles) = (Vec::with_capacity(routes.len()), Vec::new());
        for ((position, route), attempt) in positions.into_iter().zip(routes).zip(attempts) {
            match attempt {
                (_, Ok(reply)) => written.push((position, Ok(self.reply_to_origin(&route, reply)))),
                failed => singles.push((position, Single::Attempted(route, failed))),
            }
        }
        written.extend(self.write_singles(request, singles).await);
        written
    }

    async fn forward_many(&self, to: NodeId, request: &Request, puts: Vec<PutRequest>) -> Vec<Attempt> {
        let count = puts.len();
        let forwarded = Forwarded::Many { writes: count, bytes: puts.iter().map(|put| put.value.size()).sum() };
        // The usual latency of single writes says little about a bulk. Keep half of the time for the next primary.
        let patience = (self.cluster.config.replica_timeout + extra_time_for(count)).min(request.time_left() / 2);
        let call = |client: Arc<PeerClient>, context| async move { client.forward_many(context, puts.into()).await };
        let answers = match self.call_primary(to, patience, request, forwarded, call).await {
            Ok(Ok(results)) if results.len() == count => results.into_iter().map(Ok).collect(),
            // The primary may have carried out the writes, as after a broken connection.
            Ok(Ok(_)) => vec![Err(Failure::Disconnected); count],
            Ok(Err(error)) => vec![Ok(Err(error)); count],
            Err(failure) => vec![Err(failure); count],
        };
        answers.into_iter().map(|answer| attempt_of_primary(to, answer)).collect()
    }

    async fn write_singles(self: &Arc<Self>, request: &Request, singles: Vec<(usize, Single)>) -> Vec<Written> {
        let write = |(position, single)| async move { (position, self.write_single(request, single).await) }.boxed();
        stream::iter(singles).map(write).buffer_unordered(SINGLES_AT_ONCE).collect().await
    }

    async fn write_single(self: &Arc<Self>, request: &Request, single: Single) -> Result<PutReply, RequestError> {
        let _turn = self.admission.wait_for_turn(request.deadline).await;
        match single {
            Single::Validated(put) => self.put_validated(request.clone(), put, None).await,
            Single::Forwarded(put) => Arc::clone(self).put_forwarded(request.clone(), put).await,
            Single::Attempted(mut route, attempt) => {
                let reply = self.route(&mut route, Some(attempt)).await?;
                Ok(self.reply_to_origin(&route, reply))
            }
        }
    }
}

/// Two writes of one key would have no defined order, so a request may name each key only once.
fn check_puts(puts: &[PutRequest]) -> Result<(), RequestError> {
    check_count(puts.len())?;
    // The reply to an update has the key's whole value, so the size of a bulk reply would have no useful limit.
    if puts.iter().any(|put| put.options.update.is_some()) {
        return Err(invalid("a bulk request cannot update counters, sets or maps: send each update by itself"));
    }
    let bytes: usize = puts.iter().filter_map(|put| put.value.bytes()).map(Bytes::len).sum();
    if bytes > MAX_BULK_BYTES && puts.len() > 1 {
        return Err(invalid(format!(
            "the values have {bytes} bytes, over the limit of {MAX_BULK_BYTES}; divide the request"
        )));
    }
    let mut keys = HashSet::with_capacity(puts.len());
    match puts.iter().position(|put| !keys.insert(&put.key)) {
        Some(index) => {
            Err(invalid(format!("write {} names the same key as an earlier write of the request", index + 1)))
        }
        None => Ok(()),
    }
}
