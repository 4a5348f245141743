//! Redis with a leader and two replicas, as a point of reference. It promises less: a write is answered when the leader
//! has it in memory, and synced once a second.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use starling_load::{Store, StoreError, Values};

use crate::process::{Process, free_addresses};
use crate::systems::resp::Connection;
use crate::systems::{NODES, Name, System, failed, found, key_name};

const PROGRAM: &str = "redis-server";
const REPLICAS: &str = "2";
/// The timeout for the initial replication, in milliseconds. The leader waits 5 s for more replicas before it sends its
/// data.
const REPLICATION_LIMIT: &str = "9000";

pub struct Redis {
    processes: Vec<Process>,
    leader: SocketAddr,
    values: Values,
}

/// Each client has a connection of its own, because a connection carries one command after another.
pub struct Client {
    connection: Connection,
    values: Values,
}

impl Redis {
    /// The version that is installed, if any.
    pub fn version() -> Option<String> {
        let output = Command::new(PROGRAM).arg("--version").output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        text.split_whitespace().find_map(|word| word.strip_prefix("v=")).map(str::to_owned)
    }

    /// Starts the servers. The caller creates and removes `dir`.
    pub async fn start(dir: &Path, values: Values) -> anyhow::Result<Redis> {
        let addresses = free_addresses(NODES)?;
        let leader = addresses[0];
        let mut processes = Vec::new();
        for (number, address) in addresses.iter().enumerate() {
            let dir = dir.join(format!("n{}", number + 1));
            fs::create_dir_all(&dir)?;
            let mut command = command(&dir, *address);
            if *address != leader {
                command.args(["--replicaof", &leader.ip().to_string(), &leader.port().to_string()]);
            }
            processes.push(Process::start(&mut command)?);
        }
        for (process, address) in processes.iter_mut().zip(addresses) {
            process.connect(|| ping(address)).await?;
        }
        let redis = Redis { processes, leader, values };
        redis.wait_for_replicas().await?;
        Ok(redis)
    }

    async fn wait_for_replicas(&self) -> anyhow::Result<()> {
        let mut connection = Connection::open(self.leader).await?;
        // Write a key first, because `WAIT` only counts replicas that have confirmed a write.
        connection.call(&[b"SET", b"started", b"yes"]).await?;
        let confirmed = connection.call(&[b"WAIT", REPLICAS.as_bytes(), REPLICATION_LIMIT.as_bytes()]).await?;
        ensure!(confirmed.as_deref() == Some(REPLICAS.as_bytes()), "the replicas of Redis do not follow its leader");
        Ok(())
    }
}

fn command(dir: &Path, address: SocketAddr) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(["--bind", &address.ip().to_string(), "--port", &address.port().to_string()]);
    command.args(["--appendonly", "yes", "--appendfsync", "everysec", "--save", "", "--dir"]).arg(dir);
    command
}

async fn ping(address: SocketAddr) -> io::Result<()> {
    Connection::open(address).await?.call(&[b"PING"]).await.map(drop)
}

impl System for Redis {
    const NAME: Name = Name::Redis;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(Client { connection: Connection::open(self.leader).await?, values: self.values.clone() });
        }
        Ok(clients)
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        found(key, self.connection.call(&[b"GET", &key_name(key)]).await.map_err(failed)?)
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let value = self.values.random();
        self.connection.call(&[b"SET", &key_name(key), &value]).await.map(drop).map_err(failed)
    }
}
