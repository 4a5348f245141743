//! Asks this region and the linked regions for what [the links do not copy](LinkGaps).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join_all, select_ok};
use starling_core::name::RegionName;
use starling_core::region::{LinkGaps, LinkOptions, LinkRequest, Patterns, Unreplicated};
use starling_proto::call_within;
use starling_proto::calls::not_understood;
use starling_proto::control::{ControlError, call};
use starling_proto::region::{GAPS_TIMEOUT, RegionError};
use starling_proto::trace::Trace;

use super::Regions;
use super::gateway::unavailable;
use crate::services::invalid;
use crate::support::region::Remote;
use crate::support::security::Caller;

/// The time for one region's answer. It leaves this node time to reply.
const ANSWER_TIMEOUT: Duration = GAPS_TIMEOUT.saturating_sub(Duration::from_secs(2));

/// None if the region's release cannot tell.
type Answer = Result<Option<Unreplicated>, ControlError>;

impl Regions {
    pub(crate) async fn gaps(&self) -> Result<LinkGaps, ControlError> {
        let Some(ring) = self.cluster.store.ring().filter(|ring| !ring.mesh().links.is_empty()) else {
            return Ok(LinkGaps::default());
        };
        let (mesh, remotes) = (ring.mesh(), self.coordinator.remotes.all());
        let mut asked = Vec::new();
        for (name, link) in &mesh.links {
            // Do not dial a region that is known to be down, because that would delay each report.
            let down = remotes.iter().find(|remote| remote.name == *name).and_then(|remote| remote.contact().err());
            asked.push(async move {
                match down {
                    Some(failure) => (name, Err(invalid(failure))),
                    None => (name, self.ask_unreplicated(name, &link.addresses, &mesh.buckets).await),
                }
            });
        }
        let (own, answers) = futures::join!(self.unreplicated(&mesh.buckets), join_all(asked));
        Ok(gaps_between(&own?, answers))
    }

    /// Refuses a link with a gap that `options` do not accept. `buckets` are the buckets that would be linked.
    pub(super) async fn check_gaps(
        &self,
        request: &LinkRequest,
        buckets: &Patterns,
        options: &LinkOptions,
    ) -> Result<(), ControlError> {
        if options.accept_all_gaps() {
            return Ok(());
        }
        let theirs = self.ask_unreplicated(&request.name, &request.addresses, buckets).await;
        let theirs = theirs.map_err(|error| invalid(format!("cannot link {}: {error}", request.name)))?;
        let gaps = gaps_between(&self.unreplicated(buckets).await?, vec![(&request.name, Ok(theirs))]);
        gaps.refusal(options)
            .or_else(|| gaps.doubt(options))
            .map_or(Ok(()), |reason| Err(invalid(format!("nothing was linked: {reason}"))))
    }

    pub(crate) async fn answer_unreplicated(
        &self,
        caller: &Caller,
        buckets: &Patterns,
    ) -> Result<Unreplicated, RegionError> {
        self.security.authorize_replication(caller, buckets).map_err(|denied| RegionError::Denied(denied.message))?;
        self.unreplicated(buckets).await.map_err(unavailable)
    }

    async fn unreplicated(&self, patterns: &Patterns) -> Result<Unreplicated, ControlError> {
        let request = self.coordinator.request(Trace::random(), Instant::now() + ANSWER_TIMEOUT);
        let request = request.map_err(|not| invalid(not.reason))?;
        let mut buckets = Arc::clone(&self.coordinator).list_buckets(request).await.map_err(invalid)?;
        let catalog = self.cluster.store.catalog();
        // A deleted table may still have records, so the catalog decides whether a table exists.
        buckets.retain(|bucket| catalog.table(bucket).is_none());
        let tables = catalog.tables_after(None).filter(|(_, copy)| copy.live.is_some());
        buckets.extend(tables.map(|(name, _)| name.clone()));
        Ok(Unreplicated::of(patterns, buckets, &self.cluster.store.settings(), &catalog))
    }

    /// Uses a connection of its own, because a call that an older region does not know would break the link's connection.
    async fn ask_unreplicated(&self, name: &RegionName, addresses: &[String], buckets: &Patterns) -> Answer {
        let ask = |address: String| {
            Box::pin(async move {
                let (channel, _) =
                    Remote::dial(&self.cluster, &self.security, name, &address).await.map_err(invalid)?;
                match channel.ask(call_within(ANSWER_TIMEOUT), &call::link_unreplicated(buckets.clone())).await {
                    Ok(answer) => answer.map(Some).map_err(invalid),
                    Err(error) if not_understood(&error).is_some() => Ok(None),
                    Err(error) => Err(invalid(error)),
                }
            })
        };
        let first = tokio::time::timeout(ANSWER_TIMEOUT, select_ok(addresses.iter().cloned().map(ask))).await;
        first.map_err(|_| invalid("no answer in time"))?.map(|(answer, _)| answer)
    }
}

fn gaps_between(own: &Unreplicated, answers: Vec<(&RegionName, Answer)>) -> LinkGaps {
    let mut gaps = LinkGaps::of(own);
    for (name, answer) in answers {
        match answer {
            Ok(Some(theirs)) => gaps.compare(own, name, &theirs),
            Ok(None) => gaps.unchecked.push(format!("{name} needs an upgrade to report its tables and settings")),
            Err(error) => gaps.unchecked.push(format!("{name} has not reported its tables and settings: {error}")),
        }
    }
    gaps
}
