//! The responses of the control operations.

use serde_json::{Value, json};
use starling_core::name::BucketName;

use super::census::Totals;
use super::safeguards::Recovery;
use super::settings::class_name;
use super::update::Update;
use super::{Index, IndexProjection, KeySchema, ListTables, Table, TableChange, definition_not_found};
use crate::{Error, ErrorKind, Result};

const ACCOUNT: &str = "000000000000";

/// What a request asks about one table.
#[derive(Debug, PartialEq, Eq)]
pub enum Report {
    Table,
    Ttl,
    Tags,
    ContinuousBackups,
    ContributorInsights { index: Option<String> },
    Kinesis,
    DisabledKinesis { stream: String },
    Policy,
    DeletedPolicy,
}

impl Report {
    pub fn response(&self, name: &BucketName, table: Option<&Table>) -> Result<Vec<u8>> {
        let table = table.ok_or_else(|| definition_not_found(name, *self == Report::ContinuousBackups))?;
        Ok(body(match self {
            Report::Table => json!({ "Table": describe_table(table, "ACTIVE") }),
            Report::Ttl => json!({ "TimeToLiveDescription": describe_ttl(table) }),
            Report::Tags => {
                let tags: Value = table.tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect();
                json!({ "Tags": tags })
            }
            Report::ContinuousBackups => Recovery::describe(table.safeguards.recovery),
            Report::ContributorInsights { index } => describe_insights(table, index.as_deref())?,
            Report::Kinesis => json!({ "TableName": name.as_str(), "KinesisDataStreamDestinations": [] }),
            Report::DisabledKinesis { stream } => {
                json!({ "TableName": name.as_str(), "StreamArn": stream, "DestinationStatus": "DISABLED" })
            }
            Report::Policy => return Err(Error::new(ErrorKind::PolicyNotFound, "Starling has no resource policies")),
            Report::DeletedPolicy => json!({}),
        }))
    }
}

impl TableChange {
    /// `table` is the definition after the change. A retry can find that the table is already gone.
    pub fn response(&self, name: &BucketName, table: Option<&Table>) -> Vec<u8> {
        let described = |status: &str| match table {
            Some(table) => json!({ "TableDescription": describe_table(table, status) }),
            None => json!({ "TableDescription": { "TableName": name.as_str(), "TableStatus": "DELETING" } }),
        };
        body(match self {
            TableChange::Create(_) => described("ACTIVE"),
            TableChange::Delete => described("DELETING"),
            TableChange::Update(update) => match &update.0 {
                Update::Table(..) => described("ACTIVE"),
                Update::Ttl { ttl, is_enabled } => {
                    json!({ "TimeToLiveSpecification": { "AttributeName": ttl.attribute, "Enabled": is_enabled } })
                }
                Update::Recovery(recovery) => Recovery::describe(*recovery),
                Update::Tag(_) | Update::Untag(_) => json!({}),
            },
        })
    }
}

impl ListTables {
    /// `tables` must exceed the limit if a further page exists.
    pub fn response(&self, tables: &[BucketName]) -> Vec<u8> {
        let names: Vec<_> = tables.iter().take(self.limit).map(BucketName::as_str).collect();
        let mut response = json!({ "TableNames": names });
        if tables.len() > self.limit {
            response["LastEvaluatedTableName"] = json!(names.last());
        }
        body(response)
    }
}

/// Capacity has no quota, so each limit is a large number that every SDK can represent.
pub(super) fn limits() -> Vec<u8> {
    body(json!({
        "AccountMaxReadCapacityUnits": i32::MAX,
        "AccountMaxWriteCapacityUnits": i32::MAX,
        "TableMaxReadCapacityUnits": i32::MAX,
        "TableMaxWriteCapacityUnits": i32::MAX,
    }))
}

pub(super) fn empty_list(name: &str) -> Vec<u8> {
    body(json!({ name: [] }))
}

pub(super) fn endpoints(address: &str) -> Vec<u8> {
    body(json!({ "Endpoints": [{ "Address": address, "CachePeriodInMinutes": 24 * 60 }] }))
}

fn describe_table(table: &Table, status: &str) -> Value {
    let arn = format!("arn:aws:dynamodb:{}:{ACCOUNT}:table/{}", table.region, table.name);
    let attributes = table.defined_attributes().into_iter();
    let types: Value = attributes.map(|one| json!({ "AttributeName": one.name, "AttributeType": one.kind })).collect();
    let mut description = json!({
        "TableName": table.name.as_str(),
        "TableArn": arn,
        "TableId": format!("{:08x}-0000-4000-8000-0000{:08x}", table.id.0 >> 32, table.id.0 as u32),
        "TableStatus": status,
        "CreationDateTime": table.created.0 as f64 / 1000.0,
        "AttributeDefinitions": types,
        "KeySchema": describe_key(&table.key),
        "BillingModeSummary": { "BillingMode": table.capacity.billing().name() },
        "TableClassSummary": { "TableClass": class_name(table.is_infrequent_access) },
        "DeletionProtectionEnabled": table.is_protected,
        "ItemCount": table.census.of(None).items,
        "TableSizeBytes": table.census.of(None).bytes,
    });
    table.capacity.describe(&mut description);
    table.safeguards.encryption.iter().for_each(|encryption| description["SSEDescription"] = encryption.describe());
    for (list, is_local) in [("LocalSecondaryIndexes", true), ("GlobalSecondaryIndexes", false)] {
        let of_kind = table.indexes.iter().filter(|index| index.is_local == is_local);
        let indexes: Vec<_> = of_kind.map(|index| describe_index(index, &arn, table.census.of(Some(index)))).collect();
        if !indexes.is_empty() {
            description[list] = indexes.into();
        }
    }
    description
}

fn describe_index(index: &Index, table_arn: &str, totals: Totals) -> Value {
    let projection = match &index.projection {
        IndexProjection::All => json!({ "ProjectionType": "ALL" }),
        IndexProjection::KeysOnly => json!({ "ProjectionType": "KEYS_ONLY" }),
        IndexProjection::Include(names) => json!({ "ProjectionType": "INCLUDE", "NonKeyAttributes": names }),
    };
    let mut description = json!({
        "IndexName": index.name,
        "IndexArn": format!("{table_arn}/index/{}", index.name),
        "KeySchema": describe_key(&index.key),
        "Projection": projection,
        "ItemCount": totals.items,
        "IndexSizeBytes": totals.bytes,
    });
    if !index.is_local {
        description["IndexStatus"] = json!(if index.is_backfilling { "CREATING" } else { "ACTIVE" });
        index.capacity.describe(&mut description);
    }
    if index.is_backfilling {
        description["Backfilling"] = json!(true);
    }
    description
}

fn describe_key(key: &KeySchema) -> Value {
    let elements = key.partition.iter().map(|one| (one, "HASH")).chain(key.sort.iter().map(|one| (one, "RANGE")));
    elements.map(|(attribute, role)| json!({ "AttributeName": attribute.name, "KeyType": role })).collect()
}

fn describe_ttl(table: &Table) -> Value {
    match &table.ttl {
        Some(ttl) => json!({ "TimeToLiveStatus": "ENABLED", "AttributeName": ttl.attribute }),
        None => json!({ "TimeToLiveStatus": "DISABLED" }),
    }
}

fn describe_insights(table: &Table, index: Option<&str>) -> Result<Value> {
    let mut description = json!({ "TableName": table.name.as_str(), "ContributorInsightsStatus": "DISABLED" });
    if let Some(index) = index {
        table.position_of_global_index(index)?;
        description["IndexName"] = json!(index);
    }
    Ok(description)
}

fn body(response: Value) -> Vec<u8> {
    response.to_string().into_bytes()
}
