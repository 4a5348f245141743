//! Three members of etcd. Raft answers a put when two members have synced it, and a get is linearizable.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use starling_load::{Store, StoreError, Values};

use crate::process::{Process, free_addresses};
use crate::systems::grpc::{Channel, Field, field};
use crate::systems::{NODES, Name, System, failed, found, key_name, version_of};

const PROGRAM: &str = "etcd";
/// etcd keeps every revision, and refuses writes above this size. It is the largest size that etcd recommends.
const QUOTA_BYTES: u64 = 8 << 30;

/// Numbers of fields in etcd's `rpc.proto`. A `PutRequest` starts with key and value, and a `RangeRequest` with the key.
const RESPONSE_HEADER: u64 = 1;
const HEADER_MEMBER_ID: u64 = 2;
const STATUS_LEADER: u64 = 4;
const RANGE_KVS: u64 = 2;

pub struct Etcd {
    processes: Vec<Process>,
    client: Client,
}

/// All clients share one connection, as those of etcd's own library do. It goes to the leader, which saves a hop.
#[derive(Clone)]
pub struct Client {
    leader: Channel,
    values: Values,
}

impl Etcd {
    /// The version that is installed, if any.
    pub fn version() -> Option<String> {
        version_of(PROGRAM)
    }

    /// Starts the members. The caller removes `dir`.
    pub async fn start(dir: &Path, values: Values) -> anyhow::Result<Etcd> {
        let addresses = free_addresses(2 * NODES)?;
        let (for_clients, for_peers) = addresses.split_at(NODES);
        let start = |member: usize| Process::start(&mut command(dir, member, for_clients[member], for_peers));
        let mut processes: Vec<Process> = (0..NODES).map(start).collect::<anyhow::Result<_>>()?;
        let mut leader = None;
        for (process, address) in processes.iter_mut().zip(for_clients) {
            leader = leader.or(process.connect(|| connect_if_leader(*address)).await?);
        }
        Ok(Etcd { processes, client: Client { leader: leader.context("etcd has no stable leader")?, values } })
    }
}

fn command(dir: &Path, member: usize, for_clients: SocketAddr, for_peers: &[SocketAddr]) -> Command {
    let (client_url, peer_url) = (format!("http://{for_clients}"), format!("http://{}", for_peers[member]));
    let members: Vec<String> = (0..NODES).map(|member| format!("n{member}=http://{}", for_peers[member])).collect();
    let mut command = Command::new(PROGRAM);
    command.args(["--name", &format!("n{member}"), "--initial-cluster", &members.join(",")]);
    command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
    command.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
    command.args(["--quota-backend-bytes", &QUOTA_BYTES.to_string(), "--logger", "zap", "--log-level", "error"]);
    command.arg("--data-dir").arg(dir.join(format!("n{member}")));
    command
}

/// Returns `None` for a follower, and fails while the member knows no leader.
async fn connect_if_leader(address: SocketAddr) -> io::Result<Option<Channel>> {
    let mut channel = Channel::open(address).await?;
    let status = channel.call("etcdserverpb.Maintenance/Status", &[]).await?;
    match (field(status.clone(), RESPONSE_HEADER), field(status, STATUS_LEADER)) {
        (Some(Field::Bytes(header)), leader @ Some(_)) => {
            Ok((field(header, HEADER_MEMBER_ID) == leader).then_some(channel))
        }
        _ => Err(io::Error::other("it knows no leader")),
    }
}

impl System for Etcd {
    const NAME: Name = Name::Etcd;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        Ok(vec![self.client.clone(); count])
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let range = self.leader.call("etcdserverpb.KV/Range", &[&key_name(key)]).await.map_err(failed)?;
        found(key, field(range, RANGE_KVS))
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let value = self.values.random();
        self.leader.call("etcdserverpb.KV/Put", &[&key_name(key), &value]).await.map(drop).map_err(failed)
    }
}
