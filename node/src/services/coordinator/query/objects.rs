//! Reads the keys of a query's candidates, and checks that their merged objects have the candidates' terms (R41).
//!
//! A plain key is read from its fallbacks, and then from a quorum. If it does not match after that, it is also read from the
//! other primaries that have named it (R55). So a key that matches costs no more than a get.

use std::sync::Arc;

use futures::FutureExt as _;
use starling_core::expiry::ExpiryTime;
use starling_core::ids::NodeId;
use starling_core::index::Term;
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_proto::bulk::Results;
use starling_proto::data::{GetRequest, RequestError};

use super::candidates::Candidates;
use super::{Candidate, QueryRead};
use crate::services::coordinator::get::Found;
use crate::services::coordinator::paging::StepError;

pub(super) struct Checked {
    pub found: Found,
    pub is_match: bool,
}

impl QueryRead<'_> {
    /// Reads one or more candidates from the start, and checks them at the returned time.
    pub(super) async fn read_matches(
        &self,
        candidates: &[Candidate],
        step: &Candidates,
    ) -> Result<(Results<Checked>, ExpiryTime), StepError> {
        let node = self.node;
        let request = self.request;
        let of_fallbacks = candidates.iter().map(|it| (it.key.clone(), self.fallbacks_of(it, step))).collect();
        let hinted = node.read_named(request, of_fallbacks).await?;
        let mut reads = self.read_quorums(&candidates[..hinted.len()]).await?;
        self.merge_copies(candidates, &mut reads, hinted).await;

        let time = node.cluster.expiry_time();
        let mut matches = Vec::with_capacity(reads.len());
        let mut of_primaries: Vec<(ObjectKey, Vec<NodeId>)> = Vec::with_capacity(reads.len());
        for (candidate, found) in candidates.iter().zip(&reads) {
            let rejected = match found {
                Ok(found) if !self.is_match(candidate, found, &time).await? => Some(found),
                Ok(_) | Err(_) => None,
            };
            let unread = rejected.map(|found| self.unread_primaries(candidate, found, step));
            matches.push(rejected.is_none());
            of_primaries.push((candidate.key.clone(), unread.unwrap_or_default()));
        }

        let named = node.read_named(request, of_primaries).await?;
        let has_changed: Vec<bool> = named.iter().map(Option::is_some).collect();
        self.merge_copies(candidates, &mut reads, named).await;
        let mut checked = Vec::with_capacity(reads.len());
        for (index, found) in reads.into_iter().enumerate() {
            let is_match = match &found {
                Ok(found) if has_changed[index] => self.is_match(&candidates[index], found, &time).await?,
                Ok(_) | Err(_) => matches[index],
            };
            checked.push(found.map(|found| Checked { found, is_match }));
        }
        Ok((checked, time))
    }

    async fn is_match(&self, candidate: &Candidate, found: &Found, time: &ExpiryTime) -> Result<bool, RequestError> {
        if candidate.term == Term::UNINDEXED {
            return Ok(false);
        }
        let live = found.answer.object.present(ValueKind::of(found.ring.read(), &candidate.key), time.now);
        let term = candidate.term.clone();
        self.parse(&candidate.key, &live, move |source, key, live| source.matches(key, live, &term)).await
    }

    async fn read_quorums(&self, candidates: &[Candidate]) -> Result<Results<Found>, StepError> {
        let node = Arc::clone(self.node);
        let request = self.request.clone();
        let get =
            |it: &Candidate| GetRequest { r: Level::Quorum, pr: Level::Quorum, ..GetRequest::new(it.key.clone()) };
        Ok(match candidates {
            [only] => vec![node.read(request, get(only)).await],
            all => node.get_many(request, all.iter().map(get).collect()).boxed().await?,
        })
    }

    /// Also drops the reads that `copies` does not reach.
    async fn merge_copies(&self, candidates: &[Candidate], reads: &mut Results<Found>, copies: Vec<Option<Object>>) {
        reads.truncate(copies.len());
        for ((Candidate { key, .. }, found), copy) in candidates.iter().zip(reads).zip(copies) {
            let (Ok(found), Some(copy)) = (found, copy) else { continue };
            let object = &mut found.answer.object;
            if !object.clock().covers_all(copy.clock()) {
                object.merge(&copy);
                self.node.drop_late_attempts(self.request, key.bucket(), vec![(key.key(), object)]).await;
            }
        }
    }

    /// The fallbacks that have answered, and have named the key or may hold a hint of it. A hint matters even if it
    /// lacks the term, because it may supersede the value that has the term.
    fn fallbacks_of(&self, candidate: &Candidate, step: &Candidates) -> Vec<NodeId> {
        if candidate.key.bucket().properties().uses_paxos() {
            return Vec::new();
        }
        let primaries = self.request.ring.read().primaries_of(&candidate.key);
        let may_hold_hint =
            |node| primaries.iter().filter_map(|primary| step.hints.get(primary)).any(|all| all.contains(node));
        let others = step.sent.iter().filter(|sent| !primaries.contains(&sent.node));
        let direction = self.query.range.direction;
        let fallbacks = others.filter(|sent| may_hold_hint(&sent.node) || sent.names(candidate, direction));
        distinct(fallbacks.map(|sent| sent.node))
    }

    fn unread_primaries(&self, candidate: &Candidate, found: &Found, step: &Candidates) -> Vec<NodeId> {
        if candidate.key.bucket().properties().uses_paxos() {
            return Vec::new();
        }
        let layout = self.request.ring.read();
        let direction = self.query.range.direction;
        let named = step.sent.iter().filter(|sent| sent.names(candidate, direction)).map(|sent| sent.node);
        distinct(named.filter(|node| !found.answer.has_merged(*node) && layout.is_primary_of(&candidate.key, *node)))
    }
}

fn distinct(nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = nodes.collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}
