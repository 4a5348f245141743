//! The feed of a table. Its cursor begins with the table's id, so a consumer starts again with a scan if another table
//! has taken the name.

use std::time::Instant;

use starling_core::feed::{InvalidCursor, Selection};
use starling_dynamodb::table::TableId;
use starling_proto::data::RequestError;
use starling_proto::feed::{FeedEvent, FeedPage, FeedRequest, FeedStart};

use super::{Feed, Query, decode};
use crate::services::coordinator::table_items::with_table_id;
use crate::services::coordinator::{Request, invalid};

const ID_DIGITS: usize = 16;

impl Feed {
    /// Starts again if the table is deleted meanwhile. So the consumer never sees the removal of a deleted table's items.
    pub(super) async fn page_of_table(
        &self,
        mut request: Request,
        feed: &FeedRequest,
        deadline: Instant,
    ) -> Result<FeedPage, RequestError> {
        loop {
            let mapping = self.coordinator.key_mapping(&request, &feed.bucket).await?;
            let id = mapping.table_id().expect("the bucket is a table");
            let query = Query::of(feed, mapping, &request, deadline)?;
            let from = start_in(id, feed, &request, &query.selection)?;
            let mut page = self.page_from(request, &query, &from).await?;
            // The wait for a change can outlast the first request.
            request = self.coordinator.request(query.trace, deadline)?;
            if query.mapping.is_current(&self.coordinator, &request).await? {
                query.mapping.remove_id(page.events.iter_mut().filter_map(|event| match event {
                    FeedEvent::Change(entry) => Some(&mut entry.key),
                    FeedEvent::Reset | FeedEvent::Scanned => None,
                }));
                return Ok(FeedPage { cursor: join_cursor(id, &page.cursor), ..page });
            }
        }
    }
}

fn start_in(
    table: TableId,
    feed: &FeedRequest,
    request: &Request,
    selection: &Selection,
) -> Result<FeedStart, RequestError> {
    let FeedStart::After(text) = &feed.from else { return Ok(feed.from.clone()) };
    let (id, cursor) = split_cursor(text).ok_or_else(|| invalid(InvalidCursor::Damaged))?;
    if id == table {
        return Ok(FeedStart::After(cursor.to_owned()));
    }
    // The cursor of a table with another name is still an error.
    let earlier = Selection { prefix: with_table_id(id, &feed.prefix), ..selection.clone() };
    decode(cursor, &request.ring, &earlier).map(|_| FeedStart::Start)
}

pub(super) fn join_cursor(TableId(id): TableId, cursor: &str) -> String {
    format!("{id:0ID_DIGITS$x}{cursor}")
}

pub(super) fn split_cursor(text: &str) -> Option<(TableId, &str)> {
    let (id, cursor) = text.split_at_checked(ID_DIGITS)?;
    Some((TableId(u64::from_str_radix(id, 16).ok()?), cursor))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Consumers and backups store these cursors.
    #[test]
    fn the_cursor_of_a_table_is_frozen() {
        assert_eq!(join_cursor(TableId(0x1f), "Ag"), "000000000000001fAg");
        assert_eq!(split_cursor("000000000000001fAg"), Some((TableId(0x1f), "Ag")));
        assert_eq!(["1f", "000000000000001xAg", "000000000000001é"].map(split_cursor), [None; 3]);
    }
}
