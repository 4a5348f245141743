//! Reads the keys of a query's candidates, and checks that their merged objects have the candidates' terms (R41).
//!
//! A plain key is read from its fallbacks, and then from a quorum. If it does not match after that, it is also read from the
//! other primaries that have named it (R55). So a key that matches costs no more than a get.

use std::sync::Arc;

use futures::FutureExt as _;
use starling_core::expiry::ExpiryTime;
use starling_core::ids::NodeId;
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_proto::bulk::Results;
use starling_proto::data::GetRequest;

use super::candidates::Candidates;
use super::{Candidate, QueryRead};
use crate::services::coordinator::get::Found;
use crate::services::coordinator::paging::StepError;

impl QueryRead<'_> {
    /// Reads one or more candidates from the start. The result of a candidate is none if it does not match at the returned
    /// time.
    pub(super) async fn read_matches(
        &self,
        candidates: &[Candidate],
        step: &Candidates,
    ) -> Result<(Results<Option<Found>>, ExpiryTime), StepError> {
        let node = self.node;
        let request = self.request;
        let of_fallbacks = candidates.iter().map(|it| (it.key.clone(), self.fallbacks_of(it, step))).collect();
        let hinted = node.read_named(request, of_fallbacks).await?;
        let mut reads = self.read_quorums(&candidates[..hinted.len()]).await?;
        merge_copies(&mut reads, hinted);

        let time = node.cluster.expiry_time();
        let is_match = |candidate: &Candidate, found: &Found| {
            let live = found.answer.object.present(ValueKind::of(found.ring.read(), &candidate.key), time.now);
            self.index.source.matches(&candidate.key, &live, &candidate.term)
        };
        let mut matches = Vec::with_capacity(reads.len());
        let mut of_primaries: Vec<(ObjectKey, Vec<NodeId>)> = Vec::with_capacity(reads.len());
        for (candidate, found) in candidates.iter().zip(&reads) {
            let rejected = found.as_ref().ok().filter(|found| !is_match(candidate, found));
            let unread = rejected.map(|found| self.unread_primaries(candidate, found, step));
            matches.push(rejected.is_none());
            of_primaries.push((candidate.key.clone(), unread.unwrap_or_default()));
        }

        let named = node.read_named(request, of_primaries).await?;
        let has_changed: Vec<bool> = named.iter().map(Option::is_some).collect();
        merge_copies(&mut reads, named);
        let check = |(index, found): (usize, Result<Found, _>)| {
            let still_matches =
                |found: &Found| if has_changed[index] { is_match(&candidates[index], found) } else { matches[index] };
            found.map(|found| Some(found).filter(still_matches))
        };
        Ok((reads.into_iter().enumerate().map(check).collect(), time))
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

    /// The fallbacks that have answered, and have named the key or may hold a hint of it. A hint matters even if it
    /// lacks the term, because it may supersede the value that has the term.
    fn fallbacks_of(&self, candidate: &Candidate, step: &Candidates) -> Vec<NodeId> {
        if candidate.key.bucket().properties().uses_paxos() {
            return Vec::new();
        }
        let primaries = self.request.ring.read().primaries_of(&candidate.key);
        let may_hold_hint =
            |node| primaries.iter().filter_map(|primary| step.hints.get(primary)).any(|all| all.contains(node));
        let others = step.sent.iter().filter(|(node, _)| !primaries.contains(node));
        let direction = self.query.range.direction;
        let fallbacks = others.filter(|(node, page)| may_hold_hint(node) || page.contains(&candidate.entry, direction));
        distinct(fallbacks.map(|(node, _)| *node))
    }

    fn unread_primaries(&self, candidate: &Candidate, found: &Found, step: &Candidates) -> Vec<NodeId> {
        if candidate.key.bucket().properties().uses_paxos() {
            return Vec::new();
        }
        let layout = self.request.ring.read();
        let direction = self.query.range.direction;
        let named =
            step.sent.iter().filter(|(_, page)| page.contains(&candidate.entry, direction)).map(|(node, _)| *node);
        distinct(named.filter(|node| !found.answer.has_merged(*node) && layout.is_primary_of(&candidate.key, *node)))
    }
}

/// Also drops the reads that `copies` does not reach.
fn merge_copies(reads: &mut Results<Found>, copies: Vec<Option<Object>>) {
    reads.truncate(copies.len());
    for (found, copy) in reads.iter_mut().zip(copies).filter_map(|(found, copy)| found.as_mut().ok().zip(copy)) {
        found.answer.object.merge(&copy);
    }
}

fn distinct(nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = nodes.collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}
