//! What this node has sent over one link, and what it still has to send.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};

use starling_core::codec;
use starling_core::layout::LayoutVersion;
use starling_core::region::{Duty, Lane, Profile, RegionLink, SetAside, comparison_order};
use starling_core::ring::{Epoch, Ring};
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use starling_proto::region::{LinkStatus, LinkStatusOptions, RegionError};
use xxhash_rust::xxh3::xxh3_64;

use super::log_shipping::OFFER_DELAY;
use crate::cluster::Cluster;
use crate::runtime::lock;
use crate::support::region::{LinkFailure, Outcome, Purpose, Remote, Version};

pub(super) struct Sender {
    pub cluster: Arc<Cluster>,
    pub remote: Arc<Remote>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
pub(super) struct Progress {
    pub sends: Lane,
    pub offers: Lane,
    pub set_aside: SetAside,
    /// Why the last page of the log could not be read or shipped.
    pub failure: Option<LinkFailure>,
    pub filled: Option<u32>,
    /// How often this node has lost track of changes.
    pub gaps: u64,
    /// The partitions that were compared in full.
    pub compared: Option<(Era, BTreeSet<Partition>)>,
    /// The era in which this node has offered all its hinted copies.
    pub hints_offered: Option<Era>,
}

/// The conditions under which a comparison was made. If any field changes, all partitions are compared again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Era {
    pub own_revision: Epoch,
    their_revision: Epoch,
    /// A ring change copies records without logging them, and a node that leaves takes its log along.
    layout: LayoutVersion,
    /// A checksum. A region that has replaced a disk may have lost what it had acknowledged.
    their_directories: u64,
    /// A restart of the whole region can hide a rollback of its last seconds.
    their_restarts: u64,
    gaps: u64,
    /// How many buckets third regions still have to fill. Comparisons during a fill have seen only a part of the data.
    filling: usize,
}

impl Progress {
    pub fn lane(&mut self, duty: Duty) -> &mut Lane {
        match duty {
            Duty::Send => &mut self.sends,
            Duty::Offer => &mut self.offers,
        }
    }

    /// Sets the undelivered versions aside. Returns false if there was no room for all of them.
    pub fn note(&mut self, versions: Vec<Version>, outcomes: &[Outcome], since: WallTime) -> bool {
        let noted =
            versions.into_iter().zip(outcomes).map(|(version, outcome)| self.set_aside.note(version, *outcome, since));
        noted.filter(|has_room| !has_room).count() == 0
    }
}

impl Sender {
    pub fn new(cluster: Arc<Cluster>, remote: Arc<Remote>) -> Arc<Sender> {
        Arc::new(Sender { cluster, remote, progress: Mutex::default() })
    }

    pub fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }

    /// While the link is down, the other region's last known revision counts.
    pub fn era(&self, ring: &Ring) -> Option<Era> {
        let link = ring.mesh().links.get(&self.remote.name)?;
        let filling =
            ring.mesh().links.values().filter(|other| other.id != link.id).map(|other| other.filling.len()).sum();
        let theirs = self.remote.contact().ok().and_then(|session| {
            let directories = xxh3_64(&codec::encode(&session.terms.profile.directories));
            Some((RegionError::check(session.terms.standing).ok()?, directories))
        });
        let progress = self.progress();
        let last_known = progress.compared.as_ref().map(|(era, _)| (era.their_revision, era.their_directories));
        let ((their_revision, their_directories), layout) = (theirs.or(last_known)?, ring.read().version());
        Some(Era {
            own_revision: link.revision,
            their_revision,
            layout,
            their_directories,
            their_restarts: self.remote.restarts.load(Ordering::Relaxed),
            gaps: progress.gaps,
            filling,
        })
    }

    /// Each primary compares its partitions once in each era. Returns those that this node has not compared in `era`.
    pub fn uncompared(&self, ring: &Ring, era: Option<Era>) -> Vec<Partition> {
        let done = self.compared_in(era).map(|(_, done)| done).unwrap_or_default();
        comparison_order(ring.read(), self.cluster.id()).into_iter().filter(|it| !done.contains(it)).collect()
    }

    /// A hinted copy can be older than the link or the log, and no primary's comparison finds it.
    pub fn has_unoffered_hints(&self, era: Option<Era>) -> bool {
        let is_offered = era.is_some() && self.progress().hints_offered == era;
        !is_offered && !self.cluster.store.hints().is_empty()
    }

    /// Whether changes before the lanes' positions may still be undelivered.
    pub fn has_skipped_changes(&self) -> bool {
        let had_gap = self.progress().gaps > 0;
        let is_open = |ring: Arc<Ring>| !self.uncompared(&ring, self.era(&ring)).is_empty();
        (had_gap && self.cluster.store.ring().is_some_and(is_open)) || self.progress().set_aside.holds_position()
    }

    pub fn status(&self, ring: &Ring, link: &RegionLink) -> LinkStatus {
        let (contact, own, era) = (self.remote.contact().ok(), Profile::of(ring, &ring.mesh().buckets), self.era(ring));
        let session = self.remote.session(Purpose::Replication);
        let mismatches = session.iter().flat_map(|session| own.mismatches(&session.terms.profile));
        let uncompared = (self.uncompared(ring, era).len() as u32).max(self.has_unoffered_hints(era).into());
        let compared = self.compared_in(era);
        let progress = self.progress();
        let problem = session.as_ref().err().or(progress.failure.as_ref());
        let oldest = progress.set_aside.oldest();
        let waited = oldest.map(|(.., since)| since.until(self.cluster.store.wall())).unwrap_or_default();
        LinkStatus {
            name: self.remote.name.clone(),
            link: link.clone(),
            is_paused_remotely: matches!(session, Err(LinkFailure::Refused(RegionError::Paused))),
            problem: problem
                .filter(|problem| !matches!(problem, LinkFailure::Paused | LinkFailure::Refused(RegionError::Paused)))
                .map(ToString::to_string),
            mismatches: mismatches.map(|mismatch| mismatch.to_string()).collect(),
            round_trip: contact.as_ref().map(|session| session.round_trip),
            clock_offset_millis: contact.map(|session| session.clock_offset_millis),
            unshipped: progress.sends.waiting,
            unconfirmed: progress.offers.waiting,
            lag: progress.sends.age.max(progress.offers.age.saturating_sub(2 * OFFER_DELAY)).max(waited),
            set_aside: progress.set_aside.count() as u64,
            set_aside_because: oldest.map(|(key, reason, _)| (key.bucket().clone(), reason.to_string())),
            uncompared,
            compared,
            filled: progress.filled.filter(|_| !link.filling.is_empty()),
            sent_bytes: self.remote.sent_bytes.load(Ordering::Relaxed),
            sent_objects: self.remote.sent_objects.load(Ordering::Relaxed),
            certificate_expires: self.remote.certificate_expiry(),
            options: LinkStatusOptions {
                handing_off: ring.handing_off().values().cloned().collect(),
                left_out: Vec::new(),
            },
        }
    }

    pub fn compared_in(&self, era: Option<Era>) -> Option<(Epoch, BTreeSet<Partition>)> {
        let compared = self.progress().compared.clone().filter(|(of, _)| Some(*of) == era);
        compared.map(|(era, partitions)| (era.their_revision, partitions))
    }
}
