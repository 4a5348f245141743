//! Drains the links again and again during the load, as a restore into a linked bucket does.

use std::sync::Arc;
use std::time::Duration;

use starling_proto::control::call;
use starling_proto::region::{DRAIN_TIMEOUT, Directions};

use crate::kernel::network::NetworkHandle;
use crate::kernel::time;
use crate::run::strict::{TIMEOUT, control_of};
use crate::run::{Simulation, lock};
use crate::workload;

const PAUSE: Duration = Duration::from_secs(2);

impl Simulation {
    /// A task of the operator's process. It ends with the load.
    pub(in crate::run) fn drain_links(&self, network: NetworkHandle) -> impl Future<Output = ()> + use<> {
        let (witness, scenario) = (Arc::clone(&self.witness), Arc::clone(&self.scenario));
        let transcript = self.transcript.clone();
        async move {
            for node in (0..scenario.members).cycle() {
                tokio::time::sleep(PAUSE).await;
                let began = time::now();
                if began >= scenario.load_end() {
                    return;
                }
                let result = drain(&network, node, scenario.region_count() - 1).await;
                if result.is_ok() {
                    lock(&witness).links_drained(began);
                }
                transcript.note("op", format!("drain → {}", result.err().as_deref().unwrap_or("drained")));
            }
        }
    }
}

async fn drain(network: &NetworkHandle, node: usize, links: usize) -> Result<(), String> {
    let control = control_of(network, node).await?;
    if control.ask(call::regions(), TIMEOUT).await.map_err(|error| error.to_string())?.links.len() < links {
        return Err("a link is missing".to_owned());
    }
    let call = call::drain_links(workload::bucket_name(workload::CARTS), Directions::Both);
    control.try_ask(call, DRAIN_TIMEOUT).await.map_err(|error| error.to_string())?.map_or(Ok(()), Err)
}
