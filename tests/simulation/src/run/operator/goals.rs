//! The operator's commands for links and sibling modes. A command can fail, time out, or be undone by a rollback. So the
//! operator compares the ring with the goals, and repeats each command until they match.

use std::sync::Arc;
use std::time::Duration;

use starling_client::ring_change;
use starling_core::change::Change;
use starling_core::layout::BucketRules;
use starling_core::object::SiblingMode;
use starling_core::region::{LinkChange, LinkOptions, LinkRequest};
use starling_core::ring::{Phase, Ring};
use starling_proto::control::call;

use crate::kernel::network::NetworkHandle;
use crate::run::regions::{link_request, region_name};
use crate::run::strict::{TIMEOUT, control_of};
use crate::run::{Simulation, lock};
use crate::scenario::{Region, Scenario};
use crate::workload;

const PAUSE: Duration = Duration::from_millis(300);

/// Regions are identified by their numbers.
#[derive(Default, Clone, Copy)]
pub(super) struct Goals {
    /// Whether the operator creates missing links.
    pub has_links: bool,
    pub paused: Option<usize>,
    pub unlinked: Option<usize>,
    pub mode: Option<(&'static str, SiblingMode)>,
}

#[derive(Debug, Clone)]
pub(super) enum Command {
    Link(LinkRequest),
    ChangeLink(usize, LinkChange),
    Unlink(usize),
    ChangeRing(Change),
}

impl Simulation {
    /// A task of the operator's process. It never ends.
    pub(in crate::run) fn pursue_goals(&self, network: NetworkHandle) -> impl Future<Output = ()> + use<> {
        let (goals, witness) = (Arc::clone(&self.operator_state.goals), Arc::clone(&self.witness));
        let (scenario, transcript) = (Arc::clone(&self.scenario), self.transcript.clone());
        async move {
            for node in (0..scenario.members).cycle() {
                tokio::time::sleep(PAUSE).await;
                let Some(ring) = lock(&witness).ring().cloned() else { continue };
                let commands = lock(&goals).commands(&ring, &scenario);
                for command in commands {
                    let result = command.clone().send(&network, node).await;
                    transcript
                        .note("op", format!("{} → {}", command.describe(), result.err().as_deref().unwrap_or("done")));
                }
            }
        }
    }

    pub(super) fn wait_for_goals(&mut self) -> Option<String> {
        self.wait_until_none(|run| run.find_in_regions(Simulation::missed_goal))
    }

    fn missed_goal(&self) -> Option<String> {
        let ring = lock(&self.witness).ring().cloned()?;
        let command = lock(&self.operator_state.goals).commands(&ring, &self.scenario).pop();
        let unsettled = || (ring.phase() != Phase::Settled).then(|| "a change of the ring does not finish".to_owned());
        let failing = command.map(|command| format!("the operator's `{}` fails", command.describe()));
        failing.or_else(unsettled).or_else(|| self.ring_mismatch())
    }
}

impl Goals {
    fn commands(self, ring: &Ring, scenario: &Scenario) -> Vec<Command> {
        let of_links = scenario.region.iter().flat_map(|region| {
            region.others().into_iter().filter_map(move |other| self.link_command(ring, region, other))
        });
        self.mode_command(ring).into_iter().chain(of_links).collect()
    }

    fn mode_command(self, ring: &Ring) -> Option<Command> {
        let (bucket, mode) = self.mode?;
        let bucket = workload::bucket_name(bucket).rules_owner().into_owned();
        let rules = ring.newest().rules(&bucket);
        let change = Change::Bucket { bucket, rules: BucketRules { mode, ..rules } };
        (rules.mode != mode).then_some(Command::ChangeRing(change))
    }

    fn link_command(self, ring: &Ring, region: &Region, other: usize) -> Option<Command> {
        let link = ring.mesh().links.get(&region_name(other));
        if self.unlinked == Some(other) {
            return link.map(|_| Command::Unlink(other));
        }
        match (link.map(|link| link.is_paused), self.paused == Some(other)) {
            (None, _) => self.has_links.then(|| Command::Link(link_request(region, other))),
            (Some(false), true) => Some(Command::ChangeLink(other, LinkChange::Pause)),
            (Some(true), false) => Some(Command::ChangeLink(other, LinkChange::Resume)),
            (Some(false), false) | (Some(true), true) => None,
        }
    }
}

impl Command {
    pub(super) async fn send(self, network: &NetworkHandle, node: usize) -> Result<(), String> {
        let control = control_of(network, node).await?;
        let call = match self {
            Command::Link(request) => call::link_region(request, LinkOptions { merge: true, ..LinkOptions::ALL_GAPS }),
            Command::ChangeLink(other, change) => call::change_link(region_name(other), change),
            Command::Unlink(other) => call::unlink_region(region_name(other)),
            Command::ChangeRing(change) => {
                return ring_change::propose(&control, &[change]).await.map(drop).map_err(|error| error.to_string());
            }
        };
        control.try_ask(call, TIMEOUT).await.map_err(|error| error.to_string())
    }

    fn describe(&self) -> String {
        match self {
            Command::Link(request) => format!("link {}", request.name),
            Command::ChangeLink(other, change) => format!("{change:?} {}", region_name(*other)).to_lowercase(),
            Command::Unlink(other) => format!("unlink {}", region_name(*other)),
            Command::ChangeRing(change) => change.to_string(),
        }
    }
}
