//! The control operations, from the request to the response.

use serde_json::{Value, json};
use starling_core::index::Catalog;
use starling_core::name::BucketName;
use starling_core::wall::WallTime;
use starling_dynamodb::catalog::{ChangeId, Entry};
use starling_dynamodb::table::{Context, ControlRequest, KeySchema, Table, bucket_of};
use starling_dynamodb::{ErrorKind, Operation, Result};

pub const ARN: &str = "arn:aws:dynamodb:eu:000000000000:table/pets";

/// Serves the table `pets` as a node does.
#[derive(Default)]
pub struct Server {
    pub entry: Entry,
    pub catalog: Catalog,
    /// The id of the last call.
    pub calls: u64,
    pub is_encrypted_and_backed_up: bool,
}

impl Server {
    pub fn with_table(changes: Value) -> Server {
        let mut server = Server::default();
        server.call("CreateTable", creation(changes)).expect("the table is valid");
        server
    }

    pub fn table(&self) -> &Table {
        self.entry.live_table().expect("the table exists")
    }

    pub fn call(&mut self, operation: &str, mut body: Value) -> Result<Value> {
        if operation.ends_with("Resource") {
            body["ResourceArn"] = json!(ARN);
        } else if operation != "ListTables" {
            body["TableName"] = json!("pets");
        }
        let Operation::Control(operation) = Operation::named(operation)? else { panic!("{operation} is for items") };
        self.calls += 1;
        let context = Context {
            random: self.calls,
            now: WallTime(100),
            region: "eu",
            address: "localhost",
            is_encrypted_and_backed_up: self.is_encrypted_and_backed_up,
        };
        let response = match ControlRequest::parse(operation, body.to_string().as_bytes(), &context)? {
            ControlRequest::Change(name, change) => {
                let mut entry = self.entry.clone();
                entry.apply(&name, &change, ChangeId(self.calls))?;
                entry.revise_indexes(&name, &self.entry, &self.catalog, context.now)?;
                self.catalog.learn(&name, entry.indexes());
                self.entry = entry;
                change.response(&name, self.entry.table.as_ref())
            }
            ControlRequest::Describe(name, report) => report.response(&name, self.entry.live_table())?,
            ControlRequest::List(list) => list.response(&[bucket_of("owners")?, pets()]),
            ControlRequest::Answered(response) => response,
        };
        Ok(serde_json::from_slice(&response).expect("a response is JSON"))
    }

    pub fn refusal(&mut self, operation: &str, body: Value) -> ErrorKind {
        self.call(operation, body).expect_err("the call is refused").kind
    }

    fn description(&mut self) -> Value {
        self.call("DescribeTable", json!({})).expect("the table exists")["Table"].take()
    }
}

pub fn pets() -> BucketName {
    bucket_of("pets").expect("the name is valid")
}

/// The body of a CreateTable request, in which `changes` replace the defaults.
pub fn creation(changes: Value) -> Value {
    let mut body =
        json!({ "AttributeDefinitions": types("p"), "KeySchema": key("p", ""), "BillingMode": "PAY_PER_REQUEST" });
    for (name, value) in changes.as_object().expect("the changes are an object") {
        body[name] = value.clone();
    }
    body
}

pub fn ttl(is_enabled: bool) -> Value {
    json!({ "TimeToLiveSpecification": { "AttributeName": "t", "Enabled": is_enabled } })
}

/// Each letter is the name of an attribute.
fn types(names: &str) -> Value {
    names.chars().map(|name| json!({ "AttributeName": name, "AttributeType": "S" })).collect()
}

fn key(partition: &str, sort: &str) -> Value {
    let elements = partition.chars().map(|name| (name, "HASH")).chain(sort.chars().map(|name| (name, "RANGE")));
    elements.map(|(name, role)| json!({ "AttributeName": name, "KeyType": role })).collect()
}

pub fn index(name: &str, partition: &str, sort: &str) -> Value {
    let projection = json!({ "ProjectionType": "INCLUDE", "NonKeyAttributes": ["x"] });
    json!({ "IndexName": name, "KeySchema": key(partition, sort), "Projection": projection })
}

fn addition(name: &str) -> Value {
    json!({ "AttributeDefinitions": types("a"), "GlobalSecondaryIndexUpdates": [{ "Create": index(name, "a", "") }] })
}

fn throughput(units: i64) -> Value {
    json!({ "ReadCapacityUnits": units, "WriteCapacityUnits": units })
}

#[test]
fn an_unsupported_operation_is_refused_with_its_replacement() {
    assert_eq!(Operation::of_target("DynamoDB_20120810.Query").unwrap().name(), "Query");
    assert!(
        Operation::of_target("DynamoDBStreams_20120810.GetRecords").unwrap_err().message.contains("starling watch")
    );
    assert!(Operation::named("CreateBackup").unwrap_err().message.contains("starling backup"));
    for target in ["", "Query", "DynamoDB_20120810.", "DynamoDBStreams_20120810.Query"] {
        assert_eq!(Operation::of_target(target).unwrap_err().kind, ErrorKind::UnknownOperation);
    }
}

#[test]
fn a_table_is_named_by_a_valid_name_or_by_its_arn() {
    assert_eq!(bucket_of(ARN), Ok(pets()));
    assert!(bucket_of(&"n".repeat(255)).is_ok());
    for name in ["ab", "a b c", &"n".repeat(256), &format!("{ARN}/index/age"), "arn:aws:s3:eu:0:table/pets"] {
        assert!(bucket_of(name).is_err(), "{name}");
    }
}

#[test]
fn a_description_repeats_the_definition() {
    let mut server = Server::with_table(json!({
        "AttributeDefinitions": types("abcdefps"),
        "KeySchema": key("p", "s"),
        "LocalSecondaryIndexes": [index("local", "p", "a")],
        "GlobalSecondaryIndexes": [index("global", "dcba", "efps")],
        "StreamSpecification": { "StreamEnabled": false },
        "SSESpecification": { "Enabled": false },
    }));
    let table = server.description();
    assert_eq!(table["TableArn"], ARN);
    assert_eq!(table["AttributeDefinitions"], types("abcdefps"));
    assert_eq!(table["LocalSecondaryIndexes"][0]["KeySchema"], key("p", "a"));
    assert_eq!(table["GlobalSecondaryIndexes"][0]["KeySchema"], key("dcba", "efps"));
    assert_eq!(table["GlobalSecondaryIndexes"][0]["IndexStatus"], "ACTIVE");
    let response = json!({ "Table": table }).to_string();
    assert_eq!(KeySchema::of_description(response.as_bytes()).unwrap(), server.table().key);
}

#[test]
fn invalid_definitions_are_refused_with_the_reason() {
    let cases = [
        (json!({ "KeySchema": key("", "p") }), "needs a HASH"),
        (json!({ "KeySchema": key("p", "p") }), "duplicate"),
        (json!({ "KeySchema": key("p", "s") }), "lacks"),
        (json!({ "AttributeDefinitions": types("ps") }), "no KeySchema uses"),
        (json!({ "AttributeDefinitions": types("ps"), "KeySchema": key("ps", "") }), "at most 1"),
        (
            json!({ "AttributeDefinitions": types("abcdp"), "GlobalSecondaryIndexes": [index("wide", "abcdp", "")] }),
            "at most 4",
        ),
        (json!({ "LocalSecondaryIndexes": [index("local", "p", "")] }), "RANGE"),
        (json!({ "GlobalSecondaryIndexes": [] }), "empty"),
        (json!({ "BillingMode": null }), "needs ProvisionedThroughput"),
        (json!({ "BillingMode": null, "ProvisionedThroughput": throughput(0) }), "at least 1"),
        (json!({ "ProvisionedThroughput": throughput(1) }), "cannot have"),
        (json!({ "StreamSpecification": { "StreamEnabled": true } }), "starling watch"),
        (json!({ "SSESpecification": { "Enabled": true } }), "encrypted_and_backed_up"),
        (json!({ "VectorIndexes": [] }), "VectorIndexes"),
    ];
    for (changes, reason) in cases {
        let error = Server::default().call("CreateTable", creation(changes)).unwrap_err();
        assert!(error.kind == ErrorKind::Validation && error.message.contains(reason), "{reason}: {error:?}");
    }
}

#[test]
fn an_added_index_backfills_and_its_deletion_removes_its_attributes() {
    let mut server = Server::with_table(json!({}));
    server.call("UpdateTable", addition("age")).unwrap();
    assert_eq!(server.description()["GlobalSecondaryIndexes"][0]["IndexStatus"], "CREATING");
    let id = server.table().indexes[0].id;
    server.entry.finish_backfill(&[id]);
    assert_eq!(server.description()["GlobalSecondaryIndexes"][0]["IndexStatus"], "ACTIVE");
    let deletion = json!({ "GlobalSecondaryIndexUpdates": [{ "Delete": { "IndexName": "age" } }] });
    server.call("UpdateTable", deletion.clone()).unwrap();
    assert_eq!(server.description()["AttributeDefinitions"], types("p"));
    assert_eq!(server.refusal("UpdateTable", deletion), ErrorKind::ResourceNotFound);
}

#[test]
fn an_added_index_must_fit_the_existing_indexes() {
    let mut server = Server::with_table(json!({}));
    for number in 0..20 {
        server.call("UpdateTable", addition(&format!("index{number}"))).unwrap();
    }
    assert_eq!(server.refusal("UpdateTable", addition("index0")), ErrorKind::Validation);
    let mut further = addition("further");
    assert_eq!(server.refusal("UpdateTable", further.clone()), ErrorKind::LimitExceeded);
    further["AttributeDefinitions"][0]["AttributeType"] = json!("N");
    assert_eq!(server.refusal("UpdateTable", further), ErrorKind::Validation);
}

#[test]
fn a_change_of_the_billing_mode_includes_the_global_indexes() {
    let mut server = Server::with_table(json!({ "GlobalSecondaryIndexes": [index("age", "p", "")] }));
    let (before, mut update) = (server.description(), json!({ "BillingMode": "PROVISIONED" }));
    update["ProvisionedThroughput"] = throughput(5);
    assert_eq!(server.refusal("UpdateTable", update.clone()), ErrorKind::Validation);
    update["GlobalSecondaryIndexUpdates"] =
        json!([{ "Update": { "IndexName": "age", "ProvisionedThroughput": throughput(7) } }]);
    server.call("UpdateTable", update).unwrap();
    assert_eq!(server.description()["GlobalSecondaryIndexes"][0]["ProvisionedThroughput"]["ReadCapacityUnits"], 7);
    server.call("UpdateTable", json!({ "BillingMode": "PAY_PER_REQUEST" })).unwrap();
    assert_eq!(server.description(), before);
}

#[test]
fn a_protected_table_cannot_be_deleted() {
    let mut server = Server::with_table(json!({ "DeletionProtectionEnabled": true }));
    assert_eq!(server.refusal("DeleteTable", json!({})), ErrorKind::Validation);
    server.call("UpdateTable", json!({ "DeletionProtectionEnabled": false })).unwrap();
    assert_eq!(server.call("DeleteTable", json!({})).unwrap()["TableDescription"]["TableStatus"], "DELETING");
}

#[test]
fn a_tag_has_letters_of_any_script_but_only_some_punctuation() {
    let tag = |key: &str, value: &str| json!({ "Tags": [{ "Key": key, "Value": value }] });
    let mut server = Server::with_table(tag("größe 2", "+-=._:/@"));
    for invalid in [tag("a?", "b"), tag("a", "b*")] {
        assert_eq!(server.refusal("TagResource", invalid), ErrorKind::Validation);
    }
}

#[test]
fn tags_are_replaced_by_key_and_limited_in_total() {
    let tags: Value = (0..50).map(|key: u8| json!({ "Key": key.to_string(), "Value": "" })).collect();
    let mut server = Server::with_table(json!({ "Tags": tags }));
    let more = json!({ "Tags": [{ "Key": "0", "Value": "new" }, { "Key": "50", "Value": "" }] });
    assert_eq!(server.refusal("TagResource", more.clone()), ErrorKind::Validation);
    server.call("UntagResource", json!({ "TagKeys": ["1", "absent"] })).unwrap();
    server.call("TagResource", more).unwrap();
    assert_eq!(server.call("ListTagsOfResource", json!({})).unwrap()["Tags"][0]["Value"], "new");
}

#[test]
fn ttl_cannot_be_enabled_or_disabled_twice() {
    let mut server = Server::with_table(json!({}));
    for is_enabled in [true, false] {
        assert_eq!(server.call("UpdateTimeToLive", ttl(is_enabled)), Ok(ttl(is_enabled)));
        assert_eq!(server.table().ttl_definition().is_some(), is_enabled);
        assert_eq!(server.refusal("UpdateTimeToLive", ttl(is_enabled)), ErrorKind::Validation);
    }
}

#[test]
fn a_list_has_a_cursor_only_if_further_tables_exist() {
    let list = |limit: i64| Server::default().call("ListTables", json!({ "Limit": limit }));
    assert_eq!(list(1), Ok(json!({ "TableNames": ["owners"], "LastEvaluatedTableName": "owners" })));
    assert_eq!(list(2), Ok(json!({ "TableNames": ["owners", "pets"] })));
    assert!(list(0).is_err() && list(101).is_err());
}
