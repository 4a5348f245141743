//! The bare cluster: three processes of this binary, each running the node in `src/bare.rs`.

use std::env;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use starling_load::{Store, StoreError, Values};
use tarpc::context;

use crate::process::{Process, free_addresses};
use crate::rpc::{BareNodeClient, connect_to_node};
use crate::systems::{NODES, Name, System, failed, found, key_name};

pub struct BareCluster {
    processes: Vec<Process>,
    /// One connection to each node. All clients share it, as Starling's clients do.
    nodes: Arc<[BareNodeClient]>,
    values: Values,
}

pub struct Client {
    nodes: Arc<[BareNodeClient]>,
    values: Values,
}

impl BareCluster {
    /// Starts the cluster with the RocksDB options of the store in `like`. The caller creates and removes `dir`.
    pub async fn start(dir: &Path, like: &Path, values: Values) -> anyhow::Result<BareCluster> {
        let addresses = free_addresses(NODES)?;
        let start = |node| Process::start(&mut command(dir, like, &addresses, node)?);
        let mut processes: Vec<Process> = (0..NODES).map(start).collect::<anyhow::Result<_>>()?;
        let mut nodes = Vec::new();
        for (process, address) in processes.iter_mut().zip(addresses) {
            nodes.push(process.connect(|| connect_to_node(address)).await?);
        }
        Ok(BareCluster { processes, nodes: nodes.into(), values })
    }
}

/// The command for one node. Its first peer, which its reads ask, is the next node, so the read load is spread evenly.
fn command(dir: &Path, like: &Path, addresses: &[SocketAddr], node: usize) -> anyhow::Result<Command> {
    let peers = (1..NODES).map(|distance| addresses[(node + distance) % NODES].to_string());
    let mut command = Command::new(env::current_exe()?);
    command.args(["bare", "--listen", &addresses[node].to_string()]);
    command.args(["--peers", &peers.collect::<Vec<_>>().join(",")]);
    command.arg("--data").arg(dir.join(format!("n{}", node + 1))).arg("--like").arg(like);
    // The same purge delay as in `node/src/main.rs`.
    command.env("MIMALLOC_PURGE_DELAY", "5000");
    Ok(command)
}

impl System for BareCluster {
    const NAME: Name = Name::BareCluster;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let client = || Client { nodes: Arc::clone(&self.nodes), values: self.values.clone() };
        Ok((0..count).map(|_| client()).collect())
    }
}

impl Client {
    /// Requests for one key go to one node. Starling's client sends them to one of the primaries.
    fn node(&self, key: u64) -> &BareNodeClient {
        &self.nodes[key as usize % NODES]
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let answer = self.node(key).get(context::current(), key_name(key)).await.map_err(failed)?;
        found(key, answer.map_err(failed)?)
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let put = self.node(key).put(context::current(), key_name(key), self.values.random());
        put.await.map_err(failed)?.map_err(failed)
    }
}
