//! What a system needs for the scenarios with ranges and indexes.

use starling_load::StoreError;

use crate::dataset::{Dataset, Span};
use crate::systems::System;

pub type Outcome = Result<(), StoreError<()>>;

pub trait DocumentSystem: System<Client: DocumentClient> {
    /// Creates the index on the e-mail address, and waits until it is built.
    async fn create_index(&self) -> anyhow::Result<()>;

    /// Writes all documents in batches. Returns the numbers of the documents that must be written again.
    async fn fill(&self, data: &Dataset) -> anyhow::Result<Vec<u64>>;
}

/// Each read fetches whole documents, and fails unless they pass [`Dataset::check`].
pub trait DocumentClient: Send + 'static {
    fn read_span(&mut self, data: &Dataset, span: Span) -> impl Future<Output = Outcome> + Send;

    fn find_by_email(&mut self, data: &Dataset, number: u64) -> impl Future<Output = Outcome> + Send;

    fn replace(&mut self, data: &Dataset, number: u64, email: String) -> impl Future<Output = Outcome> + Send;
}
