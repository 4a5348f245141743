//! Ranges and index queries in MongoDB. Each is a single `find` that an index serves.

use starling_core::range::Direction;

use super::{BENCHMARK, Client, MongoDb, find};
use crate::dataset::{Dataset, EMAIL, Found, Span, email};
use crate::systems::bson::{Document, elements, text_bytes, value_at};
use crate::systems::op_msg::Connection;
use crate::systems::{BUCKET, DocumentClient, DocumentSystem, Outcome};

impl DocumentSystem for MongoDb {
    async fn create_index(&self) -> anyhow::Result<()> {
        let index = Document::new().document("key", Document::new().number(EMAIL, 1)).text("name", EMAIL);
        let create = Document::new().text("createIndexes", BUCKET).array("indexes", [index]);
        Connection::open(self.addresses[0]).await?.call(BENCHMARK, create).await?;
        Ok(())
    }

    async fn fill(&self, data: &Dataset) -> anyhow::Result<Vec<u64>> {
        self.insert_all(data.keys, |number| document(data, number, &email(number))).await?;
        Ok(Vec::new())
    }
}

impl DocumentClient for Client {
    async fn read_span(&mut self, data: &Dataset, span: Span) -> Outcome {
        let order = Document::new().number("_id", if span.direction == Direction::Ascending { 1 } else { -1 });
        let reply = self.read(find(within(&span), span.limit()).document("sort", order)).await?;
        data.check(span.expected, span.direction, batch(&reply).map(found_in))
    }

    async fn find_by_email(&mut self, data: &Dataset, number: u64) -> Outcome {
        let reply = self.read(find(Document::new().text(EMAIL, email(number)), 1)).await?;
        data.check(number..number + 1, Direction::Ascending, batch(&reply).map(found_in))
    }

    async fn replace(&mut self, data: &Dataset, number: u64, email: String) -> Outcome {
        self.upsert(Document::new().text("_id", data.key(number)), document(data, number, &email)).await
    }
}

fn document(data: &Dataset, number: u64, email: &str) -> Document {
    Document::new().text("_id", data.key(number)).text(EMAIL, email).text("payload", data.payload())
}

fn within(Span { group, from, to, .. }: &Span) -> Document {
    // Sort keys are digits, so `~` is above all of them.
    let (from, to) = (format!("{group}/{from}"), format!("{group}/{}", to.as_deref().unwrap_or("~")));
    Document::new().document("_id", Document::new().text("$gte", from).text("$lt", to))
}

pub(super) fn batch(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    elements(value_at(reply, "cursor.firstBatch").unwrap_or_default()).map(|(_, document)| document)
}

/// Reads the document in one pass, because MongoDB keeps the order of its fields.
fn found_in(document: &[u8]) -> Option<Found<'_>> {
    let mut fields = elements(document);
    let mut field = |wanted: &str| text_bytes(fields.find(|(name, _)| *name == wanted.as_bytes())?.1);
    Some(Found { key: field("_id")?, email: field(EMAIL)?, payload_bytes: field("payload")?.len() })
}

#[cfg(test)]
mod tests {
    use starling_load::Values;

    use super::*;

    #[test]
    fn a_reply_with_the_stored_documents_passes_the_check() {
        let data = Dataset::new(3, 3, Values::new(100));
        let stored = (0..3).map(|number| document(&data, number, &email(number)));
        let reply = Document::new().document("cursor", Document::new().array("firstBatch", stored)).encode();
        assert!(data.check(0..3, Direction::Ascending, batch(&reply).map(found_in)).is_ok());
    }
}
