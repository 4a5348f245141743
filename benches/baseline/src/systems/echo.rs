//! One tarpc call that sends a value and gets it back: the baseline for any request.

use std::env;
use std::process::Command;

use starling_load::{Store, StoreError, Values};
use tarpc::context;

use crate::process::{Process, free_addresses};
use crate::rpc::{EchoClient, connect_to_echo};
use crate::systems::{Name, System, failed};

pub struct EchoServer {
    process: Process,
    connection: EchoClient,
    values: Values,
}

pub struct Client {
    connection: EchoClient,
    values: Values,
}

impl EchoServer {
    pub async fn start(values: Values) -> anyhow::Result<EchoServer> {
        let address = free_addresses(1)?[0];
        let mut command = Command::new(env::current_exe()?);
        let mut process = Process::start(command.args(["echo", "--listen", &address.to_string()]))?;
        let connection = process.connect(|| connect_to_echo(address)).await?;
        Ok(EchoServer { process, connection, values })
    }
}

impl System for EchoServer {
    const NAME: Name = Name::TarpcEcho;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        vec![self.process.pid()]
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let client = || Client { connection: self.connection.clone(), values: self.values.clone() };
        Ok((0..count).map(|_| client()).collect())
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, _: u64) -> Result<(), StoreError<()>> {
        self.connection.echo(context::current(), self.values.random()).await.map(drop).map_err(failed)
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.get(key).await
    }
}
