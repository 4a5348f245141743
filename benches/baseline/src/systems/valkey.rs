//! Valkey with a leader and two replicas. Each of them syncs every write, and a put waits with `WAITAOF 1 1` for the
//! syncs of the leader and of one replica. A get reads only the leader's copy.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_load::{Store, StoreError, Values};

use crate::process::{Process, free_addresses};
use crate::systems::resp::Connection;
use crate::systems::{NODES, Name, Peer, System, failed, found, key_name};

/// How long `WAITAOF` waits, in milliseconds.
const SYNC_LIMIT: &[u8] = b"9000";

pub struct Valkey {
    processes: Vec<Process>,
    leader: SocketAddr,
    values: Values,
}

/// Each client has a connection of its own, because a connection carries one command after another.
pub struct Client {
    connection: Connection,
    values: Values,
}

impl Peer for Valkey {
    const PROGRAM: &str = "valkey-server";

    async fn start(dir: &Path, values: Values) -> anyhow::Result<Valkey> {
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
        let mut connection = Connection::open(leader).await?;
        set_synced(&mut connection, b"started", b"yes", 2).await.context("the replicas of Valkey do not follow")?;
        Ok(Valkey { processes, leader, values })
    }
}

fn command(dir: &Path, address: SocketAddr) -> Command {
    let mut command = Command::new(Valkey::PROGRAM);
    command.args(["--bind", &address.ip().to_string(), "--port", &address.port().to_string()]);
    command.args(["--appendonly", "yes", "--appendfsync", "always", "--save", "", "--dir"]).arg(dir);
    // By default the leader waits 5 s for more replicas before it sends its data.
    command.args(["--repl-diskless-sync-delay", "0"]);
    command
}

async fn ping(address: SocketAddr) -> io::Result<()> {
    Connection::open(address).await?.call(&[b"PING"]).await.map(drop)
}

/// Writes a key, and waits until the leader and this many replicas have synced it.
///
/// The commands are not pipelined. A replica that gets a write together with the request to confirm it can answer before
/// its sync, and the put may then wait for up to a second.
async fn set_synced(connection: &mut Connection, key: &[u8], value: &[u8], replicas: u8) -> io::Result<()> {
    let wanted = [b'0' + replicas];
    connection.call(&[b"SET", key, value]).await?;
    let answers = connection.call(&[b"WAITAOF", b"1", &wanted, SYNC_LIMIT]).await?;
    // After its timeout, `WAITAOF` does not fail, but answers with lower counts. Each count is one digit.
    match &answers[..] {
        [Some(leader), Some(replicas)] if leader == b"1" && replicas[..] >= wanted[..] => Ok(()),
        _ => Err(io::Error::other("too few servers have synced the write")),
    }
}

impl System for Valkey {
    const NAME: Name = Name::Valkey;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let connections = stream::iter(0..count).then(|_| Connection::open(self.leader));
        Ok(connections.map_ok(|connection| Client { connection, values: self.values.clone() }).try_collect().await?)
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let mut answers = self.connection.call(&[b"GET", &key_name(key)]).await.map_err(failed)?;
        found(key, answers.pop().flatten())
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let value = self.values.random();
        set_synced(&mut self.connection, &key_name(key), &value, 1).await.map_err(failed)
    }
}
