//! A cluster with a node and a client in each of three regions.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_client::Client;
use starling_load::Values;
use starling_local::Relay;
use starling_proto::network::{BoxedStream, Network, Tcp};
use starling_proto::zone_delays::ZoneDelays;

use super::{Setup, StarlingCluster};
use crate::systems::{NODES, round_trip};

pub struct StretchedCluster {
    pub cluster: StarlingCluster,
    /// Each client has default options, and reaches the nodes of other regions as slowly as its own node does.
    pub clients: Vec<Client>,
    networks: Vec<Arc<RegionNetwork>>,
}

/// A relay to each node of another region, by the node's address.
struct RegionNetwork(BTreeMap<String, Relay>);

impl StretchedCluster {
    pub async fn start(delays: ZoneDelays) -> anyhow::Result<StretchedCluster> {
        let setup = Setup { takes_faults: true, round_trips: Some(delays), ..Setup::default() };
        let cluster = StarlingCluster::start(setup, 1, Values::new(1)).await?;
        let mut stretched = StretchedCluster { cluster, clients: Vec::new(), networks: Vec::new() };
        for region in 0..NODES {
            let addresses = &stretched.cluster.addresses;
            let mut relays = BTreeMap::new();
            for other in (0..NODES).filter(|other| *other != region) {
                let relay = Relay::start(0, vec![addresses[other].clone()], round_trip(delays, region, other)).await?;
                relays.insert(addresses[other].clone(), relay);
            }
            let network = Arc::new(RegionNetwork(relays));
            stretched.clients.push(Client::builder(addresses.clone()).network(network.clone()).connect().await?);
            stretched.networks.push(network);
        }
        Ok(stretched)
    }

    /// Cuts the node and the client of the first region off from the next `regions`, until the future is dropped.
    pub async fn keep_first_cut_from(&self, regions: usize) -> anyhow::Result<()> {
        let addresses = &self.cluster.addresses;
        for other in 1..=regions {
            self.networks[0].0[&addresses[other]].set_cut(true);
            self.networks[other].0[&addresses[0]].set_cut(true);
        }
        self.cluster.keep_injecting(self.cluster.cut_first_from(&addresses[1..=regions])).await
    }
}

impl Network for RegionNetwork {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        let address = self.0.get(address).map_or_else(|| address.to_owned(), |relay| relay.address().to_string());
        async move { Tcp.connect(&address).await }.boxed()
    }
}
