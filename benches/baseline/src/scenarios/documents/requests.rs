//! Turns the gets and puts of a load into requests for documents.

use futures::future::try_join_all;
use starling_core::range::Direction;
use starling_load::Store;

use super::{LAST, NEIGHBOURS, SMALL_GROUP};
use crate::dataset::{Dataset, email};
use crate::measure::CLIENTS;
use crate::systems::{DocumentClient, DocumentSystem, Name, Outcome, System, write_each};

/// What a get reads. A put replaces the payload of a document, unless the variant says otherwise.
#[derive(Clone, Copy)]
pub enum Access {
    Neighbours(Direction),
    /// The end of the group that ends before this number. Puts go to the group's last [`SMALL_GROUP`] documents.
    LastBefore(u64),
    ByEmail,
    /// Only for puts. Each put also changes the indexed field, so later reads of the document fail their check.
    ChangeEmail,
}

pub struct Requests<'a, S> {
    pub system: &'a S,
    pub data: &'a Dataset,
    pub access: Access,
}

pub struct Client<C> {
    inner: C,
    data: Dataset,
    access: Access,
}

impl<S> Requests<'_, S> {
    /// The number of keys from which a load chooses.
    pub fn keys(&self) -> u64 {
        if matches!(self.access, Access::LastBefore(_)) { SMALL_GROUP } else { self.data.keys }
    }
}

impl<S: DocumentSystem> System for Requests<'_, S> {
    const NAME: Name = S::NAME;
    type Client = Client<S::Client>;

    fn pids(&self) -> Vec<u32> {
        self.system.pids()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Self::Client>> {
        let clients = self.system.clients(count).await?;
        Ok(clients.into_iter().map(|inner| Client { inner, data: self.data.clone(), access: self.access }).collect())
    }

    async fn preload(&self, _keys: u64) -> anyhow::Result<()> {
        let missing = self.system.fill(self.data).await?;
        if !missing.is_empty() {
            eprintln!("    repeating {} failed puts", missing.len());
            let shares = self.clients(CLIENTS).await?.into_iter().zip(missing.chunks(missing.len().div_ceil(CLIENTS)));
            try_join_all(shares.map(|(client, share)| write_each(client, share.iter().copied()))).await?;
        }
        Ok(())
    }
}

impl<C: DocumentClient> Store for Client<C> {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Outcome {
        let data = &self.data;
        match self.access {
            Access::Neighbours(direction) => {
                self.inner.read_span(data, data.neighbours(key, NEIGHBOURS, direction)).await
            }
            Access::LastBefore(end) => self.inner.read_span(data, data.last(end, LAST)).await,
            Access::ByEmail | Access::ChangeEmail => self.inner.find_by_email(data, key).await,
        }
    }

    async fn put(&mut self, key: u64) -> Outcome {
        let (number, address) = match self.access {
            Access::Neighbours(_) | Access::ByEmail => (key, email(key)),
            Access::LastBefore(end) => (end - 1 - key, email(end - 1 - key)),
            Access::ChangeEmail => (key, email(rand::random())),
        };
        self.inner.replace(&self.data, number, address).await
    }
}
