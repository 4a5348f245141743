//! What clients do only in runs with regions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::task::JoinHandle;

use super::direct::DIRECT_TIMEOUT;
use super::write::{WriteRequest, combine};
use super::{DEFAULTS, Parameters, RequestMode, WorkloadClient, WriteResult};
use crate::availability::Failure;
use crate::kernel::network::HostId;
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::{self, SimTime};
use crate::names;
use crate::scenario::ShortLife;

impl WorkloadClient {
    /// Sends a write to another region, sends it to two regions, or lets it wait for other regions. The client keeps the
    /// returned context. So contexts travel in both directions, and during a cut they arrive before their values.
    pub(super) async fn write_across_regions(&mut self, number: usize, rng: &mut SimRng) {
        let scenario = Arc::clone(&self.scenario);
        let Some(region) = &scenario.region else { return };
        let drawn = self.draw_parameters(&number.to_string(), rng);
        let parameters = Parameters { levels: DEFAULTS, is_conditional: false, ..drawn };
        let value = rng.random_bool(0.8).then(|| Bytes::from(parameters.label.clone()));
        let mut write = WriteRequest::draw(&parameters, value, self.known_context(&parameters.key), rng);
        let own = HostId(rng.random_range(0..scenario.members));
        let foreign = *region.foreign_members().choose(rng).expect("not empty");
        let awaited = u8::try_from(rng.random_range(2..=region.nodes.len())).ok();
        let (nodes, regions) = match rng.random_range(0..8) {
            0..2 => (vec![foreign], None),
            2 => (vec![own, foreign], None),
            3 => (vec![foreign, own], None),
            4 => (vec![own, foreign], awaited),
            5 => (vec![own, own], awaited),
            _ => (vec![own], awaited),
        };
        let (invoked, mut result) = (time::now().0, WriteResult::NotApplied);
        let last_node = nodes[nodes.len() - 1];
        let is_sent_twice = nodes.len() > 1;
        let mut last_failure = None;
        for node in nodes {
            let latest = self.send_to_region(node, &parameters, &write, regions).await;
            last_failure = Failure::of_write(&latest);
            result = combine(result, latest);
            write.note_result(&result);
        }
        let mode = RequestMode::AcrossRegions { last_node, last_failure, waits: regions.is_some(), is_sent_twice };
        if let WriteResult::Acknowledged { context: Some(context), .. } = &result {
            self.contexts.insert(parameters.key.clone(), context.clone());
        }
        let kind = write.with_result(result);
        self.log_operation(&parameters, invoked, DIRECT_TIMEOUT * 2, mode, kind);
    }

    async fn send_to_region(
        &self,
        node: HostId,
        parameters: &Parameters,
        write: &WriteRequest,
        regions: Option<u8>,
    ) -> WriteResult {
        let mut put = write.next_attempt(parameters);
        put.options.regions = regions;
        let result = self.send_directly(node, put).await;
        let node = names::host(node, self.scenario.nodes, self.scenario.clients);
        self.note(format!("{} at {node}, regions={} → {result}", write.describe(parameters), regions.unwrap_or(1)));
        result
    }

    /// The first client of a region writes that region's short-lived keys, beside its other operations.
    pub(super) fn start_short_lives(&self) -> Vec<JoinHandle<()>> {
        let lives = self.scenario.region.iter().filter(|_| self.number == 0).flat_map(|region| &region.lives);
        lives.map(|life| tokio::spawn(self.clone().write_and_delete(life.clone()))).collect()
    }

    async fn write_and_delete(mut self, ShortLife { key, written, deleted }: ShortLife) {
        let label = key.key().escape_ascii().to_string();
        let mut rng = rng_for(self.scenario.seed, &format!("life of {label}"));
        let (value, timeout) = (Bytes::from(label.clone()), Duration::from_secs(2));
        let parameters = Parameters { key, levels: DEFAULTS, timeout, ttl: None, is_conditional: false, label };
        sleep_until(written).await;
        self.write(&parameters, Some(value), None, &mut rng).await;
        sleep_until(deleted).await;
        self.write(&parameters, None, self.known_context(&parameters.key), &mut rng).await;
    }
}

async fn sleep_until(at: SimTime) {
    tokio::time::sleep(at.since_start().saturating_sub(time::now().since_start())).await;
}
