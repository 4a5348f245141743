//! Creates, changes and removes links, by entries of the layout log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{join_all, select_ok};
use starling_core::name::RegionName;
use starling_core::region::{
    Inventory, LinkChange, LinkCheck, LinkError, LinkOptions, LinkRequest, Mesh, Patterns, Profile,
};
use starling_core::ring::{Epoch, LogDecree};
use starling_proto::call_within;
use starling_proto::control::{ControlError, call};
use starling_proto::region::RegionError;
use starling_proto::trace::Trace;

use super::Regions;
use super::gateway::unavailable;
use crate::services::invalid;
use crate::support::proposer::PROPOSAL_TIMEOUT;
use crate::support::region::Remote;
use crate::support::security::Caller;

const INVENTORY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a change of a link waits for the other members, and how often they are asked.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(20);
const ADOPTION_INTERVAL: Duration = Duration::from_millis(50);

impl Regions {
    pub(crate) async fn link(&self, request: LinkRequest, options: &LinkOptions) -> Result<(), ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| invalid(not.reason))?;
        let check = self.prepare_check(ring.mesh(), &request).await?;
        let (id, fills) = (check.other.profile.id, check.admit().map_err(invalid)?);
        let expected = ring.mesh().clone().linked(request.clone(), id, ring.epoch(), &fills).map_err(invalid)?;
        if let Some(bucket) = check.merged_bucket().filter(|_| !options.merge) {
            return Err(invalid(LinkError::Merged(bucket.clone())));
        }
        // New addresses for an existing link join no data, and may be urgent.
        if check.adds_buckets || !ring.mesh().links.contains_key(&request.name) {
            self.check_gaps(&request, &expected.buckets, options).await?;
        }
        for bucket in check.copied() {
            self.mark_copied(bucket).await?;
        }
        self.change(|mesh, epoch| {
            let linked = mesh.linked(request.clone(), id, epoch, &fills)?;
            // The check has not seen a region or a bucket that another command has added since.
            if linked.has_regions_of(&expected) { Ok(linked) } else { Err(LinkError::Concurrent) }
        })
        .await
    }

    /// Returns when all members that answer have adopted the change, so that no later write slips through a pause.
    pub(crate) async fn change_link(
        self: &Arc<Self>,
        name: &RegionName,
        change: LinkChange,
    ) -> Result<(), ControlError> {
        self.change(|mesh, _| mesh.changed(name, change)).await?;
        let deadline = Instant::now() + ADOPTION_TIMEOUT;
        while Instant::now() < deadline {
            let links: Vec<_> = self
                .links_of_members()
                .await
                .into_iter()
                .filter_map(|(_, part)| (part.name == *name).then_some(part.link))
                .collect();
            if links.windows(2).all(|pair| pair[0] == pair[1]) {
                return Ok(());
            }
            tokio::time::sleep(ADOPTION_INTERVAL).await;
        }
        Err(invalid("the link is changed, but a member has not adopted the change yet: run `starling doctor`"))
    }

    /// Proposes the changed mesh until it is chosen. `change` also gets the epoch that its result would begin.
    pub(crate) async fn change(
        &self,
        change: impl Fn(Mesh, Epoch) -> Result<Mesh, LinkError>,
    ) -> Result<(), ControlError> {
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        while Instant::now() < deadline {
            let ring = self.cluster.serving_ring().map_err(|not| invalid(not.reason))?;
            let mesh = change(ring.mesh().clone(), Epoch(ring.epoch().0 + 1)).map_err(invalid)?;
            if mesh == *ring.mesh() || self.proposer.propose(&ring, LogDecree::Regions(mesh), deadline).await?.is_ours {
                return Ok(());
            }
        }
        Err(invalid("other changes of the ring came first: run the same command again"))
    }

    pub(crate) async fn answer_inventory(&self, caller: &Caller, buckets: &Patterns) -> Result<Inventory, RegionError> {
        self.security.authorize_replication(caller, buckets).map_err(|denied| RegionError::Denied(denied.message))?;
        self.inventory(buckets).await.map_err(unavailable)
    }

    async fn inventory(&self, buckets: &Patterns) -> Result<Inventory, ControlError> {
        let request = self.coordinator.request(Trace::random(), Instant::now() + INVENTORY_TIMEOUT);
        let request = request.map_err(|not| invalid(not.reason))?;
        let profile = Profile::of(&request.ring, buckets);
        if buckets.0.is_empty() {
            return Ok(Inventory { profile, used: BTreeSet::new(), restored: BTreeSet::new() });
        }
        let used = Arc::clone(&self.coordinator).linked_bucket_listing(request, buckets).await.map_err(invalid)?;
        if used.options.may_be_incomplete {
            return Err(invalid(LinkError::UnreachableMembers));
        }
        Ok(Inventory { profile, used: used.body.into_iter().collect(), restored: self.marked(buckets).await? })
    }

    /// What this region and the requested region hold.
    async fn inventories(&self, request: &LinkRequest, of: &Patterns) -> Result<(Inventory, Inventory), ControlError> {
        let other = self.ask_inventory(&request.name, &request.addresses, of).await;
        let other = other.map_err(|error| invalid(format!("cannot link {}: {error}", request.name)))?;
        Ok((self.inventory(of).await?, other))
    }

    async fn prepare_check(&self, mesh: &Mesh, request: &LinkRequest) -> Result<LinkCheck, ControlError> {
        let buckets = mesh.buckets_after(request).map_err(invalid)?;
        let adds_buckets = buckets != mesh.buckets;
        let check_of = |own, other| LinkCheck { own, other, neighbours: Vec::new(), silent: Vec::new(), adds_buckets };
        let (mut own, other) = match self.inventories(request, &buckets).await {
            // New addresses join no data, and may be needed because a zone is down. So they need no list of buckets.
            Err(error) if !adds_buckets && mesh.links.contains_key(&request.name) => {
                let (own, other) = self.inventories(request, &Patterns::default()).await?;
                return Some(check_of(own, other)).filter(LinkCheck::is_update).ok_or(error);
            }
            inventories => inventories?,
        };
        let id = other.profile.id;
        // `cluster restore-copies` gives a region old values and a new id, and removes its links.
        let has_new_id = mesh.link_to(id.origin).is_some_and(|(_, link)| link.id != id);
        if has_new_id && other.profile.former.contains(&own.profile.id.origin) {
            own.profile.former.insert(id.origin);
        }
        let (mut check, mut asked, buckets) = (check_of(own, other), Vec::new(), &buckets);
        if check.is_update() {
            return Ok(check);
        }
        for (name, link) in &mesh.links {
            if link.id.origin != id.origin && *name != request.name {
                asked.push(async move { (name, link.id, self.ask_inventory(name, &link.addresses, buckets).await) });
            }
        }
        for (name, linked, answer) in join_all(asked).await {
            match answer {
                Ok(inventory) if inventory.profile.id.origin == linked.origin => check.neighbours.push(inventory),
                Ok(_) | Err(_) => check.silent.push(name.clone()),
            }
        }
        Ok(check)
    }

    pub(super) async fn ask_inventory(
        &self,
        name: &RegionName,
        addresses: &[String],
        buckets: &Patterns,
    ) -> Result<Inventory, ControlError> {
        let ask = |address: String| {
            Box::pin(async move {
                let (channel, _) =
                    Remote::dial(&self.cluster, &self.security, name, &address).await.map_err(invalid)?;
                let answer = channel.ask(call_within(INVENTORY_TIMEOUT), &call::link_inventory(buckets.clone())).await;
                answer.map_err(invalid)?.map_err(invalid)
            })
        };
        let first = select_ok(addresses.iter().cloned().map(ask)).await;
        first.map(|(inventory, _)| inventory)
    }
}
