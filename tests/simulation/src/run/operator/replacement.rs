//! Replaces a region as the guide says: unlink it, send its tail, and link an empty cluster in its place. If the tail
//! claims to be complete, every write that the region has acknowledged must survive.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt as _;
use starling_core::ids::DirectoryId;
use starling_core::region::LinkError;
use starling_proto::control::call;
use starling_proto::region::TailRequest;
use starling_storage::Identity;

use super::goals::Command;
use crate::kernel::network::NetworkHandle;
use crate::kernel::rng::rng_for;
use crate::kernel::time;
use crate::run::cluster_setup::init_until;
use crate::run::regions::{link_request, region_name};
use crate::run::strict::control_of;
use crate::run::{LAST_OPERATIONS, Simulation, lock};

/// How often the operator runs `region tail` before giving up.
const TAIL_ATTEMPTS: usize = 4;
const TAIL_PAUSE: Duration = Duration::from_secs(2);

impl Simulation {
    /// A rollback may go unnoticed if no other region has seen the undone time. The links must then drain. Otherwise both
    /// sides must say why they have stopped.
    pub(super) fn give_up_after_rollback(&mut self) -> Option<String> {
        if self.others.is_empty() || lock(&self.witness).rollbacks.is_empty() {
            return None;
        }
        self.run_until(self.last_late_shipment());
        let failure = self.wait_until_none(|run| {
            let is_explained = run.reports_rollback() && run.others.iter().any(Simulation::reports_rollback);
            run.find_in_regions(Simulation::busy_link).filter(|_| !is_explained)
        });
        self.operator_state.is_given_up = self.reports_rollback();
        failure
    }

    fn reports_rollback(&self) -> bool {
        let nodes = self.servers.iter().filter_map(|server| server.node());
        let mut problems = nodes.flat_map(|node| node.regions.status().links).filter_map(|link| link.problem);
        problems.any(|problem| problem.contains("rolled back"))
    }

    pub(super) fn replace_if_given_up(&mut self) -> Option<String> {
        if !self.operator_state.is_given_up {
            return None;
        }
        self.injected.push("operator: tail, empty cluster and new link");
        self.wait_for_goals()
            .or_else(|| self.wait_until_none(Simulation::divergence))
            .or_else(|| self.region_by_region(Simulation::link_outdated_region))
            .or_else(|| self.send_tail())
            .or_else(|| self.start_empty_cluster())
            .or_else(|| self.link_again())
    }

    /// The operator makes a mistake, which the region has to refuse.
    fn link_outdated_region(&mut self) -> Option<String> {
        let unlinked = lock(&self.operator_state.goals).unlinked?;
        let outdated = self.others.iter().find(|other| other.names.region() == Some(unlinked))?;
        let has_value = |key| !lock(&outdated.witness).live_values(key, &BTreeSet::new(), time::wall()).is_empty();
        if !self.scenario.keys.iter().any(has_value) {
            return None;
        }
        let link = Command::Link(link_request(self.scenario.region.as_ref()?, unlinked));
        self.run_operator("links the unlinked region without emptying it", |network| async move {
            match link.send(&network, 0).await {
                Ok(()) => Err("an unlinked region was linked again with its old values".to_owned()),
                Err(error) if error.contains(&LinkError::Outdated.to_string()) => Ok(()),
                Err(error) => Err(format!("an unlinked region was refused for another reason: {error}")),
            }
        })
    }

    fn send_tail(&mut self) -> Option<String> {
        lock(&self.witness).tail_begins();
        let has_gap = Arc::new(Mutex::new(false));
        let failure = self.serving_nodes().into_iter().find_map(|member| {
            let has_gap = Arc::clone(&has_gap);
            self.run_operator("sends the tail of a member", |network| async move {
                let mut result = send_tail_of(&network, member).await;
                for _ in 1..TAIL_ATTEMPTS {
                    if result.is_err() {
                        tokio::time::sleep(TAIL_PAUSE).await;
                        result = send_tail_of(&network, member).await;
                    }
                }
                result
                    .map(|found| *lock(&has_gap) |= found)
                    .map_err(|error| format!("the tail cannot be sent: {error}"))
            })
        });
        if *lock(&has_gap) {
            self.injected.push("operator: tail that reports a gap");
            lock(&self.witness).incomplete_tail = Some(self.now);
        }
        failure
    }

    fn start_empty_cluster(&mut self) -> Option<String> {
        let (mut rng, members) = (rng_for(self.scenario.seed, "empty cluster"), self.scenario.members);
        for server in &mut self.servers {
            server.kill(&self.network, true, 1.0);
            let identity = Identity { directory: DirectoryId(rng.random()), ..server.identity.clone() };
            self.names.add_directory(&identity);
            server.wipe(identity, self.scenario.seed);
        }
        lock(&self.witness).cluster_replaced(self.servers.iter().map(|server| server.identity.clone()).collect());
        lock(&self.shared).undo_settings_after(0);
        self.operator_state.is_given_up = false;
        self.run_until(self.now + TAIL_PAUSE);
        for index in 0..self.servers.len() {
            self.observe_disk(index);
            self.start(index);
        }
        let deadline = self.now + LAST_OPERATIONS;
        self.run_operator("creates an empty cluster", |network| async move {
            init_until(network, members, deadline).await.map(drop)
        })
    }

    fn link_again(&mut self) -> Option<String> {
        for region in self.regions() {
            let mut goals = lock(&region.operator_state.goals);
            (goals.has_links, goals.unlinked) = (true, None);
        }
        self.in_all_regions(Simulation::start_operator);
        self.wait_for_goals()
    }
}

/// Sends to the first region, and returns whether the member says that writes may be missing.
async fn send_tail_of(network: &NetworkHandle, member: usize) -> Result<bool, String> {
    let control = control_of(network, member).await?;
    let (mut request, mut has_gap) = (TailRequest { name: region_name(0), from: None, sends: true }, false);
    loop {
        let page = control.try_ask(call::region_tail(request.clone()), LAST_OPERATIONS).await;
        let page = page.map_err(|error| error.to_string())?;
        if let Some(failure) = page.keys.iter().find_map(|key| key.failure.as_ref()) {
            return Err(format!("{failure:?}"));
        }
        (request.from, has_gap) = (page.next, has_gap || page.has_gap);
        if request.from.is_none() {
            return Ok(has_gap);
        }
    }
}
