//! Encryption and point-in-time recovery, and the calls about features that Starling lacks.

use serde_json::{Value, json};
use starling_core::index::Catalog;
use starling_core::wall::WallTime;
use starling_dynamodb::ErrorKind;
use starling_dynamodb::catalog::Entry;

use crate::tables::{Server, creation, pets};

fn recovery(is_enabled: bool) -> Value {
    json!({ "PointInTimeRecoverySpecification": { "PointInTimeRecoveryEnabled": is_enabled, "RecoveryPeriodInDays": 7 } })
}

fn encryption(is_enabled: bool) -> Value {
    json!({ "SSESpecification": { "Enabled": is_enabled, "SSEType": "KMS", "KMSMasterKeyId": "k" } })
}

fn protected() -> Server {
    let mut server = Server { is_encrypted_and_backed_up: true, ..Server::default() };
    server.call("CreateTable", creation(encryption(true))).expect("the table is valid");
    server.call("UpdateContinuousBackups", recovery(true)).expect("the node has the setting");
    server
}

fn described(server: &mut Server) -> [Value; 2] {
    let mut table = server.call("DescribeTable", json!({})).expect("the table exists");
    let mut backups = server.call("DescribeContinuousBackups", json!({})).expect("the table exists");
    [
        table["Table"]["SSEDescription"].take(),
        backups["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"].take(),
    ]
}

#[test]
fn the_options_are_read_back_and_can_be_switched_off_without_the_setting() {
    let mut server = protected();
    let expected = [
        json!({ "Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": "k" }),
        json!({ "PointInTimeRecoveryStatus": "ENABLED", "RecoveryPeriodInDays": 7 }),
    ];
    let only_key = json!({ "SSESpecification": { "KMSMasterKeyId": "other" } });
    assert_eq!(server.refusal("UpdateTable", only_key), ErrorKind::Validation);
    assert_eq!(described(&mut server), expected);
    server.is_encrypted_and_backed_up = false;
    for (operation, request) in
        [("UpdateTable", encryption as fn(bool) -> Value), ("UpdateContinuousBackups", recovery)]
    {
        assert!(server.call(operation, request(true)).unwrap_err().message.contains("`encrypted_and_backed_up"));
        server.call(operation, request(false)).unwrap();
    }
    assert_eq!(described(&mut server), [Value::Null, json!({ "PointInTimeRecoveryStatus": "DISABLED" })]);
}

#[test]
fn only_an_entry_of_format_2_stores_the_options() {
    let mut entry = protected().entry;
    assert!(entry.revise(&pets(), &Entry::default(), &Catalog::default(), WallTime(100)).is_err());
    entry.start_copies();
    assert!(entry.encode().ends_with(b"\x01\x01\x01k\x01\x07"));
    assert_eq!(Entry::decode(&entry.copy().unwrap().entry).unwrap(), entry);
}

#[test]
fn what_starling_lacks_is_listed_as_empty_and_can_be_switched_off() {
    let mut server = Server::with_table(json!({}));
    assert_eq!(server.call("ListBackups", json!({ "BackupType": "ALL" })).unwrap(), json!({ "BackupSummaries": [] }));
    let insights = |action: &str| json!({ "ContributorInsightsAction": action });
    assert_eq!(
        server.call("UpdateContributorInsights", insights("DISABLE")).unwrap()["ContributorInsightsStatus"],
        "DISABLED"
    );
    assert_eq!(server.refusal("UpdateContributorInsights", insights("ENABLE")), ErrorKind::Validation);
    let stream = json!({ "StreamArn": "a" });
    assert_eq!(server.call("DisableKinesisStreamingDestination", stream).unwrap()["DestinationStatus"], "DISABLED");
}
