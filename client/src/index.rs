//! Secondary indexes: finding keys by the fields of their JSON values.
//!
//! ```no_run
//! # async fn example(orders: starling_client::Bucket) -> Result<(), starling_client::Error> {
//! orders.create_index("by-customer", ["customer", "placed_at"]).await?;
//! for order in orders.query("by-customer").equal("ann").reverse().limit(20).await?.matches {
//!     println!("{:?} was placed at {}", order.entry.key(), order.term[1]);
//! }
//! # Ok(())
//! # }
//! ```

mod query;

use std::time::{Duration, Instant};

use starling_core::backoff::Backoff;
pub use starling_core::index::{Field, InvalidIndex, InvalidScalar, Number, Scalar, Source};
use starling_proto::deadline_in;
use starling_proto::index::{INDEX_BUILDING, IndexCommand, IndexReply, IndexRequest, IndexStatus, NO_SUCH_INDEX};

pub use self::query::{Match, Page, Query};
use crate::connection::Connection;
use crate::error::invalid;
pub use crate::range::{Cursor, Entry};
use crate::retry::Access;
use crate::router::Target;
use crate::{Bucket, ClientError, Error};

/// The wait for a build fails after this time without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const POLLS: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));

/// An index, and how far it is built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Index(IndexStatus);

impl Bucket {
    /// Creates an index on these fields of the bucket's JSON values, and waits until it is built. Nothing changes if the same
    /// index exists. Needs the permission `settings`. Each region has its own indexes.
    ///
    /// # Errors
    /// Those of [`Bucket::begin_index`] and [`Bucket::wait_for_index`].
    pub async fn create_index(&self, name: &str, fields: impl IntoIterator<Item: AsRef<str>>) -> Result<Index, Error> {
        self.begin_index(name, Source::of_fields(fields).map_err(invalid)?).await?;
        self.wait_for_index(name, |_| ()).await
    }

    /// Creates an index without waiting for its build. Returns false if the same index exists, even from an earlier attempt of
    /// this call.
    ///
    /// # Errors
    /// The [code](Error::code) `index_exists` if an index of this name has other fields. The call is always safe to repeat.
    pub async fn begin_index(&self, name: &str, source: Source) -> Result<bool, Error> {
        Ok(self.send_index_command(IndexCommand::Create(name.parse().map_err(invalid)?, source)).await?.has_changed)
    }

    /// Waits until an index [is built](Index::is_built), and calls `on_progress` with each state.
    ///
    /// # Errors
    /// The [code](Error::code) `no_such_index`, or `index_building` after a minute without progress. The nodes keep trying.
    pub async fn wait_for_index(&self, name: &str, mut on_progress: impl FnMut(&Index)) -> Result<Index, Error> {
        let (mut polls, mut last, mut give_up_at) = (POLLS, None, deadline_in(STALL_TIMEOUT));
        loop {
            match self.index(name).await {
                Ok(index) => {
                    on_progress(&index);
                    if index.is_built() {
                        return Ok(index);
                    } else if last.replace(index.clone()).as_ref() != Some(&index) {
                        give_up_at = deadline_in(STALL_TIMEOUT);
                    } else if Instant::now() >= give_up_at {
                        return Err(index.stalled());
                    }
                }
                Err(error) if error.kind().is_temporary() && Instant::now() < give_up_at => {}
                Err(error) => return Err(error),
            }
            tokio::time::sleep(polls.advance()).await;
        }
    }

    /// Drops an index. The nodes free its space in the background. Returns false if the index does not exist, even because of
    /// an earlier attempt of this call. Needs the permission `settings`.
    ///
    /// # Errors
    /// Those of [`Bucket::indexes`] and of a strict write. The call is always safe to repeat.
    pub async fn drop_index(&self, name: &str) -> Result<bool, Error> {
        Ok(self.send_index_command(IndexCommand::Drop(name.parse().map_err(invalid)?)).await?.has_changed)
    }

    /// The bucket's indexes, by name.
    ///
    /// # Errors
    /// [`ClientError::Incomplete`] without a majority of the nodes that store the definitions.
    pub async fn indexes(&self) -> Result<Vec<Index>, Error> {
        Ok(self.send_index_command(IndexCommand::List).await?.indexes.into_iter().map(Index).collect())
    }

    async fn index(&self, name: &str) -> Result<Index, Error> {
        let missing = || invalid(format!("the bucket {} has no index `{name}`", self.name.label()));
        let found = self.indexes().await?.into_iter().find(|index| index.name() == name);
        found.ok_or_else(|| Error::with_code(missing(), NO_SUCH_INDEX.to_owned()))
    }

    async fn send_index_command(&self, command: IndexCommand) -> Result<IndexReply, Error> {
        let access = if command == IndexCommand::List { Access::Read } else { Access::Write };
        let (client, request) = (&self.client, &IndexRequest::new(self.name.clone(), command));
        let mut context = client.request(Target::AnyNode, access, client.timeout);
        // The node waits for slow members.
        context.patience = context.patience.max(client.timeout / 2);
        let call = |node: Connection, context| async move { node.indexes(context, request.clone()).await };
        Ok(client.router.call(&context, call).await?.answer)
    }
}

impl Index {
    pub fn name(&self) -> &str {
        self.0.definition.name.as_str()
    }

    pub fn source(&self) -> &Source {
        &self.0.definition.source
    }

    /// Whether enough running nodes have built the index for a query.
    pub fn is_ready(&self) -> bool {
        self.0.is_ready
    }

    /// Whether the index is ready, and no running node is still making progress with its build.
    pub fn is_built(&self) -> bool {
        self.0.is_built()
    }

    /// The mean progress of the running nodes, from 0 to 100.
    pub fn percent(&self) -> u8 {
        self.0.percent()
    }

    #[doc(hidden)]
    pub fn status(&self) -> &IndexStatus {
        &self.0
    }

    fn stalled(&self) -> Error {
        let (name, percent) = (self.name(), self.percent());
        let message = format!("the index `{name}` makes no progress at {percent} %: `starling index list` shows why");
        Error::with_code(ClientError::Incomplete(message), INDEX_BUILDING.to_owned())
    }
}
