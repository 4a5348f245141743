//! Tables as buckets, for the native protocol and `/v1`.
//!
//! Clients know only *item keys*. A *stored key* also has the table's id in front. The functions here, puts
//! and the feed always add the id, so no client reaches the items of a deleted table. The
//! other reads of the coordinator take stored keys, and never read the catalog. Contexts belong to the item key.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::{CausalContext, Value};
use starling_core::ring::Ring;
use starling_core::table_fence::Fence;
use starling_dynamodb::key::without_table_id;
use starling_dynamodb::table::{Table, TableId};
use starling_dynamodb::value::Item;
use starling_dynamodb::{Operation, WriteOperation};
use starling_proto::bulk::Results;
use starling_proto::data::{Effect, GetRequest, KeysPage, KeysRequest, Listed, PutRequest, RequestError, Ttl};
use starling_proto::index::{QueryPage, QueryRequest};
use starling_proto::range::{RangePage, RangeRequest};
use starling_proto::scan::{ScanPage, ScanRequest};
use starling_proto::table::NO_SUCH_TABLE;

use crate::local_store::listing::MAX_BUCKETS;
use crate::services::coordinator::bulk::check_count;
use crate::services::coordinator::get::Found;
use crate::services::coordinator::response::context_of;
use crate::services::coordinator::{Coordinator, Request, invalid};

/// Translates between a client's keys and stored keys. It changes nothing unless its bucket is a table.
#[derive(Clone, Default)]
pub(crate) struct KeyMapping(Option<Arc<Table>>);

impl Coordinator {
    /// [`Coordinator::get`] for a client's key.
    pub(crate) fn client_get(
        self: Arc<Self>,
        request: Request,
        get: GetRequest,
    ) -> impl Future<Output = Result<Found, RequestError>> {
        if get.key.bucket().properties().holds_items() {
            self.get_by_item_key(request, get).boxed().left_future()
        } else {
            self.get(request, get).right_future()
        }
    }

    /// [`Coordinator::get_many`] for a client's keys. A missing table fails only its own keys.
    pub(crate) async fn client_get_many(
        self: Arc<Self>,
        request: Request,
        gets: Vec<GetRequest>,
    ) -> Result<Results<Found>, RequestError> {
        if gets.iter().any(|get| get.key.bucket().properties().holds_items()) {
            return self.get_many_by_item_keys(request, gets).boxed().await;
        }
        self.get_many(request, gets).await
    }

    /// [`Coordinator::list_keys`] for a client.
    pub(crate) async fn key_listing(
        self: Arc<Self>,
        request: Request,
        mut keys: KeysRequest,
    ) -> Result<Listed<KeysPage>, RequestError> {
        if keys.after.is_none() {
            Box::pin(self.check_prefix(&request, &keys.bucket, &keys.prefix)).await?;
        }
        let mapping = self.key_mapping(&request, &keys.bucket).await?;
        mapping.add_id(keys.after.iter_mut().chain([&mut keys.prefix]));
        let mut listed = Box::pin(Arc::clone(&self).list_keys(request.clone(), keys)).await?;
        mapping.remove_id(listed.body.keys.iter_mut().chain(&mut listed.body.next));
        mapping.confirm(&self, &request).await.map(|()| listed)
    }

    /// [`Coordinator::scan`] for a client.
    pub(crate) async fn scan_listing(
        self: Arc<Self>,
        request: Request,
        mut scan: ScanRequest,
    ) -> Result<ScanPage, RequestError> {
        if scan.from.partition.0 == 0 && scan.from.key.is_empty() {
            Box::pin(self.check_prefix(&request, &scan.bucket, &scan.prefix)).await?;
        }
        let mapping = self.key_mapping(&request, &scan.bucket).await?;
        mapping.add_id(scan.options.oversized_up_to.iter_mut().chain([&mut scan.prefix, &mut scan.from.key]));
        let mut page = Box::pin(Arc::clone(&self).scan(request.clone(), scan)).await?;
        mapping.remove_id(page.entries.iter_mut().map(|entry| &mut entry.key));
        mapping.remove_id(page.next.as_mut().map(|next| &mut next.key));
        mapping.confirm(&self, &request).await.map(|()| page)
    }

    /// [`Coordinator::range`] for a client's group.
    pub(crate) async fn client_range(
        self: &Arc<Self>,
        request: Request,
        mut asked: RangeRequest,
    ) -> Result<RangePage, RequestError> {
        if asked.options.is_failover {
            self.check_failover(&asked.bucket)?;
        }
        let mapping = self.key_mapping(&request, &asked.bucket).await?;
        mapping.add_id(asked.range.after.iter_mut().chain([&mut asked.range.group]));
        let mut page = self.checked_range(&request, asked).await?;
        mapping.remove_id(page.entries.iter_mut().map(|entry| &mut entry.key).chain(&mut page.next));
        mapping.confirm(self, &request).await.map(|()| page)
    }

    /// [`Coordinator::query`] for a client, which cannot use the indexes of tables.
    pub(crate) async fn client_query(
        self: &Arc<Self>,
        request: Request,
        query: QueryRequest,
    ) -> Result<QueryPage, RequestError> {
        refuse_table(&query.bucket, "Query")?;
        self.checked_query(&request, query).await
    }

    /// # Errors
    /// The bucket is a table that does not exist, or whose definition cannot be read.
    pub(crate) async fn key_mapping(
        self: &Arc<Self>,
        request: &Request,
        bucket: &BucketName,
    ) -> Result<KeyMapping, RequestError> {
        if !bucket.properties().holds_items() {
            return Ok(KeyMapping(None));
        }
        let table = self.table(request, bucket).boxed().await?.ok_or_else(|| no_such_table(bucket))?;
        Ok(KeyMapping(Some(table)))
    }

    /// Refuses a write that this node has begun at `began`, if it may have been meant for an earlier table (R60).
    pub(crate) fn check_write_is_for(&self, table: &Table, began: Instant) -> Result<(), RequestError> {
        if !self.cluster.may_predate_table(&table.name, began) {
            return Ok(());
        }
        let name = table.name.as_str();
        Err(RequestError::Incomplete(format!(
            "the table `{name}` was created again while this write waited: repeat it"
        )))
    }

    /// Refuses a strict request for an item whose table this node knows to be deleted. Its replicas would refuse it too.
    pub(super) fn check_table_of(&self, key: &ObjectKey) -> Result<(), RequestError> {
        if key.bucket().properties().holds_items() && self.cluster.store.fence_of(key) != Fence::Open {
            return Err(no_such_table(key.bucket()));
        }
        Ok(())
    }

    /// The tables come from the catalog, because an empty table has no records, and a deleted table may still have some.
    pub(crate) async fn table_buckets(self: &Arc<Self>, request: &Request) -> Result<Vec<BucketName>, RequestError> {
        let (mut names, mut after) = (Vec::new(), None::<BucketName>);
        while names.len() <= MAX_BUCKETS {
            let page = self.table_entries(request, after.as_ref()).await?;
            let Some((last, _)) = page.last() else { return Ok(names) };
            after = Some(last.clone());
            names.extend(page.into_iter().filter_map(|(name, entry)| entry.live_table().map(|_| name)));
        }
        Err(invalid(format!("there are more than {MAX_BUCKETS} tables, too many to list: use ListTables")))
    }

    /// The signed context for a client to which a read of this stored key has shown `seen`.
    pub(super) fn client_context(&self, ring: &Ring, stored: &ObjectKey, seen: CausalContext) -> Bytes {
        let key = client_key(stored);
        self.signer.sign(&key, context_of(ring, &key, seen))
    }

    async fn get_by_item_key(self: Arc<Self>, request: Request, mut get: GetRequest) -> Result<Found, RequestError> {
        let mapping = self.key_mapping(&request, get.key.bucket()).await?;
        get.key = mapping.stored_key(&get.key)?;
        let found = Arc::clone(&self).get(request.clone(), get).await?;
        mapping.confirm(&self, &request).await.map(|()| found)
    }

    async fn get_many_by_item_keys(
        self: Arc<Self>,
        request: Request,
        gets: Vec<GetRequest>,
    ) -> Result<Results<Found>, RequestError> {
        check_count(gets.len())?;
        let mut mappings: BTreeMap<BucketName, Result<KeyMapping, RequestError>> = BTreeMap::new();
        let (mut stored, mut buckets) = (Vec::new(), Results::<BucketName>::new());
        for get in gets {
            let bucket = get.key.bucket().clone();
            if let Entry::Vacant(entry) = mappings.entry(bucket.clone()) {
                entry.insert(self.key_mapping(&request, &bucket).await);
            }
            match mappings[&bucket].clone().and_then(|mapping| mapping.stored_key(&get.key)) {
                Ok(key) => {
                    stored.push(GetRequest { key, ..get });
                    buckets.push(Ok(bucket));
                }
                Err(error) => buckets.push(Err(error)),
            }
        }
        let mut found = Arc::clone(&self).get_many(request.clone(), stored).await?.into_iter();
        for result in mappings.values_mut() {
            if let Ok(mapping) = result.clone() {
                let confirmed = mapping.confirm(&self, &request).await;
                *result = confirmed.map(|()| mapping);
            }
        }
        let results = buckets.into_iter().map_while(|bucket| match bucket {
            Ok(bucket) => Some(mappings[&bucket].clone().and(found.next()?)),
            Err(error) => Some(Err(error)),
        });
        Ok(results.collect())
    }
}

impl KeyMapping {
    pub fn table_id(&self) -> Option<TableId> {
        self.0.as_ref().map(|table| table.id)
    }

    pub fn table(&self) -> Option<&Table> {
        self.0.as_deref()
    }

    pub fn stored_key(&self, key: &ObjectKey) -> Result<ObjectKey, RequestError> {
        self.0.as_ref().map_or_else(|| Ok(key.clone()), |table| table.stored_key(key.key()).map_err(invalid))
    }

    /// Translates the prefixes, groups and positions of a request.
    pub fn add_id<'a>(&self, keys: impl IntoIterator<Item = &'a mut Bytes>) {
        let Some(id) = self.table_id() else { return };
        keys.into_iter().for_each(|key| *key = with_table_id(id, key));
    }

    /// Translates the keys and positions of a reply. The empty position at the start of a partition stays empty.
    pub fn remove_id<'a>(&self, keys: impl IntoIterator<Item = &'a mut Bytes>) {
        if self.0.is_some() {
            keys.into_iter().for_each(|key| *key = without_table_id(key).unwrap_or_default());
        }
    }

    /// Checks a validated put of an item, and makes its value canonical. A content type is dropped, because HTTP clients
    /// always send one.
    pub fn check_put(&self, put: PutRequest) -> Result<PutRequest, RequestError> {
        let Some(table) = &self.0 else { return Ok(put) };
        if put.options.operation.is_some() || put.options.update.is_some() {
            refuse_table(&table.name, "UpdateItem")?;
        }
        let Some(json) = put.value.bytes() else { return Ok(put) };
        if matches!(put.ttl, Ttl::For(_)) {
            return Err(invalid("a put of an item takes no TTL: set the table's TTL attribute in the item"));
        }
        if put.value.metadata().is_some_and(|metadata| metadata.fields().any(|(name, _)| name != "content-type")) {
            return Err(invalid("an item has no metadata: use attributes"));
        }
        let (bytes, limit) = (json.len(), max_item_json_bytes());
        if bytes > limit {
            return Err(invalid(format!("the JSON of the item has {bytes} bytes, over the limit of {limit}")));
        }
        let item = Item::parse(json).map_err(|error| invalid(format!("the value is not a valid item: {error}")))?;
        table.check_item(&item).map_err(invalid)?;
        if table.key.item_key(&item).map_err(invalid)? != *put.key.key() {
            return Err(invalid("the item's key does not match its key attributes, and a write cannot change the key"));
        }
        Ok(PutRequest { value: Value::live(item.to_json().into()), ttl: Ttl::Never, ..put })
    }

    /// Whether the name still belongs to the same table.
    pub async fn is_current(&self, coordinator: &Arc<Coordinator>, request: &Request) -> Result<bool, RequestError> {
        let Some(table) = &self.0 else { return Ok(true) };
        coordinator.is_current(request, table).boxed().await
    }

    /// Call this after the work and before the answer (R54).
    pub async fn confirm(&self, coordinator: &Arc<Coordinator>, request: &Request) -> Result<(), RequestError> {
        let Some(table) = &self.0 else { return Ok(()) };
        if self.is_current(coordinator, request).await? { Ok(()) } else { Err(no_such_table(&table.name)) }
    }
}

/// The key under which clients know a stored key.
pub(crate) fn client_key(stored: &ObjectKey) -> ObjectKey {
    let item_key = stored.bucket().properties().holds_items().then(|| without_table_id(stored.key())).flatten();
    item_key.and_then(|key| ObjectKey::new(stored.bucket().clone(), key).ok()).unwrap_or_else(|| stored.clone())
}

pub(crate) fn with_table_id(id: TableId, key: &[u8]) -> Bytes {
    [&id.key_prefix()[..], key].concat().into()
}

/// The JSON of an item can be several times as large as the item.
pub(crate) fn max_item_json_bytes() -> usize {
    Operation::Write(WriteOperation::PutItem).max_body_bytes()
}

/// Refuses a request that tables serve only through this operation of DynamoDB's API.
pub(crate) fn refuse_table(bucket: &BucketName, operation: &str) -> Result<(), RequestError> {
    if bucket.properties().holds_items() {
        return Err(invalid(format!("`{}` is a table: use {operation} of DynamoDB's API", bucket.as_str())));
    }
    Ok(())
}

pub(super) fn no_such_table(bucket: &BucketName) -> RequestError {
    let message = format!("the table `{}` does not exist: create it with CreateTable", bucket.as_str());
    RequestError::other(NO_SUCH_TABLE, Effect::NothingDone, message)
}
