//! Three members of etcd. Raft answers a put when two members have synced it, and a get is linearizable.

mod bank;
mod stretched;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use starling_load::{Store, StoreError, Values};

pub use self::stretched::StretchedEtcd;
use crate::process::{Process, free_addresses};
use crate::systems::grpc::{Channel, Field, field, put_bytes, put_number};
use crate::systems::{NODES, Name, Peer, System, failed, found, key_name, preload};

/// etcd keeps every revision, and refuses writes above this size. It is the largest size that etcd recommends.
const QUOTA_BYTES: u64 = 8 << 30;
/// The default of etcd's `--max-txn-ops`.
const MAX_BATCH_KEYS: usize = 128;
const STATUS: &str = "etcdserverpb.Maintenance/Status";
const TXN: &str = "etcdserverpb.KV/Txn";

/// Numbers of fields in etcd's `rpc.proto`. A `PutRequest` starts with key and value, and a `RangeRequest` with the key.
const RESPONSE_HEADER: u64 = 1;
const HEADER_MEMBER_ID: u64 = 2;
const STATUS_LEADER: u64 = 4;
const RANGE_KVS: u64 = 2;
const HEADER_REVISION: u64 = 3;
const PUT_KEY: u64 = 1;
const PUT_VALUE: u64 = 2;
const COMPARE_TARGET: u64 = 2;
const COMPARE_KEY: u64 = 3;
const COMPARE_MOD_REVISION: u64 = 6;
const REQUEST_PUT: u64 = 2;
const TXN_ON_SUCCESS: u64 = 2;
const TXN_SUCCEEDED: u64 = 2;
/// The value of `CompareTarget` that selects the revision of a key's last write.
const TARGET_MOD: u64 = 2;

pub struct Etcd {
    processes: Vec<Process>,
    addresses: Vec<SocketAddr>,
    /// The position of the leader in both lists.
    leader: usize,
    client: Client,
}

/// All clients share one connection, as those of etcd's own library do. It goes to the leader, which saves a hop.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    values: Values,
}

impl Peer for Etcd {
    const PROGRAM: &str = "etcd";

    async fn start(dir: &Path, values: Values) -> anyhow::Result<Etcd> {
        let addresses = free_addresses(2 * NODES)?;
        let (for_clients, for_peers) = addresses.split_at(NODES);
        let commands = (0..NODES).map(|member| command(dir, member, for_clients[member], for_peers[member], for_peers));
        Etcd::run(commands, for_clients, values).await
    }
}

impl Etcd {
    /// etcd never answers a write that a follower has forwarded to a failed leader, so clients retry after this time.
    pub const PATIENCE: Duration = Duration::from_millis(100);

    async fn run(
        commands: impl Iterator<Item = Command>,
        for_clients: &[SocketAddr],
        values: Values,
    ) -> anyhow::Result<Etcd> {
        let mut processes: Vec<Process> =
            commands.map(|mut command| Process::start(&mut command)).collect::<anyhow::Result<_>>()?;
        let mut leader = None;
        for (member, (process, address)) in processes.iter_mut().zip(for_clients).enumerate() {
            leader = leader.or(process.connect(|| connect_if_leader(*address)).await?.zip(Some(member)));
        }
        let (channel, leader) = leader.context("etcd has no stable leader")?;
        Ok(Etcd { processes, addresses: for_clients.to_vec(), leader, client: Client { channel, values } })
    }

    pub fn leader_pid(&self) -> u32 {
        self.processes[self.leader].pid()
    }

    /// A client of each follower.
    pub async fn followers(&self) -> io::Result<Vec<Client>> {
        let mut clients = Vec::new();
        for member in (0..NODES).filter(|member| *member != self.leader) {
            clients.push(Client { channel: Channel::open(self.addresses[member]).await?, ..self.client.clone() });
        }
        Ok(clients)
    }
}

impl Client {
    pub async fn overwrite(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError<()>> {
        self.channel.call("etcdserverpb.KV/Put", &[key, value]).await.map(drop).map_err(failed)
    }

    /// Writes a random value if the key's last write has this revision, which is 0 for an absent key. Returns the new revision.
    pub async fn compare_and_set(&mut self, key: &[u8], revision: u64) -> Result<u64, StoreError<()>> {
        let (compare, success) = (has_revision(key, revision), put_operation(key, &self.values.random()));
        let reply = self.channel.call(TXN, &[&compare, &success]).await.map_err(failed)?;
        if field(reply.clone(), TXN_SUCCEEDED) == Some(Field::Number(1))
            && let Some(Field::Bytes(header)) = field(reply, RESPONSE_HEADER)
            && let Some(Field::Number(revision)) = field(header, HEADER_REVISION)
        {
            return Ok(revision);
        }
        Err(failed("the key has another revision"))
    }
}

/// The condition that the key's last write has this revision.
fn has_revision(key: &[u8], revision: u64) -> Vec<u8> {
    let mut compare = Vec::new();
    put_number(&mut compare, COMPARE_TARGET, TARGET_MOD);
    put_bytes(&mut compare, COMPARE_KEY, key);
    put_number(&mut compare, COMPARE_MOD_REVISION, revision);
    compare
}

/// The part of a transaction that writes a value.
fn put_operation(key: &[u8], value: &[u8]) -> Vec<u8> {
    let (mut put, mut operation) = (Vec::new(), Vec::new());
    put_bytes(&mut put, PUT_KEY, key);
    put_bytes(&mut put, PUT_VALUE, value);
    put_bytes(&mut operation, REQUEST_PUT, &put);
    operation
}

/// The member listens on `for_peers`. The members reach each other at the `advertised` addresses.
fn command(
    dir: &Path,
    member: usize,
    for_clients: SocketAddr,
    for_peers: SocketAddr,
    advertised: &[SocketAddr],
) -> Command {
    let client_url = format!("http://{for_clients}");
    let members: Vec<String> = (0..NODES).map(|member| format!("n{member}=http://{}", advertised[member])).collect();
    let mut command = Command::new(Etcd::PROGRAM);
    command.args(["--name", &format!("n{member}"), "--initial-cluster", &members.join(",")]);
    command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
    command.args(["--listen-peer-urls", &format!("http://{for_peers}")]);
    command.args(["--initial-advertise-peer-urls", &format!("http://{}", advertised[member])]);
    command.args(["--quota-backend-bytes", &QUOTA_BYTES.to_string(), "--logger", "zap", "--log-level", "error"]);
    command.arg("--data-dir").arg(dir.join(format!("n{member}")));
    command
}

/// Returns `None` for a follower, and fails while the member knows no leader.
async fn connect_if_leader(address: SocketAddr) -> io::Result<Option<Channel>> {
    let mut channel = Channel::open(address).await?;
    let status = channel.call(STATUS, &[]).await?;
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

    async fn preload(&self, keys: u64) -> anyhow::Result<()> {
        let mut client = self.client.clone();
        for batch in preload::batches(keys, &self.client.values, MAX_BATCH_KEYS) {
            let put = |key| (TXN_ON_SUCCESS, put_operation(&key_name(key), &self.client.values.random()));
            let puts = batch.clone().map(put).collect();
            if client.channel.call_numbered(TXN, puts).await.is_err() {
                preload::write_each(client.clone(), batch).await?;
            }
        }
        Ok(())
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let range = self.channel.call("etcdserverpb.KV/Range", &[&key_name(key)]).await.map_err(failed)?;
        found(key, field(range, RANGE_KVS))
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let value = self.values.random();
        self.overwrite(&key_name(key), &value).await
    }
}
