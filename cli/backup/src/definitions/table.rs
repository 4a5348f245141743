//! The definition of one table, and its translation from and to DynamoDB's API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use starling_client::{Client, ClientError, Error};
use starling_core::name::BucketName;

const NOT_FOUND: [&str; 2] = ["ResourceNotFoundException", "TableNotFoundException"];
const PROVISIONED: &str = "ProvisionedThroughput";
const ON_DEMAND: &str = "OnDemandThroughput";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedTable {
    /// A table that is deleted and created again has another id.
    pub id: String,
    pub key: Vec<KeyAttribute>,
    pub indexes: BTreeMap<String, TableIndex>,
    /// The TTL attribute, if TTL is on.
    pub ttl: Option<String>,
    pub tags: BTreeMap<String, String>,
    pub is_protected: bool,
    /// The billing mode, the throughput and the class, as parameters of `CreateTable`.
    pub capacity: Map<String, Value>,
    /// The parameter `SSESpecification`, if encryption is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Value>,
    /// `RecoveryPeriodInDays`, if point-in-time recovery is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_days: Option<u64>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeyAttribute {
    pub name: String,
    /// `S`, `N` or `B`.
    pub value_type: String,
    /// `HASH` or `RANGE`.
    key_type: String,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableIndex {
    pub is_local: bool,
    pub key: Vec<KeyAttribute>,
    projection: Value,
    capacity: Map<String, Value>,
}

impl SavedTable {
    /// None if the table does not exist.
    pub async fn read(client: &Client, table: &BucketName) -> Result<Option<SavedTable>, Error> {
        let Some(description) = describe_table(client, table).await? else { return Ok(None) };
        let (name, arn) = (json!({ "TableName": table.as_str() }), json!({ "ResourceArn": description["TableArn"] }));
        let Some(ttl) = if_found(client, "DescribeTimeToLive", &name).await? else { return Ok(None) };
        let Some(tags) = if_found(client, "ListTagsOfResource", &arn).await? else { return Ok(None) };
        let Some(backups) = if_found(client, "DescribeContinuousBackups", &name).await? else { return Ok(None) };
        let unreadable = || format!("this build cannot read the definition of table {table}: use a newer `starling`");
        SavedTable::of(&description, &ttl, &tags, &backups)
            .map(Some)
            .ok_or_else(|| ClientError::Invalid(unreadable()).into())
    }

    /// Whether the name still belongs to this table. Ids are never reused, so the name has had no other table in between.
    pub async fn is_current(&self, client: &Client, table: &BucketName) -> Result<bool, Error> {
        Ok(describe_table(client, table).await?.is_some_and(|description| description["TableId"] == self.id))
    }

    /// The key attributes of the table and of its indexes.
    pub fn attributes(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.key.iter().chain(self.indexes.values().flat_map(|index| &index.key))
    }

    /// The parameters of `CreateTable`, without the name and the global indexes.
    pub fn creation(&self) -> Value {
        let local = || self.indexes.iter().filter(|(_, index)| index.is_local);
        let mut request = Value::Object(self.capacity.clone());
        request["KeySchema"] = key_schema(&self.key);
        request["AttributeDefinitions"] = types_of(self.key.iter().chain(local().flat_map(|(_, index)| &index.key)));
        request["DeletionProtectionEnabled"] = json!(self.is_protected);
        if local().next().is_some() {
            request["LocalSecondaryIndexes"] = local().map(|(name, index)| index.parameters(name)).collect();
        }
        if !self.tags.is_empty() {
            request["Tags"] = self.tag_list();
        }
        request
    }

    /// The parameters of the `UpdateTable` that adds a global index to this table. The index may come from a table with another
    /// billing mode.
    pub fn index_creation(&self, name: &str, index: &TableIndex) -> Value {
        let mut create = index.parameters(name);
        if let Some(of_table) = self.capacity.get(PROVISIONED) {
            create[PROVISIONED] = index.capacity.get(PROVISIONED).unwrap_or(of_table).clone();
        } else if let Some(limits) = index.capacity.get(ON_DEMAND) {
            create[ON_DEMAND] = limits.clone();
        }
        json!({ "AttributeDefinitions": types_of(index.key.iter()), "GlobalSecondaryIndexUpdates": [{ "Create": create }] })
    }

    pub fn tag_list(&self) -> Value {
        self.tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value })).collect()
    }

    fn of(table: &Value, ttl: &Value, tags: &Value, backups: &Value) -> Option<SavedTable> {
        let mut indexes = BTreeMap::new();
        for (member, is_local) in [("LocalSecondaryIndexes", true), ("GlobalSecondaryIndexes", false)] {
            for index in elements(&table[member]).filter(|index| index["IndexStatus"] != "DELETING") {
                let (key, mut projection) = (key_of(index, table)?, index.get("Projection")?.clone());
                if let Some(Value::Array(names)) = projection.get_mut("NonKeyAttributes") {
                    names.sort_by_key(text);
                }
                let capacity = throughput_of(index);
                indexes.insert(text(&index["IndexName"])?, TableIndex { is_local, key, projection, capacity });
            }
        }
        let mut capacity = throughput_of(table);
        let mode = if capacity.contains_key(PROVISIONED) { "PROVISIONED" } else { "PAY_PER_REQUEST" };
        capacity.insert("BillingMode".to_owned(), json!(mode));
        if let Some(class) = table["TableClassSummary"].get("TableClass") {
            capacity.insert("TableClass".to_owned(), class.clone());
        }
        let ttl = &ttl["TimeToLiveDescription"];
        let has_ttl = matches!(ttl["TimeToLiveStatus"].as_str()?, "ENABLED" | "ENABLING");
        let tags = elements(&tags["Tags"]).map(|tag| text(&tag["Key"]).zip(text(&tag["Value"])));
        let encryption = |of: &Value| json!({ "Enabled": true, "KMSMasterKeyId": of["KMSMasterKeyArn"] });
        let recovery = &backups["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
        Some(SavedTable {
            id: text(&table["TableId"])?,
            key: key_of(table, table)?,
            indexes,
            ttl: text(&ttl["AttributeName"]).filter(|_| has_ttl),
            tags: tags.collect::<Option<_>>()?,
            is_protected: table["DeletionProtectionEnabled"].as_bool().unwrap_or(false),
            capacity,
            encryption: table.get("SSEDescription").map(encryption),
            recovery_days: recovery["RecoveryPeriodInDays"].as_u64(),
        })
    }
}

impl TableIndex {
    /// Whether queries of both indexes give the same results.
    pub fn is_equivalent(&self, other: &TableIndex) -> bool {
        self.is_local == other.is_local && self.key == other.key && self.projection == other.projection
    }

    fn parameters(&self, name: &str) -> Value {
        json!({ "IndexName": name, "KeySchema": key_schema(&self.key), "Projection": self.projection })
    }
}

/// The member `Table` of `DescribeTable`. None if the table does not exist, or is being deleted.
pub(crate) async fn describe_table(client: &Client, table: &BucketName) -> Result<Option<Value>, Error> {
    let response = if_found(client, "DescribeTable", &json!({ "TableName": table.as_str() })).await?;
    Ok(response.map(|response| response["Table"].clone()).filter(|table| table["TableStatus"] != "DELETING"))
}

/// The elements of a list. A missing list counts as empty, because responses leave out empty lists.
pub(crate) fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

async fn if_found(client: &Client, operation: &str, request: &Value) -> Result<Option<Value>, Error> {
    match client.dynamodb(operation, request).await {
        Err(error) if error.code().is_some_and(|code| NOT_FOUND.contains(&code)) => Ok(None),
        response => response.map(Some),
    }
}

/// `owner` describes the table or one of its indexes.
fn key_of(owner: &Value, table: &Value) -> Option<Vec<KeyAttribute>> {
    let attribute = |part: &Value| {
        let name = text(&part["AttributeName"])?;
        let definition = elements(&table["AttributeDefinitions"]).find(|of| of["AttributeName"] == name)?;
        Some(KeyAttribute { name, value_type: text(&definition["AttributeType"])?, key_type: text(&part["KeyType"])? })
    };
    owner["KeySchema"].as_array()?.iter().map(attribute).collect()
}

/// A description has zero provisioned units if the table is billed by request.
fn throughput_of(owner: &Value) -> Map<String, Value> {
    let (read, write) = (&owner[PROVISIONED]["ReadCapacityUnits"], &owner[PROVISIONED]["WriteCapacityUnits"]);
    let throughput = match read.as_u64() {
        Some(1..) => Some((PROVISIONED.to_owned(), json!({ "ReadCapacityUnits": read, "WriteCapacityUnits": write }))),
        Some(0) | None => owner.get(ON_DEMAND).map(|limits| (ON_DEMAND.to_owned(), limits.clone())),
    };
    throughput.into_iter().collect()
}

fn key_schema(key: &[KeyAttribute]) -> Value {
    key.iter().map(|part| json!({ "AttributeName": part.name, "KeyType": part.key_type })).collect()
}

fn types_of<'a>(attributes: impl Iterator<Item = &'a KeyAttribute>) -> Value {
    let types = BTreeMap::from_iter(attributes.map(|attribute| (&attribute.name, &attribute.value_type)));
    types.into_iter().map(|(name, of)| json!({ "AttributeName": name, "AttributeType": of })).collect()
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}
