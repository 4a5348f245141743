//! Ranges and index queries in Starling.

use starling_client::range::Entry;
use starling_core::quorum::Level;
use starling_core::range::Direction;

use super::{Client, StarlingCluster};
use crate::dataset::{Dataset, EMAIL, Found, Span, email};
use crate::systems::{DocumentClient, DocumentSystem, Outcome, failed};

impl DocumentSystem for StarlingCluster {
    async fn create_index(&self) -> anyhow::Result<()> {
        Box::pin(self.bucket.create_index(EMAIL, [EMAIL])).await?;
        Ok(())
    }

    async fn fill(&self, data: &Dataset) -> anyhow::Result<Vec<u64>> {
        Ok(self.put_all(data.keys, |number| self.bucket.put(data.key(number), data.json(&email(number)))).await)
    }
}

impl DocumentClient for Client {
    async fn read_span(&mut self, data: &Dataset, span: Span) -> Outcome {
        let limit = span.limit();
        let mut range = self.issue().range(span.group).from(span.from).limit(limit).r(Level::Quorum);
        if let Some(to) = span.to {
            range = range.to(to);
        }
        if span.direction == Direction::Descending {
            range = range.reverse();
        }
        let page = range.await.map_err(failed)?;
        data.check(span.expected, span.direction, page.entries.iter().map(found_in))
    }

    async fn find_by_email(&mut self, data: &Dataset, number: u64) -> Outcome {
        let page = self.issue().query(EMAIL).equal(email(number)).limit(1).await.map_err(failed)?;
        data.check(number..number + 1, Direction::Ascending, page.matches.iter().map(|found| found_in(&found.entry)))
    }

    async fn replace(&mut self, data: &Dataset, number: u64, email: String) -> Outcome {
        self.overwrite(number, data.key(number).into(), data.json(&email).into()).await
    }
}

pub fn found_in(entry: &Entry) -> Option<Found<'_>> {
    Found::in_json(entry.key(), entry.values().next()?)
}
