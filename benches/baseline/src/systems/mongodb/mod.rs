//! A replica set of three MongoDB servers. A put waits until a majority has it in the journal. A get reads only the
//! primary's copy, with the read concern `majority`.

mod bank;
mod documents;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_load::{Store, StoreError, Values};

use crate::process::{Process, free_addresses};
use crate::systems::bson::{Document, is_set, value_at};
use crate::systems::op_msg::Connection;
use crate::systems::{BUCKET, CACHE_BYTES, NODES, Name, Peer, System, failed, found, key_name, preload};

/// The name of the replica set and of the database.
const BENCHMARK: &str = "benchmark";
const MAX_BATCH_KEYS: usize = 1000;
/// A preload waits for the secondaries after this many batches. In between, all servers work at the same time.
const MAX_LAG_BATCHES: usize = 16;

pub struct MongoDb {
    processes: Vec<Process>,
    /// The first server is the primary.
    addresses: Vec<SocketAddr>,
    values: Values,
}

/// Each client has a connection of its own, as in the pools of MongoDB's drivers.
pub struct Client {
    connection: Connection,
    values: Values,
}

impl MongoDb {
    /// MongoDB refuses a smaller cache.
    pub const MIN_CACHE_BYTES: usize = 256 << 20;

    pub async fn with_cache(dir: &Path, values: Values, cache_bytes: usize) -> anyhow::Result<MongoDb> {
        let (addresses, mut processes) = (free_addresses(NODES)?, Vec::new());
        for (number, address) in (1..).zip(&addresses) {
            let dir = dir.join(format!("n{number}"));
            fs::create_dir_all(&dir)?;
            processes.push(Process::start(&mut command(&dir, *address, cache_bytes))?);
        }
        for (process, address) in processes.iter_mut().zip(&addresses) {
            process.connect(|| check_state(*address, "ok")).await?;
        }
        administer(addresses[0], Document::new().document("replSetInitiate", replica_set(&addresses))).await?;
        for (process, address) in processes.iter_mut().zip(&addresses) {
            let state = if *address == addresses[0] { "isWritablePrimary" } else { "secondary" };
            process.connect(|| check_state(*address, state)).await?;
        }
        Ok(MongoDb { processes, addresses, values })
    }

    /// Ends with a checkpoint, which would otherwise run during a measurement.
    async fn insert_all(&self, keys: u64, document: impl Fn(u64) -> Document) -> anyhow::Result<()> {
        let mut primary = Connection::open(self.addresses[0]).await?;
        for (number, batch) in preload::batches(keys, &self.values, MAX_BATCH_KEYS).enumerate() {
            let copies = if number.is_multiple_of(MAX_LAG_BATCHES) || batch.end == keys { NODES as i32 } else { 1 };
            let records = batch.map(&document);
            let insert = Document::new().text("insert", BUCKET).array("documents", records);
            primary.call(BENCHMARK, insert.document("writeConcern", Document::new().number("w", copies))).await?;
        }
        for address in &self.addresses {
            administer(*address, Document::new().number("fsync", 1)).await?;
        }
        Ok(())
    }
}

fn command(dir: &Path, address: SocketAddr, cache_bytes: usize) -> Command {
    let gib = cache_bytes as f64 / f64::from(1 << 30);
    let mut command = Command::new(MongoDb::PROGRAM);
    command.args(["--bind_ip", &address.ip().to_string(), "--port", &address.port().to_string(), "--nounixsocket"]);
    command.args(["--replSet", BENCHMARK, "--wiredTigerCacheSizeGB", &gib.to_string(), "--dbpath"]).arg(dir);
    command
}

/// Only the first server can become the primary, so the clients need no failover.
fn replica_set(addresses: &[SocketAddr]) -> Document {
    let member = |(id, address): (i32, &SocketAddr)| {
        Document::new().number("_id", id).text("host", address.to_string()).number("priority", (id == 0).into())
    };
    Document::new().text("_id", BENCHMARK).array("members", (0..).zip(addresses).map(member))
}

async fn check_state(address: SocketAddr, state: &str) -> io::Result<()> {
    let hello = administer(address, Document::new().number("hello", 1)).await?;
    if is_set(&hello, state) { Ok(()) } else { Err(io::Error::other(format!("it does not report `{state}`"))) }
}

async fn administer(address: SocketAddr, command: Document) -> io::Result<Vec<u8>> {
    Connection::open(address).await?.call("admin", command).await
}

fn with_id(key: u64) -> Document {
    Document::new().text("_id", key_name(key))
}

fn record(key: u64, values: &Values) -> Document {
    with_id(key).binary("value", &values.random())
}

fn find(filter: Document, limit: usize) -> Document {
    Document::new().text("find", BUCKET).document("filter", filter).number("limit", limit as i32).flag("singleBatch")
}

fn synced_by_majority() -> Document {
    Document::new().text("w", "majority").flag("j")
}

impl Peer for MongoDb {
    const PROGRAM: &str = "mongod";

    async fn start(dir: &Path, values: Values) -> anyhow::Result<MongoDb> {
        MongoDb::with_cache(dir, values, CACHE_BYTES).await
    }
}

impl System for MongoDb {
    const NAME: Name = Name::MongoDb;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let connections = stream::iter(0..count).then(|_| Connection::open(self.addresses[0]));
        Ok(connections.map_ok(|connection| Client { connection, values: self.values.clone() }).try_collect().await?)
    }

    async fn preload(&self, keys: u64) -> anyhow::Result<()> {
        self.insert_all(keys, |key| record(key, &self.values)).await
    }
}

impl Client {
    async fn read(&mut self, find: Document) -> Result<Vec<u8>, StoreError<()>> {
        let find = find.document("readConcern", Document::new().text("level", "majority"));
        self.connection.call(BENCHMARK, find).await.map_err(failed)
    }

    async fn upsert(&mut self, filter: Document, document: Document) -> Result<(), StoreError<()>> {
        let replace = Document::new().document("q", filter).document("u", document);
        let update = Document::new()
            .text("update", BUCKET)
            .array("updates", [replace.flag("upsert")])
            .document("writeConcern", synced_by_majority());
        self.connection.call(BENCHMARK, update).await.map(drop).map_err(failed)
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let reply = self.read(find(with_id(key), 1)).await?;
        found(key, value_at(&reply, "cursor.firstBatch.0.value"))
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.upsert(with_id(key), record(key, &self.values)).await
    }
}
