//! Regions as each other's [witnesses](starling_core::rollback) (R36).
//!
//! A region that was rolled back may hold values whose tombstones are gone everywhere. So before a node uses a connection to
//! another region, both regions are audited against the watermarks that the other region remembers. The node then keeps renewing
//! its watermarks of the other region.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use starling_core::fault::{self, Fault};
use starling_core::ids::DirectoryId;
use starling_core::name::{NodeName, RegionName};
use starling_core::region::LinkStanding;
use starling_core::rollback::{Audit, Watermark, WatermarkCheck};
use starling_proto::control::call;
use starling_proto::region::RegionError;
use starling_proto::rollback::Audited;

use super::members::check_watermarks;
use super::remote::Session;
use super::{LinkFailure, Remote};

/// The pause between two audits is within these times.
const RENEWAL_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Each node asks about each node of the other region. This pause for each such pair keeps all audits at about 5 kB/s.
const PAUSE_PER_PAIR: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, thiserror::Error)]
pub enum Rollback {
    #[error(
        "this region was rolled back to a snapshot, and may hold values that were deleted since: unlink it in the other \
         regions, rescue its new writes with `starling region tail {0}`, and replace it with an empty cluster"
    )]
    ThisRegion(RegionName),
    #[error(
        "{0} was rolled back to a snapshot, and may hold values that were deleted since: run `starling region unlink {0}`, \
         rescue its new writes with `starling region tail` there, and replace it with an empty cluster"
    )]
    OtherRegion(RegionName),
    #[error(
        "some nodes of {region} were rolled back to snapshots ({}): start all its other nodes; if they were not rolled \
         back, replace the old disks with empty ones",
        nodes.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
    )]
    SomeNodes { region: String, nodes: Vec<NodeName> },
}

impl Remote {
    /// Audits both regions, before anything crosses a new connection.
    pub(super) async fn audit_both(&self, session: &Session) -> Result<(), LinkFailure> {
        let ring = self.cluster.serving_ring()?;
        let seen = self.audit_other(session, ring.directories().collect()).await?;
        let checks = check_watermarks(&self.cluster, &ring, &seen).await;
        let has_lost = checks.get(&self.cluster.id()) == Some(&WatermarkCheck::Lost);
        match Audit::of(&ring, &seen, &checks) {
            Audit::Passed if has_lost => {
                let reason =
                    format!("region {} has seen a later state of this directory, so it is an old copy", self.name);
                self.cluster.store.retire(&reason);
                Err(LinkFailure::Connection(reason))
            }
            Audit::Passed => Ok(()),
            Audit::TooFewAnswers => Err(LinkFailure::Isolated),
            Audit::OldCopies(nodes) => Err(Rollback::SomeNodes { region: "this region".to_owned(), nodes }.into()),
            Audit::RolledBack => Err(Rollback::ThisRegion(self.name.clone()).into()),
        }
    }

    /// Renews the watermarks of the other region, until an audit finds a rollback. Heartbeats deal with all other failures.
    pub(super) async fn keep_auditing(&self) -> LinkFailure {
        loop {
            tokio::time::sleep(self.renewal_interval()).await;
            if let Ok(session) = self.contact()
                && let Err(failure @ LinkFailure::RolledBack(_)) = self.audit_other(&session, BTreeSet::new()).await
            {
                return failure;
            }
        }
    }

    fn renewal_interval(&self) -> Duration {
        let own = self.cluster.store.layout().map_or(0, |layout| layout.members().len());
        let theirs = self.contact().map_or(0, |session| session.terms.profile.directories.len());
        (PAUSE_PER_PAIR * (own * theirs) as u32).clamp(RENEWAL_INTERVALS.0, RENEWAL_INTERVALS.1)
    }

    /// Returns what the other region remembers of the directories `own`.
    async fn audit_other(&self, session: &Session, own: BTreeSet<DirectoryId>) -> Result<Vec<Watermark>, LinkFailure> {
        // An unlinked region ships only its tail, after an operator has seen the keys.
        let is_unlinked = session.terms.standing == LinkStanding::Unlinked;
        if is_unlinked || fault::is_on(Fault::ShipAfterRollback) {
            return Ok(Vec::new());
        }
        let (store, origin, directories) = (&self.cluster.store, self.id.origin, &session.terms.profile.directories);
        let revision = self.with_link(|link| link.revision).ok_or(LinkFailure::Connecting)?;
        let record = store.region_record(origin).only_of(directories);
        if record.is_rolled_back {
            return Err(Rollback::OtherRegion(self.name.clone()).into());
        }
        let Audited { audit, mut present, of_caller } =
            session.ask_at_once(call::link_audit(session.own, record.watermarks.clone(), own)).await?;
        match audit {
            _ if of_caller.is_rolled_back => Err(Rollback::ThisRegion(self.name.clone()).into()),
            Audit::Passed => {
                // Any other directory was not asked about its remembered watermark.
                present.retain(|watermark| directories.contains(&watermark.run.directory));
                self.restarts.fetch_add(record.has_restarted(&present).into(), Ordering::Relaxed);
                store.change_region_record(origin, revision, |record| record.renew(present));
                Ok(of_caller.watermarks)
            }
            Audit::TooFewAnswers => {
                Err(RegionError::Unavailable("most nodes of the other region do not answer".to_owned()).into())
            }
            Audit::OldCopies(nodes) => Err(Rollback::SomeNodes { region: self.name.to_string(), nodes }.into()),
            Audit::RolledBack => {
                let rollback = Rollback::OtherRegion(self.name.clone());
                tracing::error!(%rollback, "a link has stopped");
                store.change_region_record(origin, revision, |record| record.is_rolled_back = true);
                Err(rollback.into())
            }
        }
    }
}
