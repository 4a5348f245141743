//! Reads the keys whose terms the index cannot hold, and adds the entries that they would have to a step.

use std::collections::BTreeSet;

use bytes::Bytes;
use starling_core::index::{EntryPage, MAX_UNINDEXED, Unchecked, UnindexedEntries};
use starling_core::kind::ValueKind;
use starling_core::paging::PageState;
use starling_core::range::Span;
use starling_proto::data::RequestError;

use super::candidates::Candidates;
use super::objects::Checked;
use super::{Candidate, QueryRead};
use crate::services::coordinator::invalid;
use crate::services::coordinator::paging::StepError;

impl QueryRead<'_> {
    pub(super) async fn add_unindexed(
        &mut self,
        step: &mut Candidates,
        span: Span,
        limit: usize,
        state: &mut PageState,
    ) -> Result<(), StepError> {
        let Some(marked) = self.marked_keys(step)? else { return skip(Unchecked::TooMany, state) };
        let direction = span.direction;
        let mut entries = UnindexedEntries::new(span, limit);
        let mut rest = marked.as_slice();
        while !rest.is_empty() {
            let (reads, time) = self.read_matches(rest, step).await?;
            let (read, unread) = rest.split_at(reads.len());
            for (Candidate { key, .. }, checked) in read.iter().zip(reads) {
                let Checked { found, .. } = checked?;
                let live = found.answer.object.present(ValueKind::of(found.ring.read(), key), time.now);
                let adding = self.parse(key, &live, move |source, key, live| {
                    let added = Vec::from_iter(live.iter().map(|sibling| entries.add(source, key, sibling)));
                    (entries, added)
                });
                let (extended, added) = adding.await?;
                entries = extended;
                let mut has_entries = false;
                for of_sibling in added {
                    match of_sibling {
                        Ok(has_any) => has_entries |= has_any,
                        Err(why) => skip(why, state)?,
                    }
                }
                if !has_entries {
                    self.unindexed_without_match.insert(key.key().clone());
                }
                self.node.counters.query_unindexed_reads.add(1);
            }
            rest = unread;
        }
        step.page = EntryPage::merge([&step.page, &entries.into_page()].into_iter(), direction);
        Ok(())
    }

    /// The markers of the keys that may match in the rest of the page. None if there are too many markers.
    fn marked_keys(&self, step: &Candidates) -> Result<Option<Vec<Candidate>>, RequestError> {
        let markers: BTreeSet<&Bytes> = step.sent.iter().flat_map(|sent| &sent.unindexed.entries).collect();
        if markers.len() > MAX_UNINDEXED || step.sent.iter().any(|sent| sent.unindexed.has_more) {
            return Ok(None);
        }
        let mut marked = markers.into_iter().map(|marker| self.decode(marker)).collect::<Result<Vec<_>, _>>()?;
        let layout = self.request.ring.read();
        marked.retain(|Candidate { key, .. }| {
            self.partition.is_none_or(|only| layout.partition_of(key) == only)
                && !self.unindexed_without_match.contains(key.key())
        });
        Ok(Some(marked))
    }
}

fn skip(why: Unchecked, state: &mut PageState) -> Result<(), StepError> {
    if state.accept_incomplete() { Ok(()) } else { Err(invalid(why).into()) }
}
