//! Sends objects to another region: take the ticket, then read the objects, then ship them (R31).

use std::sync::atomic::Ordering;

use starling_core::object::Object;
use starling_core::region::{Holding, OfferKind, Priority, Undelivered, is_due, is_wanted, may_ship};
use starling_core::ring::Ring;
use starling_proto::bulk::MAX_BULK_BYTES;
use starling_proto::connection::payload_of;
use starling_proto::control::call;
use starling_proto::peer::Content;
use starling_proto::region::{MAX_PACKED_BYTES, Shipment};

use super::packing::pack_first;
use super::remote::Session;
use super::{LinkFailure, Remote, Version, members};

/// After this many momentary refusals, the caller sets an object aside.
const ATTEMPTS: usize = 4;
/// A batch reads at most this many times the keys that the batch before has shipped.
const MAX_BATCH_GROWTH: usize = 4;

/// Whether the other region has all that it needs of a version.
pub type Outcome = Result<(), Undelivered>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Replication,
    /// Replication that a client waits for.
    Awaited,
    /// The last writes of a region that was unlinked.
    Tail,
}

/// A version, and what the other region has said that it holds.
type Wanted<'a> = (&'a Version, Holding);

impl Purpose {
    pub(super) fn priority(self) -> Priority {
        match self {
            Purpose::Replication | Purpose::Tail => Priority::Background,
            Purpose::Awaited => Priority::Awaited,
        }
    }
}

impl Remote {
    /// Sends the objects without asking first. Like the other methods here, it takes no more keys than a bulk request.
    pub async fn send(&self, purpose: Purpose, versions: &[Version]) -> Result<Vec<Outcome>, LinkFailure> {
        self.send_missing(purpose, versions, &vec![Holding::Other; versions.len()]).await
    }

    /// Sends only the objects that the other region lacks.
    pub async fn offer(&self, kind: OfferKind, versions: &[Version]) -> Result<Vec<Outcome>, LinkFailure> {
        let answers = self.holdings(Purpose::Replication, versions).await?;
        let theirs: Vec<_> = answers.into_iter().map(|answer| kind.assumes(answer)).collect();
        self.send_missing(Purpose::Replication, versions, &theirs).await
    }

    pub async fn holdings(&self, purpose: Purpose, versions: &[Version]) -> Result<Vec<Holding>, LinkFailure> {
        let mut holdings = Vec::with_capacity(versions.len());
        while holdings.len() < versions.len() {
            let session = self.session(purpose)?;
            let left = versions[holdings.len()..].to_vec();
            let (count, packed) = pack_first(&self.cluster.store, left, self.list_size(&session)).await?;
            holdings.extend(self.ask_each(&session, count, call::link_offer(session.own, packed)).await?);
        }
        Ok(holdings)
    }

    pub async fn send_missing(
        &self,
        purpose: Purpose,
        versions: &[Version],
        theirs: &[Holding],
    ) -> Result<Vec<Outcome>, LinkFailure> {
        let mut outcomes = vec![Ok(()); versions.len()];
        let mut left: Vec<usize> = (0..versions.len()).filter(|at| theirs[*at] != Holding::Covers).collect();
        for attempt in 0..ATTEMPTS {
            if attempt > 0 && !left.is_empty() {
                self.renew_ticket().await;
            }
            let wanted: Vec<Wanted> = left.iter().map(|at| (&versions[*at], theirs[*at])).collect();
            let (mut sent, mut most) = (Vec::with_capacity(wanted.len()), wanted.len());
            while sent.len() < wanted.len() {
                let batch = self.ship_batch(purpose, &wanted[sent.len()..wanted.len().min(sent.len() + most)]).await?;
                most = MAX_BATCH_GROWTH * batch.len();
                sent.extend(batch);
            }
            left.iter().zip(sent).for_each(|(at, outcome)| outcomes[*at] = outcome);
            left.retain(|at| outcomes[*at].is_err_and(Undelivered::is_momentary));
        }
        Ok(outcomes)
    }

    /// Ships the first versions: at least one, and as many as fit into one shipment.
    async fn ship_batch(&self, purpose: Purpose, wanted: &[Wanted<'_>]) -> Result<Vec<Outcome>, LinkFailure> {
        let session = self.session(purpose)?;
        let (ring, now, ticket) = (self.cluster.serving_ring()?, self.cluster.store.wall(), &session.terms.ticket);
        let (mut outcomes, mut positions, mut objects) = (Vec::new(), Vec::new(), Vec::new());
        for (found, (version, theirs)) in self.read_batch(&ring, wanted).await?.into_iter().zip(wanted) {
            let found = if agrees_on(&session, &ring, version) { found } else { Err(Undelivered::Mismatch) };
            if let Ok(object) = &found
                && is_wanted(*theirs, is_due(object, now, self.cluster.config.reap_after))
            {
                positions.push(outcomes.len());
                objects.push((version.0.clone(), ticket.fence(ring.read().partition_of(&version.0)), object.clone()));
            }
            outcomes.push(found.map(drop));
        }
        let Some((.., first)) = objects.first().cloned() else { return Ok(outcomes) };
        let (count, objects) = pack_first(&self.cluster.store, objects, self.list_size(&session)).await?;
        outcomes.truncate(positions.get(count).copied().unwrap_or(usize::MAX));
        let is_too_large = count == 1 && objects.compressed.len() > self.largest_call(&session);
        let stored = if is_too_large {
            drop(objects);
            vec![Box::pin(self.upload(session, wanted[positions[0]].0, first)).await?]
        } else {
            drop(first);
            let shipment = Shipment { epoch: ticket.epoch, objects, is_tail: purpose == Purpose::Tail };
            self.ask_each(&session, count, call::link_ship(session.own, shipment)).await?
        };
        self.sent_objects.fetch_add(stored.len() as u64, Ordering::Relaxed);
        positions.into_iter().zip(stored).for_each(|(at, outcome)| outcomes[at] = outcome);
        Ok(outcomes)
    }

    pub(super) async fn read_batch(
        &self,
        ring: &Ring,
        wanted: &[Wanted<'_>],
    ) -> Result<Vec<Result<Object, Undelivered>>, LinkFailure> {
        let keys = wanted.iter().map(|((key, _), _)| key.clone()).collect();
        let (mut objects, mut bytes) = (Vec::new(), 0);
        for (own, (version, _)) in self.cluster.store.read_copies(ring.epoch(), keys).await?.into_iter().zip(wanted) {
            let is_primary = ring.read().is_primary_of(&version.0, self.cluster.id());
            let own = own.ok().and_then(|(state, object)| Some((state, object?)));
            let found = match own.filter(|(_, object)| object.clock().covers_all(&version.1)) {
                Some((state, object)) if may_ship(is_primary, state) => Ok(object),
                Some(_) => self.read_from_primary(ring, version, Undelivered::NotHandedOff).await,
                None => self.read_from_primary(ring, version, Undelivered::NotHeld).await,
            };
            let weight = found.as_ref().map_or(0, Object::weight);
            bytes += weight;
            if bytes > MAX_BULK_BYTES && !objects.is_empty() {
                break;
            }
            objects.push(if weight > payload_of(MAX_PACKED_BYTES) { Err(Undelivered::TooLarge) } else { found });
        }
        Ok(objects)
    }

    /// A quorum read would not do, because it also merges the copies of fallbacks (R30).
    async fn read_from_primary(
        &self,
        ring: &Ring,
        (key, clock): &Version,
        if_missing: Undelivered,
    ) -> Result<Object, Undelivered> {
        let mut reason = if_missing;
        for node in ring.read().primaries_of(key) {
            match members::read(&self.cluster, (node, ring.epoch()), std::slice::from_ref(key), false).await.remove(0) {
                Ok(copy) => {
                    let object = copy.content.and_then(Content::into_object);
                    if let Some(object) = object.filter(|it| may_ship(true, copy.state) && it.clock().covers_all(clock))
                    {
                        return Ok(object);
                    }
                }
                Err(failure) => reason = Undelivered::Source(failure),
            }
        }
        Err(reason)
    }
}

pub(super) fn agrees_on(session: &Session, ring: &Ring, (key, _): &Version) -> bool {
    let theirs = &session.terms.profile;
    let is_shared = theirs.buckets.include(key.bucket()) && theirs.has_mode_of(ring, key.bucket());
    is_shared || session.purpose == Purpose::Tail
}
